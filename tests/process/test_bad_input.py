"""Wrong requests and wrong options, end to end: each gets a clear error, and the node keeps running."""

from __future__ import annotations

import math
import socket
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.client import readings_of, write_request
from tests.process.support.nodes import Cluster, Node

Request = reading_pb2.WriteRequest
Readings = reading_pb2.Readings
INVALID = grpc.StatusCode.INVALID_ARGUMENT


def of(*readings: Readings, **fields: object) -> Request:
    return Request(readings=readings, **fields)  # type: ignore[arg-type]


def named(sensor: str) -> Request:
    return of(Readings(sensor=sensor, metric="m", time_unix_nano=[1], value=[1.0]))


def refusal_of(cluster: Cluster, request: Request) -> grpc.RpcError:
    stub = reading_pb2_grpc.ReadingServiceStub(cluster.nodes[0].channel)
    with pytest.raises(grpc.RpcError) as refusal:
        stub.Write(request, timeout=60)
    return refusal.value


@pytest.mark.parametrize(
    ("request_", "words"),
    [
        (of(), ["readings"]),
        (of(Readings(sensor="s", metric="m", time_unix_nano=[1, 2], value=[1.0])), ["time_unix_nano"]),
        (
            of(Readings(sensor="s", metric="m", time_unix_nano=[1], value=[1.0], int_value=[1])),
            ["value", "int_value"],
        ),
        (of(Readings(sensor="s", metric="m", time_unix_nano=[1])), ["value"]),
        (of(Readings(sensor="s", metric="m", value=[1.0, 2.0])), ["time_unix_nano"]),
        (named(""), ["sensor"]),
        (named("x" * 300), ["sensor", "200"]),
        (named("a\nb"), ["sensor", "control"]),
        (named("a*"), ["sensor", "*"]),
        (named("a?"), ["sensor", "?"]),
        (named("a["), ["sensor", "["]),
        (of(Readings(sensor="s", metric="", time_unix_nano=[1], value=[1.0])), ["metric"]),
        (of(Readings(sensor="s", metric="m", value=[1.0]), sequence=1), ["producer_id"]),
    ],
)
def test_the_refusal_of_a_wrong_write_names_the_field(
    shared_cluster: Cluster, request_: Request, words: list[str]
) -> None:
    error = refusal_of(shared_cluster, request_)
    assert error.code() == INVALID
    assert all(word in str(error.details()) for word in words), error.details()


def test_a_message_above_4_mib_is_refused_and_the_node_still_serves(shared_cluster: Cluster) -> None:
    count = 350_000
    error = refusal_of(shared_cluster, write_request("big", "m", range(count), [1.0] * count))
    assert error.code() in (grpc.StatusCode.RESOURCE_EXHAUSTED, INVALID)
    shared_cluster.nodes[0].wait_serving()


def test_undecodable_bytes_are_an_invalid_argument(shared_cluster: Cluster) -> None:
    call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = shared_cluster.nodes[0].channel.unary_unary(
        "/raftberry.v1.ReadingService/Write"
    )
    with pytest.raises(grpc.RpcError) as refusal:
        call(b"\xff\xff\xff\xff", timeout=60)
    assert refusal.value.code() == INVALID


def test_nan_and_infinities_are_accepted_and_kept(shared_cluster: Cluster) -> None:
    stub = reading_pb2_grpc.ReadingServiceStub(shared_cluster.nodes[0].channel)
    stub.Write(write_request("odd", "m", [1, 2, 3], [math.nan, math.inf, -math.inf]), timeout=60)
    values = [value for _, value in readings_of(shared_cluster.nodes[1].channel, "odd", "m")]
    assert math.isnan(values[0])
    assert values[1:] == [math.inf, -math.inf]


