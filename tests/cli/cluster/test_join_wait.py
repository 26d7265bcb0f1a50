"""`join` waits for as long as the node makes progress, unless it was given a time."""

from __future__ import annotations

from contextlib import suppress
from unittest import mock

import pytest

from appliance.cli import main
from appliance.cli.cluster import forming
from appliance.errors import ConditionFailed, OutcomeUnknown
from appliance.util.units import parse_duration
from raftberry.v1 import cluster_pb2, local_pb2
from raftberry_grpc.failures import Unreachable
from tests.cli.cluster.statuses import judged
from tests.scenarios.runner.shell import run_raftberry


class SlowJoin:
    """The clock of the command, and a node that votes after three hours. Each poll takes a minute."""

    def __init__(self, reporter: str, progress_minutes: int) -> None:
        self.minutes = 0
        self._reporter = reporter
        self._progress_minutes = progress_minutes

    def monotonic(self) -> float:
        return 60.0 * self.minutes

    def sleep(self, _seconds: float) -> None:
        self.minutes += 1

    def call(self, *_: object) -> cluster_pb2.GetStatusResponse:
        status = cluster_pb2.GetStatusResponse(name="new", role=cluster_pb2.ROLE_FOLLOWER, has_quorum=True)
        own = status.peers.add(name="new", promote=True, voter=self.minutes >= 180)
        seen = status.peer_statuses.add(name="old", role=cluster_pb2.ROLE_LEADER).peers.add(name="new")
        if self._reporter and not own.voter:
            peer = seen if self._reporter == "leader" else own
            peer.catch_up.progressing = self.minutes <= self._progress_minutes
        return judged(status)


@pytest.mark.parametrize(
    ("reporter", "progress_minutes", "wait", "waited_minutes"),
    [
        ("leader", 180, "", 180),
        ("itself", 180, "", 180),
        ("leader", 60, "", 71),
        ("leader", 180, "5m", 6),
        ("", 0, "", 11),
    ],
)
def test_join_waits_while_there_is_progress(monkeypatch, reporter, progress_minutes, wait, waited_minutes):
    join = SlowJoin(reporter, progress_minutes)
    monkeypatch.setattr(forming, "time", join)
    with suppress(OutcomeUnknown):
        forming._watch_catching_up(join, forming._Deadline(parse_duration(wait) if wait else None))
    assert join.minutes == waited_minutes


class SlowStart(SlowJoin):
    """A node that checks its files for three hours. Its text changes even while it makes no progress."""

    def call(self, *_: object) -> cluster_pb2.GetStatusResponse:
        status = cluster_pb2.GetStatusResponse(start_check_bytes=min(self.minutes, self._progress_minutes))
        if self.minutes < 180:
            status.problems.add(code="starting", text=f"starting since {self.minutes} minutes")
        return status


@pytest.mark.parametrize(("progress_minutes", "waited_minutes"), [(180, 180), (60, 71)])
def test_join_waits_for_a_start_while_its_check_advances(monkeypatch, progress_minutes, waited_minutes):
    node = SlowStart("", progress_minutes)
    monkeypatch.setattr(forming, "time", node)
    with suppress(OutcomeUnknown):
        forming._await_started(node, forming._Deadline(None))
    assert node.minutes == waited_minutes


class PolledNode:
    """The clock of the command, and a replica that records when it is made to ask its peers."""

    def __init__(self, *, looks_done_s: float, done_s: float) -> None:
        self.now_s = 0.0
        self.asked_peers_s: list[float] = []
        self._looks_done_s = looks_done_s
        self._done_s = done_s

    def monotonic(self) -> float:
        return self.now_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds

    def call(self, _method: object, request: cluster_pb2.GetStatusRequest) -> cluster_pb2.GetStatusResponse:
        status = cluster_pb2.GetStatusResponse(name="new", role=cluster_pb2.ROLE_LEARNER, has_quorum=True)
        own = status.peers.add(name="new")
        if self.now_s < self._looks_done_s:
            own.catch_up.progressing = True
        if request.asks_peers:
            self.asked_peers_s.append(self.now_s)
            seen = status.peer_statuses.add(name="old", role=cluster_pb2.ROLE_LEADER).peers.add(name="new")
            if self.now_s < self._done_s:
                seen.catch_up.progressing = True
                seen.catch_up.percent = 40
        return judged(status)


