"""import where a scenario cannot follow it: with two nodes, at its limits, in small pieces, and from SQLite."""

from __future__ import annotations

import shlex
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from appliance import errors
from appliance.tools.importer import sorted_runs, text_spool
from appliance.tools.importer.table import blocks
from appliance.tools.importer.writing import BATCH_READINGS, BATCH_SERIES
from tests.cli.conftest import AtTerminal, Raftberry
from tests.cli.served_node import ServedNode
from tests.tools.importer.recorder import Recorder

pytestmark = pytest.mark.slow

SERIES = ("--sensor", "machine", "--metric", "temperature")

ROWS = BATCH_READINGS + 17


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """Write a file whose values need all their digits."""
    path = tmp_path / "machine.csv"
    rows = [f"2013-12-{1 + i // 1440:02d} {i // 60 % 24:02d}:{i % 60:02d}:00,{i / 7!r}" for i in range(ROWS)]
    path.write_text("\n".join(["timestamp,value", *rows, ""]))
    return path


def test_an_import_goes_on_through_another_node_without_writing_twice(
    raftberry: Raftberry, file: Path, nodes: list[ServedNode]
) -> None:
    nodes[0].node.write_errors += [None, errors.OutcomeUnknown("node-1 is going down")]
    result = raftberry("import", str(file), *SERIES)
    assert result.status == 0
    assert "node-1 is going down" in result.err
    assert "Write" in nodes[1].calls
    assert {one.sequence for one in nodes[1].writes} == {1, 2}
    assert nodes[1].node.core.writes.reading_count == ROWS


@pytest.mark.parametrize(
    ("count", "batches"),
    [pytest.param(BATCH_SERIES - 1, 1, marks=pytest.mark.long), (BATCH_SERIES, 1), (BATCH_SERIES + 1, 2)],
)
def test_a_batch_holds_a_bounded_number_of_series(
    raftberry: Raftberry, tmp_path: Path, node: ServedNode, count: int, batches: int
) -> None:
    path = tmp_path / "many.csv"
    path.write_text("time,sensor,t\n" + "".join(f"2026-01-01,s{number},1\n" for number in range(count)))
    assert raftberry("import", str(path)).out.endswith(f" {count} written now\n")
    assert len(node.writes) == batches


def test_an_import_too_large_for_the_store_is_refused_before_writing(
    raftberry: Raftberry, file: Path, node: ServedNode
) -> None:
    node.status["store_size_bytes"] = 3 << 20
    node.status["store_limit_bytes"] = 3 << 20
    refused = raftberry("import", str(file), *SERIES)
    assert refused.status == 1
    assert "raise storage.size_max" in refused.err
    assert not node.series
    node.status["store_limit_bytes"] = (3 << 20) + 20 * ROWS
    assert raftberry("import", str(file), *SERIES).status == 0
    node.status["store_limit_bytes"] = 3 << 20
    assert raftberry("import", str(file), *SERIES).out.endswith(" 0 written now\n")


def test_more_series_than_there_is_room_for_are_refused_before_writing(
    raftberry: Raftberry, file: Path, node: ServedNode
) -> None:
    node.status["series_count"] = 100_000
    refused = raftberry("import", str(file), *SERIES)
    assert refused.status == 1
    assert "this would add 1: 100000 at most" in refused.err
    assert not node.series
    node.status["exempt_series_count"] = 1
    assert raftberry("import", str(file), *SERIES).status == 0


def test_a_database_of_home_assistant_is_imported_once(raftberry: Raftberry, tmp_path: Path) -> None:
    recorder = Recorder(tmp_path / "home-assistant_v2.db")
    with closing(recorder.database):
        recorder.add("sensor.kitchen", "21.5", 1_709_283_600, unit_of_measurement="°C")
        recorder.add("sensor.kitchen", "22.5", 1_709_283_660, unit_of_measurement="°C")
    result = raftberry("import", str(recorder.path))
    assert (result.status, result.out) == (
        0,
        "home-assistant_v2.db: 2 rows in sensor.kitchen °C, 2 written now\n",
    )
    assert raftberry("import", str(recorder.path)).out.endswith(" 0 written now\n")
    refused = raftberry("import", str(recorder.path), "--sensor", "kitchen")
    assert refused.status == 1
    assert "omit the options for tables" in refused.err


