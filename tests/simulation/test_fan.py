"""The alarm on the fan's roll-up follows the cluster's time, also when a wrong clock sets that back."""

import pytest

from tests.simulation.fan import BEGIN_NS
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world, finish
from tests.simulation.world import Mode, World

pytestmark = pytest.mark.slow


def set_time(world: World, unix_ns: int) -> None:
    for machine in world.machines:
        machine.clock.wall_offset_ns = unix_ns - world.schedule.true_ns()


def test_a_backlog_in_the_future_of_the_cluster_waits_for_its_roll_up() -> None:
    with calm_world(mode=Mode.ALARMS, operations_per_second=5) as world:
        assert world.alarms is not None
        reference = world.alarms._reference
        world.run_until(lambda: reference._newest_window > BEGIN_NS + 3 * SECOND_NS, bound_ns=60 * SECOND_NS)
        set_time(world, BEGIN_NS - 3_600 * SECOND_NS)
        world.run_for(6 * SECOND_NS)
        finish(world)
        assert 0 < max(reference.excesses()) < max(reference._fan.values())
