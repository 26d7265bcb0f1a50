"""A node leads as soon as it starts only if its stored configuration has no other member."""

import pytest

from tests.simulation.member_changes import join
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world, finish, leader_of, process_of


@pytest.mark.parametrize(("other", "is_at_once"), [(None, True), ("learner", False), ("voter", False)])
def test_only_the_only_member_skips_its_first_election_timeout(other: str | None, is_at_once: bool) -> None:
    with calm_world(size=1) as world:
        founder = leader_of(world)
        if other:
            join(world, founder, other, promote=other == "voter")
            world.run_for(3 * SECOND_NS)
        core = process_of(founder).core
        assert len(core.log.configuration.voters) == 1 + (other == "voter")
        term, timeout_ns = core.engine.term, core.consensus_options.election_timeout_min_ns
        for machine in world.machines:
            machine.crash()
        for machine in world.machines:
            world.restart(machine)
        world.run_for(timeout_ns // 2)
        engine = process_of(founder).core.engine
        assert (engine.has_committed_in_term, engine.term) == (is_at_once, term + is_at_once)
        finish(world)
