"""Reminders of firing alarms, and the marks that the history keeps."""

from __future__ import annotations

from msgspec.structs import replace

from appliance.api.alarms.episodes import episodes_of
from appliance.state.alarms.operations import (
    close_notices,
    delete_alarm,
    mute_alarm,
    take_notices,
    turn_alarms,
)
from appliance.state.alarms.rules import Condition, Rule
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import LEADER, MINUTE, Home
from tests.state.fakes import NOW

HOUR = 60 * MINUTE
WARM = Rule("warm", "*", "temperature", Condition.ABOVE, -10.0, -10.0, repeat_ns=HOUR)


def firing_home(rule: Rule = WARM) -> Home:
    home = Home(rule)
    home.read(-5.0)
    return home


def reminded(home: Home, duration_ns: int) -> list[str]:
    return [event.sensor for event in home.wait(duration_ns) if event.reminder]


def test_a_reminder_comes_once_in_each_interval_also_after_a_restart() -> None:
    home = firing_home()
    for _ in range(3):
        assert reminded(home, HOUR - 1) == []
        home.reopen()
        assert reminded(home, 1) == ["freezer"]


def test_reminders_that_were_missed_do_not_come() -> None:
    home = firing_home()
    assert reminded(home, 10 * HOUR) == ["freezer"]
    assert reminded(home, HOUR - 1) == []


def test_a_reminder_that_two_leaders_propose_comes_once() -> None:
    home = firing_home()
    turn = turn_alarms(home.state.alarms.instances.values(), LEADER)
    home.commit(turn, turn, elapsed_ns=HOUR)
    assert home.state.alarms.events.last_id == 2


def test_a_muted_alarm_reminds_only_when_its_mute_ends() -> None:
    home = firing_home()
    home.commit(mute_alarm("warm", for_ns=5 * HOUR))
    assert reminded(home, 5 * HOUR - 1) == []
    assert reminded(home, 1) == ["freezer"]
    assert reminded(home, HOUR - 1) == []
    home.commit(mute_alarm("warm"))
    assert reminded(home, 100 * HOUR) == []
    home.commit(mute_alarm("warm", unmute=True))
    assert reminded(home, 0) == ["freezer"]


def test_an_alarm_that_recovers_does_not_remind() -> None:
    home = firing_home()
    home.wait(HOUR - 1)
    home.read(-20.0)
    assert home.wait(MINUTE - 1) == []
    assert [event.ringing for event in home.wait(1)] == [False]
    assert home.wait(10 * HOUR) == []


def test_each_series_of_a_batch_keeps_its_own_time() -> None:
    home = Home(WARM)

    def write(value: float, *sensors: str) -> None:
        home.time += 1
        readings = [Reading(sensor, "temperature", NOW + home.time, value) for sensor in sensors]
        home.commit(write_batch(home.state, readings))

    write(0.0, "b")
    home.wait(10 * MINUTE)
    write(0.0, "a")
    write(-20.0, "a", "b")
    home.wait(1)
    home.state.alarms.schedule.review(home.state.elapsed_ns, silences_from_ns=0)
    write(0.0, "a", "b")
    assert reminded(home, 50 * MINUTE) == ["b"]
    assert reminded(home, 10 * MINUTE) == ["a"]


def test_reminders_neither_fill_the_history_nor_pile_up() -> None:
    home = firing_home()
    events = home.state.alarms.events
    home.commit(close_notices([(1, "phone")]))
    home.wait(HOUR)
    home.commit(take_notices([(2, "phone")], LEADER, "it answered 500"))
    for _ in range(4):
        home.wait(HOUR)
        home.checkpoint()
    assert [(event.id, event.replaced_count) for event in events.by_id.values()] == [(1, 0), (6, 4)]
    assert (events.open_count, events.by_id[6].notices[0].failure) == (1, "it answered 500")
    home.restart()
    assert list(home.state.alarms.events.by_id) == [1, 6]


def test_alarms_that_are_due_stay_due_until_they_have_turned() -> None:
    """An entry holds only so many turns, and it may be lost."""
    home = firing_home()
    schedule = home.state.alarms.schedule
    home.apply(elapsed_ns=HOUR)
    assert schedule.review(home.state.elapsed_ns, silences_from_ns=0).due
    assert reminded(home, 0) == ["freezer"]


def test_events_are_marked_as_muted_and_withdrawn() -> None:
    home = firing_home(replace(WARM, repeat_ns=0))
    home.wait(0)
    home.checkpoint()
    home.commit(mute_alarm("warm", for_ns=HOUR))
    home.read(-5.0, "cellar")
    home.wait(0)
    home.commit(delete_alarm("warm"))
    home.reopen()
    marks = [(event.muted, event.withdrawn_unix_nano) for event in home.state.alarms.events.by_id.values()]
    assert marks == [(True, NOW)] * 2


def test_an_episode_has_the_events_from_a_beginning_to_an_end() -> None:
    home = firing_home()
    home.read(-5.0, "cellar")
    home.wait(HOUR)
    home.read(-20.0)
    home.wait(MINUTE)
    home.read(-5.0)
    episodes = episodes_of(home.state.alarms.events.by_id.values())
    assert [(one[0].sensor, [event.ringing for event in one]) for one in episodes] == [
        ("freezer", [True, True, False]),
        ("cellar", [True, True]),
        ("freezer", [True]),
    ]
