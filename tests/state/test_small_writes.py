"""The small writes of an entry are merged where that changes nothing. releases/fleets.py compares with a release."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from appliance.model import Verdict
from appliance.state import small_writes
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_series
from appliance.state.producers import ProducerTable
from appliance.tsdb.series import table
from appliance.tsdb.series.table import SeriesTable
from tests.state.alarms.batches import Reading, batch_of, write_batch
from tests.state.alarms.home import MINUTE, SECOND, Home
from tests.state.fakes import NOW, write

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


def test_a_reused_sequence_is_judged_by_the_readings_before_it_in_the_entry():
    home = fleet()
    restarted = message(home, "s0", 2, 9.0)
    restarted.sequence, restarted.has_own_times = 1, True
    applied = home.apply(message(home, "s0", 3), restarted)
    assert [one.verdict for one in applied.results] == [Verdict.APPLIED, Verdict.REFUSED]


def test_the_next_sequence_is_a_duplicate_if_another_token_has_written_it():
    home = fleet()
    first = message(home, "s0", 2)
    first.token = "other"
    applied = home.apply(first, message(home, "s0", 2))
    assert [one.verdict for one in applied.results] == [Verdict.APPLIED, Verdict.DUPLICATE]


@pytest.mark.parametrize(("value", "event_count"), [(1.0, 0), (0.0, 1)])
def test_a_merged_reading_is_a_sign_of_life_unless_it_says_offline(value, event_count):
    home = fleet(Rule("silent", "plug", "*", Condition.SILENT, for_ns=MINUTE))
    home.commit(write([NOW], [1.0], "plug", "LWT"))
    others = [message(home, sensor, 2) for sensor in SENSORS]
    home.commit(write([NOW + 1], [value], "plug", "LWT"), *others, elapsed_ns=MINUTE - SECOND)
    assert len(home.wait(SECOND)) == event_count


@pytest.mark.parametrize("value", [0.0, 1.0])
def test_a_merged_number_is_evaluated_by_a_rule_on_text(value):
    home = fleet(Rule("open", "door", "m", Condition.IS_NOT, text="shut"))
    for time, earlier in enumerate([1.0, "shut"]):
        home.commit(write_batch(home.state, [Reading("door", "m", NOW + time, earlier)]))
    home.commit(write([NOW + 2], [value], "door"), *(message(home, sensor, 2) for sensor in SENSORS))
    assert [event.sensor for event in home.state.alarms.events.by_id.values()] == ["door"]


def test_a_token_takes_the_fast_path_only_while_no_other_has_a_record_of_its_producer():
    producers = ProducerTable(producers_max=3)
    for producer_id, token in (("p", "old"), ("p", "new"), ("q", "")):
        producers.record(producer_id, 1, fingerprint=1, index=1, result=0, token=token)
    assert list(producers.record_next([(key, 2, 1, 0, b"s") for key in ("p*old", "p*new")], 2)) == [0, 1]
    producers.record("r", 1, fingerprint=1, index=1, result=0)
    assert not list(producers.record_next([("p*new", 2, 1, 0, b"s")], 2))
