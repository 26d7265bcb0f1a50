"""The history's events: their messages, the reminder that replaces another, and their marks."""

from hashlib import sha256

import pytest
from msgspec.structs import replace

from appliance.api.alarms.episodes import episodes_of
from appliance.state.alarms.node_problems import report_node
from appliance.state.alarms.operations import (
    close_notices,
    delete_alarm,
    mute_alarm,
    set_alarm,
    set_alarm_target,
    take_notices,
    turn_alarms,
)
from appliance.state.alarms.rules import Target
from raftberry.internal.v1.command_pb2 import AlarmEvent
from tests.state.alarms.home import FREEZER, LEADER, MINUTE, SILENT, YEAR_2036, Home
from tests.state.fakes import write

WARM = replace(FREEZER, sensor="*", for_ns=0, repeat_ns=MINUTE)


def firing_home():
    home = Home(WARM)
    home.read(-5.0)
    return home


def newest(home):
    events = home.state.alarms.events
    return events.by_id[events.last_id]


def test_a_reminder_has_the_mute_and_the_failure_of_the_one_that_it_replaces():
    home = firing_home()
    home.wait(MINUTE)
    assert not newest(home).muted
    home.commit(take_notices([(2, "phone")], 8, "refused"), mute_alarm(WARM.name, for_ns=MINUTE))
    for replaced_count in (1, 2):
        (event,) = home.wait(MINUTE)
        assert (event.muted, event.replaced_count) == (True, replaced_count)
        assert (event.notices[0].failure, event.notices[0].taker) == ("refused", LEADER)
    assert home.state.alarms.events.waiting_counts() == {"phone": 2}


@pytest.mark.parametrize(
    ("closing", "outcome", "failure"),
    [
        ({}, AlarmEvent.SENT, ""),
        ({"failure": "one of two"}, AlarmEvent.SENT, "one of two"),
        ({"is_given_up": True}, AlarmEvent.GIVEN_UP, "refused"),
    ],
)
def test_a_message_keeps_its_last_failure_unless_it_was_sent(closing, outcome, failure):
    home, message = firing_home(), [(1, "phone")]
    home.commit(take_notices(message, 8, "refused"))
    home.commit(take_notices(message, 9), take_notices([(1, "other"), (2, "phone")], 1))
    home.commit(close_notices(message, **closing), take_notices(message, 1))
    assert newest(home).notices == [
        AlarmEvent.Notice(target="phone", taker=9, outcome=outcome, failure=failure)
    ]
    assert (home.state.alarms.events.open_count, home.state.alarms.events.is_latest(newest(home))) == (
        0,
        True,
    )


def test_a_mute_for_a_time_outlasts_an_edit_for_series_that_fire_later():
    home = Home(WARM)
    home.commit(mute_alarm(WARM.name, for_ns=10 * MINUTE))
    home.commit(set_alarm(replace(WARM, limit=-8.0)))
    home.read(-5.0)
    assert (newest(home).muted, list(newest(home).notices)) == (True, [])


def test_the_end_of_a_rule_is_an_event_only_if_a_broker_has_heard_of_its_alarm():
    home = firing_home()
    home.commit(
        set_alarm_target(Target("broker", "mqtt", "mqtt:alarms")), mute_alarm(WARM.name, for_ns=MINUTE)
    )
    home.read(-5.0, "cellar")
    home.commit(delete_alarm(WARM.name), elapsed_ns=5)
    events = home.state.alarms.events.by_id.values()
    assert [(one.sensor, one.withdrawal, one.withdrawn_unix_nano) for one in events] == [
        ("freezer", False, 0),
        ("cellar", False, home.unix_ns),
        ("freezer", True, 0),
    ]


def test_a_silence_that_began_before_its_rule_is_said_in_full():
    home = Home()
    home.read_at(home.unix_ns, 1, "greenhouse")
    home.commit(set_alarm(SILENT), elapsed_ns=60 * MINUTE)
    (event,) = home.wait(SILENT.for_ns)
    (instance,) = home.state.alarms.instances.values()
    assert (event.silent_nano, instance.shown_since_unix_ns) == (75 * MINUTE, home.unix_ns - 75 * MINUTE)
    home.read_at(home.unix_ns, 1, "greenhouse")
    assert [(event.ringing, event.silent_nano) for event in (*home.wait(0), *home.wait(SILENT.for_ns))] == [
        (False, 0),
        (True, 0),
    ]


@pytest.mark.parametrize(
    ("first", "second", "count"),
    [({}, {}, 2), ({}, {"delayed": True}, 1), ({"withdrawn_unix_nano": 1}, {"reminder": True}, 2)],
)
def test_an_episode_ends_with_a_new_beginning_or_with_its_rule(first, second, count):
    assert len(episodes_of([AlarmEvent(ringing=True, **first), AlarmEvent(ringing=True, **second)])) == count


def test_a_turn_that_two_leaders_propose_has_one_event():
    home = Home(replace(FREEZER, repeat_ns=MINUTE))
    for value, event_count in ((-5.0, 1), (-5.0, 2), (-18.0, 3)):
        home.read(value)
        turn = turn_alarms(home.state.alarms.instances.values(), LEADER)
        home.commit(turn, turn, elapsed_ns=FREEZER.for_ns)
        assert home.state.alarms.events.last_id == event_count


def test_the_records_of_alarms_have_their_keys():
    home = firing_home()
    home.commit(
        report_node(("pi", "down"), "", is_firing=True, taker=1),
        write([YEAR_2036], [1.0], "s", "temperature"),
    )
    assert [key for key, _ in home.state.alarms.records()] == [
        *(b"e" + bytes(7) + number for number in (b"\1", b"\2")),
        b"n" + bytes(8),
        b"ppi\0down",
        b"rfreezer",
        b"tphone",
    ]
    home.checkpoint()
    assert home.store.snapshot().get("alarms", b"w" + sha256(b"freezer\0freezer\0temperature").digest()[:16])
