"""A rule is set on whole columns: with the result of one series at a time, and with little Python for each."""

from __future__ import annotations

import cProfile
import math
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from appliance import limits
from appliance.model import IMPORT_PRODUCER_PREFIX
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.alarms.series import _are_history, is_history
from appliance.state.corrections import add_correction
from appliance.times.nanoseconds import DAY_NS
from appliance.tsdb.series import table
from appliance.tsdb.series.named_rows import NameColumn
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import MINUTE, YEAR_2036, Home
from tests.state.alarms.sending import send
from tests.state.corrections.changes import convert, within
from tests.state.fakes import NOW

HOT = Rule("hot", "*", "m*", Condition.ABOVE, 50.0, 40.0, MINUTE)
SILENT = Rule("silent", "*", "m*", Condition.SILENT, for_ns=MINUTE)
NOT_OK = Rule("not ok", "*", "m*", Condition.IS_NOT, text="ok")
PLANT = [Reading(f"unit{number // 10}", f"m{number % 10}", NOW, 20.0) for number in range(1_000)]


def calls_per_series(home: Home, operation: Operation) -> float:
    """Apply an operation, and count its calls of functions that are written in Python."""
    with cProfile.Profile(builtins=False) as profile:
        home.apply_unchanged(operation)
    return sum(entry.callcount for entry in profile.getstats()) / len(PLANT)


def test_new_series_and_a_rule_on_them_all_take_few_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    home = Home()
    assert calls_per_series(home, write_batch(home.state, PLANT)) < 6
    assert calls_per_series(home, set_alarm(HOT)) < 5
    assert calls_per_series(home, write_batch(home.state, PLANT)) < 15
    assert calls_per_series(home, set_alarm(SILENT)) < 2
    monkeypatch.setattr(limits, "ALARM_INSTANCES_MAX", len(PLANT) - 1)
    assert calls_per_series(home, set_alarm(replace(HOT, name="refused"))) < 0.5
    assert list(home.state.alarms.rules) == ["hot", "silent"]


def test_new_series_under_a_rule_take_few_calls() -> None:
    home = Home()
    home.commit(set_alarm(HOT))
    assert calls_per_series(home, write_batch(home.state, PLANT)) < 18


@pytest.mark.parametrize("sensor", ["*t77", "u*77", "*t77*"])
def test_a_new_rule_decodes_only_the_names_that_have_its_letters(sensor: str) -> None:
    home = Home()
    home.commit(write_batch(home.state, PLANT))
    with patch.object(NameColumn, "decoded", autospec=True, side_effect=NameColumn.decoded) as decoded:
        home.commit(set_alarm(replace(HOT, sensor=sensor)))
    assert len(home.state.alarms.instances) == 10
    assert max(len(call.args[0].begins) for call in decoded.call_args_list) == 10


def test_rules_share_the_last_instances_in_the_order_of_the_series(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "ALARM_INSTANCES_MAX", 6)
    home = Home()
    home.commit(set_alarm(SILENT), set_alarm(HOT), set_alarm(replace(HOT, name="warm")))
    home.commit(write_batch(home.state, PLANT[:20]))
    left_out = {name: state.left_out for name, state in home.state.alarms.rules.items()}
    assert left_out == {"hot": ("unit0", "m3"), "silent": ("unit1", "m0"), "warm": ("unit0", "m2")}


@pytest.fixture
def home(monkeypatch: pytest.MonkeyPatch) -> Home:
    """A home with each kind of present reading, whose series are searched three at a time."""
    monkeypatch.setattr(table, "NAMED_ROWS_MAX", 3)
    home = Home()
    values: dict[str, list[float | str]] = {
        "good": [45.0], "bad": [60.0], "integer": [60], "nan": [60.0, math.nan], "ü" * 100: [60.0],
        "converted": [30], "hidden": [20.0], "future": [60.0], "ok": [1.0, "ok"], "fault": ["fault"],
        "number after ok": ["ok", 1.0], "nan after ok": ["ok", math.nan],
    }  # fmt: skip
    for sensor, own in values.items():
        send(home, [Reading(sensor, "m", NOW - 9 + number, value) for number, value in enumerate(own)])
    home.commit(add_correction(convert("converted", 2)), add_correction(within("hidden", 0, 30)))
    send(home, [Reading("hidden", "m", NOW, 85.0), Reading("future", "m", YEAR_2036, 0.0)])
    send(home, [Reading("only future", "m", YEAR_2036, 60.0), Reading("good", "m" * 128, NOW - 2, 0.0)])
    history = write_batch(home.state, [Reading("history", "m", NOW - 30 * DAY_NS, 60.0)])
    history.producer_id, history.sequence = IMPORT_PRODUCER_PREFIX + "0" * 32, 1
    home.commit(history)
    return home


@pytest.mark.parametrize(
    ("rule", "bad"),
    [(HOT, {"bad", "integer", "ü" * 100, "converted", "future"}), (NOT_OK, {"fault", "number after ok"})],
)
def test_a_new_rule_evaluates_the_present_readings(home: Home, rule: Rule, bad: set[str]) -> None:
    home.commit(set_alarm(rule))
    assert {event.sensor for event in home.wait(MINUTE)} == bad


def test_columns_and_single_series_agree_on_what_is_history(home: Home) -> None:
    sensors = ["good", "hidden", "only future", "live again", "corrected", "all hidden"]
    imported = write_batch(home.state, [Reading(sensor, "m", NOW - 30 * DAY_NS, 60.0) for sensor in sensors])
    imported.producer_id, imported.sequence = IMPORT_PRODUCER_PREFIX + "1" * 32, 1
    home.commit(
        imported, add_correction(convert("corrected", 2)), add_correction(within("all hidden", 0, 30))
    )
    send(home, [Reading("live again", "m", NOW, 1.0)])
    series = home.state.alarms._series
    verdicts = set()
    for piece in series.matching("*", "m*", include_text=True):
        expected = [is_history(series, table.Series(series.stats, row)) for row in piece.rows.tolist()]
        assert _are_history(series, HOT, piece.rows).tolist() == expected, piece.sensors
        verdicts.update(expected)
    assert verdicts == {False, True}


def test_a_new_silence_counts_from_the_newest_present_reading_of_each_sensor(home: Home) -> None:
    home.commit(set_alarm(SILENT))
    before = {key[1]: instance.silent_before_ns for key, instance in home.state.alarms.instances.items()}
    assert [before.get(one) for one in ("good", "future", "hidden", "only future", "history", "fault")] == [
        2,
        9,
        9,
        0,
        None,
        None,
    ]
