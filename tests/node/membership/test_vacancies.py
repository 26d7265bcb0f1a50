"""A member's place is vacant only after the leader has missed it for long enough."""

from __future__ import annotations

import pytest

from appliance.errors import ConditionFailed, NoLeader
from appliance.model import MemberId
from appliance.node.membership.vacancies import NoPlace, Vacancies
from appliance.state.membership import AddLearner
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.peer_pb2 import ReplaceRequest
from tests.memory_node import memory_cluster

THIRD = MemberId(3)


async def test_only_the_leader_gives_a_place_away_and_only_after_an_unbroken_absence() -> None:
    async with memory_cluster(3) as (leader, follower, _):
        core = leader.core
        vacancies = Vacancies(core, SECOND_NS)
        with pytest.raises(NoLeader):
            Vacancies(follower.core, SECOND_NS).check(THIRD)
        leader.clock.skipped_ns += SECOND_NS
        for running in (core.me.member_id, THIRD):
            with pytest.raises(ConditionFailed, match="another device is running"):
                vacancies.check(running)
        for restart_count in (lambda: core.on_down(THIRD), lambda: core.events.record("became_leader", 2, 1)):
            restart_count()
            leader.clock.skipped_ns += SECOND_NS - 1
            with pytest.raises(ConditionFailed, match="away for 1 s"):
                vacancies.check(THIRD)
            leader.clock.skipped_ns += 1
            assert vacancies.check(THIRD).name == "node-3"
        with pytest.raises(ConditionFailed, match="needs an invite"):
            Vacancies(core, 0).check(THIRD)


async def test_a_new_name_must_be_listed_typed_and_reached(monkeypatch: pytest.MonkeyPatch) -> None:
    async with memory_cluster(3) as (leader, *_):
        vacancies = Vacancies(leader.core, SECOND_NS, ["node-3", "node-4"])

        def grant(name: str, answering: int = 44) -> object:
            request = ReplaceRequest(
                cluster_id=leader.core.me.cluster_id, blank_id=44, peer_address="new:1", joining_name=name
            )
            return vacancies.grant(request, {"new:1": MemberId(answering)})

        for voters_max in (3, 4):
            monkeypatch.setattr("appliance.node.membership.vacancies.VOTERS_MAX", voters_max)
            assert grant("node-4") == AddLearner(MemberId(44), "node-4", "new:1", promote=voters_max == 4)
        with pytest.raises(ConditionFailed, match="does not reach"):
            grant("node-4", answering=45)
        with pytest.raises(NoLeader):
            grant("")
        monkeypatch.setattr("appliance.state.membership.MEMBERS_MAX", 3)
        for name, reason in (("node-5", "lacks node-5"), ("node-3", "is running"), ("node-4", "the most")):
            with pytest.raises(NoPlace, match=reason):
                grant(name)
