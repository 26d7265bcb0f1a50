"""The arithmetic on the columns of a batch, against plain loops, also at the ends of times and numbers."""

from random import Random

import numpy as np
import pytest

from appliance.state.alarms.changes import by_group, compare_times
from appliance.state.alarms.rules import Condition, Rule
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import Home


@pytest.mark.parametrize(
    "times",
    [(5, 6, 7), (TIME_MIN, 0, TIME_MAX), (0, 1, 2**62), (-(2**61), 1, 2**61), (0, 1, 2**63 // 3)],
    ids=str,
)
def test_each_time_is_compared_with_the_newest_before_it_in_its_group(times):
    rng = Random(1)
    for _ in range(40):
        groups = sorted(rng.choices(range(4), k=rng.randint(1, 9)))
        column = rng.choices(times, k=len(groups))
        newest = rng.choices((None, *times), k=4)
        earlier = np.array([TIME_MIN if time is None else time for time in newest])
        found = compare_times(np.array(groups), np.array(column), earlier, np.not_equal(newest, None))
        for place, (group, time) in enumerate(zip(groups, column, strict=True)):
            is_newer = newest[group] is None or time > newest[group]
            expected = [is_newer, is_newer or time == newest[group], group not in groups[:place]]
            assert [mask[place] for mask in found] == expected
            newest[group] = time if is_newer else newest[group]


@pytest.mark.parametrize("count", [2**16, 2**16 + 1])
def test_readings_are_sorted_into_more_groups_than_16_bits_count(count):
    assert by_group(np.array([count - 1, 1, 0, 1]), count).tolist() == [2, 1, 3, 0]


@pytest.mark.parametrize(("condition", "sign"), [(Condition.ABOVE, 1), (Condition.BELOW, -1)])
@pytest.mark.parametrize(("beyond", "count"), [(0, 0), (1, 1)])
def test_an_integer_passes_a_limit_although_its_float_does_not(condition, sign, beyond, count):
    home = Home(Rule("r", "s", "m", condition, sign * 2.0**53, sign * 2.0**53))
    readings = [Reading("s", "m", time, sign * value) for time, value in enumerate((1, 2**53 + beyond, 1))]
    home.commit(write_batch(home.state, readings))
    assert home.state.alarms.events.last_id == count


def test_the_first_text_of_a_batch_is_judged_although_another_series_begins_behind_it():
    home = Home(Rule("r", "*", "m", Condition.IS, text="wet"))
    for texts in ({"a": "dry"}, {"a": "wet", "b": "wet"}):
        home.commit(write_batch(home.state, [Reading(name, "m", len(texts), texts[name]) for name in texts]))
    assert home.state.alarms.state_counts(0) == {"ringing": 2}
