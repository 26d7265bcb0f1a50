"""A machine whose host name changes keeps its node and its readings."""

from __future__ import annotations

from pathlib import Path

from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import Node


def boot(node: Node, host: str) -> None:
    """Start the node on a machine with this host name. An empty --name counts as not configured."""
    node.prefix = ("unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', host)
    node.start(arguments=("--name", ""))
    node.wait_serving()


def test_a_renamed_machine_keeps_its_node_and_its_readings(tmp_path: Path) -> None:
    node = Node("renamed", tmp_path / "data")
    try:
        boot(node, "raspberrypi")
        reading = reading_pb2.Readings(
            sensor="kitchen", metric="temperature", time_unix_nano=[10**18], value=[21.5]
        )
        stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
        stub.Write(reading_pb2.WriteRequest(readings=[reading]), timeout=30)
        node.terminate()
        boot(node, "pi-1")
        status = node.status(timeout_s=30)
        assert status is not None
        assert status.name == "raspberrypi"
        answers = reading_pb2_grpc.ReadingServiceStub(node.channel).GetLatest(
            reading_pb2.GetLatestRequest(sensor="kitchen"), timeout=30
        )
        assert [list(one.value) for answer in answers for one in answer.readings] == [[21.5]]
    finally:
        node.kill()
