"""Limits of series, of what describes them, and of the calls that write and read them."""

from __future__ import annotations

import json
import socket
import time
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import urlopen

import grpc

from appliance.rpc import methods
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.host.fake_sys import FakeSys, w1_slave
from tests.limits.case import HANG_TIMEOUT_S, Target
from tests.limits.grpc_requests import delimited
from tests.limits.manual.limit import Refused, Rig, batches, count, parts, refuse_unless, size, word

SERIES = {"sensor": "room", "metric": "t"}


def write(rig: Rig, sensors, metric: str = "t", **column) -> None:
    readings = [{"sensor": sensor, "metric": metric} | (column or {"value": [1]}) for sensor in sensors]
    rig.call_all(methods.WRITE, ({"readings": some} for some in batches(readings, 2_000)), at_once=1)


def fleet(numbers) -> list[str]:
    return [f"fleet/{number}" for number in numbers]


def write_line(rig: Rig, line: str) -> None:
    refuse_unless(Target(rig.node).http("POST", "/write", line.encode()) == "204")


def influxql(rig: Rig, query: str) -> list:
    with urlopen(f"http://{rig.node.web_address}/query?q={quote(query)}", timeout=HANG_TIMEOUT_S) as answer:
        return [row for table in json.load(answer)["results"][0].get("series", []) for row in table["values"]]


@count("Series of numbers", "100,000", is_long=True)
def series_of_numbers(rig, numbers):
    write(rig, fleet(numbers))