@pytest.mark.parametrize(
    ("schema", "series"),
    [
        (
            "CREATE TABLE archive_day_rain (x); CREATE TABLE archive (dateTime, usUnits, interval, outTemp);"
            "INSERT INTO archive VALUES (1767607200, 1, 5, 70.5)",
            {("weather", "outTemp")},
        ),
        (
            "CREATE TABLE DeviceStatus (ID, Name); INSERT INTO DeviceStatus VALUES (2, 'Hall'), (3, 'Hall');"
            "CREATE TABLE Temperature_Calendar (DeviceRowID, Temp_Avg, Date);"
            "INSERT INTO Temperature_Calendar VALUES (2, 21.5, '2026-01-05'), (3, 8.5, '2026-01-05')",
            {("Hall/2", "Temp_Avg"), ("Hall/3", "Temp_Avg")},
        ),
    ],
    ids=["WeeWX", "Domoticz"],
)
def test_the_refusal_of_another_database_has_a_command_that_imports_it(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, schema: str, series: set[tuple[str, str]]
) -> None:
    with closing(sqlite3.connect(tmp_path / "a.db")) as database:
        database.executescript(schema)
        refusal = raftberry("import", str(tmp_path / "a.db"), "--sensor", "a").err
        query, _, _, _, _, *options = shlex.split(refusal.partition("sqlite3 -header -csv FILE")[2])
        rows = database.execute(query)
        table = [[column[0] for column in rows.description], *rows]
    (tmp_path / "a.csv").write_text("".join(",".join(map(str, row)) + "\n" for row in table))
    assert raftberry("import", str(tmp_path / "a.csv"), *options).status == 0
    assert set(node.series) == series


def test_a_time_zone_is_added_only_after_a_yes(
    raftberry: Raftberry, node: ServedNode, at_terminal: AtTerminal, tmp_path: Path
) -> None:
    file = tmp_path / "house.csv"
    file.write_text("time,t@1mo-Europe.Rome.max,t@1mo-Europe.Rome.min\n2019-12-31T23:00:00Z,7,5\n")
    at_terminal("n")
    assert "Write 2 readings into 2 series?" in raftberry("import", str(file)).err
    assert "AddTimeZone" not in node.calls
    at_terminal("y")
    assert raftberry("import", str(file)).status == 0
    assert "AddTimeZone" in node.calls


def test_two_values_for_one_time_are_found_across_blocks_and_runs(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sorted_runs, "RUN_READINGS", 1)
    monkeypatch.setattr(blocks, "block_characters", lambda _: 1)
    file = save(tmp_path, "time,t\n2025-10-26 02:00,11\n2025-10-26 02:30,12\n2025-10-26 02:00,13.5\n")
    refused = raftberry("import", file)
    assert (refused.status, node.writes) == (1, [])
    assert ": 1 reading would be lost" in refused.err
    assert "has 11 and 13.5 at 2025-10-26T02:00:00Z" in refused.err
    assert "--timezone" in refused.err
    assert raftberry("import", file, "--keep-last").status == 0
    assert list(node.series["a", "t"].values()) == [13.5, 12]
    assert "3 readings" in raftberry("import", file, "--dry-run", "--timezone", "Europe/Rome").out


def save(folder: Path, content: str, name: str = "a.csv") -> str:
    (folder / name).write_text(content)
    return str(folder / name)


def test_two_files_may_overlap_if_they_agree(
    without_node: Raftberry, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text_spool, "KNOWN_TEXTS_MAX", 1)
    content = "entity_id,state,last_changed\na,eco,2026-01-05\na,away,2026-01-06\na,7,2026-01-07\n"
    file = save(tmp_path, content)
    assert (
        "3 readings are there twice with the same value"
        in without_node("import", file, file, "--dry-run").out
    )
    result = without_node(
        "import", file, save(tmp_path, content.replace("eco", "boost"), "b.csv"), "--dry-run"
    )
    assert (result.status, "has 'eco' and 'boost'" in result.err) == (1, True)


def test_a_terminal_shows_one_row_in_the_singular(
    raftberry: Raftberry, at_terminal: AtTerminal, tmp_path: Path
) -> None:
    file = tmp_path / "one.csv"
    file.write_text("time,x\n2026-01-01T00:00Z,1\n")
    at_terminal("")
    assert raftberry("import", str(file)).out.endswith(": 1 row in one x, 1 written now\n")
