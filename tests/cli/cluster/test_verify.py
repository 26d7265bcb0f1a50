"""How long `raftberry verify` waits for nodes that compute their hash."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from appliance.cli.cluster.verify import ProgressDeadline, compare
from raftberry.v1 import maintenance_pb2
from raftberry_grpc.connection import Connection
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode


def answer(hashed: int, *, index: int = 7, is_running: bool = True) -> maintenance_pb2.VerifyResponse:
    member = maintenance_pb2.MemberHash(name="node-1", readings_hashed=hashed, readings_total=1_000)
    return maintenance_pb2.VerifyResponse(index=index, members=[member], is_running=is_running)


def test_nodes_that_make_progress_have_all_the_time_they_need() -> None:
    patience = ProgressDeadline(0.0, None)
    assert not any(patience.is_over(answer(minute), minute * 59.0) for minute in range(1_000))


def test_silence_may_last_a_minute() -> None:
    patience = ProgressDeadline(0.0, None)
    assert not patience.is_over(answer(1), 1.0)
    assert not patience.is_over(answer(1), 60.0)
    assert patience.is_over(answer(1), 61.0)


def test_a_given_wait_is_the_limit_whatever_the_progress() -> None:
    patience = ProgressDeadline(0.0, 5.0)
    assert not patience.is_over(answer(1), 4.0)
    assert patience.is_over(answer(2), 5.0)


class Answers(Connection):
    """Gives the responses in turn, and keeps the requests."""

    def __init__(self, responses: Sequence[maintenance_pb2.VerifyResponse]) -> None:
        self.requests: list[maintenance_pb2.VerifyRequest] = []
        self._responses = iter(responses)

    def call(self, method: object, request: object, *, is_repeatable: bool = True) -> object:  # type: ignore[override]
        assert isinstance(request, maintenance_pb2.VerifyRequest)
        self.requests.append(request)
        return next(self._responses)


@pytest.mark.parametrize(
    "responses", [[answer(0, is_running=False)], [answer(1), answer(500), answer(0, is_running=False)]]
)
def test_one_comparison_is_begun_and_followed_to_its_end(
    responses: list[maintenance_pb2.VerifyResponse],
) -> None:
    connection = Answers(responses)
    assert compare(connection, ProgressDeadline(0.0, float("inf"))) is responses[-1]
    assert [request.index for request in connection.requests] == [0, 7, 7][: len(responses)]


@pytest.mark.parametrize(
    ("is_running", "said"), [(True, "no answer within"), (False, "no hash from node-1: a node is away")]
)
def test_a_node_that_will_send_no_hash_is_not_called_silent(
    raftberry: Raftberry, node: ServedNode, monkeypatch: pytest.MonkeyPatch, is_running: bool, said: str
) -> None:
    monkeypatch.setattr(ProgressDeadline, "is_over", lambda *_: True)
    node.answers["Verify"] = answer(0, is_running=is_running)
    result = raftberry("verify")
    assert result.status == 1
    assert said in result.err
