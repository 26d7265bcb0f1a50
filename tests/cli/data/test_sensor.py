"""The name of the sensor for a machine's own measurements."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from appliance import errors
from appliance.cli.data import sensor
from raftberry.v1.cluster_pb2 import ListEndpointsResponse
from raftberry_grpc.authority import WrongAuthority
from raftberry_grpc.credentials import ClientCredentials
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode


def test_a_renamed_machine_continues_the_same_series(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "state" / "sensor-name"
    monkeypatch.setattr(sensor, "host_name", lambda: "raspberrypi")
    assert sensor.usual_name(file) == "raspberrypi"
    monkeypatch.setattr(sensor, "host_name", lambda: "pi-1")
    assert sensor.usual_name(file) == "raspberrypi"
    assert "called 'pi-1' now; --name pi-1" in capsys.readouterr().err


def test_a_name_that_cannot_be_stored_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "file").write_text("")
    assert sensor.usual_name(tmp_path / "file" / "sensor-name") == sensor.host_name()
    assert "give it with --name" in capsys.readouterr().err


def test_the_sensor_streams_numbered_readings_of_this_machine(raftberry: Raftberry, node: ServedNode) -> None:
    result = raftberry("sensor", "--name", "pi-1", "--interval", "1ms", "--count", "3")
    assert result.status == 0
    assert len(node.series["pi-1", "load_1m"]) == 3
    assert all(one.sequence for one in node.writes)


@pytest.mark.slow
@pytest.mark.parametrize(
    "error", [errors.Unauthenticated("no such token"), errors.PermissionDenied("no right")]
)
def test_the_sensor_ends_when_its_token_is_refused(
    raftberry: Raftberry, node: ServedNode, error: Exception
) -> None:
    node.answers["Write"] = error
    result = raftberry("sensor", "--name", "pi-1", "--interval", "10ms")
    assert result.status == 1
    assert str(error) in result.err


def test_a_bad_name_is_a_mistake_of_the_command_line(raftberry: Raftberry) -> None:
    result = raftberry("sensor", "--name", "a*", "--count", "1")
    assert (result.status, "'--name'" in result.err) == (2, True)


def test_the_sensor_writes_on_a_machine_whose_clock_is_never_set(
    raftberry: Raftberry, node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftberry_client.CLOCK_SET_NS", 2**63)
    assert raftberry("sensor", "--name", "pi-1", "--count", "1").status == 0
    assert len(node.series["pi-1", "load_1m"]) == 1


def test_the_sensor_follows_the_clusters_time_if_its_own_clock_is_behind(
    raftberry: Raftberry, node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftberry_client.is_clock_unsynchronized", lambda: True)
    ahead_ns = 4 * 10**18
    node.answers["ListEndpoints"] = ListEndpointsResponse(time_unix_nano=ahead_ns)
    assert raftberry("sensor", "--name", "pi-1", "--count", "1").status == 0
    (time_ns,) = node.series["pi-1", "load_1m"]
    assert time_ns == pytest.approx(ahead_ns, abs=3_600 * 10**9)


def test_the_sensor_ends_when_all_nodes_are_of_another_cluster(
    raftberry: Raftberry, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ClientCredentials, "channel", Mock(side_effect=WrongAuthority("another cluster")))
    endpoints = ("-e", "unix:/dev/null/a", "-e", "unix:/dev/null/b")
    result = raftberry("sensor", "--name", "pi-1", "--interval", "10ms", *endpoints)
    assert result.status == raftberry("latest", *endpoints).status != 0
    assert "another cluster" in result.err
