"""A member's place is vacant only after the leader has missed it for long enough."""

from __future__ import annotations

import pytest

from appliance.errors import ConditionFailed, NoLeader
from appliance.model import MemberId
from appliance.node.membership.vacancies import Vacancies
from appliance.times.nanoseconds import SECOND_NS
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
