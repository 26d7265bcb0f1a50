"""The small writes of an entry are merged where that changes nothing. releases/fleets.py compares with a release."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from appliance.model import Verdict
from appliance.state import small_writes
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_series
from appliance.tsdb.series import table
from appliance.tsdb.series.table import SeriesTable
from tests.state.alarms.batches import Reading, batch_of
from tests.state.alarms.home import MINUTE, SECOND, Home
from tests.state.fakes import NOW

SENSORS = [f"s{number}" for number in range(8)]
HIGH = Rule("high", "*", "m0", Condition.ABOVE, 5.0, 3.0)
SLOW = Rule("slow", "*", "m1", Condition.ABOVE, 5.0, 3.0, MINUTE)
SILENT = Rule("silent", "*", "*", Condition.SILENT, for_ns=MINUTE)
TAP = Rule("tap", "s0", "m2", Condition.COUNTS_ABOVE, 6.0, 6.0, within_ns=MINUTE)


def message(home, sensor, sequence, value=1.0):
    readings = [Reading(sensor, f"m{number}", NOW + sequence, value) for number in range(5)]
    operation = home.state.write_operation(batch_of(readings, home.state), has_sequence=True)
    operation.producer_id, operation.sequence, operation.token = sensor, sequence, "token"
    return operation


def fleet(*rules):
    home = Home(*rules)
    home.commit(*(message(home, sensor, 1) for sensor in SENSORS))
    return home


def stored_one_by_one(home, operations):
    """Apply an entry, and return how many of its readings were stored in a loop."""
    with patch.object(SeriesTable, "write_one", autospec=True, side_effect=SeriesTable.write_one) as one:
        home.commit(*operations, elapsed_ns=SECOND)
    return one.call_count


@pytest.mark.parametrize("rules", [(), (HIGH, SLOW, SILENT), (TAP,)])
def test_steady_readings_are_appended_together(rules):
    home = fleet(*rules)
    assert stored_one_by_one(home, [message(home, sensor, 2) for sensor in SENSORS]) == 0
    assert home.readings("s3", "m4") == {NOW + 1: 1.0, NOW + 2: 1.0}


def test_only_the_series_whose_alarms_change_are_evaluated_one_by_one_and_in_order():
    home = fleet(HIGH)
    values = {"s6": 9.0, "s2": 9.0} | dict.fromkeys(["s0", "s1", "s3"], 1.0)
    assert stored_one_by_one(home, [message(home, sensor, 2, value) for sensor, value in values.items()]) == 2
    assert [event.sensor for event in home.state.alarms.events.by_id.values()] == ["s6", "s2"]


def test_a_retry_in_the_same_entry_is_a_duplicate():
    home = fleet()
    applied = home.apply(*(message(home, sensor, 2) for sensor in SENSORS * 2))
    assert [one.verdict for one in applied.results] == [Verdict.APPLIED] * 8 + [Verdict.DUPLICATE] * 8
    assert applied.reading_count == 40


def test_a_delete_in_the_entry_takes_the_writes_before_it_and_refuses_those_after_it():
    home = fleet()
    before = [message(home, sensor, 2) for sensor in SENSORS]
    applied = home.apply(*before, delete_series("s1", "*"), message(home, "s1", 3), message(home, "s2", 3))
    assert [one.verdict for one in applied.results[-2:]] == [Verdict.REFUSED, Verdict.APPLIED]
    assert (home.readings("s1", "m0"), len(home.readings("s2", "m0"))) == ({}, 3)


def test_writes_reach_their_series_after_the_table_was_packed(monkeypatch):
    monkeypatch.setattr(table, "ROWS_PACKED_MIN", 1)
    home = fleet()
    home.commit(delete_series("s[012]", "*"))
    home.commit(*(message(home, sensor, 2) for sensor in SENSORS[3:]))
    home.checkpoint()
    home.state.free_deleted_series()
    assert home.state.find_series("s3", "m0").row == 0
    home.commit(*(message(home, sensor, 3) for sensor in SENSORS[3:]))
    assert home.hash() == home.hash_of_the_log()


def test_the_rows_of_many_sensors_stay_within_their_limit(monkeypatch):
    monkeypatch.setattr(small_writes, "KNOWN_BYTES_MAX", 1_000)
    home = fleet()
    home.commit(*(message(home, sensor, 2) for sensor in SENSORS))
    assert len(home.state._writes._small._known) == 2
    assert all(len(home.readings(sensor, "m0")) == 2 for sensor in SENSORS)
