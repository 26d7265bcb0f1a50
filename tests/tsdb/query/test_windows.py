"""Windows among sorted times, compared with those of the calendar one by one."""

from __future__ import annotations

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from appliance.times.calendar_windows import CalendarWindows, find_zone, parse_step
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.query.spec import Aggregation, QuerySpec
from appliance.tsdb.query.windows import WindowGrid
from tests.state.fakes import Cluster, write

HOUR = 3_600 * 10**9
SPRING = 1_774_652_400 * 10**9
"""28 March 2026, midnight in Rome: the day before the clock goes forward."""


def windows(step: str, zone: str = "Europe/Rome") -> CalendarWindows:
    return CalendarWindows(parse_step(step), find_zone(zone))


@settings(max_examples=200, deadline=None)
@given(
    st.sampled_from(["15m", "1h", "5h", "1d", "1w", "1mo", "1y"]),
    st.sampled_from(["Europe/Rome", "UTC", "Australia/Lord_Howe", "America/Havana"]),
    st.lists(st.integers(-(10**4), 10**4), min_size=1, max_size=60, unique=True),
    st.sampled_from([HOUR // 7, HOUR, 24 * HOUR]),
)
def test_times_are_split_as_the_calendar_has_them(
    step: str, zone: str, numbers: list[int], distance: int
) -> None:
    calendar = windows(step, zone)
    times = np.array(sorted(SPRING + number * distance for number in numbers), np.int64)
    grid = WindowGrid(calendar=calendar)
    for part in (times, times[: len(times) // 2 + 1], times[len(times) // 2 :]):
        labels, indexes = grid.split(part)
        expected = [calendar.begin_of(int(time)) for time in part]
        assert labels.tolist() == sorted(set(expected))
        assert indexes.tolist() == [expected.index(label) for label in labels]


@pytest.mark.parametrize("step", [1, 1_000, 10**18, (1 << 63) - 1])
def test_windows_from_the_epoch_hold_all_times(step: int) -> None:
    times = [TIME_MIN, TIME_MIN + 1, -1, 0, 1, TIME_MAX - 1, TIME_MAX]
    labels, indexes = WindowGrid(step).split(np.array(times, np.int64))
    expected = [max(time // step * step, TIME_MIN) for time in times]
    assert labels.tolist() == sorted(set(expected))
    assert indexes.tolist() == [expected.index(label) for label in labels]


@pytest.mark.parametrize("descending", [False, True])
def test_a_query_has_the_days_of_its_zone(descending: bool) -> None:
    node = Cluster()
    times = [SPRING + number * HOUR for number in range(24 + 23 + 24)]
    node.apply(write(times, [1.0] * len(times)))
    spec = QuerySpec("", "", aggregations=(Aggregation.COUNT,), calendar=windows("1d"), descending=descending)
    chunks = node.query(spec)
    counts = [value for chunk in chunks for value in chunk.values.tolist()]
    assert counts == [24, 23, 24]
    begins = sorted(time for chunk in chunks for time in chunk.times.tolist())
    assert begins == [SPRING, SPRING + 24 * HOUR, SPRING + 47 * HOUR]
