"""The readings that a drop must leave: those that an alarm needs, and those whose windows are due again."""

import pytest

from appliance import features
from appliance.names.policies import Policy, RollUp
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.retention.policies import mark_roll_ups, set_policy
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.series.stats import NOTHING_WRITTEN
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.alarms.home import MINUTE, YEAR_2036, Home
from tests.state.fakes import NOW, Cluster, write
from tests.state.random_operations import span_delete

OTHER = Rule("a", "other", "m", Condition.ABOVE, 5, 5)


@pytest.mark.parametrize(
    ("rule", "values", "needed_from"),
    [
        (Rule("r", "s", "m", Condition.ABOVE, 5, 5), [1.0, 1.0], TIME_MAX),
        (Rule("r", "s", "m", Condition.ABOVE, 5, 5, MINUTE), [1.0, 9.0], NOW),
        (Rule("r", "s", "m", Condition.ABOVE, 5, 5), [9.0, 1.0], NOW),
        (Rule("r", "s", "*", Condition.SILENT, for_ns=MINUTE), [1.0, 1.0], NOW),
        (Rule("r", "s", "x", Condition.SILENT, for_ns=MINUTE), [1.0, 1.0], TIME_MAX),
    ],
)
def test_the_present_reading_stays_for_an_alarm_that_waits_fires_or_listens(rule, values, needed_from):
    home = Home(OTHER, rule)
    home.commit(write([NOW - 1, NOW, YEAR_2036], [*values, 1.0]))
    assert home.state.retention.droppable_before(home.the_series()) == needed_from


@pytest.mark.parametrize(
    ("metric", "first", "due"),
    [("m", 2, 2), ("m@1m.max", 3, 3), ("m@1m.max", 0, 1)],
)
def test_the_windows_of_a_deleted_span_are_due_again_and_a_round_under_way_is_void(metric, first, due):
    node = Cluster()
    node.commit(set_policy(Policy("s", "m", 0, (RollUp(MINUTE, 0),))))
    node.commit(write([minute * MINUTE for minute in range(1, 6)], [1.0] * 5))
    mark_index = node.commit(mark_roll_ups([("s", "m")])).index
    rolled = {"sensor": "s", "metric": "m", "width_nano": MINUTE, "rolled_to_unix_nano": 6 * MINUTE}
    node.commit(round_of := Operation(roll_up=rolled | {"mark_index": mark_index}))
    node.checkpoint()
    node.commit(span_delete(node, ("s", metric), first * MINUTE, 3 * MINUTE))
    node.reopen()
    assert node.state.retention.droppable_before(node.the_series()) == due * MINUTE
    assert node.result(round_of).error
    node.commit(mark_roll_ups([("s", "m")], [("s", "m")]))
    assert node.state.retention.droppable_before(node.the_series()) == MINUTE


def test_no_window_waits_after_a_drop_to_the_end_of_time():
    node = Cluster(level=features.FIRST)
    node.commit(set_policy(Policy("s", "m", 0, (RollUp(MINUTE, 0),))))
    node.commit(write([0, TIME_MAX], [1.0, 1.0]))
    node.the_series().dropped_before = TIME_MAX
    node.commit(mark_roll_ups([("s", "m")]))
    node.checkpoint()
    node.reopen()
    assert node.the_series().roll_up.rolled_from == ((MINUTE, NOTHING_WRITTEN),)
