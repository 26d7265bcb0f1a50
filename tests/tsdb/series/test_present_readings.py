"""Alarms ignore readings of the future, and only a new value is a sign of life. Below the level, neither is so."""

from __future__ import annotations

import math
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from appliance import features
from appliance.errors import CorruptData
from appliance.state.alarms.operations import delete_alarm, set_alarm
from appliance.state.alarms.records import decode_record, present_key
from appliance.state.alarms.texts import sentence
from appliance.state.operations import delete_series, write_readings
from appliance.tsdb.series.present_readings import FUTURE_AFTER_NS, Reading
from raftberry.internal.v1 import command_pb2
from tests.state.alarms.home import FREEZER, MINUTE, SECOND, SILENT, YEAR_2036, Home
from tests.state.fakes import NOW, columns, write

AT_ONCE = replace(FREEZER, for_ns=0)
QUIET = replace(SILENT, sensor="freezer")
DAY = 1_440 * MINUTE


def present(home: Home, sensor: str = "freezer") -> Reading | None:
    return home.state.present_reading(home.state.find_series(sensor, "temperature"))


def events(home: Home) -> list[command_pb2.AlarmEvent]:
    """Return all events, with those that are due now."""
    home.wait(0)
    return list(home.state.alarms.events.by_id.values())


def delete_span(home: Home, first: int, last: int, kept: tuple[int, int, int] | None) -> None:
    delete = command_pb2.DeleteReadings(
        sensor="freezer",
        metric="temperature",
        first_unix_nano=first,
        last_unix_nano=last,
        reading_count=home.the_series().reading_count,
    )
    if kept:
        delete.kept.first_unix_nano, delete.kept.last_unix_nano, delete.kept.last_value = kept
    home.commit(command_pb2.Operation(delete_readings=delete))


def test_a_reading_of_2036_does_not_switch_off_an_alarm() -> None:
    home = Home(AT_ONCE)
    home.read_at(NOW - MINUTE, -19)
    home.read_at(YEAR_2036, -19)
    home.reopen()
    home.read_at(NOW, 4)
    assert [event.value for event in events(home)] == [4.0]


@pytest.mark.parametrize(("ahead_ns", "count"), [(-1, 1), (0, 1), (1, 0)])
def test_the_future_begins_five_minutes_after_the_entry(ahead_ns: int, count: int) -> None:
    home = Home(AT_ONCE)
    home.read_at(NOW + FUTURE_AFTER_NS + ahead_ns, 4)
    assert len(events(home)) == count
    assert home.state.alarms.ahead == ({} if count else {"freezer": ("freezer", "temperature")})
    home.read_at(NOW + FUTURE_AFTER_NS, 4)
    assert len(home.state.alarms.ahead) == 0


def test_a_leader_whose_clock_is_not_set_ignores_no_reading() -> None:
    home = Home(AT_ONCE)
    home.unix_ns = 40 * SECOND
    home.read_at(NOW, 4)
    assert len(events(home)) == 1


def test_an_alarm_that_is_set_later_judges_the_present_reading() -> None:
    home = Home()
    home.apply(write([NOW, YEAR_2036], [4.0, -19.0], "freezer", "temperature"))
    home.apply(set_alarm(AT_ONCE))
    assert [event.value for event in events(home)] == [4.0]


def test_the_first_raise_frees_an_alarm_from_a_stored_reading_of_the_future() -> None:
    home = Home(AT_ONCE, level=features.FIRST)
    home.read_at(YEAR_2036, -19)
    home.raise_level()
    assert present(home) is None
    home.read_at(NOW, 4)
    assert len(events(home)) == 1


def test_a_leader_whose_clock_was_ahead_does_not_switch_off_an_alarm() -> None:
    home = Home(AT_ONCE)
    home.unix_ns = YEAR_2036
    home.read_at(YEAR_2036, -19)
    home.unix_ns = NOW
    home.read_at(NOW, 4)
    assert len(events(home)) == 1


