"""`join` and the playbook wait for a snapshot that gets further, and not for one that each election ends."""

from __future__ import annotations

import re
import sys
import textwrap
from pathlib import Path

import pytest

from appliance.api.convert import status_message
from appliance.cli.cluster import forming, survey
from appliance.errors import OutcomeUnknown
from appliance.node.status.catch_up_problems import catch_up_problems
from appliance.replication.core import NodeCore
from appliance.replication.membership.states import member_state
from appliance.replication.status import NodeStatus, with_problems
from raftberry.v1 import cluster_pb2
from tests.replication.membership.catching_up import change_leader
from tests.replication.snapshots.returns import Return, returning

pytestmark = pytest.mark.slow

PLAYBOOK = Path(__file__).parents[3] / "packaging/provisioning/playbook.yml"
ELECTIONS = 8


class StillWaiting(Exception):
    pass


class BadLink:
    """The clock of a command, and the member that it asks. Each pause takes three minutes, and has an election."""

    def __init__(self, back: Return, step_bytes: int) -> None:
        self._back = back
        self._step_bytes = step_bytes
        self.election_count = 0
        back.connect()

    def monotonic(self) -> float:
        return 180.0 * self.election_count

    def sleep(self, _seconds: float) -> None:
        if self.election_count == ELECTIONS:
            raise StillWaiting
        self.election_count += 1
        self._back.reach_bytes += self._step_bytes
        change_leader(self._back)

    def call(self, *_: object) -> cluster_pb2.GetStatusResponse:
        response = self._status_of(self._back.machine.core)
        response.peer_statuses.append(self._status_of(self._back.leader))
        return response

    def _status_of(self, core: NodeCore) -> cluster_pb2.GetStatusResponse:
        member = self._back.machine.member
        progress = core.membership.catch_up.status_of(member.member_id)
        state = member_state(
            member.name, answers=core.membership.catch_up.answers(member.member_id), catch_up=progress
        )
        status = NodeStatus(core.me.name, role=core.role, member_states=(state,))
        return status_message(with_problems(status, catch_up_problems(core)))


def join(link: BadLink, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forming, "time", link)
    forming._watch_catching_up(link, forming._Deadline(None))


def playbook(link: BadLink, _monkeypatch: pytest.MonkeyPatch) -> None:
    (source,) = re.findall(r"(?ms)^ +def wait\(\):.*?\n\n", PLAYBOOK.read_text("utf-8"))
    names = {"sys": sys, "time": link, "rows": lambda _: survey.rows([survey.Answer("", link.call())])}
    exec(textwrap.dedent(source), names)
    names["wait"]()


@pytest.mark.parametrize(
    ("wait", "ending", "words"),
    [(join, OutcomeUnknown, "restarted three times"), (playbook, SystemExit, "gets no further")],
)
def test_the_wait_ends_for_a_snapshot_that_goes_in_circles(monkeypatch, wait, ending, words):
    with returning() as back, pytest.raises(ending, match=words):
        wait(BadLink(back, step_bytes=0), monkeypatch)


@pytest.mark.parametrize("wait", [join, playbook])
def test_the_wait_goes_on_while_each_attempt_gets_further(monkeypatch, wait):
    with returning() as back, pytest.raises(StillWaiting):
        wait(BadLink(back, step_bytes=2_000), monkeypatch)
