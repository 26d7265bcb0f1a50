"""The database of Home Assistant gives the same series, times and numbers as the lines that it sends."""

from __future__ import annotations

import gzip
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from appliance.tools.importer.collected import Collected
from appliance.tools.importer.home_assistant import HistoryReport, is_sqlite, read_history
from appliance.tools.importer.opening import check_is_text
from appliance.tools.importer.refusal import FileRefused
from tests.tools.importer.recorder import HOUR, Recorder


@pytest.fixture
def recorder(tmp_path: Path) -> Iterator[Recorder]:
    """Make an empty database."""
    recorder = Recorder(tmp_path / "home-assistant_v2.db")
    with closing(recorder.database):
        yield recorder


def read(path: Path) -> tuple[HistoryReport, dict[str, list[tuple[int, float]]]]:
    """Return the report, and the readings by series."""
    collected = Collected()
    with closing(collected):
        report = read_history(path, collected, lambda share: None)
        found: dict[str, list[tuple[int, float]]] = {}
        for piece in collected.readings():
            for number, time, value, bits in zip(
                piece.series, piece.times, piece.numbers(), piece.bits, strict=True
            ):
                series = collected.series[number]
                reading = int(time), collected.texts.text(int(bits)) if series.is_text else float(value)
                found.setdefault(series.name, []).append(reading)
    return report, found


def test_states_give_the_same_series_as_the_lines_of_home_assistant(recorder: Recorder) -> None:
    recorder.add(
        "sensor.kitchen", "21.5", HOUR, unit_of_measurement="°C", friendly_name="Kitchen", battery=80
    )
    recorder.add("light.hall", "on", HOUR, brightness=128, value=3)
    recorder.add("climate.living", "heat", HOUR, current_temperature=20.5, preset="eco 15")
    recorder.add("sensor.kitchen", "unavailable", HOUR + 1)
    recorder.add("sensor.kitchen", None, HOUR + 2)
    report, found = read(recorder.path)
    time = HOUR * 10**9
    assert found == {
        "sensor.kitchen °C": [(time, 21.5)],
        "sensor.kitchen °C.battery": [(time, 80.0)],
        "light.hall value": [(time, 1.0)],
        "light.hall brightness": [(time, 128.0)],
        "light.hall value_": [(time, 3.0)],
        "climate.living current_temperature": [(time, 20.5)],
        "climate.living preset": [(time, 15.0)],
        "sensor.kitchen °C.friendly_name_str (text)": [(time, "Kitchen")],
        "light.hall state (text)": [(time, "on")],
        "climate.living state (text)": [(time, "heat")],
        "climate.living preset_str (text)": [(time, "eco 15")],
    }
    assert report == HistoryReport(2, 0, 1)


def test_statistics_end_where_the_states_begin(recorder: Recorder) -> None:
    recorder.add("sensor.kitchen", "21.5", HOUR + 7200, unit_of_measurement="°C")
    recorder.add_hours(
        "sensor.kitchen", "°C", (HOUR, 19.0, None), (HOUR + 3600, 20.0, None), (HOUR + 7200, 9.0, None)
    )
    recorder.add_hours("sensor.meter", "kWh", (HOUR, None, 1234.5))
    report, found = read(recorder.path)
    assert [value for _, value in found["sensor.kitchen °C"]] == [19.0, 20.0, 21.5]
    assert found["sensor.meter kWh"] == [((HOUR + 3600) * 10**9, 1234.5)]
    assert report.statistic_count == 3


@pytest.mark.parametrize(
    ("name", "hours", "expected"),
    [
        ("sensor.daily", [(5, 0), (6, 1), (2, 3), (3, 4)], [5, 6, 2, 3, 3.5]),
        ("sensor.rounded", [(0.1, 0), (0.3, 0.3 - 0.1), (3.1, 3.0000000000000004)], [0.1, 0.3, 3.1, 3.5]),
        ("sensor.without_states", [(None, 1), (None, 2)], [1, 2, 3.5]),
        ("utility:amounts", [(2, 2), (1, 3), (4, 7)], [2, 3, 7]),
    ],
)
def test_a_meter_gets_the_values_that_it_showed(
    recorder: Recorder, name: str, hours: list[tuple[float | None, float]], expected: list[float]
) -> None:
    recorder.add_sums(name, *hours)
    if ":" not in name:
        recorder.add(name, "3.5", HOUR + 3600 * len(hours) + 60, unit_of_measurement="kWh")
    report, found = read(recorder.path)
    assert [[value for _, value in readings] for readings in found.values()] == [expected]
    assert not report.repairs


