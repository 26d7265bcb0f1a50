"""The times that the log has abandoned, after a clock was set back."""

import pytest

from appliance.state.log_times import LogTimes

SECOND = 10**9
MINUTE = 60 * SECOND


@pytest.mark.parametrize(
    ("ahead_ns", "abandoned"), [(MINUTE, range(0)), (MINUTE + 1, range(1, 2 * MINUTE + 2))]
)
def test_the_times_after_the_newest_entry_are_abandoned_if_one_was_over_a_minute_later(ahead_ns, abandoned):
    times = LogTimes()
    earliest_ns = 1_735_689_600 * SECOND
    for time_ns in (earliest_ns + ahead_ns, earliest_ns, earliest_ns - 1):
        times.note_entry(time_ns)
    assert times.abandoned() == range(earliest_ns + abandoned.start, earliest_ns + abandoned.stop)