def test_a_waiting_join_seldom_asks_the_peers_and_ends_at_once(monkeypatch, capsys) -> None:
    node = PolledNode(looks_done_s=100, done_s=100)
    monkeypatch.setattr(forming, "time", node)
    forming._watch_catching_up(node, forming._Deadline(None))
    assert len(node.asked_peers_s) <= 5
    assert 100 <= node.now_s < 101
    (line,) = capsys.readouterr().err.splitlines()
    assert "40%" in line


def test_a_join_that_only_the_leader_sees_behind_goes_on_cheaply(monkeypatch) -> None:
    node = PolledNode(looks_done_s=0, done_s=100)
    monkeypatch.setattr(forming, "time", node)
    forming._watch_catching_up(node, forming._Deadline(None))
    assert len(node.asked_peers_s) <= 12
    assert 100 <= node.now_s < 111


@pytest.mark.parametrize(
    ("role", "own", "applied_index", "is_joining"),
    [
        (cluster_pb2.ROLE_LEARNER, {"promote": True}, 50, True),
        (cluster_pb2.ROLE_LEARNER, {"catch_up": {"progressing": True}}, 50, True),
        (cluster_pb2.ROLE_LEARNER, {}, 1, True),
        (cluster_pb2.ROLE_LEARNER, {}, 50, False),
        (cluster_pb2.ROLE_FOLLOWER, {"voter": True, "catch_up": {"progressing": True}}, 50, False),
        (cluster_pb2.ROLE_LEADER, {"voter": True}, 1, False),
        (cluster_pb2.ROLE_QUARANTINED, {}, 0, False),
    ],
    ids=["future voter", "replica behind", "empty replica", "replica", "voter", "alone", "quarantined"],
)
def test_a_join_can_be_watched_until_the_learner_has_caught_up(
    role: int, own: dict[str, object], applied_index: int, is_joining: bool
) -> None:
    status = cluster_pb2.GetStatusResponse(name="new", role=role, applied_index=applied_index)
    status.peers.add(name="new", **own)
    connection = mock.Mock()
    connection.call.side_effect = [local_pb2.GetJoinResponse(), judged(status)]
    if is_joining:
        forming._check_joining(connection, forming._Deadline(None))
    else:
        with pytest.raises(ConditionFailed, match="not joining"):
            forming._check_joining(connection, forming._Deadline(None))


def test_an_expired_wait_casts_no_doubt_on_the_join(monkeypatch, capsys) -> None:
    node = PolledNode(looks_done_s=100, done_s=100)
    monkeypatch.setattr(forming, "time", node)
    with pytest.raises(OutcomeUnknown) as expired:
        forming._watch_catching_up(node, forming._Deadline(parse_duration("20s")))
    assert main._report_error(expired.value, []) == main.EXIT_ERROR
    assert capsys.readouterr().err.endswith("it continues in the background: look with `raftberry status`\n")


@pytest.mark.parametrize("role", [cluster_pb2.ROLE_LEARNER, cluster_pb2.ROLE_FOLLOWER])
def test_a_bare_join_judges_a_starting_node_only_when_it_has_started(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], role: int
) -> None:
    monkeypatch.setattr(forming, "PAUSE_S", 0)
    idle = local_pb2.GetJoinResponse()
    starting = cluster_pb2.GetStatusResponse(role=cluster_pb2.ROLE_JOINING)
    starting.problems.add(code="starting", text="starting: checking its files")
    started = cluster_pb2.GetStatusResponse(role=role)
    connection = mock.Mock()
    connection.call.side_effect = [idle, starting, starting, Unreachable("its ports reopen"), started]
    if role == cluster_pb2.ROLE_LEARNER:
        forming._check_joining(connection, forming._Deadline(None))
    else:
        with pytest.raises(ConditionFailed, match="not joining"):
            forming._check_joining(connection, forming._Deadline(None))
    assert capsys.readouterr().err.count("starting: checking its files") == 1


@pytest.mark.parametrize("words", [("pi-1", "-"), ("--discover", "-")])
def test_join_reads_its_invite_from_a_pipe(words):
    with (
        mock.patch.object(forming, "_join") as join,
        mock.patch.object(forming, "_discover_host", {"rbj1_x": "pi-1"}.get),
    ):
        assert (
            run_raftberry(["join", *words, "-e", "unix:unused"], b"rbj1_x\r\n", is_terminal=False).status == 0
        )
    request = join.call_args.args[1]
    assert (request.host, request.invite) == ("pi-1", "rbj1_x")
