"""`raftberry forward` between a cluster in memory and a receiver of lines."""

from __future__ import annotations

import json
import math
import re
import socket
from collections.abc import Iterator
from itertools import product
from time import time_ns

import pytest

from appliance import errors
from appliance.alarms.notify import connections
from appliance.forward import forwarding, pacing, receipts
from appliance.forward.connector import guard_secret
from appliance.forward.receiver import Failure, parse_receiver, try_receiver
from appliance.forward.source import Selection, Source
from appliance.forward.written_origins import WrittenOrigins
from appliance.forwarding import Cause
from appliance.ingest.influx.responses import VERSION
from appliance.names.origins import FieldType, Origin
from appliance.node.access.access import Everyone
from appliance.state.forward.listing import add_marks
from appliance.times.text import format_time
from raftberry.v1 import reading_pb2
from raftberry.v1.forward_marks_pb2 import AddMarksRequest, ForwardPosition
from raftberry_grpc.connection import Connection
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode
from tests.forward.receiver import LineReceiver, line_receiver
from tests.replication.harness import put

pytestmark = pytest.mark.slow

HOUR_NS = 3_600 * 10**9
THEN = 1_700_000_000_000_000_000 // HOUR_NS * HOUR_NS


@pytest.fixture
def receiver(monkeypatch: pytest.MonkeyPatch) -> Iterator[LineReceiver]:
    monkeypatch.setattr(pacing, "PAUSE_S_MIN", 0.01)
    monkeypatch.setattr("appliance.api.watching.PROGRESS_SECONDS", 0.005)
    monkeypatch.setattr(receipts, "DURABLE_AFTER_S", 0.0)
    monkeypatch.setattr(receipts, "PROBE_INTERVAL_S", 0.0)
    monkeypatch.setattr(forwarding, "STEP_S", 0.05)
    with line_receiver() as found:
        yield found


def write(node: ServedNode, sensor: str, metric: str, *times: int) -> None:
    node.store(sensor, metric, {time: float(time % 97) for time in times})


def line(sensor: str, metric: str, time: int) -> str:
    return f"{metric},sensor={sensor} value={float(time % 97)!r} {time}"