@pytest.mark.parametrize(
    ("hours", "repair_count", "keeps_sum"),
    [
        pytest.param([(100, 0), (3100, 0.5)], 1, False, id="a repaired rise"),
        pytest.param([(5000, 0), (3000, 0.5)], 1, False, id="a repaired fall"),
        pytest.param([(100, 0), (3100, 3000)], 0, False, id="no repair"),
        pytest.param([(10, 0), (8, -2), (-3, -13), (-1, -11)], 0, False, id="a net meter"),
        pytest.param([(100, 0), (110, 8)], 0, True, id="a small repair"),
        pytest.param([(100, 0), (101, 51)], 0, True, id="an added amount"),
        pytest.param([(100, 0), (5101, 5001), (5102, 2)], 0, True, id="a repair in the next hour"),
        pytest.param([(23, 0), (0.4, 0.9)], 0, True, id="a reset within the hour"),
        pytest.param([(1, 0), (1.5, 1.5), (0.5, 2)], 0, True, id="a reset in each hour"),
        pytest.param([(10, 0), (5, -5), (1, -4)], 0, True, id="a net meter that restarts"),
        pytest.param([(0, 0), (0, 1), (102, 2)], 1, True, id="sums with the state 0"),
    ],
)
def test_what_the_states_do_not_count_is_a_repair_or_keeps_the_sum(
    recorder: Recorder, hours: list[tuple[float | None, float]], repair_count: int, keeps_sum: bool
) -> None:
    recorder.add_sums("sensor.meter", *hours)
    report, found = read(recorder.path)
    values = {name: [value for _, value in readings] for name, readings in found.items()}
    states, sums = map(list, zip(*hours, strict=True))
    assert values.pop("sensor.meter kWh") == states
    assert values == ({"sensor.meter kWh.statistics_sum": sums} if keeps_sum else {})
    assert len(report.repairs) == repair_count


def test_the_announced_reset_of_a_negative_total_is_no_repair(recorder: Recorder) -> None:
    recorder.add_sums("sensor.net_today", (-12, -12), (0.25, -11.75))
    recorder.database.execute("UPDATE statistics SET last_reset_ts = start_ts")
    assert not read(recorder.path)[0].repairs


def test_a_time_equals_the_one_in_the_line_of_home_assistant(recorder: Recorder) -> None:
    recorder.add("sensor.a", "1", 1709283600.123457)
    # The client of Home Assistant, influxdb 5.3.1, computes this number for 09:00:00.123457.
    assert read(recorder.path)[1]["sensor.a value"] == [(int(1709283600.123457 * 1e9), 1.0)]


def test_a_database_that_is_being_converted_is_refused(recorder: Recorder) -> None:
    recorder.add("sensor.a", "1", None)
    with pytest.raises(FileRefused, match="still converting"):
        read(recorder.path)


def test_another_database_is_refused(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "other.db")) as database:
        database.execute("CREATE TABLE songs (title TEXT)")
    with pytest.raises(FileRefused, match="not Home Assistant's"):
        read(tmp_path / "other.db")


def test_the_refusal_of_a_packed_database_says_what_it_is(recorder: Recorder, tmp_path: Path) -> None:
    packed = tmp_path / "home-assistant_v2.db.gz"
    packed.write_bytes(gzip.compress(recorder.path.read_bytes()))
    assert not is_sqlite(packed)
    with pytest.raises(FileRefused, match="a packed database: unpack it first"):
        check_is_text(packed)


def test_reading_leaves_no_files_beside_the_database(recorder: Recorder) -> None:
    recorder.database.execute("PRAGMA journal_mode = WAL")
    recorder.add("sensor.a", "1", HOUR)
    assert read(recorder.path)[1] == {"sensor.a value": [(HOUR * 10**9, 1.0)]}, "a running Home Assistant"
    recorder.database.close()
    read(recorder.path)
    assert [one.name for one in recorder.path.parent.iterdir()] == [recorder.path.name]


def test_a_link_to_a_running_database_gives_its_newest_states(recorder: Recorder, tmp_path: Path) -> None:
    recorder.add("sensor.a", "1", HOUR)
    recorder.database.execute("PRAGMA journal_mode = WAL")
    recorder.add("sensor.a", "2", HOUR + 1)
    (link := tmp_path / "link.db").symlink_to(recorder.path)
    assert [value for _, value in read(link)[1]["sensor.a value"]] == [1.0, 2.0]