def test_deleted_readings_are_not_the_present_one() -> None:
    home = Home()
    home.apply(write([NOW - 1, NOW, YEAR_2036], [0.0, 4.0, -19.0], "freezer", "temperature"))
    delete_span(home, NOW, NOW, None)
    assert present(home) is None
    delete_span(home, YEAR_2036, YEAR_2036, (NOW - 1, NOW - 1, 0))
    assert present(home) == (NOW - 1, 0.0)
    assert not home.state.alarms.records()[1:], "only the target is left"


def test_deleting_all_readings_of_a_series_ends_its_alarm() -> None:
    home = Home(AT_ONCE)
    home.read_at(NOW, 4)
    home.wait(0)
    delete_span(home, 0, YEAR_2036, None)
    assert home.state.alarms.events.by_id[2].deleted
    assert not home.state.alarms.instances


@pytest.mark.parametrize(
    ("times", "values", "is_alive"),
    [
        ([NOW - 14 * DAY], [1.0], False),
        ([NOW], [2.0], False),
        ([NOW + 1], [math.nan], False),
        ([YEAR_2036], [1.0], False),
        ([NOW, NOW + 1, YEAR_2036], [1.0, math.nan, 1.0], False),
        ([NOW + 1], [1.0], True),
        ([NOW + 1], [-math.inf], True),
        ([NOW + 1, NOW + 2], [1.0, math.nan], True),
    ],
)
def test_only_a_new_value_ends_a_silence(
    times: list[int],
    values: list[float],
    is_alive: bool,
) -> None:
    home = Home(QUIET)
    home.read_at(NOW, 1)
    assert len(home.wait(QUIET.for_ns)) == 1
    home.apply(write(times, values, "freezer", "temperature"))
    assert len(home.wait(0)) == is_alive


def test_a_silence_is_dated_from_the_last_reading_before_the_alarm_was_set() -> None:
    home = Home()
    home.read_at(NOW - 3 * DAY, 1)
    home.apply(write([NOW - 9 * DAY], [1.0], "freezer", "humidity"), set_alarm(QUIET))
    home.reopen()
    assert home.wait(QUIET.for_ns - 1) == []
    assert [sentence(event) for event in home.wait(1)] == ["freezer has sent no valid reading for 3 d"]
    (instance,) = home.state.alarms.instances.values()
    assert instance.shown_since_unix_ns == NOW - 3 * DAY
    home.read_at(home.unix_ns, 1)
    assert instance.shown_since_unix_ns == home.unix_ns
    home.wait(0)
    assert [sentence(event) for event in home.wait(QUIET.for_ns)] == [
        "freezer has sent no valid reading for 15 min"
    ]


def test_the_record_of_present_readings_has_its_golden_bytes() -> None:
    home = Home()
    home.apply(write([2, YEAR_2036], [1.5, 0.0], "a", "t"), write([YEAR_2036], [0.0], "b", "t"))
    key, record = home.state.alarms.records()[0]
    assert key == present_key(0) == b"n" + bytes(8)
    assert record == bytes.fromhex(
        "01 0000000000000001 01 0000000000000002 3ff8000000000000 0000000000000002 00" + "00" * 16
    )
    with pytest.raises(CorruptData):
        decode_record(key, record[:-1])


def import_old(home: Home) -> None:
    producer_id = "import-" + "0" * 32
    home.commit(write([2], [5.0], "freezer", "temperature", producer_id=producer_id, sequence=1))


def test_imported_history_begins_no_alarm() -> None:
    home = Home(AT_ONCE)
    import_old(home)
    assert not events(home)


def test_the_end_of_an_import_keeps_its_bytes_and_goes_with_its_series() -> None:
    home = Home()
    import_old(home)
    more = "0000000000000001 06 0000000000000002 0000000000000000"
    record = bytes.fromhex("01 0000000000000001 05 0000000000000002 0000000000000000" + more)
    series = home.state.find_series("freezer", "temperature")
    assert series
    assert home.state.alarms.import_end(series) == 2
    assert (present_key(0), record) in home.state.alarms.records()
    home.commit(delete_series("freezer", "temperature"))
    assert present_key(0) not in dict(home.state.alarms.records())


