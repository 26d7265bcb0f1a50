"""Files that were typed by hand, that hide their sensors, or that change."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.tools.importer.collected import Collected
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.reader import read_table
from tests.tools.importer.table.reading import NOW, ONE, ROW, TEN, read


def test_a_space_may_stand_before_a_leading_zero(tmp_path: Path) -> None:
    assert read(tmp_path, f"time, t\n{TEN}, 0.125\n") == {("logger", "t"): [(TEN, 0.125)]}


def test_a_unit_may_stand_in_wide_brackets(tmp_path: Path) -> None:
    assert read(tmp_path, f"time,t\uff08°C\uff09\n{ROW}") == {("logger", "t"): ONE}


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        ("time,t\n", "it has a header and no readings"),
        (f"time,Warmth\n{ROW}{TEN},#DIV/0!\n", "line 3, column Warmth: '#DIV/0!'"),
        (f"time,t\n{ROW}{TEN}\n{TEN},1,2\n", "line 4: 3 columns, the header has 2"),
    ],
)
def test_a_refusal_names_its_cause(tmp_path: Path, content: str, complaint: str) -> None:
    with pytest.raises(FileRefused, match=complaint):
        read(tmp_path, content)


@pytest.mark.parametrize("count", [1, 3_000], ids=["one row each", "in different blocks"])
def test_sensors_in_a_column_of_unknown_name_are_not_mixed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    monkeypatch.setattr(blocks, "BLOCK_CHARACTERS", 10_000)
    rows = (f"{1_767_607_200 + step},{room},1\n" for room in ("Bad", "Flur", "Hof") for step in range(count))
    content = f"time,Raum,t\n{''.join(rows)}"
    with pytest.raises(FileRefused, match="'Bad' and 'Flur' in column 'Raum': does it name sensors"):
        read(tmp_path, content)
    assert list(map(len, read(tmp_path, content, sensor_columns=("Raum",)).values())) == [count] * 3


def test_row_numbers_and_notes_are_not_taken_for_sensor_names(tmp_path: Path) -> None:
    assert read(tmp_path, f"nr,time,t\n1,{ROW}2,{ROW}3,{ROW}") == {("logger", "t"): ONE}
    assert len(read(tmp_path, f"note,time,t\na,{ROW}b,{ROW}c,2026-01-06,1\n")["logger", "t"]) == 2


def test_a_file_that_changes_while_it_is_read_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "logger.csv"
    path.write_text(f"time,t\n{ROW}")

    def grow(_: int) -> None:
        path.write_text(f"time,t\n{ROW}{ROW}")

    with pytest.raises(FileRefused, match="it was changed while it was read"):
        read_table(path, Collected(), ImportOptions(), file_sensor="a", now_unix_nano=NOW, on_progress=grow)
