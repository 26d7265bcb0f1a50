"""Late readings leave the same trace whether they are stored one by one or as arrays."""

import random

import numpy as np
import pytest

from appliance.model import IMPORT_PRODUCER_PREFIX
from appliance.state.late_arrivals import LateArrivals
from appliance.state.operations import delete_series, write_readings
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MAX
from appliance.tsdb.series.table import ROWS_PACKED_MIN
from tests.state.fakes import Cluster, columns, write

STEPS_NS = (0, SECOND_NS // 100, SECOND_NS, 40 * SECOND_NS, 180 * SECOND_NS, HOUR_NS, 3 * DAY_NS, -HOUR_NS)


def traces(seed):
    """Send single readings by erratic clocks, and return what is known of their arrival after each."""
    rng, node, found = random.Random(seed), Cluster(), []
    times = {"near": node.unix_ns - HOUR_NS, "unset": 0, "behind": node.unix_ns - 100 * DAY_NS}
    for number in range(1, 400):
        sensor = rng.choice(list(times))
        node.unix_ns += rng.choice(STEPS_NS)
        times[sensor] += rng.choice(STEPS_NS)
        time = node.unix_ns + DAY_NS if sensor == "near" and rng.random() < 0.03 else times[sensor]
        producer = IMPORT_PRODUCER_PREFIX + "0" * 32 if rng.random() < 0.1 else "live"
        node.commit(write([time], [1.0], sensor, producer_id=producer, sequence=number))
        row, late = node.state.find_series(sensor, "m").row, node.state.late_arrivals
        found.append(
            (late.seen_ns(row), late.only_upload_ns(row), late.upload_interval_ns(row, node.unix_ns, 0))
        )
    return found


@pytest.mark.parametrize("seed", range(3))
def test_one_reading_counts_like_an_array_of_one(seed, monkeypatch):
    one_by_one = traces(seed)
    assert all(len(set(column)) > 2 for column in zip(*one_by_one, strict=True))

    def before_one(self, row, time, now_ns):
        return self.before(np.array([row]), np.array([time]), now_ns)

    monkeypatch.setattr(LateArrivals, "before_one", before_one)
    monkeypatch.setattr(LateArrivals, "after_one", lambda self, _, late, now_ns: self.after(late, now_ns))
    assert traces(seed) == one_by_one


@pytest.mark.parametrize("count", [1, 100])
@pytest.mark.parametrize("left_s", [(50, 40, 80), (100, 90, 1)])
def test_a_leader_whose_clock_is_at_the_end_of_time_stores_late_readings(count, left_s):
    node = Cluster()
    for day, seconds in enumerate(left_s):
        node.unix_ns = TIME_MAX - seconds * SECOND_NS
        node.commit(write([day * DAY_NS + one for one in range(count)], [1.0] * count))
    assert len(node.readings()) == len(left_s) * count


def test_arrivals_stay_with_their_series_when_the_table_grows_and_is_packed():
    node = Cluster()
    others = [columns([1], [1.0], f"gone{number}") for number in range(ROWS_PACKED_MIN)]
    node.commit(write_readings(others[:3]))
    for _ in range(5):
        times = list(range(node.unix_ns, node.unix_ns + HOUR_NS, 60 * SECOND_NS))
        node.commit(write(times, [1.0] * len(times), "logger"), elapsed_ns=HOUR_NS)

    def known():
        row, late = node.state.find_series("logger", "m").row, node.state.late_arrivals
        return row, late.seen_ns(row), late.upload_interval_ns(row, node.unix_ns, 0)

    row, seen_ns, interval_ns = known()
    assert (row, seen_ns) == (3, node.unix_ns)
    assert interval_ns == pytest.approx(HOUR_NS, rel=0.05)
    node.commit(write_readings(others))
    assert known() == (row, seen_ns, interval_ns)
    node.commit(delete_series("gone*", "*"))
    node.state.free_deleted_series()
    node.checkpoint()
    node.state.free_deleted_series()
    assert known() == (0, seen_ns, interval_ns)