def test_everything_is_sent_once_raw_and_again_only_from_a_start_time(node, raftberry: Raftberry, receiver):
    times = [THEN + number * HOUR_NS for number in range(100)]
    write(node, "kitchen", "temperature", *times)
    assert raftberry("correction", "convert", "kitchen", "temperature", "--offset", "5").status == 0
    assert raftberry("forward", f"{receiver.url}&precision=s", "--once", "--raw").status == 0
    assert receiver.lines == {line("kitchen", "temperature", time): 1 for time in times}
    assert {path for path, _ in receiver.requests} == {"/write?db=home"}

    receiver.lines.clear()
    assert raftberry("forward", receiver.url, "--once", "--from", str(times[90] // 10**9)).status == 0
    assert receiver.lines == {line("kitchen", "temperature", time): 1 for time in times[90:]}

    receiver.lines.clear()
    write(node, "kitchen", "temperature", THEN + 200 * HOUR_NS)
    assert raftberry("forward", receiver.url, "--once").status == 0
    assert receiver.lines == {line("kitchen", "temperature", THEN + 200 * HOUR_NS): 1}


def test_a_receiver_gets_converts_and_ranges_and_only_what_their_changes_alter(node, raftberry, receiver):
    def sent(*options):
        receiver.lines.clear()
        assert raftberry("forward", receiver.url, "--once", *options).status == 0
        return sorted(float(re.search(r"value=(\S+)", text)[1]) for text in receiver.lines.elements())

    def correct(*words):
        result = raftberry("correction", *map(str, words))
        assert result.status == 0
        return re.findall("this sends .*", result.err)

    hour = [(THEN + number * HOUR_NS) // 10**9 for number in range(4)]
    node.store(
        "pond", "t", dict(zip((second * 10**9 for second in hour), (1.0, -127.0, 3.0, 4.0), strict=True))
    )
    node.store("pond", "u", {THEN: 9.0})
    assert correct("convert", "pond", "t", "--offset", 0.5, "--start", hour[3]) == []
    assert correct("range", "pond", "t", "--min", -50, "--end", hour[2]) == []
    assert correct("strike", "pond", "t", "--start", hour[2], "--end", hour[3]) == []
    assert sent() == [1, 3, 4.5, 9]

    assert correct("delete", 3) == correct("range", "pond", "t", "--max", 100) == sent() == []
    doubling = "convert", "pond", "t", "--factor", 2, "--start", hour[2], "--end", hour[3]
    assert correct(*doubling) == ["this sends 1 reading again, to 1 receiver"]
    assert sent() == [6]
    assert correct(*doubling) == sent() == []
    assert correct("delete", 2) == ["this sends 2 readings again, to 1 receiver"]
    assert sent() == [-127, 1]

    assert sent("--raw") == [-127, 1, 3, 4]
    assert correct("delete", 1) == sent() == []
    assert sent("--no-raw") == [6]

    assert raftberry("write", "pond", "n", "215", "--integer").status == 0
    assert correct("convert", "pond", "n", "--factor", 0.1) == ["this sends 1 reading again, to 1 receiver"]
    assert sent() == [21.5]


def test_after_a_long_outage_newer_readings_are_sent_and_new_series_whole(
    node, raftberry: Raftberry, receiver
):
    old = [THEN + number * HOUR_NS for number in range(100)]
    write(node, "kitchen", "temperature", *old)
    raftberry("forward", receiver.url, "--once")
    receiver.lines.clear()
    later = [THEN + number * HOUR_NS for number in range(100, 110)]
    write(node, "kitchen", "temperature", *later)
    write(node, "kitchen", "humidity", *old)
    write(node, "attic", "temperature", *old)
    node.run(node.node.trim_log)

    result = raftberry("forward", receiver.url, "--once")
    assert result.status == 0
    sent = set(receiver.lines)
    assert sent == {
        *(line("kitchen", "temperature", time) for time in later),
        *(line("kitchen", "humidity", time) for time in old),
        *(line("attic", "temperature", time) for time in old),
    }


@pytest.mark.parametrize("failures", [[0], [502], [504], [503, 503]])
def test_a_receiver_that_restarts_in_the_first_run_gets_the_whole_history_again(
    node, raftberry: Raftberry, receiver, monkeypatch: pytest.MonkeyPatch, failures
):
    monkeypatch.setattr(pacing, "LINES_PER_REQUEST", 100)
    times = [THEN + number * HOUR_NS for number in range(100)]
    for sensor in "abcd":
        write(node, sensor, "temperature", *times)
    statuses = iter([204, 204, *failures])
    monkeypatch.setattr(receipts, "DURABLE_AFTER_S", math.inf)

    def lose_everything_once(lines: list[str]) -> tuple[int, str]:
        if (status := next(statuses, None)) is None:
            monkeypatch.setattr(receipts, "DURABLE_AFTER_S", 0.0)
            status = 204
        if status != 204:
            receiver.lines.clear()
        return status, ""

    receiver.answer = lose_everything_once
    assert raftberry("forward", receiver.url, "--once").status == 0
    assert set(receiver.lines) == {line(sensor, "temperature", time) for sensor in "abcd" for time in times}


def test_a_refused_series_waits_for_the_next_run_and_the_others_are_sent(
    node, raftberry: Raftberry, receiver
):
    times = [THEN + number * HOUR_NS for number in range(100)]
    for sensor in "abc":
        write(node, sensor, "temperature", *times)
    receiver.answer = lambda lines: (400, "wrong type") if "sensor=b" in "".join(lines) else (204, "")
    result = raftberry("forward", receiver.url, "--once")
    assert result.status == 2
    assert "wrong type. Those of b/temperature wait" in result.err
    assert set(receiver.lines) == {line(sensor, "temperature", time) for sensor in "ac" for time in times}
    receiver.lines.clear()
    receiver.answer = lambda lines: (204, "")
    assert raftberry("forward", receiver.url, "--once").status == 0
    assert receiver.lines == {line("b", "temperature", time): 1 for time in times}


def test_a_bad_line_that_comes_alone_is_skipped(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN)
    raftberry("forward", receiver.url, "--once")
    write(node, "kitchen", "temperature", THEN + 1)
    bad = line("kitchen", "temperature", THEN + 1)
    receiver.answer = lambda lines: (400, "unable to parse") if bad in lines else (204, "")
    result = raftberry("forward", receiver.url, "--once")
    assert result.status == 2
    assert f"permanently refuses readings: {bad}" in result.err


def test_an_import_that_the_log_no_longer_has_is_sent_alone(node, raftberry: Raftberry, receiver):
    times = [THEN + number * HOUR_NS for number in range(100)]
    for sensor in "ab":
        write(node, sensor, "temperature", *times)
    raftberry("forward", receiver.url, "--once")
    receiver.lines.clear()
    write(node, "a", "temperature", THEN + 1, times[-1] + 1)
    write(node, "b", "temperature", times[-1] + 1)
    node.run(node.node.trim_log)
    raftberry("forward", receiver.url, "--once")
    assert line("a", "temperature", THEN + 1) in receiver.lines
    assert len(receiver.lines) == 3
    assert sum("sensor=b" in one for one in receiver.lines) == 1


DESTINATIONS = [
    ("/write?db=home",),
    ("/write?db=work",),
    ("/write?db=home&rp=year",),
    ("/api/v2/write?bucket=home",),
    ("/write?db=home", "--sensor", "k*"),
    ("/write?db=home", "--metric", "t*"),
    ("/write?db=home", "--tag", "site=farm"),
]


@pytest.mark.parametrize("name", [(), pytest.param(("--name", "big"), marks=pytest.mark.long)])
def test_each_database_and_selection_has_its_own_position(node, raftberry: Raftberry, receiver, name):
    write(node, "kitchen", "temperature", THEN, THEN + 100 * HOUR_NS)
    for count in (2, 0):
        for path, *options in DESTINATIONS:
            receiver.lines.clear()
            url = f"http://127.0.0.1:{receiver.port}{path}"
            assert raftberry("forward", url, "--once", *options, *name).status == 0
            assert len(receiver.lines) == count, (path, options)


def test_a_new_password_keeps_the_position_and_is_not_stored(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN)
    raftberry("forward", f"{receiver.url}&u=me&p=secret", "--once")
    raftberry("forward", f"{receiver.url}&p=other&u=me", "--once")
    assert receiver.lines == {line("kitchen", "temperature", THEN): 1}
    assert not any(b"secret" in one.SerializeToString() for one in node.node.operations)


def test_a_position_without_a_destination_goes_to_the_first_that_asks(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN)
    key = f"forward/127.0.0.1:{receiver.port}"
    index = node.node.state.position.index
    stored = {"cluster_id": "00000000000000ff", "after_index": index, "sensor": None, "settled": None}
    node.commit(put(key, json.dumps(stored).encode()))
    write(node, "kitchen", "temperature", THEN + 1)
    assert "names no database" in raftberry("forward", receiver.url, "--once").err
    assert list(receiver.lines) == [line("kitchen", "temperature", THEN + 1)]
    for url, *options in ((f"{receiver.url}2",), (receiver.url, "--from", "1970-01-01")):
        receiver.lines.clear()
        raftberry("forward", url, "--once", *options)
        assert line("kitchen", "temperature", THEN) in receiver.lines


@pytest.mark.parametrize("status", [400, 422])
def test_a_partial_write_is_reported_and_passed(node, raftberry: Raftberry, receiver, status):
    write(node, "kitchen", "temperature", THEN, THEN + HOUR_NS)
    receiver.answer = lambda lines: (status, "partial write: points beyond retention policy dropped=1")
    result = raftberry("forward", receiver.url, "--once")
    assert (result.status, sum(map(bool, receiver.bodies))) == (0, 1)
    assert "beyond retention policy" in result.err


def test_a_reading_of_the_future_does_not_hide_those_of_a_long_outage(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN, 4 * THEN)
    raftberry("forward", receiver.url, "--once")
    now_ns = time_ns()
    write(node, "kitchen", "temperature", now_ns)
    node.run(node.node.trim_log)
    raftberry("forward", receiver.url, "--once")
    assert line("kitchen", "temperature", now_ns) in receiver.lines


def test_a_start_time_does_not_skip_older_readings_that_wait(node, raftberry: Raftberry, receiver):
    raftberry("forward", receiver.url, "--once")
    write(node, "kitchen", "temperature", THEN)
    raftberry("forward", receiver.url, "--once", "--from", str((THEN + HOUR_NS) // 10**9))
    assert list(receiver.lines) == [line("kitchen", "temperature", THEN)]


def test_values_that_cannot_be_sent_are_named(node, raftberry: Raftberry, receiver):
    node.store("s", "m", {1: math.nan, 2: 1.0})
    result = raftberry("forward", receiver.url, "--once")
    assert "first in s/m" in result.err
    assert "NaN or infinite: 1" in result.err


@pytest.mark.parametrize(
    ("headers", "measurement"),
    [
        ({"X-Influxdb-Version": "1.6.7"}, "a%5C=b"),
        ({"X-Influxdb-Version": "1.8.0", "X-Server-Hostname": "big"}, r"a\\=b"),
        ({"X-Influxdb-Version": VERSION}, r"a\=b"),
    ],
)
def test_the_receiver_is_recognised_by_its_answer(node, raftberry: Raftberry, receiver, headers, measurement):
    write(node, "kitchen", r"a\=b", THEN)
    receiver.headers = headers
    raftberry("forward", receiver.url, "--once")
    assert list(receiver.lines) == [line("kitchen", measurement, THEN)]


def test_a_single_run_ends_only_when_the_receiver_has_answered_once_more(
    node, raftberry: Raftberry, receiver
):
    write(node, "kitchen", "temperature", THEN)
    receiver.answer = lambda _: (0, "") if len(receiver.bodies) == 2 else (204, "")
    assert raftberry("forward", receiver.url, "--once").status == 0
    assert receiver.lines == {line("kitchen", "temperature", THEN): 2}


@pytest.mark.parametrize("status", [404, 500])
def test_an_error_for_an_empty_request_stalls_nothing(node, raftberry: Raftberry, receiver, status):
    write(node, "kitchen", "temperature", THEN)
    node.store("door", "by", {THEN: "Anna"})
    receiver.answer = lambda lines: (204, "") if lines else (status, "")
    assert raftberry("forward", receiver.url, "--once").status == 0
    assert set(receiver.lines) == {line("kitchen", "temperature", THEN), f'by,sensor=door text="Anna" {THEN}'}


def test_deleting_its_key_begins_a_position_anew(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN)
    raftberry("forward", receiver.url, "--once", "--name", "f")
    raftberry("kv", "delete", "forward/f")
    raftberry("forward", receiver.url, "--once", "--name", "f")
    assert receiver.lines == {line("kitchen", "temperature", THEN): 2}


def test_a_position_that_has_made_way_sends_all_again_and_says_so(
    node, raftberry: Raftberry, receiver, monkeypatch
):
    monkeypatch.setattr("appliance.state.forward.table.FORWARD_COMMAND_POSITIONS_MAX", 1)
    write(node, "kitchen", "temperature", THEN)
    said = [raftberry("forward", receiver.url, "--once", "--name", name).err for name in "aba"]
    assert "no longer has this position" in said[-1]
    assert receiver.lines == {line("kitchen", "temperature", THEN): 3}


def test_roll_ups_are_sent_only_if_they_are_named(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN)
    write(node, "kitchen", "temperature@1h.mean", THEN)
    raftberry("forward", receiver.url, "--once")
    assert list(receiver.lines) == [line("kitchen", "temperature", THEN)]
    receiver.lines.clear()
    raftberry("forward", receiver.url, "--once", "--metric", "*@*", "--name", "roll-ups")
    assert list(receiver.lines) == [line("kitchen", "temperature@1h.mean", THEN)]


@pytest.mark.parametrize("metric", ["*", "temperature"])
def test_roll_ups_are_sent_for_the_time_before_the_stored_readings(
    node, raftberry: Raftberry, receiver, metric
):
    hours = [THEN + number * HOUR_NS for number in range(4)]
    write(node, "kitchen", "temperature", *hours[2:])
    metrics = ("temperature@1h.mean", "temperature@1h.max")
    for sensor, roll_up in product(("kitchen", "gone"), metrics):
        write(node, sensor, roll_up, *hours)
    assert raftberry("forward", receiver.url, "--once", "--metric", metric).status == 0
    assert set(receiver.lines) == {
        *(line("kitchen", "temperature", time) for time in hours[2:]),
        *(line("kitchen", roll_up, time) for roll_up in metrics for time in hours[:2]),
        *(line("gone", roll_up, time) for roll_up in metrics for time in hours),
    }


STATISTICS = ("count", "max", "mean", "min")


@pytest.fixture
def bring(raftberry: Raftberry, tmp_path):
    """Return a function that imports hourly windows of some sensors, each statistic with the same value."""

    def bring(sensors, hours, value, statistics=STATISTICS, width="1h"):
        rows = (
            f"{format_time(THEN + hour * HOUR_NS)},{sensor},temperature@{width}.{statistic},{value}\n"
            for sensor, statistic, hour in product(sensors, statistics, hours)
        )
        (path := tmp_path / "windows.csv").write_text("time,sensor,metric,value\n" + "".join(rows))
        assert raftberry("import", str(path), "--yes").status == 0

    return bring


def sent_windows(receiver) -> set[tuple[str, str, int]]:
    """Return the sensor, the statistic and the hour of each line of a roll-up."""
    found = (re.fullmatch(r".*@.*\.(\w+),sensor=(\S+) \S+ (\d+)", sent) for sent in receiver.lines)
    return {(match[2], match[1], (int(match[3]) - THEN) // HOUR_NS) for match in found if match}


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("metric", ["*", "temperature"])
def test_imported_windows_are_sent_if_they_count_more_than_the_readings(
    node, raftberry: Raftberry, receiver, bring, metric, is_new
):
    forward = ("forward", receiver.url, "--once", "--metric", metric, "--sensor", "k*")
    write(node, "kitchen", "temperature", *(THEN + hour * HOUR_NS for hour in (0, 2, 4)))
    write(node, "kitchen", "temperature", THEN + 1, THEN + 4 * HOUR_NS + 1)
    if not is_new:
        raftberry(*forward)
    bring(["kitchen", "kiln", "other"], range(6), 2)
    assert raftberry(*forward).status == 0
    assert sent_windows(receiver) == {
        *product(["kitchen"], STATISTICS, (1, 2, 3, 5)),
        *product(["kiln"], STATISTICS, range(6)),
    }
    receiver.lines.clear()
    raftberry(*forward)
    assert not receiver.lines


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("width", ["1h", "1d-Europe.Rome"])
def test_windows_that_came_with_their_readings_are_not_sent(
    node, raftberry: Raftberry, receiver, bring, width, is_new
):
    if not is_new:
        raftberry("forward", receiver.url, "--once")
    midnights = (1, 25)
    write(node, "kitchen", "temperature", *(THEN + hour * HOUR_NS + 1 for hour in midnights))
    bring(["kitchen"], midnights, 1, width=width)
    assert raftberry("forward", receiver.url, "--once").status == 0
    assert (len(receiver.lines), sent_windows(receiver)) == (2, set())


def test_a_higher_count_sends_the_statistics_that_came_before_it(node, raftberry: Raftberry, receiver, bring):
    write(node, "kitchen", "temperature", THEN)
    bring(["kitchen"], [0], 1)
    raftberry("forward", receiver.url, "--once")
    bring(["kitchen"], [0], 5, ["count"])
    raftberry("forward", receiver.url, "--once")
    assert sent_windows(receiver) == set(product(["kitchen"], STATISTICS, [0]))


def test_a_token_that_may_not_read_roll_ups_is_named(node, raftberry: Raftberry, receiver, monkeypatch):
    monkeypatch.setattr(Everyone, "check_read", lambda *_: lambda _, metric: "@" not in metric)
    write(node, "kitchen", "temperature", THEN)
    write(node, "kitchen", "temperature@1h.max", THEN - HOUR_NS)
    result = raftberry("forward", receiver.url, "--once", "--metric", "temperature")
    assert (result.status, list(receiver.lines)) == (0, [line("kitchen", "temperature", THEN)])
    assert "no roll-ups are sent for dropped readings: the token may not read */temperature@*" in result.err


def test_what_victoriametrics_cannot_hold_is_counted_once(node, raftberry: Raftberry, receiver):
    write(node, "fan", "vibration", *range(THEN, THEN + 2 * 10**6, 10**5))
    node.store("door", "by", {THEN: "Anna"})
    receiver.headers = {"X-Server-Hostname": "big"}
    statuses = iter([204, 429])
    receiver.answer = lambda _: (next(statuses, 204), "")
    said = raftberry("forward", receiver.url, "--once").err
    assert "2 in this run, except at least 19 that the receiver cannot hold" in said
    assert "of which VictoriaMetrics keeps one: 18" in said
    assert len(receiver.lines) == 2


def test_tags_and_a_token_go_along_and_no_secret_is_on_the_command_line(
    node, raftberry: Raftberry, receiver, monkeypatch: pytest.MonkeyPatch
):
    write(node, "kitchen", "temperature", 1_700_000_000_000_000_000)
    monkeypatch.setenv("INFLUX_TOKEN", "secret")
    raftberry("forward", receiver.url, "--once", "--tag", "site=farm 7")
    assert next(iter(receiver.lines)).startswith("temperature,sensor=kitchen,site=farm\\ 7 value=")
    assert {authorization for _, authorization in receiver.requests} == {"Token secret"}
    refused = raftberry("forward", "http://me:pass@127.0.0.1:1/write", "--once")
    assert refused.status == 2
    assert "INFLUX_PASSWORD" in refused.err


PUBLIC = "93.184.216.34"


@pytest.fixture
def addresses(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return what every name resolves to. A connection to anything but loopback fails the test before it is made."""
    found = [PUBLIC]
    create_connection = socket.create_connection

    def connect_locally(address, *rest):
        assert address[0] == "127.0.0.1"
        return create_connection(address, *rest)

    monkeypatch.setattr(connections, "resolve", lambda *_: found)
    monkeypatch.setattr(socket, "create_connection", connect_locally)
    return found


@pytest.mark.parametrize(
    ("url", "variable"),
    [
        ("http://big.example/write?db=home", "INFLUX_TOKEN"),
        ("http://me@big.example/write?db=home", "INFLUX_PASSWORD"),
        ("http://big.example/write?db=home&u=me&p=hush", "UNUSED"),
    ],
)
def test_a_secret_does_not_go_to_a_public_address_without_tls(
    node, raftberry: Raftberry, addresses, monkeypatch: pytest.MonkeyPatch, url: str, variable: str
):
    monkeypatch.setenv(variable, "hush")
    result = raftberry("forward", url, "--once")
    assert result.status == 2
    assert f"{PUBLIC} is a public address: use https://" in result.err
    assert "hush" not in result.err
    assert "forward/" not in raftberry("kv", "list").out


def test_a_secret_goes_only_to_the_private_address_of_a_name_also_when_that_changes(receiver, addresses):
    named = parse_receiver(f"http://big.example:{receiver.port}/write", {"INFLUX_TOKEN": "hush"})
    addresses.append("127.0.0.1")
    connector = guard_secret(named)
    assert try_receiver(named, connector) is None
    addresses.pop()
    assert try_receiver(named, connector) == Failure(Cause.ADDRESS_REFUSED)


def test_a_public_address_is_allowed_with_tls_or_without_a_secret(addresses):
    assert guard_secret(parse_receiver("https://big.example/write", {"INFLUX_TOKEN": "hush"})) is None
    assert guard_secret(parse_receiver("http://big.example/write", {})) is None


def test_two_processes_with_one_name_are_noticed(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN)

    def meddle(lines: list[str]) -> tuple[int, str]:
        position = ForwardPosition(name=f"127.0.0.1:{receiver.port}")
        node.commit(add_marks(AddMarksRequest(position=position, is_new=True)))
        return 204, ""

    receiver.answer = meddle
    result = raftberry("forward", receiver.url, "--once")
    assert result.status == 5
    assert "another `raftberry forward`" in result.err


def test_a_missing_database_is_reported_at_once(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN)
    receiver.answer = lambda lines: (400, "database is required")
    result = raftberry("forward", receiver.url, "--once")
    assert result.status == 2
    assert "database is required" in result.err


def test_as_written_has_its_own_position_and_looks_up_new_series(node, raftberry: Raftberry, receiver):
    node.store("pi", "cpu.used", {THEN: float(THEN % 97)}, origin("used", FieldType.INTEGER))
    node.store("pi", "cpu.note", {THEN: "warm"}, origin("note", FieldType.STRING))
    raftberry("forward", receiver.url, "--once")
    assert receiver.lines == {line("pi", "cpu.used", THEN): 1, f'cpu.note,sensor=pi text="warm" {THEN}': 1}

    receiver.lines.clear()
    assert raftberry("forward", receiver.url, "--once", "--as-written").status == 0
    assert receiver.lines == {
        f"cpu,host=pi used={THEN % 97}i {THEN}": 1,
        f'cpu,host=pi note="warm" {THEN}': 1,
    }

    receiver.lines.clear()
    node.store("pi", "cpu.mode", {THEN: "eco"}, origin("mode", FieldType.STRING))
    assert raftberry("forward", receiver.url, "--once", "--as-written").status == 0
    assert receiver.lines == {f'cpu,host=pi mode="eco" {THEN}': 1}


def test_as_written_keeps_the_twins_of_two_databases(node, raftberry: Raftberry, receiver):
    for sensor in ("pi", "db:a/pi"):
        node.store(sensor, "cpu.used", {THEN: 1.0}, origin("used", FieldType.FLOAT))
    assert raftberry("forward", receiver.url, "--once", "--as-written").status == 0
    assert receiver.lines == {
        f"cpu,host=pi{tag} used=1.0 {THEN}": 1 for tag in ("", ",raftberry_prefix=db:a/")
    }


def test_origins_are_listed_again_after_fifty_times_as_long_as_that_took(node):
    write(node, "pi", "cpu.used", THEN)
    old = reading_pb2.Readings(sensor="pi", metric="cpu.used")
    clock = iter([0, 1, 50, 50, 51, 52])
    with Connection([node.address]) as connection:
        origins = WrittenOrigins(connection, "*", "*", clock.__next__)
        assert origins.of(old) == ()
        for field in ("used", "free"):
            node.store("pi", f"cpu.{field}", {THEN: 1.0}, origin(field, FieldType.FLOAT))
        assert origins.of(reading_pb2.Readings(sensor="pi", metric="cpu.free"))[0].field == "free"
        assert origins.of(old) == ()
        assert origins.of(old)[0].field == "used"


def origin(field: str, field_type: FieldType) -> Origin:
    return Origin("cpu", (("host", "pi"),), field, field_type)


@pytest.mark.parametrize("is_of_0_5", [True, False])
def test_an_older_forwarding_tags_only_what_collides_or_is_new(
    node, raftberry: Raftberry, receiver, is_of_0_5
):
    def is_tagged(sensor: str, time: int) -> bool:
        receiver.lines.clear()
        node.store(sensor, "cpu.used", {time: 1.0}, origin("used", FieldType.FLOAT))
        assert raftberry("forward", receiver.url, "--once", "--as-written", "--name", "f").status == 0
        (sent,) = (one for one in receiver.lines if one.endswith(str(time)))
        return "raftberry_prefix" in sent

    assert not is_tagged("pi", THEN)
    if is_of_0_5:
        assert raftberry("kv", "delete", "forward/f/untagged").status == 0
    assert is_tagged("old/pi", THEN + 1) != is_of_0_5
    assert is_tagged("db:new/pi", THEN + 9)
    assert is_tagged("old/pi", THEN + 2) != is_of_0_5
    stored = raftberry("kv", "get", "forward/f/untagged").out
    assert ('"prefixes":["old/"]' if is_of_0_5 else '"prefixes":[]') in stored
    assert not is_tagged("pi", THEN + 3)
    assert is_tagged("old/pi", THEN + 4)


@pytest.mark.parametrize("record", ['["a/","b/"]', '{"version":1,"prefixes":["a/","b/"]}'])
def test_a_prefix_that_collides_leaves_the_record_with_a_warning(
    node, raftberry: Raftberry, receiver, record
):
    words = ("forward", receiver.url, "--once", "--as-written", "--name", "f")
    for sensor in ("pi", "a/pi"):
        node.store(sensor, "cpu.used", {THEN: 1.0}, origin("used", FieldType.FLOAT))
    assert "replaced each other" not in raftberry(*words).err
    raftberry("kv", "put", "forward/f/untagged", record)
    assert "replaced each other" in raftberry(*words).err
    assert '{"version":1,"prefixes":["b/"]}' in raftberry("kv", "get", "forward/f/untagged").out
    raftberry("kv", "put", "forward/f/untagged", '{"version":2,"prefixes":[]}')
    assert "newer version" in raftberry(*words).err


def test_a_full_store_that_refuses_every_key_stops_no_reading(node, raftberry: Raftberry, receiver):
    write(node, "kitchen", "temperature", THEN)
    node.answers["Put"] = errors.OutOfSpace("the store is full")
    result = raftberry("forward", receiver.url, "--once", "--as-written", "--timeout", "300ms")
    assert (result.status, list(receiver.lines)) == (0, [line("kitchen", "temperature", THEN)])
    assert result.err.count("the position cannot be stored") == 1


def test_texts_are_counted_and_read_apart_from_the_numbers_of_their_name(node):
    node.store("door", "state", {1: 1.0, 2: 2.0, 3: 3.0})
    node.store("door", "state", {2: "open", 9: "shut"})
    with Connection([node.address]) as connection:
        source = Source(connection, Selection())
        numbers, texts = ("door", "state", False), ("door", "state", True)
        assert dict(source.stored_spans()) == {numbers: (1, 3, 3), texts: (2, 9, 2)}
        assert (source.count(numbers, 2, 9), source.count(texts, 3, 9)) == (2, 1)
        assert [one.text_value for one in source.newest(texts, 8)] == [["open"]]


def test_a_series_that_was_deleted_and_imported_again_gets_its_new_values(
    node, raftberry: Raftberry, receiver
):
    write(node, "kitchen", "temperature", THEN)
    raftberry("forward", receiver.url, "--once")
    assert raftberry("series", "delete", "kitchen", "temperature", "--yes").status == 0
    node.store("kitchen", "temperature", {THEN: -1.0})
    node.run(node.node.trim_log)
    assert "deleted" not in raftberry("forward", receiver.url, "--once").err
    assert list(receiver.lines)[-1] == f"temperature,sensor=kitchen value=-1.0 {THEN}"


def test_a_type_conflict_fails_a_single_run_and_is_named_until_the_readings_are_sent_again(
    node, raftberry: Raftberry, receiver
):
    write(node, "k", "hum", *range(THEN, THEN + 10))
    conflict = 400, "partial write: field type conflict dropped=1"
    receiver.answer = lambda lines: conflict if line("k", "hum", THEN + 3) in lines else (204, "")
    first, repeat = (raftberry("forward", receiver.url, "--once") for _ in range(2))
    assert (first.status, repeat.status) == (2, 0)
    assert "9 in this run" in first.err
    assert "0 in this run" in repeat.err
    assert "earlier runs: it holds another type in that field" in repeat.err
    receiver.answer = lambda _: (204, "")
    assert (
        "earlier runs" in raftberry("forward", receiver.url, "--once", "--from", str(THEN // 10**9 + 1)).err
    )
    for options in (("--from", str(THEN // 10**9)), ()):
        assert "earlier runs" not in raftberry("forward", receiver.url, "--once", *options).err


@pytest.mark.parametrize(("sensor", "is_told"), [("typo", True), ("kit*", False)])
def test_a_selection_that_matches_nothing_is_named(node, raftberry: Raftberry, receiver, sensor, is_told):
    write(node, "kitchen", "temperature", THEN)
    said = raftberry("forward", receiver.url, "--once", "--sensor", sensor).err
    assert (f"no series matches {sensor}/*" in said) == is_told
