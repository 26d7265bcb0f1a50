"""The times of input after a hang."""

from __future__ import annotations

import pytest

from appliance.times.hangs import AFTER_HANG_NS, HANG_NS_MIN, HangWatch


@pytest.mark.parametrize(("pause_ns", "is_hang"), [(HANG_NS_MIN, False), (HANG_NS_MIN + 1, True)])
def test_only_the_input_just_after_a_hang_gets_the_time_of_its_beginning(
    pause_ns: int, is_hang: bool
) -> None:
    times = [5, 5 + pause_ns, 4 + pause_ns + AFTER_HANG_NS, 5 + pause_ns + AFTER_HANG_NS]
    watch = HangWatch(iter(times).__next__)
    assert [watch.arrival_ns() for _ in range(3)] == ([5, 5, times[3]] if is_hang else times[1:])
