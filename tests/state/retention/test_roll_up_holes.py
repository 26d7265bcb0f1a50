"""From level 19 on, a roll-up records the spans whose readings were dropped while no policy had it."""

import pytest

from appliance import features
from appliance.names.policies import Policy
from appliance.state.retention.policies import drop_readings, set_policy
from appliance.state.retention.roll_up_holes import HOLES_MAX
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from tests.state.fakes import Cluster, write
from tests.state.retention.rolling import roll_up


def without_roll_up(level=features.V0_9):
    node = Cluster(level=level)
    roll_up(node, "pool")
    node.commit(set_policy(Policy("*", "*", DAY_NS, ())))
    node.commit(drop_readings([("pool", "t", HOUR_NS)]))
    return node


def lose_day(node, day):
    node.commit(write([day * DAY_NS], [1.0], "pool", "t"))
    node.commit(drop_readings([("pool", "t", (day + 1) * DAY_NS)]))


def edges(node):
    progress = node.state.find_series("pool", "t@1h.min").roll_up
    return [time for _, time in progress.rolled_from] if progress else []


@pytest.mark.parametrize(("level", "hole"), [(features.V0_8, []), (features.V0_9, [DAY_NS, 2 * DAY_NS + 1])])
def test_drops_without_a_window_between_them_make_one_hole(level, hole):
    node = without_roll_up(level)
    assert edges(node) == []
    lose_day(node, 1)
    node.checkpoint()
    lose_day(node, 2)
    node.restart()
    node.reopen()
    assert edges(node) == hole
    assert node.hash() == node.hash_of_the_log()


def test_the_oldest_holes_become_one_beyond_the_limit():
    node = without_roll_up()
    for day in range(1, HOLES_MAX + 2):
        lose_day(node, day)
        node.commit(write([day * DAY_NS + HOUR_NS], [1.0], "pool", "t@1h.min"))
        assert len(edges(node)) == 2 * min(day, HOLES_MAX)
    assert edges(node)[:3] == [DAY_NS, 2 * DAY_NS + 1, 3 * DAY_NS]
