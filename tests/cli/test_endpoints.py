"""The choice of the endpoint, and the writes that are sent a second time."""

from __future__ import annotations

import json
import re
from functools import partial
from itertools import chain, count, repeat
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import click
import grpc
import pytest

from appliance import errors, limits
from appliance.api.server import ClientServer
from appliance.cli import connecting
from appliance.errors import InvalidArgument
from appliance.rpc.methods import GET_STATUS, PUT
from raftberry.v1 import cluster_pb2, key_value_pb2, reading_pb2
from raftberry_grpc import connection, failures
from tests.cli.conftest import Raftberry
from tests.cli.served_node import Answer, ServedNode

pytestmark = pytest.mark.slow

WRITE = ("write", "kitchen", "temperature", "1")


def test_the_default_endpoint_is_the_local_socket_if_there_is_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr("raftberry_grpc.endpoints.LOCAL_SOCKET", tmp_path / "socket")
    assert connecting.default_endpoint() == "127.0.0.1:7440"
    (tmp_path / "socket").touch()
    assert connecting.default_endpoint() == f"unix:{tmp_path}/socket"


@pytest.fixture
def connections(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Record the arguments of each connection. The calls through it fail, without a socket."""
    monkeypatch.setattr(connection.Connection, "call_at", Mock(side_effect=errors.NotFound("asked")))
    recorded = Mock(wraps=connecting.CheckedConnection)
    monkeypatch.setattr(connecting, "CheckedConnection", recorded)
    return recorded


def test_a_host_without_a_port_has_the_client_port_as_in_the_sdk() -> None:
    parse = partial(connecting._parse_endpoints, None, None)
    assert parse(("pi-1.local,10.0.0.2,[::1]", "pi-1.local:7440")) == (
        "pi-1.local:7440",
        "10.0.0.2:7440",
        "[::1]:7440",
    )
    for wrong in ("7440", "::1", "/run/node.sock"):
        with pytest.raises(click.BadParameter):
            parse((wrong,))


@pytest.mark.parametrize(
    ("group", "subcommand"),
    [
        ("members", "remove node-9"),
        ("series", "list"),
        ("device", "changes"),
        ("address", "delete"),
        ("auto-backup", "off"),
        ("auto-forward", "off"),
        ("login", "list"),
        ("mqtt broker", "off"),
        ("mqtt source", "delete"),
    ],
)
def test_an_endpoint_before_the_subcommand_takes_effect(
    without_node: Raftberry, connections: Mock, group: str, subcommand: str
) -> None:
    without_node(*group.split(), "-e", "unix:/dev/null/other", *subcommand.split())
    assert connections.call_args.args == (("unix:/dev/null/other",),)


@pytest.mark.parametrize(
    ("line", "endpoints", "timeout_s", "token"),
    [
        ("-e unix:a -e unix:b --timeout 3s --token early list", ("unix:a", "unix:b"), 3, "early"),
        (
            "-eunix:a --timeout=3s --token early list -e unix:b --timeout 4s --token late",
            ("unix:b",),
            4,
            "late",
        ),
        ("--timeout 3s list -e unix:b", ("unix:b",), 3, "environment"),
    ],
)
def test_an_option_after_the_subcommand_wins_over_one_before_it_which_wins_over_the_environment(
    without_node: Raftberry,
    connections: Mock,
    monkeypatch: pytest.MonkeyPatch,
    line: str,
    endpoints: tuple[str, ...],
    timeout_s: int,
    token: str,
) -> None:
    monkeypatch.setenv("RAFTBERRY_TOKEN", "environment")
    monkeypatch.setattr(connecting, "parse_token", lambda _: None)
    without_node("members", *line.split())
    (used,), settings = connections.call_args
    assert (used, settings["timeout_s"], settings["credentials"].token) == (endpoints, timeout_s, token)
    assert settings["waits_for_node"]


@pytest.mark.parametrize(
    ("text", "endpoints"),
    [
        ("unix:/my  disk/a b.sock", ("unix:/my  disk/a b.sock",)),
        ("unix:/my disk/1, unix:/my disk/2,pi-3:7440", ("unix:/my disk/1", "unix:/my disk/2", "pi-3:7440")),
        (
            " pi-1:1 unix:/a b unix:/c [::1]:2\npi-3:3,",
            ("pi-1:1", "unix:/a b", "unix:/c", "[::1]:2", "pi-3:3"),
        ),
    ],
)
def test_a_space_separates_endpoints_except_within_a_path(
    without_node: Raftberry,
    connections: Mock,
    monkeypatch: pytest.MonkeyPatch,
    text: str,
    endpoints: tuple[str, ...],
) -> None:
    without_node("members", "-e", text)
    monkeypatch.setenv("RAFTBERRY_ENDPOINTS", text)
    without_node("members")
    assert [call.args for call in connections.call_args_list] == [(endpoints,), (endpoints,)]


@pytest.mark.parametrize("name", ["a path", "a?b", "a#b"])
def test_a_socket_is_reached_with_a_space_or_a_delimiter_of_uris_in_its_path(
    without_node: Raftberry, node: ServedNode, tmp_path_factory: pytest.TempPathFactory, name: str
) -> None:
    path = tmp_path_factory.mktemp("s") / name
    server = ClientServer(node.node, f"unix:{path}")
    node.run(server.start)
    try:
        assert path.is_socket()
        assert without_node("members", "-e", f"unix:{path}").status == 0
    finally:
        node.run(server.stop, 0)


def test_the_other_options_of_a_group_reach_its_subcommand(raftberry: Raftberry, node: ServedNode) -> None:
    node.store("kitchen", "temperature", {1: 21.5})
    node.store("hall", "temperature", {1: 19.0})
    result = raftberry("series", "-o", "json", "--search", "hall", "--text", "list")
    assert [row["sensor"] for row in json.loads(result.out)] == ["hall"]


def test_an_option_that_the_subcommand_lacks_is_refused(raftberry: Raftberry, node: ServedNode) -> None:
    result = raftberry("series", "--search", "hall", "delete", "*", "*", "--yes")
    assert (result.status, node.calls) == (2, [])
    assert "--search before `delete` has no effect. Nothing was changed." in result.err


def test_the_next_endpoint_is_tried_when_one_is_down(raftberry: Raftberry, nodes: list[ServedNode]) -> None:
    nodes[0].stop()
    assert raftberry(*WRITE).status == 0
    assert nodes[1].calls == ["Write"]


def test_a_single_endpoint_may_use_the_whole_timeout(
    raftberry: Raftberry, nodes: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    waits_s: list[float] = []

    def answers(_channel: grpc.Channel, timeout_s: float) -> None:
        waits_s.append(timeout_s)

    monkeypatch.setattr(connection, "_probe", answers)
    assert raftberry(*WRITE, "--timeout", "30s", "-e", nodes[0].address).status == 0
    assert raftberry(*WRITE, "--timeout", "30s").status == 0
    assert waits_s == [30.0, connection.SLOW_CONNECT_TIMEOUT_S]


@pytest.mark.parametrize(
    ("words", "answer"),
    [
        (WRITE, errors.NoLeader("not now")),
        (WRITE, errors.Overloaded("full")),
        (WRITE, errors.RateLimited("too many", retry_ms=1)),
        (("latest",), grpc.StatusCode.UNAVAILABLE),
    ],
)
def test_a_call_that_changed_nothing_is_sent_to_another_node(
    raftberry: Raftberry, nodes: list[ServedNode], words: tuple[str, ...], answer: Answer
) -> None:
    nodes[0].store("kitchen", "temperature", {1: 21.5})
    nodes[0].answers["*"] = answer
    assert raftberry(*words).status == 0
    method = "Write" if words is WRITE else "GetLatest"
    assert [served.calls.count(method) for served in nodes] == [1, 1]


@pytest.fixture
def refusing(nodes: list[ServedNode], answer: Answer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let both nodes give the test's `answer`. No time is left for the pause before a second round."""
    nodes[0].answers["*"] = nodes[1].answers["*"] = answer
    monkeypatch.setattr(connection, "ROUND_PAUSE_S", 3_600.0)


CLOSED = "the node closed the connection before it answered, or the connection broke"


@pytest.mark.usefixtures("refusing")
@pytest.mark.parametrize(
    ("answer", "status", "is_unknown", "said"),
    [
        (errors.InvalidArgument("field", "what the node said"), 2, False, ""),
        (errors.NoLeader("what the node said"), 3, False, ""),
        (errors.NotFound("what the node said"), 4, False, ""),
        (errors.ConditionFailed("what the node said"), 5, False, ""),
        (errors.SequenceReused("what the node said"), 5, False, ""),
        (errors.SequenceTooOld("what the node said"), 1, True, ""),
        (errors.OutcomeUnknown("what the node said"), 1, True, ""),
        (grpc.StatusCode.UNAVAILABLE, 1, True, CLOSED),
        (grpc.StatusCode.CANCELLED, 1, True, CLOSED),
        (grpc.StatusCode.INTERNAL, 1, True, ""),
        (grpc.StatusCode.DEADLINE_EXCEEDED, 1, True, ""),
        (grpc.StatusCode.RESOURCE_EXHAUSTED, 1, False, "{address} refused the request: what gRPC said"),
    ],
)
def test_the_exit_status_tells_the_outcome_of_a_write_which_goes_on_only_without_a_leader(
    raftberry: Raftberry, nodes: list[ServedNode], status: int, is_unknown: bool, said: str
) -> None:
    result = raftberry(*WRITE)
    assert (result.status, result.out, "The outcome is unknown" in result.err) == (status, "", is_unknown)
    assert re.search("what (the node|gRPC) said", result.err)
    assert said.format(address=nodes[0].address) in result.err
    assert (nodes[0].calls, nodes[1].calls) == (["Write"], ["Write"] if status == 3 else [])


@pytest.mark.usefixtures("refusing")
@pytest.mark.parametrize("answer", [grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED])
def test_a_read_that_breaks_has_no_unknown_outcome(raftberry: Raftberry) -> None:
    for line in ("query", "latest", "series", "members", "kv get key"):
        result = raftberry(*line.split())
        assert (result.status, "outcome" in result.err) == (1, False), line
        assert "what gRPC said; nothing was changed, try again" in result.err, line


def test_a_write_goes_on_if_its_node_closed_the_port_after_the_probe(
    raftberry: Raftberry, nodes: list[ServedNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes[0].stop()
    monkeypatch.setattr(connection, "_probe", lambda _channel, _timeout_s: None)
    assert raftberry(*WRITE).status == 0
    assert nodes[1].calls == ["Write"]


def test_a_numbered_write_of_unknown_outcome_is_repeated(
    raftberry: Raftberry, nodes: list[ServedNode]
) -> None:
    nodes[0].answers["Write"] = grpc.StatusCode.UNAVAILABLE
    result = raftberry(*WRITE, "--producer", "me", "--sequence", "7", "-o", "json")
    assert result.status == 0
    assert [(one.producer_id, one.sequence) for one in nodes[1].writes] == [("me", 7)]
    again = raftberry(*WRITE, "--producer", "me", "--sequence", "7", "-o", "json", "-e", nodes[1].address)
    assert json.loads(again.out)["duplicate"] is True


def test_a_read_finds_its_node_absent_if_it_closed_the_port_after_the_probe(
    node: ServedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.stop()
    monkeypatch.setattr(connection, "_probe", lambda _channel, _timeout_s: None)
    with connection.Connection([node.address]) as client, pytest.raises(failures.NodeAbsent):
        client.call_at(node.address, GET_STATUS, cluster_pb2.GetStatusRequest(), timeout_s=60)


BROKEN = failures.Unfinished("the connection broke")
ABSENT = failures.NodeAbsent("nothing listens")
NO_LEADER = errors.NoLeader("no leader")


@pytest.mark.parametrize(
    ("first", "later", "status", "is_unknown"),
    [
        (BROKEN, ABSENT, 1, True),
        (BROKEN, NO_LEADER, 1, True),
        (NO_LEADER, ABSENT, 3, False),
        (ABSENT, NO_LEADER, 3, False),
        (failures.Unanswered("a read got no answer"), ABSENT, 3, False),
        (BROKEN, failures.NotServed("an older version"), 1, True),
        (BROKEN, errors.PermissionDenied("no such right"), 1, True),
        (NO_LEADER, failures.NotServed("an older version"), 1, False),
        (BROKEN, errors.SequenceReused("other content"), 5, False),
    ],
)
def test_a_later_attempt_without_a_verdict_leaves_an_unknown_outcome_unknown(
    without_node: Raftberry,
    monkeypatch: pytest.MonkeyPatch,
    first: Exception,
    later: Exception,
    status: int,
    is_unknown: bool,
) -> None:
    clock = SimpleNamespace(monotonic=count().__next__, sleep=lambda _: None)
    monkeypatch.setattr(connection, "time", clock)
    monkeypatch.setattr(connection.Connection, "call_at", Mock(side_effect=chain([first], repeat(later))))
    result = without_node(*WRITE, "--producer", "me", "--sequence", "7", "--timeout", "20s")
    assert (result.status, "The outcome is unknown" in result.err) == (status, is_unknown)
    assert str(later) in result.err


def test_a_write_waits_for_an_election_within_its_timeout(
    raftberry: Raftberry, nodes: list[ServedNode]
) -> None:
    for served in nodes:
        served.node.write_errors.append(errors.NoLeader("no leader"))
    assert raftberry(*WRITE).status == 0
    assert (nodes[0].calls, nodes[1].calls) == (["Write", "Write"], ["Write"])


def test_a_watch_resumes_after_the_last_whole_entry_when_its_node_is_lost(
    raftberry: Raftberry, nodes: list[ServedNode]
) -> None:
    first = nodes[0].node.state.position.index + 1
    for number in range(3):
        nodes[0].store("kitchen", "temperature", {number: number})

    async def break_inside_the_second_entry(after_index: int, watcher: Any) -> None:
        for index, number in ((first, 0), (0, 1)):
            part = {
                "sensor": "kitchen",
                "metric": "temperature",
                "time_unix_nano": [number],
                "int_value": [number],
            }
            watcher._push(reading_pb2.WatchResponse(index=index, readings=[part]).SerializeToString())
        raise errors.Quarantined("gone")

    nodes[0].node.serve_watch = break_inside_the_second_entry
    result = raftberry("watch", "--after", "1", "--count", "3", "-o", "jsonl")
    assert [json.loads(line)["value"] for line in result.out.splitlines()] == [0, 1, 2]
    assert f"resuming behind index {first}" in result.err


def test_a_watch_whose_history_is_gone_ends_with_an_error(
    raftberry: Raftberry, nodes: list[ServedNode]
) -> None:
    nodes[0].answers["Watch"] = nodes[1].answers["Watch"] = errors.HistoryGone("earliest is 500", 500)
    result = raftberry("watch", "--after", "3")
    assert result.status == 1
    assert "earliest is 500" in result.err


def test_a_request_larger_than_a_message_is_refused_before_it_is_sent(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path
) -> None:
    file = tmp_path / "value"
    for size, sent in (
        (limits.VALUE_BYTES_MAX, ["Put"]),
        (limits.VALUE_BYTES_MAX + 1, []),
        (5_000_000, []),
    ):
        file.write_bytes(bytes(size))
        node.calls.clear()
        result = raftberry("kv", "put", "key", "--file", str(file))
        assert (result.status, node.calls) == (0 if sent else 2, sent)
        assert (
            sent or f"{size} bytes; a value has at most 262144: keys hold settings, not files" in result.err
        )


def test_no_call_exceeds_the_size_of_a_message(node: ServedNode) -> None:
    with connection.Connection([node.address]) as client:
        request = key_value_pb2.PutRequest(key="key")
        request.value = bytes(limits.MESSAGE_BYTES_MAX - len(request.SerializeToString()) - 5)
        assert request.ByteSize() == limits.MESSAGE_BYTES_MAX
        with pytest.raises(InvalidArgument, match="a value has at most"):
            client.call(PUT, request)
        request.value += b"1"
        with pytest.raises(InvalidArgument, match=r"request: 4194305 bytes; a message has at most 4194304"):
            client.call(PUT, request)
    assert node.calls == ["Put"]
