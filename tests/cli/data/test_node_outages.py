"""`raftberry forward` while no node answers."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator

import pytest

from appliance import errors
from appliance.forward import pacing, receipts, reporting
from appliance.forward.marks import Marks
from appliance.forward.position import Position
from appliance.forwarding import ForwardStatus
from raftberry.v1.forward_marks_pb2 import ForwardPosition
from raftberry_grpc import failures
from raftberry_grpc.connection import Connection
from tests.cli.conftest import Raftberry
from tests.forward.receiver import LineReceiver, line_receiver

pytestmark = pytest.mark.slow

AWAY = failures.Unreachable("no node answers")


@pytest.fixture
def receiver(node, monkeypatch: pytest.MonkeyPatch) -> Iterator[LineReceiver]:
    """Store a reading, and end the command when the receiver has taken it."""

    def follow(*_: object) -> None:
        raise errors.ConfigurationError("it is taken")

    node.store("kitchen", "temperature", {10**18: 21.5})
    monkeypatch.setattr(pacing, "PAUSE_S_MIN", 0.01)
    monkeypatch.setattr(receipts, "DURABLE_AFTER_S", math.inf)
    monkeypatch.setattr("appliance.forward.node_outages.PAUSE_S", 0.0)
    monkeypatch.setattr(reporting.Reporter, "answered", follow)
    with line_receiver() as found:
        yield found


def fail_once(
    monkeypatch: pytest.MonkeyPatch, name: str, is_due: Callable[[str], bool], *, is_applied: bool = False
) -> None:
    """Let the first call fail that is due, and the two calls after it."""
    original = getattr(Connection, name)
    failed: list[str] = []

    def failing(connection, endpoint, method, request, **options):
        if len(failed) < 3 and (failed or is_due(method.path.rpartition("/")[2])):
            if is_applied and not failed:
                original(connection, endpoint, method, request, **options)
            failed.append(method.name)
            raise AWAY
        return original(connection, endpoint, method, request, **options)

    monkeypatch.setattr(Connection, name, failing)


@pytest.mark.parametrize("is_once", [False, True])
def test_only_once_gives_up_when_no_node_answers_while_readings_are_sent_again(
    raftberry: Raftberry, receiver, monkeypatch: pytest.MonkeyPatch, is_once: bool
):
    restarts: list[list[str]] = []

    def answer(lines: list[str]) -> tuple[int, str]:
        if lines and not restarts:
            restarts.append(lines)
            return 0, ""
        return 204, ""

    receiver.answer = answer
    fail_once(monkeypatch, "stream_at", lambda name: bool(restarts) and name == "Query")
    result = raftberry("forward", receiver.url, *(["--once"] if is_once else []))
    assert (result.status == 3) is is_once
    assert ("connected again" in result.err) is not is_once
    assert ("it is taken" in result.err) is not is_once
    assert (f"temperature,sensor=kitchen value=21.5 {10**18}" in receiver.lines) is not is_once


def test_a_confirmation_whose_answer_was_lost_is_not_taken_for_that_of_another_process(
    node, monkeypatch: pytest.MonkeyPatch
):
    with Connection([node.address]) as connection:
        position = Position(connection, ForwardPosition(name="big"), 0.0)
        position.add_marks(None, is_new=True)
        before = position.list().head.revision
        with monkeypatch.context() as patch:
            fail_once(patch, "call_at", lambda name: name == "ConfirmMarks", is_applied=True)
            with pytest.raises(failures.Unreachable):
                position.confirm(Marks(), ForwardStatus(), 0.0)
        assert position.list().head.revision > before
