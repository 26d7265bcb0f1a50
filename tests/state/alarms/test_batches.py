"""Alarms judge every reading of a batch. tests/state/test_batch_cuts.py compares any batches with single readings."""

from __future__ import annotations

import math
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from appliance import limits
from appliance.state.alarms import links
from appliance.state.alarms.instance_table import InstanceTable
from appliance.state.alarms.rule_table import RuleTable
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.alarms.texts import sentence
from appliance.state.operations import delete_series
from tests.state.alarms.batches import Reading
from tests.state.alarms.home import MINUTE, SECOND, YEAR_2036, Home
from tests.state.alarms.sending import history, send
from tests.state.fakes import NOW, write

LOW = Rule("low", "*", "volts", Condition.BELOW, 200.0, 210.0)
SILENT = Rule("silent", "*", "*", Condition.SILENT, for_ns=MINUTE)


def volts(*values: float, sensor: str = "mains", first: int = NOW) -> list[Reading]:
    return [Reading(sensor, "volts", first + number, float(value)) for number, value in enumerate(values)]


def test_a_bad_value_amid_good_ones_fires_with_that_value_and_ends_after_a_good_minute() -> None:
    home = Home(LOW)
    send(home, volts(230, 0, 231, 5, 232))
    assert history(home) == ["mains volts is 0, below 200"]
    assert home.state.alarms.events.waiting_counts() == {"phone": 1}
    assert home.wait(MINUTE - 1) == []
    assert list(map(sentence, home.wait(1))) == ["mains volts is back at 232"]


def test_a_short_dip_in_writes_of_their_own_fires() -> None:
    home = Home(LOW)
    home.commit(*(write([one.time], [float(one.value)], "mains", "volts") for one in volts(230, 0, 231)))
    home.wait(SECOND)
    assert len(history(home)) == 1


def test_alarms_begin_in_the_order_of_their_readings_and_then_of_their_names() -> None:
    home = Home(LOW, replace(LOW, name="dead", limit=1.0, until=1.0))
    send(home, volts(230, sensor="a") + volts(100, sensor="b") + volts(0, sensor="a", first=NOW + 1))
    events = home.state.alarms.events.by_id.values()
    assert [(event.rule.name, event.sensor) for event in events] == [
        ("low", "b"),
        ("dead", "a"),
        ("low", "a"),
    ]


def test_a_good_value_amid_bad_ones_starts_the_delay_anew() -> None:
    home = Home(replace(LOW, for_ns=MINUTE))
    send(home, volts(0, 0))
    home.wait(MINUTE - SECOND)
    send(home, volts(0, 230, 0, first=NOW + 2))
    assert home.wait(MINUTE - 1) == []
    assert len(home.wait(1)) == 1


def test_late_and_future_readings_and_nan_of_a_batch_fire_nothing() -> None:
    home = Home(LOW)
    send(home, volts(230, math.nan) + volts(0, first=NOW) + volts(0, first=YEAR_2036))
    assert history(home) == []
    assert home.state.alarms.ahead == {"low": ("mains", "volts")}
    send(home, volts(230, 230, first=NOW + 2))
    assert home.state.alarms.ahead == {}


def test_a_value_behind_a_newer_nan_is_late_and_no_sign_of_life() -> None:
    home = Home(SILENT)
    send(home, volts(230, 230))
    home.wait(MINUTE - SECOND)
    send(home, volts(math.nan, first=NOW + 9) + volts(230, first=NOW + 5))
    assert len(home.wait(SECOND)) == 1


def test_more_alarms_at_once_than_the_history_holds_all_fire(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ALARM_EVENTS_MAX", 2)
    home = Home(LOW)
    send(home, [one for sensor in "abcde" for one in volts(0, sensor=sensor)])
    events = home.state.alarms.events
    assert [(event.id, event.sensor) for event in events.by_id.values()] == [(4, "d"), (5, "e")]
    assert (events.open_count, home.state.alarms.state_counts(0)) == (2, {"ringing": 5})


def test_python_runs_once_for_an_instance_that_flaps_and_never_for_a_steady_one() -> None:
    home = Home(replace(LOW, for_ns=MINUTE))
    send(home, volts(230, sensor="a") + volts(230, sensor="b"))
    with patch.object(InstanceTable, "change", autospec=True) as change:
        send(home, volts(*[0, 230] * 300, sensor="a", first=NOW + 1) + volts(*[205] * 300, sensor="b"))
    assert [call.args[1].key for call in change.call_args_list] == [("low", "a", "volts")]


def test_after_a_restart_the_series_are_linked_between_the_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(links, "ROWS_PER_STEP", 2)
    home = Home(replace(LOW, sensor="a"))
    readings = [one for sensor in "abcde" for one in volts(230, sensor=sensor)]
    send(home, readings)
    home.reopen()
    for _ in range(3):
        home.state.alarms.search_some()
    with patch.object(RuleTable, "watching", side_effect=AssertionError):
        send(home, readings)


def test_the_instances_follow_their_series_when_the_table_is_packed() -> None:
    home = Home(replace(LOW, sensor="kept"))
    send(home, [one for number in range(1_100) for one in volts(230, sensor=f"s{number}")])
    send(home, volts(230, 230, sensor="kept"))
    home.commit(delete_series("s*", "*"))
    send(home, volts(230, 230, sensor="kept"))
    home.checkpoint()
    home.state.free_deleted_series()
    series = home.state.find_series("kept", "volts")
    assert series is not None
    assert series.row == 0
    send(home, volts(*[0] * 50, sensor="kept", first=NOW + 2))
    assert history(home) == ["kept volts is 0, below 200"]
