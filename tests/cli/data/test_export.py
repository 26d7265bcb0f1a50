"""export of many series: its files are imported as equal readings."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode, Stored

SECOND = 10**9
NOON = 1_767_268_800 * SECOND

NAMES = [
    ("kitchen", "temperature"),
    ("=1+1", "-dew"),
    ("'=quoted", "value"),
    ("Küche, Nord", 'the "big" one'),
    (" spaces ", " at both ends "),
    ("m" * 200, "n" * 200),
    ("unavailable", "time"),
]


@pytest.fixture
def stored(node: ServedNode) -> Stored:
    """Store series whose names and values are hard to write as CSV."""
    for place, name in enumerate(NAMES):
        node.store(*name, {NOON + place: 1 / 3, NOON + 60 * SECOND: -1e-300, NOON + 3600 * SECOND: 5.0})
    return node.series


@pytest.mark.parametrize("options", [(), ("--wide",)], ids=["rows", "wide"])
def test_an_export_of_all_series_is_imported_equal(
    options: tuple[str, ...],
    raftberry: Raftberry,
    node: ServedNode,
    stored: Stored,
    tmp_path: Path,
) -> None:
    file = tmp_path / "all.csv"
    assert raftberry("export", str(file), *options).status == 0
    node.delete_all()
    result = raftberry("import", str(file), "--yes")
    assert result.status == 0, result.err
    assert node.series == stored


@pytest.mark.usefixtures("stored")
def test_a_glob_has_a_column_for_each_name(raftberry: Raftberry) -> None:
    result = raftberry("export", "--sensor", "kit*", "--end", "2026-01-01T12:01:00Z")
    assert result.out == (
        "time,sensor,metric,value\n2026-01-01T12:00:00.000000000Z,kitchen,temperature,0.3333333333333333\n"
    )


@pytest.mark.usefixtures("stored")
def test_a_span_of_one_series_is_half_open(raftberry: Raftberry) -> None:
    series = ("--sensor", "kitchen", "--metric", "temperature", "--timezone", "Europe/Rome")
    result = raftberry("export", *series, "--start", "2026-01-01T13:01", "--end", "2026-01-01T14:00")
    assert result.out == "timestamp,value\n2026-01-01 12:01:00,-1e-300\n"
    nothing = raftberry("export", *series, "--start", "2027-01-01")
    assert (nothing.status, nothing.out) == (4, "")
    assert "has no readings in this span" in nothing.err


def milliseconds(series: Stored) -> Stored:
    """Return the readings with their times cut to the millisecond."""
    return {
        name: {time - time % 10**6: value for time, value in readings.items()}
        for name, readings in series.items()
    }


@pytest.mark.parametrize("wide", [(), ("--wide",)], ids=["rows", "wide"])
@pytest.mark.parametrize("locale", ["de", "en-GB", "de-CH"])
def test_a_file_for_spreadsheets_is_imported_equal(
    raftberry: Raftberry,
    node: ServedNode,
    stored: Stored,
    tmp_path: Path,
    locale: str,
    wide: tuple[str, ...],
) -> None:
    file = tmp_path / "all.csv"
    zone = ("--timezone", "Europe/Rome")
    assert raftberry("export", str(file), "--for-excel", locale, *zone, *wide).status == 0
    node.delete_all()
    result = raftberry("import", str(file), "--yes", *zone)
    assert result.status == 0, result.err
    assert node.series == milliseconds(stored)


def test_a_spreadsheet_gets_the_marks_of_its_country(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path
) -> None:
    node.store("cellar", "pressure", {NOON + 250 * 10**6: 1.013, NOON + SECOND: 2.5e-7})
    file = tmp_path / "cellar.csv"
    one = ("--sensor", "cellar", "--metric", "pressure", "--timezone", "Europe/Rome")
    assert raftberry("export", str(file), *one, "--for-excel", "it_IT.UTF-8").status == 0
    assert file.read_bytes().decode() == (
        "\ufefftimestamp;value\n2026-01-01 13:00:00,250;1,0130\n2026-01-01 13:00:01,000;2,5e-07\n"
    )
    unknown = raftberry("export", str(file), *one, "--for-excel", "klingon")
    assert unknown.status == 2
    assert "no language that is known" in unknown.err


def test_a_wide_table_has_a_row_for_each_time(raftberry: Raftberry, node: ServedNode) -> None:
    node.store("a", "t", {NOON: 1.5, -SECOND: 2.0})
    node.store("b", "t", {NOON: 3.0, NOON + SECOND: 4.0})
    assert raftberry("export", "--wide").out == (
        "sensor,a,b\ntime,t,t\n"
        "1969-12-31T23:59:59.000000000Z,2.0,\n"
        "2026-01-01T12:00:00.000000000Z,1.5,3.0\n"
        "2026-01-01T12:00:01.000000000Z,,4.0\n"
    )


@pytest.mark.parametrize(
    ("minutes", "offset_count"),
    [
        ((-90, -40, -10, 20, 50, 80), 0),
        ((-120, -60, 0, 60), 0),
        ((10, 20, 70), 2),
        ((-50, 20), 1),
        ((-60, 0), 1),
    ],
    ids=["dense", "hourly", "second pass only", "sparse", "two rows alike"],
)
def test_the_repeated_hour_has_an_offset_only_where_the_order_of_rows_does_not_tell(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, minutes: tuple[int, ...], offset_count: int
) -> None:
    clocks_go_back_s = 1_761_440_400
    readings = {(clocks_go_back_s + 60 * minute) * SECOND: 1.5 for minute in minutes}
    node.store("door", "open", readings)
    file = tmp_path / "all.csv"
    assert raftberry("export", str(file), "--for-excel", "de", "--timezone", "Europe/Rome").status == 0
    node.delete_all()
    assert raftberry("import", str(file), "--timezone", "Europe/Rome").status == 0
    assert node.series["door", "open"] == readings
    assert file.read_text("utf-8").count("+0100") == offset_count
