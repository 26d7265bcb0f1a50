"""A series lives as long as its roll-ups from level 19 on, and the raise brings back those that had vanished."""

import pytest

from appliance import features
from appliance.model import IMPORT_PRODUCER_PREFIX
from appliance.names.policies import Policy, RollUp
from appliance.state import StateOptions
from appliance.state.operations import delete_series
from appliance.state.retention.policies import drop_readings, mark_roll_ups, set_policy
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, TIME_MAX
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.tsdb.series.stats import NOTHING_DROPPED
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, write
from tests.state.retention.rolling import WINDOW, roll_up


def maxima(node):
    query = node.state.prepare_query(
        QuerySpec("*", "t", aggregations=(Aggregation.MAX,), uses_roll_ups=True), node.store.snapshot()
    )
    return {chunk.sensor: chunk.values.tolist() for chunk in query.run() if len(chunk.times)}


def test_the_raise_brings_back_what_retention_took_and_not_what_the_owner_deleted():
    node = Cluster(level=features.V0_8)
    for sensor in ("pool", "named", "test"):
        roll_up(node, sensor)
    node.commit(drop_readings([("pool", "t", DAY_NS), ("named", "t", DAY_NS)]), delete_series("test", "t"))
    assert (node.state.series_count, maxima(node)) == (12, {})
    node.commit(command_pb2.Operation(set_series={"sensor": "named", "metric": "t", "unit": "K"}))
    node.reopen()
    node.raise_level()
    node.restart()
    node.reopen()
    assert maxima(node) == {"named": [3.0], "pool": [3.0]}
    assert node.hash() == node.hash_of_the_log()


def test_the_raise_takes_no_progress_from_the_first_of_all_times_for_a_drop():
    node = Cluster(level=features.V0_8)
    node.commit(set_policy(Policy("*", "*", DAY_NS, (RollUp(HOUR_NS, 0),))))
    node.commit(write([NOTHING_DROPPED], [1.0], "pool", "t@1h.count"))
    node.commit(mark_roll_ups([("pool", "t@1h.count")]))
    node.raise_level()
    assert node.state.series_count == 1


def test_vanished_series_come_back_only_within_the_limit():
    node = Cluster(StateOptions(series_max=2), level=features.V0_8)
    for sensor in ("first", "second"):
        roll_up(node, sensor)
        node.commit(drop_readings([(sensor, "t", DAY_NS)]))
    node.commit(write([1], [1.0], "new", "u"))
    node.raise_level()
    assert list(maxima(node)) == ["first"]


@pytest.mark.parametrize("is_stored", [False, True])
def test_an_emptied_series_keeps_its_attributes_and_goes_with_its_last_roll_up(is_stored):
    node = Cluster()
    roll_up(node, "pool")
    attributes = {"sensor": "pool", "metric": "t", "unit": "K", "labels": {"depth": "1"}}
    node.commit(command_pb2.Operation(set_series=attributes))
    if is_stored:
        node.checkpoint()
    node.commit(drop_readings([("pool", "t", DAY_NS)]))
    node.reopen()
    (info,) = node.state.series("pool", "t")
    assert (info.reading_count, info.unit, info.labels) == (0, "K", {"depth": "1"})
    node.commit(delete_series("pool", "t@1h.m*"))
    assert node.state.series_count == 2
    node.commit(delete_series("pool", "t@1h.count"))
    assert node.state.series_count == 0
    node.reopen()


@pytest.mark.parametrize("metric", ["t", "?", "*t"])
@pytest.mark.parametrize(("level", "left_count"), [(features.V0_8, 4), (features.V0_9, 0)])
def test_a_delete_takes_the_roll_ups_from_level_19_on_and_no_other_names(level, left_count, metric):
    node = Cluster(level=level)
    roll_up(node, "pool")
    node.commit(write([0], [1.0], "pool", "t@home"), write([0], [1.0], "pool", "tx@1h.max"))
    result = node.result(delete_series("pool", metric))
    if level == features.V0_8 and metric == "*t":
        left_count -= 1  # It matches the counts.
    assert node.state.series_count == left_count + 2
    assert result.series_count == 1 + (metric == "*t")


def test_standard_deviations_do_not_use_up_the_limit():
    node = Cluster(StateOptions(series_max=1))
    roll_up(node, "pool")
    series = node.state.find_series("pool", "t")
    assert not node.state.retention.roll_up_refusal_reason(series, HOUR_NS, (*WINDOW, "count", "stddev"))
    assert node.result(write([0], [1.0], "pool", "t@1h-Stddev.mean")).error is None


def import_maxima(node, sensor):
    producer = IMPORT_PRODUCER_PREFIX + sensor.encode().hex().zfill(32)
    node.commit(write([0, HOUR_NS], [3.0, 4.0], sensor, "t@1h.max", producer_id=producer, sequence=1))


@pytest.mark.parametrize(
    ("level", "first_time", "dropped_before"),
    [
        (features.V0_8, DAY_NS, NOTHING_DROPPED),
        (features.V0_9, None, 2 * HOUR_NS),
        (features.V0_9, DAY_NS, 2 * HOUR_NS),
        (features.V0_9, HOUR_NS + 5, HOUR_NS + 5),
        (features.V0_9, HOUR_NS - 5, NOTHING_DROPPED),
    ],
)
def test_imported_windows_before_the_first_reading_stand_for_dropped_ones(level, first_time, dropped_before):
    node = Cluster(level=level)
    if first_time:
        node.commit(write([first_time], [1.0], "pool", "t"))
    node.checkpoint()
    import_maxima(node, "pool")
    node.reopen()
    series = node.state.find_series("pool", "t")
    assert series.dropped_before == dropped_before
    assert series.imported == range(2 * HOUR_NS if level == features.V0_9 else 0)
    assert series.roll_up is None
    assert node.hash() == node.hash_of_the_log()


def test_a_window_at_the_last_of_all_times_leaves_the_same_state_after_a_restart():
    node = Cluster()
    node.unix_ns = 0  # Without a clock, no window is of the future.
    node.commit(write([1], [1.0], "pool", "t"))
    producer = IMPORT_PRODUCER_PREFIX + "0" * 32
    node.commit(write([TIME_MAX], [3.0], "pool", "t@1h.max", producer_id=producer, sequence=1))
    node.reopen()
    node.commit(drop_readings([("pool", "t", DAY_NS)]))
    assert node.hash() == node.hash_of_the_log()
