"""The times at which the leader looks at alarms, and writes its time to the log."""

import pytest
from msgspec.structs import replace

from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import FREEZER, MINUTE, SECOND, Home
from tests.state.fakes import NOW


def send(home, *values, by_ref=False):
    """Write to two series. A few readings by ref are judged one by one, and those by name in columns.

    All have one time, so that only the leader can fire the alarm.
    """
    readings = [Reading(sensor, "temperature", NOW, value) for sensor in "ab" for value in values]
    home.commit(write_batch(home.state, readings, by_ref=by_ref))


@pytest.mark.parametrize(("for_ns", "every_ns"), [(10 * MINUTE, MINUTE), (10 * SECOND, 5 * SECOND)])
def test_time_is_written_ten_times_while_an_alarm_waits_and_at_most_every_five_seconds(for_ns, every_ns):
    home = Home(replace(FREEZER, sensor="*", for_ns=for_ns))
    send(home, 0.0)
    schedule = home.state.alarms.schedule
    assert (schedule.next_ns, schedule.entry_every_ns) == (for_ns, every_ns)


@pytest.mark.parametrize("by_ref", [False, True])
@pytest.mark.parametrize(("values", "due_at_ns"), [((0.0,), 60 * MINUTE), ((-20.0, 0.0), 20 * MINUTE)])
def test_an_alarm_that_the_leader_holds_back_is_due_at_its_time_or_after_a_change(values, due_at_ns, by_ref):
    home = Home(replace(FREEZER, sensor="*"))
    send(home, 0.0)
    home.apply(elapsed_ns=10 * MINUTE)
    schedule = home.state.alarms.schedule
    for instance in schedule.review(10 * MINUTE, silences_from_ns=0).due:
        schedule.postpone(instance, 60 * MINUTE)
    send(home, *values, by_ref=by_ref)
    for elapsed_ns, count in ((10 * MINUTE, 0), (due_at_ns - 1, 0), (due_at_ns, 2)):
        assert len(schedule.review(elapsed_ns, silences_from_ns=0).due) == count
        assert schedule.next_ns == due_at_ns or count