def test_the_whole_range_of_int64_is_a_time(shared_cluster: Cluster) -> None:
    times = [-(2**63), 0, 2**63 - 1]
    stub = reading_pb2_grpc.ReadingServiceStub(shared_cluster.nodes[0].channel)
    stub.Write(write_request("range", "m", times, [1.0, 2.0, 3.0]), timeout=60)
    assert [time for time, _ in readings_of(shared_cluster.nodes[1].channel, "range", "m")] == times


def test_an_unknown_consistency_is_refused(shared_cluster: Cluster) -> None:
    stub = reading_pb2_grpc.ReadingServiceStub(shared_cluster.nodes[0].channel)
    request = reading_pb2.GetLatestRequest(consistency=99)  # type: ignore[arg-type]
    with pytest.raises(grpc.RpcError) as refusal:
        list(stub.GetLatest(request, timeout=60))
    assert refusal.value.code() == INVALID
    assert "consistency" in str(refusal.value.details())


def test_a_sequence_has_one_content_and_a_window(shared_cluster: Cluster) -> None:
    stub = reading_pb2_grpc.ReadingServiceStub(shared_cluster.nodes[0].channel)
    first = stub.Write(write_request("seq", "m", [1], [1.0], producer_id="p", sequence=5_000), timeout=60)
    again = stub.Write(write_request("seq", "m", [1], [1.0], producer_id="p", sequence=5_000), timeout=60)
    assert (first.duplicate, again.duplicate) == (False, True)
    assert again.index == first.index
    other = refusal_of(shared_cluster, write_request("seq", "m", [1], [2.0], producer_id="p", sequence=5_000))
    assert other.code() in (INVALID, grpc.StatusCode.FAILED_PRECONDITION)
    assert "sequence" in str(other.details())
    newer = write_request("seq", "m", [2], [2.0], producer_id="p", sequence=5_000)
    assert [stub.Write(newer, timeout=60).duplicate for _ in range(2)] == [False, True]
    old = refusal_of(shared_cluster, write_request("seq", "m", [], [3.0], producer_id="p", sequence=1))
    assert old.code() == grpc.StatusCode.OUT_OF_RANGE
    timed = write_request("seq", "m", [3], [3.0], producer_id="p", sequence=1)
    assert not stub.Write(timed, timeout=60).duplicate


def test_a_time_outside_int64_is_refused_by_the_command(shared_cluster: Cluster) -> None:
    assert shared_cluster.command("write", "s", "m", "1.0", "--time", str(2**63), status=None).returncode in (
        1,
        2,
    )


@pytest.fixture
def lone_node(tmp_path: Path) -> Iterator[Node]:
    with Node("alone", tmp_path / "alone") as node:
        yield node


def end_of(node: Node, *arguments: str) -> str:
    """Start a node that must refuse to run, and return its log."""
    node.start(arguments=arguments)
    assert node.wait_exit(timeout_s=60) in (1, 2)
    assert "traceback" not in node.log.lower()
    return node.log


def test_a_data_directory_that_is_a_file_is_refused(lone_node: Node) -> None:
    lone_node.data.write_text("")
    assert str(lone_node.data) in end_of(lone_node)


def test_the_error_names_a_port_in_use(lone_node: Node) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        lone_node.client_address = f"127.0.0.1:{taken.getsockname()[1]}"
        assert lone_node.client_address in end_of(lone_node)


def test_the_error_names_a_missing_configuration_file(lone_node: Node, tmp_path: Path) -> None:
    missing = tmp_path / "missing.toml"
    assert str(missing) in end_of(lone_node, "--config", str(missing))


def test_the_error_of_an_unknown_key_suggests_the_nearest(lone_node: Node, tmp_path: Path) -> None:
    config = tmp_path / "raftberry.toml"
    config.write_text("[storage]\nsize_maxx = '8GiB'\n")
    said = end_of(lone_node, "--config", str(config))
    assert "size_maxx" in said
    assert "size_max'" in said


def test_a_second_process_on_one_directory_is_refused(node: Node) -> None:
    with Node(node.name, node.data) as second:
        assert str(node.pid) in end_of(second)
    node.wait_serving()
