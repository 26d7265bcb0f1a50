"""A round of roll-ups against plain models, when a series comes in several pieces, as one with many blocks does."""

import math
from random import Random

import numpy as np
import pytest

from appliance.state.retention import changed_windows, emptied_windows, late_windows
from appliance.state.retention.roll_up_windows import first_whole
from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.query.iterator import read_ascending
from tests.state.retention.test_windows import COUNT, MAX, MEAN, MIN, WINDOWS, columns, stored


@pytest.fixture(params=[1, 2, 1_000])
def rng(request, monkeypatch):
    """Cut what is read into pieces of some length."""

    def read(*arguments, **span):
        for piece in read_ascending(*arguments, **span):
            for begin in range(0, len(piece.times), request.param):
                yield Columns(piece.times[begin:][: request.param], piece.values[begin:][: request.param])

    for module in (changed_windows, emptied_windows, late_windows):
        monkeypatch.setattr(module, "read_ascending", read)
    return Random(request.param)


def test_each_window_is_judged_by_its_own_readings_and_count(rng):
    for _ in range(8):
        times = [time for time in range(10, 60) if time % 10 in (0, 5, 9) and rng.random() < 0.6]
        readings = {time: rng.choice([1.0, math.nan]) for time in times} | {60: math.nan}
        counts = {window: rng.randint(0, 3) for window in range(0, 70, 10) if rng.random() < 0.9}
        raw, written, least, store = stored(readings, counts, dict.fromkeys(counts, 0.0))
        held = {
            start: [readings[time] for time in times if 0 <= time - start < 10] for start in range(10, 60, 10)
        }
        finite = {window: values.count(1.0) for window, values in held.items() if 1.0 in values}
        computed = {COUNT: columns(finite)}

        changed = [window for window in finite if finite[window] != counts.get(window)]
        assert changed_windows.changed_windows(computed, {COUNT: written}, store).tolist() == changed

        late = late_windows.LateWindows(raw, {COUNT: written, MIN: least}, WINDOWS, 30)
        whole = [window for window, values in held.items() if len(values) >= counts.get(window, 0)]
        writable = [
            window for window in whole if window in finite and (window >= 30 or not counts.get(window))
        ]
        assert late.writable(computed, store).get(COUNT, columns({})).times.tolist() == writable
        assert late.writable_time_means(columns(dict.fromkeys(held, 1.0)), store).times.tolist() == whole
        assert late.writable({}, store) == {}

        examined = [window for window in counts if window in held][: (most := rng.randint(1, 6))]
        found, end = emptied_windows.emptied_windows(
            raw, written, store, computed, start=10, end=60, windows=WINDOWS, windows_max=most
        )
        assert found.tolist() == [one for one in examined if counts[one] and held[one] and one not in finite]
        assert end == (examined[-1] + 10 if len(examined) == most else 60)


@pytest.mark.usefixtures("rng")
@pytest.mark.parametrize(
    ("count", "mean", "is_continued"), [(1, 1.0, True), (3, 3.0, True), (3, 4.0, False), (4, 4.0, False)]
)
def test_a_roll_up_is_replaced_if_it_is_that_of_only_the_first_readings(count, mean, is_continued):
    raw, counts, means, store = stored({0: 1.0, 1: 3.0, 2: 5.0, 3: 7.0}, {0: count}, {0: mean})
    late = late_windows.LateWindows(raw, {COUNT: counts, MEAN: means}, WINDOWS, 10)
    assert bool(late.writable({COUNT: columns({0: 4})}, store)) == is_continued


def test_an_emptied_window_counts_0_and_has_no_value():
    computed = {COUNT: columns({10: 2}), MIN: columns({10: 1.0})}
    found = emptied_windows.with_emptied(computed, np.array([0, 20]), (COUNT, MIN, MAX)).values()
    assert [one.times.tolist() for one in found] == [[0, 10, 20], [0, 10, 20], [0, 20]]
    assert [str(one.values.tolist()) for one in found] == ["[0, 2, 0]", "[nan, 1.0, nan]", "[nan, nan]"]


def test_a_window_is_whole_if_nothing_was_dropped_after_its_start():
    assert [first_whole(WINDOWS, time) for time in (9, 10, 11)] == [10, 10, 20]