@count("Series of numbers", "500,000", is_long=True, said="400000 of roll-ups")
def series_with_roll_ups(rig, numbers):
    for figure in range(5):
        metric = ("t", "t@1h.mean", "t@1h.min", "t@1h.max", "t@1h.count")[figure]
        write(rig, fleet(number // 5 for number in numbers if number % 5 == figure), metric)


def fill_allowance(rig: Rig, numbers: range, *metrics: str) -> None:
    """Add series of a kind that has an allowance of its own, after all other room is used up."""
    if not numbers.start:
        series_with_roll_ups(rig, range(500_000))
    for turn, metric in enumerate(metrics):
        write(rig, fleet(n // len(metrics) for n in numbers if n % len(metrics) == turn), metric)


@count("Series of numbers", "100,000 more", is_long=True, said="of roll-ups")
def means_weighted_by_time(rig, numbers):
    write(rig, fleet(numbers), "t@1h-Weighted.mean")
    if not numbers.start:
        series_with_roll_ups(rig, range(500_000))


@count("Series of numbers", "125,000", is_long=True, said="of roll-ups")
def standard_deviations(rig, numbers):
    fill_allowance(rig, numbers, "t@1h-Stddev.mean", "t@1d-Stddev.mean")


@count("Series of numbers", "250,000", is_long=True, said="of roll-ups")
def first_and_last_values(rig, numbers):
    fill_allowance(rig, numbers, "t@1h-First.mean", "t@1h-Last.mean", "t@1d-First.mean", "t@1d-Last.mean")


@count("Series of numbers", "200,000", is_long=True, said="of roll-ups")
def increases_of_meters(rig, numbers):
    fill_allowance(rig, numbers, "t@1h-Increase.count", "t@1h-Basis.count")


@count("Series of numbers", "10,000", is_long=True)
def series_of_small_families(rig, numbers):
    if not numbers.start:
        write(rig, fleet(range(100_000)))
    write(rig, [f"{word(number)}/probe" for number in numbers])


@count("Series of text", "100,000", is_long=True)
def series_of_text(rig, numbers):
    write(rig, ["room"])
    write(rig, fleet(numbers), text_value=["on"])


@size("Text of a reading", "1,024 bytes")
def text(rig, size):
    write(rig, ["room"], text_value=["x" * size])


@size("Text of a reading", "1,024 bytes")
def text_in_line_protocol(rig, size):
    write_line(rig, f'log number=1,text="{"x" * size}"')
    refuse_unless(len(influxql(rig, "SELECT last(text) FROM log")[0][1]) == size)


@size("Last texts", "8 MiB", said="over 128 bytes")
def last_texts(rig, size):
    *whole, rest = parts(size, 1_024 - 128)
    write(rig, fleet(range(len(whole))), text_value=["x" * 1_024])
    write(rig, ["rest"], text_value=["x" * (128 + rest)])


@count("Databases", "100")
def databases(rig, numbers):
    rig.call_all(
        methods.SET_DATABASE, ({"database": {"name": word(n), "prefix": f"{word(n)}/"}} for n in numbers)
    )


@size("Databases", "100 bytes")
def name_of_a_database(rig, size):
    rig.call(methods.SET_DATABASE, database={"name": "d" * size, "prefix": f"{size}/"})


@size("Databases", "100 bytes")
def prefix_of_a_database(rig, size):
    rig.call(methods.SET_DATABASE, database={"name": f"d{size}", "prefix": "/".rjust(size, "p")})


@size("Origins", "4 KiB")
def origin(rig, size):
    write_origins(rig, [size], size)


def origin_count(rig: Rig, sensor: str) -> int:
    listed = rig.call(methods.LIST_SERIES, sensor=sensor, include_origins=True)
    return sum(len(series.origins) for part in listed for series in part.series)


def write_origins(rig: Rig, sizes: list[int], first: int) -> None:
    """Write a new series for each size, with an origin of so many bytes, and see that the last one is kept."""
    tags = [f"{number:09}".ljust(size - len("mhostv"), "x") for number, size in enumerate(sizes, first)]
    for some in batches(tags, 500):
        write_line(rig, "\n".join(f"m,host={tag} v=1" for tag in some))
    refuse_unless(origin_count(rig, f"{tags[-1][:9]}*"))


@count("Origins", "12 MiB", margin=0.005, is_long=True)
def shared_bytes_of_origins(rig, numbers):
    write_origins(rig, [256 + part for part in parts(len(numbers), 3_000)], numbers.start)


@count("Origins", "32 MiB", margin=0.02, is_long=True)
def total_bytes_of_origins(rig, numbers):
    write_origins(rig, [380] * (len(numbers) // 380), numbers.start)


@size("Name of a sensor", "200 bytes")
def name_of_a_sensor(rig, size):
    write(rig, ["s" * size])


@size("Name of a sensor", "200 bytes")
def name_of_a_metric(rig, size):
    write(rig, ["room"], "m" * size)


@size("Name of a sensor", "200 bytes")
def name_of_a_producer(rig, size):
    rig.call(methods.WRITE, readings=[SERIES | {"value": [1]}], producer_id="p" * size, sequence=1)


@size("Name of a sensor", "200 bytes")
def uncut_name_of_a_sensor_by_line_protocol(rig, size):
    write_line(rig, f"{'s' * size} t=1")
    refuse_unless(("s" * size, "t") in names_of_series(rig))


@size("Name of a sensor", "180")
def uncut_name_of_a_metric_by_line_protocol(rig, size):
    write_line(rig, f"room {'m' * size}=1")
    refuse_unless(("room", "m" * size) in names_of_series(rig))


def names_of_series(rig: Rig) -> set[tuple[str, str]]:
    return {(one.sensor, one.metric) for part in rig.call(methods.LIST_SERIES) for one in part.series}


@size("Unit", "40 bytes")
def unit(rig, size):
    rig.call(methods.SET_SERIES, **SERIES, unit="u" * size)


@size("Labels", "32")
def labels(rig, size):
    rig.call(methods.SET_SERIES, **SERIES, labels={word(number): "x" * 200 for number in range(size)})


@size("Labels", "200 bytes")
def label(rig, size):
    rig.call(methods.SET_SERIES, **SERIES, labels={"place": "x" * size})


def label_all(rig: Rig, sizes: list[int], first: int) -> None:
    """Give a new series for each size so many bytes of labels, as the page counts them."""

    def labels_of(size: int) -> dict[str, str]:
        return {word(n): "x" * max(part - 105, 1) for n, part in enumerate(parts(size, 256))}

    requests = (
        {"sensor": f"fleet/{n}", "metric": "t", "labels": labels_of(size)}
        for n, size in enumerate(sizes, first)
    )
    rig.call_all(methods.SET_SERIES, requests)


@count("Labels", "32 MiB", margin=0.0001, is_long=True)
def shared_bytes_of_labels(rig, numbers):
    label_all(rig, [512 + part for part in parts(len(numbers), 32 * 256 - 512)], numbers.start)


@count("Labels", "48 MiB", margin=0.0001, is_long=True)
def total_bytes_of_labels(rig, numbers):
    label_all(rig, parts(len(numbers), 1_280), numbers.start)


@size("Display name", "200 bytes")
def display_name(rig, size):
    write(rig, ["room"])
    rig.call(methods.SET_DESCRIPTION, **SERIES, name="n" * size)


@size("Display name", "200 bytes")
def name_of_a_device(rig, size):
    write(rig, ["room"])
    rig.call(methods.SET_DEVICE, device="room", name="n" * size)


@size("Display name", "200 bytes")
def name_of_a_room(rig, size):
    write(rig, ["room"])
    rig.call(methods.SET_DEVICE, device="room", room="r" * size)


@count("Series and devices that you rename", "10,000", is_long=True)
def edited_series(rig, numbers):
    write(rig, fleet(numbers))
    rig.call_all(
        methods.SET_DESCRIPTION, ({"sensor": s, "metric": "t", "name": "Living room"} for s in fleet(numbers))
    )


@count("Series and devices that you rename", "10,000", is_long=True)
def edited_devices(rig, numbers):
    write(rig, fleet(numbers))
    rig.call_all(methods.SET_DEVICE, ({"device": sensor, "name": "Thermometer"} for sensor in fleet(numbers)))


@size("Wired sensors", "64")
def wired_sensors(rig, size):
    fake = FakeSys(rig.node.data.with_name(f"sys-{size}"))
    for number in range(size):
        fake.probe(w1_slave(20), f"28-{number:012x}")
    rig.node.terminate()
    rig.node.settings["RAFTBERRY_WIRED__SYS"] = str(fake.root)
    rig.node.serve()
    status = rig.node.wait_status("read its sensors", lambda status: len(status.wired_sensors) >= 64)
    refuse_unless(len(status.wired_sensors) == size)


@count("Connections by gRPC", "2,000")
def grpc_connections(rig, numbers):
    rig.node.channel.close()
    host, port = rig.node.client_address.rsplit(":", 1)
    for _ in numbers:
        connection = rig.held.enter_context(socket.create_connection((host, int(port)), HANG_TIMEOUT_S))
        try:
            # HTTP/2's preface and empty settings, to which a server answers with its own.
            connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0")
            refuse_unless(connection.recv(1))
        except ConnectionError:
            raise Refused from None


def padded(rig: Rig, method: methods.Method, size: int, **fields) -> None:
    """Send a request that an unknown field brings to a size."""
    request = method.request(**fields).SerializeToString()
    overhead = len(delimited(15, bytes(size - 100))) - (size - 100)
    try:
        rig.node.channel.unary_unary(method.path)(
            request + delimited(15, bytes(size - len(request) - overhead))
        )
    except grpc.RpcError as error:
        raise Refused(error.details()) from None


@size("One message by gRPC", "4 MiB")
def message(rig, size):
    padded(rig, methods.WRITE, size, readings=[SERIES | {"value": [1]}])


@size("One message by gRPC", "64 KiB")
def plain_request(rig, size):
    padded(rig, methods.DELETE, size, key="k")


@size("One message by gRPC", "200,000 readings")
def readings_of_a_message(rig, size):
    write(rig, ["room"], time_unix_nano=range(1, size + 1), value=[1.5] * size)


@size("One message by gRPC", "10,000 series")
def series_of_a_message(rig, size):
    rig.call(methods.WRITE, readings=[{"sensor": s, "metric": "t", "value": [1]} for s in fleet(range(size))])


@size("One message by gRPC", "10,000 different texts")
def texts_of_a_message(rig, size):
    write(rig, ["room"], time_unix_nano=range(1, size + 1), text_value=fleet(range(size)))


@count("Watches", "2,000", is_long=True)
def watches(rig, numbers):
    for some in batches(numbers, 50):
        # A connection carries only so many calls at once.
        channel = grpc.insecure_channel(rig.node.client_address, [("grpc.use_local_subchannel_pool", 1)])
        stub = reading_pb2_grpc.ReadingServiceStub(rig.held.enter_context(channel))
        rig.clients += [stub.Watch(reading_pb2.WatchRequest(**SERIES)) for _ in some]
        for watch in rig.clients[-len(some) :]:
            next(watch)
    write(rig, ["room"])
    try:
        for watch in rig.clients:
            next(response for response in watch if response.readings)
    except grpc.RpcError as error:
        raise Refused(error.details()) from None


@count("Watches", "128")
def watches_by_http(rig, numbers):
    for _ in numbers:
        try:
            stream = urlopen(f"http://{rig.node.web_address}/api/v1/watch", timeout=HANG_TIMEOUT_S)
        except HTTPError as error:
            raise Refused(error.read().decode()) from None
        rig.held.enter_context(stream)


@count("Queries at a time", "32", is_long=True)
def open_queries(rig, numbers):
    if not numbers.start:
        for times in batches(range(1, 2_000_001), 200_000):
            write(rig, ["room"], time_unix_nano=times, value=[1.5] * len(times))
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.http2.bdp_probe", 0)]
    for _ in numbers:
        channel = rig.held.enter_context(grpc.insecure_channel(rig.node.client_address, options))
        began_s = time.monotonic()
        rig.clients.append(
            reading_pb2_grpc.ReadingServiceStub(channel).Query(reading_pb2.QueryRequest(**SERIES))
        )
        try:
            next(rig.clients[-1])
        except grpc.RpcError as error:
            # A slow machine only lengthens the wait.
            assert time.monotonic() - began_s > 1.9
            raise Refused(error.details()) from None


@size("Origins", "8")
def origins_of_a_series(rig, size):
    """Write lines that divide one name at different dots into measurement and field."""
    name = "a.b.c.d.e.f.g.h.i.j"
    for dot in range(1, 2 * size, 2):
        write_line(rig, f"{name[:dot]},host=pi {name[dot + 1 :]}=1")
    refuse_unless(origin_count(rig, "pi") == size)


def numbered(producer: str, sequence: int) -> dict:
    return {"readings": [SERIES | {"value": [1]}], "producer_id": producer, "sequence": sequence}


@count("Numbered writes", "1,024")
def remembered_writes(rig, numbers):
    """Repeat the first write after so many later ones."""
    rig.call_all(methods.WRITE, (numbered("p", sequence) for sequence in [1, *(n + 2 for n in numbers)]))
    assert rig.call(methods.WRITE, **numbered("p", 1)).duplicate


@count("Numbered writes", "10,000", is_long=True)
def remembered_producers(rig, numbers):
    if not numbers.start:
        rig.call(methods.WRITE, **numbered("first", 1))
    rig.call_all(methods.WRITE, (numbered(f"p{number}", 1) for number in numbers if number))
    refuse_unless(rig.call(methods.GET_PRODUCER, producer_id="first").highest_sequence)


def write_numbered(rig: Rig, writes) -> None:
    requests = (reading_pb2.StreamWriteRequest(**numbered(*each)) for each in writes)
    responses = reading_pb2_grpc.ReadingServiceStub(rig.node.channel).StreamWrite(requests)
    assert {response.status.code for response in responses} == {0}


def repeat_first_writes(rig: Rig, producers) -> None:
    repeated = rig.call_all(methods.WRITE, (numbered(producer, 1) for producer in producers))
    assert all(response.duplicate for response in repeated)


@count("Numbered writes", "250,000", margin=0.004, is_long=True, said="no longer known")
def remembered_writes_of_all_producers(rig, numbers):
    """Let each producer write 1,024 times."""
    write_numbered(rig, ((word(number // 1_024), number % 1_024 + 1) for number in numbers))
    repeat_first_writes(rig, map(word, range(numbers.stop // 1_024)))


@count("Numbered writes", "250,000", margin=0.004, is_long=True, said="no longer known")
def remembered_writes_of_rare_producers(rig, numbers):
    """Let each producer write 65 times, which count as 256: the worst case."""
    producers = [word(number) for number in range(numbers.stop // 256)]
    write_numbered(rig, ((one, n) for one in producers[numbers.start // 256 :] for n in range(1, 66)))
    repeat_first_writes(rig, producers)
