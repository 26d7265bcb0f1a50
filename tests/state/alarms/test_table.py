"""Alarms in the replicated state: when they begin and end, what is remembered, what every node agrees on."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from appliance import features, limits
from appliance.errors import CorruptData
from appliance.model import Verdict
from appliance.state import Applied, StateOptions
from appliance.state.alarms.node_problems import DOWN, NODES_ALARM, report_node
from appliance.state.alarms.operations import (
    close_notices,
    mute_alarm,
    set_alarm,
    set_alarm_target,
    take_notices,
    turn_alarms,
)
from appliance.state.alarms.records import event_key, without_open_messages
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_series, write_readings
from appliance.state.tables import Tables
from raftberry.internal.v1 import command_pb2
from tests.state.alarms.home import FREEZER, LEADER, MINUTE, PHONE, SECOND, SILENT, Home
from tests.state.fakes import columns, write


def refusal(applied: Applied) -> str:
    (result,) = applied.results
    assert result.verdict is Verdict.REFUSED
    return str(result.error)


def test_a_freezer_fires_after_ten_bad_minutes_and_ends_after_ten_good_ones() -> None:
    home = Home(FREEZER)
    home.read(-18)
    assert home.wait(60 * MINUTE) == []
    home.read(-9.5)
    assert home.wait(9 * MINUTE) == []
    (began,) = home.wait(MINUTE)
    assert (began.ringing, began.sensor, began.value) == (True, "freezer", -9.5)
    assert [(notification.target, notification.taker) for notification in began.notices] == [
        ("phone", LEADER)
    ]
    home.read(-11)
    assert home.wait(60 * MINUTE) == [], "between the two limits it stays what it was"
    home.read(-12)
    assert home.wait(9 * MINUTE) == []
    (ended,) = home.wait(MINUTE)
    assert not ended.ringing
    assert ended.notices[0].target == "phone"


def test_an_alarm_without_a_delay_still_needs_a_good_minute_to_end() -> None:
    home = Home(Rule("battery", "*", "battery", Condition.BELOW, 20, 25))
    home.read(19, "door", "battery")
    assert [event.ringing for event in home.state.alarms.events.by_id.values()] == [True]
    home.read(30, "door", "battery")
    assert home.wait(59 * SECOND) == []
    assert [event.ringing for event in home.wait(SECOND)] == [False]


def test_a_good_reading_in_between_starts_the_time_anew() -> None:
    home = Home(FREEZER)
    home.read(-5)
    home.wait(9 * MINUTE)
    home.read(-15)
    home.read(-5)
    assert home.wait(9 * MINUTE) == []
    assert len(home.wait(MINUTE)) == 1


def test_late_readings_and_nan_change_nothing() -> None:
    home = Home(FREEZER)
    home.time = 1_000
    home.read(-18)
    home.apply(write([5], [50.0], "freezer", "temperature"))
    home.read(float("nan"))
    assert home.wait(60 * MINUTE) == []
    home.read(-5)
    home.read(float("nan"))
    assert len(home.wait(10 * MINUTE)) == 1


def test_only_the_newest_reading_of_a_write_by_name_counts() -> None:
    home = Home(FREEZER)
    home.apply_unchanged(write([1, 2, 3], [50.0, 60.0, -18.0], "freezer", "temperature"))
    assert home.wait(60 * MINUTE) == []


def test_silence_is_timed_per_sensor_from_the_rules_creation_until_a_reading() -> None:
    home = Home(SILENT)
    assert home.wait(14 * MINUTE) == []
    home.read(1, "greenhouse", "humidity")
    assert home.wait(14 * MINUTE) == []
    home.read(1, "greenhouse", "temperature")
    assert home.wait(14 * MINUTE) == []
    (began,) = home.wait(MINUTE)
    assert (began.sensor, began.metric, began.ringing) == ("greenhouse", "", True)
    home.read(1, "greenhouse", "humidity")
    assert [event.ringing for event in home.wait(0)] == [False]


def test_after_an_outage_sensors_have_half_of_their_time_to_come_back() -> None:
    home = Home(SILENT)
    home.apply(elapsed_ns=60 * MINUTE)
    schedule = home.state.alarms.schedule
    assert schedule.review(60 * MINUTE, silences_from_ns=59 * MINUTE).due == []
    assert schedule.next_ns == 59 * MINUTE + SILENT.for_ns // 2
    assert len(schedule.review(schedule.next_ns, silences_from_ns=59 * MINUTE).due) == 1


def test_time_is_logged_only_while_a_timer_runs() -> None:
    home = Home(FREEZER, SILENT)
    home.read(-18)
    home.read(1, "greenhouse")
    schedule = home.state.alarms.schedule
    never = schedule.review(0, silences_from_ns=0).entry_every_ns
    assert never > 10**18
    home.read(-5)
    assert schedule.review(0, silences_from_ns=0).entry_every_ns == MINUTE
    home.read(-18)
    assert schedule.review(0, silences_from_ns=0).entry_every_ns == never
    assert schedule.review(SILENT.for_ns // 2, silences_from_ns=0).entry_every_ns == SILENT.for_ns // 10


def test_a_proposed_alarm_change_is_ignored_after_a_newer_reading() -> None:
    home = Home(FREEZER)
    home.read(-5)
    home.apply(elapsed_ns=10 * MINUTE)
    due = home.state.alarms.schedule.review(home.state.elapsed_ns, silences_from_ns=0).due
    overtaken = turn_alarms(due, LEADER)
    home.read(-18)
    home.read(-5)
    home.commit(overtaken)
    assert not home.state.alarms.events.by_id


def test_a_deleted_series_ends_its_alarm_with_a_message_that_any_node_may_take() -> None:
    home = Home(FREEZER, replace(SILENT, sensor="freezer"))
    home.read(-5)
    home.wait(20 * MINUTE)
    home.commit(delete_series("free*", "*"))
    *_, first, second = home.state.alarms.events.by_id.values()
    assert {first.rule.name, second.rule.name} == {"freezer", "greenhouse"}
    assert (first.deleted, first.ringing, first.notices[0].taker) == (True, False, 0)
    assert not home.state.alarms.instances
    home.read(-18)
    assert len(home.state.alarms.instances) == 2


def test_a_replaced_rule_ends_and_starts_over() -> None:
    home = Home(FREEZER)
    home.read(-5)
    assert len(home.wait(10 * MINUTE)) == 1
    home.commit(set_alarm(replace(FREEZER, for_ns=20 * MINUTE)))
    assert len(home.state.alarms.events.by_id) == 2
    assert home.wait(19 * MINUTE) == []
    assert len(home.wait(MINUTE)) == 1, "the newest value was bad already when the rule was set"


def test_maintenance_hides_new_alarms_and_reports_active_ones_once_afterwards() -> None:
    home = Home(FREEZER)
    home.commit(mute_alarm("freezer", for_ns=60 * MINUTE))
    home.read(-5)
    assert [len(event.notices) for event in home.wait(10 * MINUTE)] == [0]
    assert home.wait(49 * MINUTE) == []
    (reminder,) = home.wait(MINUTE)
    assert (reminder.reminder, reminder.ringing, len(reminder.notices)) == (True, True, 1)
    assert home.wait(60 * MINUTE) == []


def test_messages_are_taken_and_closed_by_name() -> None:
    home = Home(replace(FREEZER, for_ns=0))
    home.read(-5)
    events = home.state.alarms.events
    (event,) = events.by_id.values()
    home.apply(take_notices([(event.id, "phone"), (99, "phone"), (event.id, "nobody")], 8))
    assert [(one.id, notification.taker) for one, notification in events.open_notifications()] == [
        (event.id, 8)
    ]
    for failure in ("it answered 500", ""):
        home.commit(take_notices([(event.id, "phone")], 8, failure))
        assert event.notices[0].failure == "it answered 500"
    home.apply(close_notices([(event.id, "phone")]))
    home.apply(close_notices([(event.id, "phone")], is_given_up=True))
    assert events.open_count == 0
    assert event.notices[0].outcome == command_pb2.AlarmEvent.Outcome.SENT


def test_a_restored_backup_sends_no_message_that_waited() -> None:
    home = Home(replace(FREEZER, for_ns=0))
    home.read(-7)
    home.wait(SECOND)
    alarms = home.state.alarms
    assert alarms.events.open_count == 1
    restored = Tables(StateOptions()).alarms
    restored.load((key, without_open_messages(key, value)) for key, value in sorted(alarms.records()))
    assert (restored.events.open_count, restored.events.last_id) == (0, alarms.events.last_id)
    assert restored.targets == alarms.targets


def test_roll_ups_are_watched_only_by_a_pattern_that_names_them() -> None:
    home = Home(replace(FREEZER, metric="*"), replace(FREEZER, name="means", metric="*@1m.mean"))
    home.read(1)
    home.read(1, metric="temperature@1m.mean")
    home.read(1, metric="temperature@1m.max")
    assert sorted(home.state.alarms.instances) == [
        ("freezer", "freezer", "temperature"),
        ("means", "freezer", "temperature@1m.mean"),
    ]


def test_series_beyond_the_limit_are_named_and_watched_when_there_is_capacity(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "ALARM_INSTANCES_MAX", 2)
    home = Home(replace(FREEZER, sensor="*"))
    for sensor in ("a", "b", "c", "d"):
        home.read(-18, sensor)
    state = home.state.alarms.rules["freezer"]
    assert state.left_out == ("c", "temperature")
    second = replace(FREEZER, name="two")
    assert "would watch more than 2 series" in refusal(home.apply(set_alarm(replace(second, sensor="*"))))
    assert "would watch 2 series" in refusal(home.apply(set_alarm(replace(second, sensor="[ab]"))))
    home.apply(delete_series("a", "*"))
    assert state.left_out is None
    home.read(-18, "d")
    assert [key[1] for key in home.state.alarms.instances] == ["b", "d"]


PHONES = replace(FREEZER, name="phones", sensor="phone*")
ROOMS = replace(FREEZER, name="rooms", sensor="room*")


def street(monkeypatch: pytest.MonkeyPatch, *rules: Rule) -> Home:
    """Return a home in which one alarm has used up a limit of 60, beside a reserve of 6."""
    monkeypatch.setattr(limits, "ALARM_INSTANCES_MAX", 60)
    home = Home(PHONES, *rules)
    hear(home, "phone", 70)
    assert watched_count(home, PHONES) == 60
    return home


def hear(home: Home, prefix: str, count: int) -> None:
    for number in range(count):
        home.read(-18, f"{prefix}{number}")


def watched_count(home: Home, rule: Rule) -> int:
    return sum(key[0] == rule.name for key in home.state.alarms.instances)


@pytest.mark.parametrize("count", [2, 3, 4])
def test_a_small_alarm_gets_half_of_the_reserve(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    home = street(monkeypatch, ROOMS)
    hear(home, "room", count)
    assert watched_count(home, ROOMS) == min(count, 3)
    assert (home.state.alarms.rules["rooms"].left_out is None) == (count <= 3)


@pytest.mark.parametrize("count", [2, 3, 4])
def test_a_new_alarm_gets_half_of_the_reserve(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    home = street(monkeypatch)
    hear(home, "room", count)
    home.apply(set_alarm(ROOMS))
    assert watched_count(home, ROOMS) == (count if count <= 3 else 0)


def test_an_edited_alarm_keeps_its_places_while_others_use_the_reserve(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    home = street(monkeypatch, ROOMS, FREEZER)
    hear(home, "room", 3)
    home.read(-18)
    assert watched_count(home, FREEZER) == 1
    home.commit(set_alarm(replace(ROOMS, limit=0.0)))


def test_a_restart_changes_nothing_about_the_reserve(monkeypatch: pytest.MonkeyPatch) -> None:
    home = street(monkeypatch, ROOMS)
    hear(home, "room", 2)
    home.checkpoint()
    hear(home, "room", 4)
    home.restart()


def test_rules_and_targets_have_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ALARM_RULES_MAX", 1)
    monkeypatch.setattr(limits, "ALARM_TARGETS_MAX", 1)
    home = Home(FREEZER)
    home.commit(set_alarm(FREEZER), set_alarm_target(PHONE))
    assert "the limit" in refusal(home.apply(set_alarm(SILENT)))
    assert "the limit" in refusal(home.apply(set_alarm_target(replace(PHONE, name="b"))))


def test_history_is_bounded_and_event_numbers_keep_rising(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ALARM_EVENTS_MAX", 2)
    home = Home(replace(FREEZER, for_ns=0))
    for _ in range(3):
        home.read(-5)
        home.wait(0)
        home.read(-18)
        home.wait(MINUTE)
        home.checkpoint()
    home.restart()
    events = home.state.alarms.events
    assert list(events.by_id) == [5, 6]
    assert events.open_count == 2
    assert home.store.count("alarms") == 2 + 1 + 1 + 1


step = st.one_of(
    st.tuples(st.just("read"), st.sampled_from("ab"), st.sampled_from([-20.0, -11.0, -5.0])),
    st.tuples(st.just("wait"), st.sampled_from([SECOND, MINUTE, 5 * MINUTE])),
    st.tuples(st.just("mute"), st.sampled_from([0, MINUTE]), st.booleans()),
    st.tuples(st.just("delete"), st.sampled_from("ab")),
    st.tuples(st.just("set"), st.sampled_from([0, MINUTE])),
    st.tuples(st.just("checkpoint")),
    st.tuples(st.just("restart")),
)


@settings(max_examples=150)
@given(st.lists(step, max_size=40), st.sampled_from([features.LEVEL, 7]))
def test_nodes_agree_regardless_of_restarts_and_checkpoints(
    steps: list[tuple[object, ...]], level: int
) -> None:
    """One node restarts and makes checkpoints, the other never does."""
    node = Home(
        replace(FREEZER, sensor="*", for_ns=MINUTE),
        replace(SILENT, sensor="a", for_ns=5 * MINUTE),
        level=level,
    )
    for kind, *arguments in steps:
        match kind, arguments:
            case "read", [str(sensor), float(value)]:
                node.read(value, sensor)
            case "wait", [int(duration)]:
                node.wait(duration)
            case "mute", [int(duration), bool(off)]:
                node.apply(mute_alarm("freezer", for_ns=duration, unmute=off))
            case "delete", [str(sensor)]:
                node.apply(delete_series(sensor, "*"))
            case "set", [int(duration)]:
                node.apply(set_alarm(replace(FREEZER, sensor="*", for_ns=duration)))
            case "checkpoint", _:
                node.checkpoint()
            case _:
                node.restart()
    assert node.hash() == node.hash_of_the_log()
    if any(instance.is_firing for instance in node.state.alarms.instances.values()):
        assert node.state.alarms.events.by_id


def test_silences_of_a_batch_are_renewed_together_and_still_stored_captured_and_ended() -> None:
    home = Home(replace(SILENT, sensor="*", for_ns=MINUTE))

    def write_all(count: int) -> None:
        for _ in range(count):
            home.wait(SECOND)
            home.time += 1
            together = write_readings(
                [columns([home.time], [1.0], f"s{number}", "t") for number in range(70)]
            )
            home.commit(together)

    def states() -> set[tuple[int, bool]]:
        return {(instance.since_ns, instance.is_bad) for instance in home.state.alarms.instances.values()}

    write_all(2)
    with patch.object(home.state.alarms._instances, "note_seen", side_effect=AssertionError):
        write_all(1)
    heard_ns = home.state.elapsed_ns
    alarms = home.state.alarms
    capture = alarms.captures.begin(alarms.instances.values(), lambda one: one.since_ns, lambda one: one.key)
    write_all(1)
    while not capture.capture_some():
        pass
    assert set(capture.results()) == {heard_ns}

    home.checkpoint()
    write_all(1)
    home.reopen()
    assert states() == {(home.state.elapsed_ns, False)}

    write_all(2)
    home.wait(MINUTE)
    assert home.state.alarms.state_counts(0) == {"ringing": 70}
    write_all(1)
    assert states() == {(home.state.elapsed_ns, False)}


def test_a_problem_of_a_node_is_notified_once_to_targets_that_want_it_and_outlasts_a_restart() -> None:
    home = Home()
    home.commit(set_alarm_target(replace(PHONE, name="deaf", wants_node_problems=False)))
    for is_firing in (False, True, True, False, False):
        home.commit(report_node(("pi-2", DOWN), "a text", is_firing=is_firing, taker=LEADER))
        home.reopen()
        assert home.state.alarms.notified_names("phone") == ({NODES_ALARM} if is_firing else set())
    events = home.state.alarms.events.by_id.values()
    notified = [(one.ringing, *(notice.target for notice in one.notices)) for one in events]
    assert notified == [(True, "phone"), (False, "phone")]


@pytest.mark.parametrize(
    ("key", "record"),
    [(b"rfreezer", b"\1\xff"), (b"rfreezer", b"\1"), (b"rfreezer", None), (event_key(2), b"\1\x08\1")],
    ids=["undecodable", "a rule without a name", "an instance without its rule", "an event number twice"],
)
def test_a_bad_record_is_noticed(key: bytes, record: bytes | None) -> None:
    home = Home(replace(FREEZER, for_ns=0))
    home.read(-5)
    home.checkpoint()
    home.store.tables = {
        name: one for name, one in (home.store.tables | {("alarms", key): record}).items() if one
    }
    with pytest.raises(CorruptData, match=None if record else "there is no alarm freezer"):
        home.restored()
