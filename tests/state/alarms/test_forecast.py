"""The forecast of whether a write changes an alarm."""

from __future__ import annotations

import pytest

from appliance.ingest.named_rows import NamedRows, RowBatch
from appliance.ingest.readings import Row, Value
from appliance.model import MeterKind
from appliance.state.alarms.forecast import READINGS_MAX, AlarmChange
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.corrections import add_correction
from appliance.state.descriptions.layer import Kind, Layer
from appliance.state.operations import put_key
from appliance.tsdb.encoding.batch import ref_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND
from raftberry.internal.v1 import command_pb2
from tests.state.alarms.home import MINUTE, SECOND, Home
from tests.state.corrections.changes import convert
from tests.state.descriptions.changes import own
from tests.state.fakes import write
from tests.state.single_numbers import one_number

NAMES = ("s", "m")


def operation_of(home: Home, rows: list[Row]) -> command_pb2.Operation:
    batch = RowBatch(NamedRows()).build(home.state, rows)
    assert batch is not None
    return home.state.write_operation(batch)


def bad_count(home: Home) -> int:
    return sum(instance.is_bad for instance in home.state.alarms.instances.values())


@pytest.mark.parametrize(
    ("rule", "values", "changes"),
    [
        (Rule("r", "s", "m", Condition.ABOVE, 10, 8), [11.0, 12.0, 9.0, 8.0, 10.0], [0, 3]),
        (Rule("r", "*", "*", Condition.BELOW, 2, 4, MINUTE), [5, 1, 3, 4], [1, 3]),
        (Rule("r", "s", "m", Condition.IS, text="wet"), [1.0, b"dry", b"wet", b"wet", 1.0], [2, 4]),
        (Rule("r", "s", "m", Condition.IS_NOT, text="ok"), [1.0, b"ok", b"low", b"off", b"ok"], [2, 4]),
        (Rule("r", "s", "m", Condition.COUNTS_ABOVE, 5, 5, within_ns=60 * MINUTE), [90, 92, 94, 96, 97], [3]),
        (Rule("r", "other", "m", Condition.ABOVE, 10, 8), [1.0, 20.0], []),
    ],
)
def test_the_forecast_agrees_with_apply(rule: Rule, values: list[Value], changes: list[int]) -> None:
    home = Home(rule)
    forecast = home.state.alarms.forecast
    for number, value in enumerate(values):
        home.wait(SECOND)
        rows: list[Row] = [(NAMES, home.unix_ns, value)]
        operation = operation_of(home, rows)
        expected = AlarmChange.YES if number in changes else AlarmChange.NO
        assert forecast.change_by(operation) == forecast.change_by_rows(rows) == expected
        before = bad_count(home)
        home.commit(operation)
        assert (bad_count(home) != before) == (number in changes)


def test_the_same_amount_again_may_change_a_count() -> None:
    home = Home(Rule("r", "s", "m", Condition.COUNTS_ABOVE, 5, 5, within_ns=60 * MINUTE))
    home.commit(own([NAMES], Layer(kind=Kind.METER, meter_kind=MeterKind.AMOUNT)))
    home.commit(operation_of(home, [(NAMES, home.unix_ns, 3.0)]))
    assert home.state.alarms.forecast.change_by_rows([(NAMES, home.unix_ns + 1, 3.0)]) is AlarmChange.YES


def test_only_the_reading_that_ends_a_silence_changes_it() -> None:
    home = Home(Rule("r", "s", "*", Condition.SILENT, for_ns=MINUTE))
    rows: list[Row] = [(NAMES, home.unix_ns, 1.0)]
    home.commit(operation_of(home, rows))
    assert home.state.alarms.forecast.change_by_rows(rows) is AlarmChange.NO
    assert home.wait(2 * MINUTE)
    assert home.state.alarms.forecast.change_by_rows(rows) is AlarmChange.YES


@pytest.mark.parametrize("count", [READINGS_MAX - 1, READINGS_MAX, READINGS_MAX + 1])
@pytest.mark.parametrize("run_length", [1, 200])
def test_a_large_write_is_not_judged(count: int, run_length: int) -> None:
    home = Home(Rule("r", "other", "m", Condition.ABOVE, 10, 8))
    rows: list[Row] = [
        ((f"s{number // run_length}", "m"), home.unix_ns + number, 1.0) for number in range(count)
    ]
    forecast = home.state.alarms.forecast
    expected = AlarmChange.UNKNOWN if count > READINGS_MAX else AlarmChange.NO
    assert forecast.change_by_rows(rows) is expected
    assert forecast.change_by(operation_of(home, rows)) is expected


def test_a_write_to_an_unknown_series_counts_as_a_change() -> None:
    home = Home(Rule("r", "s", "m", Condition.ABOVE, 10, 8))
    assert home.state.alarms.forecast.change_by(one_number(ref_id(99, FLOAT_KIND), 1, 0)) is AlarmChange.YES


def test_a_key_changes_no_alarm_and_a_corrected_series_always_may() -> None:
    home = Home(Rule("r", "s", "m", Condition.ABOVE, 10, 8))
    home.read(1.0, *NAMES)
    home.commit(add_correction(convert("s", 20)))
    forecast = home.state.alarms.forecast
    assert forecast.change_by(put_key("k", b"v")) is AlarmChange.NO
    assert forecast.change_by_rows([(NAMES, home.unix_ns, b"a text")]) is AlarmChange.NO
    assert forecast.change_by_rows([(NAMES, home.unix_ns, 1.0)]) is AlarmChange.YES


def test_one_reading_among_others_changes_an_alarm_and_none_does_without_a_rule() -> None:
    rows: list[Row] = [(NAMES, 1, 1.0), (NAMES, 2, 11.0)]
    home = Home(Rule("r", "s", "m", Condition.ABOVE, 10, 8))
    assert home.state.alarms.forecast.change_by_rows(rows) is AlarmChange.YES
    assert home.state.alarms.forecast.change_by(write([1], [1.0])) is AlarmChange.UNKNOWN
    assert Home().state.alarms.forecast.change_by_rows(rows * READINGS_MAX) is AlarmChange.NO