SENSORS = "abcdefghi"
RULES = [replace(AT_ONCE, sensor="*", until=-10.0), replace(SILENT, sensor="*")]
reading = st.tuples(
    st.sampled_from([0, 0, 0, -SECOND, -DAY, 5 * MINUTE, 6 * MINUTE, 3_000 * DAY]),
    st.sampled_from([-20.0, 5.0, math.nan]),
)
step = st.one_of(
    st.tuples(
        st.just("series"), st.sampled_from("ab"), st.lists(reading, min_size=1, max_size=3), st.booleans()
    ),
    st.tuples(st.just("list"), st.lists(reading, min_size=1, max_size=len(SENSORS)), st.booleans()),
    st.tuples(st.just("wait"), st.sampled_from([SECOND, 10 * MINUTE])),
    st.tuples(st.just("delete"), st.sampled_from("ab")),
    st.tuples(st.sampled_from(["checkpoint", "restart"])),
)


@settings(max_examples=150)
@given(st.lists(step, max_size=25), st.booleans())
def test_every_form_of_write_follows_the_rules_whenever_a_node_restarts(
    steps: list[tuple[Any, ...]], has_alarms: bool
) -> None:
    home = Home(*RULES)
    if not has_alarms:
        home.apply(*(delete_alarm(rule.name) for rule in RULES))
    newest: dict[str, tuple[int, float]] = {}
    heard_ns: dict[str, int] = {}
    is_bad: dict[str, bool] = {}

    def judge(sensor: str, dated: list[tuple[int, float]]) -> None:
        counted = [one for one in dated if one[0] <= home.unix_ns + FUTURE_AFTER_NS]
        before = newest.get(sensor, (0, 0.0))[0]
        if sensor not in heard_ns or any(time > before and not math.isnan(value) for time, value in counted):
            heard_ns[sensor] = home.state.elapsed_ns
        for one in counted:
            if one[0] >= newest.get(sensor, one)[0]:
                newest[sensor] = one
        if sensor in newest and not math.isnan(newest[sensor][1]):
            is_bad[sensor] = newest[sensor][1] > AT_ONCE.limit

    def send(by_sensor: dict[str, list[tuple[int, float]]], is_batch: bool) -> None:
        """Write readings. Alarms judge each reading of a batch, but a column of an older release as a whole."""
        written = []
        for sensor, found in by_sensor.items():
            dated = [(home.unix_ns + offset, value) for offset, value in found]
            for part in [[one] for one in dated] if is_batch else [dated]:
                judge(sensor, part)
            written.append(columns(*map(list, zip(*dated, strict=True)), sensor, "temperature"))
        apply = home.apply if is_batch else home.apply_unchanged
        assert apply(write_readings(written)).results[0].error is None

    for kind, *arguments in steps:
        if kind == "series":
            send({arguments[0]: arguments[1]}, arguments[2])
        elif kind == "list":
            send({SENSORS[n]: [one] for n, one in enumerate(arguments[0])}, arguments[1])
        elif kind == "wait":
            home.wait(arguments[0])
        elif kind == "delete":
            home.apply(delete_series(arguments[0], "*"))
            for known in (newest, heard_ns, is_bad):
                known.pop(arguments[0], None)
        else:
            getattr(home, kind)()
        for sensor in heard_ns:
            assert repr(present(home, sensor)) == repr(Reading(*newest[sensor]) if sensor in newest else None)
            if has_alarms:
                instances = home.state.alarms.instances
                assert instances["greenhouse", sensor, ""].since_ns == heard_ns[sensor]
                assert instances["freezer", sensor, "temperature"].is_bad is is_bad.get(sensor, False)
    assert home.hash() == home.hash_of_the_log()
