"""Rows that are cut, short or too long."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks
from tests.tools.importer.table.reading import ONE, ROW, TEN, read, read_with_report


@pytest.mark.parametrize(
    ("whole", "cut"),
    [
        (f"time,t,h\n{TEN},21.5,50\n", "2026-01-05 10:10:00,2"),
        (f"t,time\n21.5,{TEN}\n", "22,2026-01-06"),
        (f"t,time\n21.5,{TEN}\n", "22,2026-01-06 10:10"),
        ("t,time\n21.5,2026-01-05T11:00:00+01:00\n", "22,2026-01-05T11:10:00"),
        ("t,date,time\n21.5,2026-01-05,10:00 AM\n", "22,2026-01-05,01:00"),
    ],
)
@pytest.mark.parametrize("skips", [False, True])
def test_a_last_line_that_is_visibly_cut_is_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, whole: str, cut: str, skips: bool
) -> None:
    if skips:
        monkeypatch.setattr(blocks, "block_characters", lambda _: 1)
    found, report = read_with_report(tmp_path, whole + cut, skips_bad_cells=skips)
    assert found["logger", "t"] == ONE
    assert report.notes == (f"the last line is cut off and skipped: {cut!r}",)


@pytest.mark.parametrize(
    "content",
    [
        f"time,t,note\n{TEN},1,ok\n2026-01-06,2",
        f"t,time\n1,2026-01-05\n2,{TEN}\n3,2026-01-06",
        f"t,time\n1,{TEN}.25\n2,2026-01-06 10:00:00",
        f"time,t,h\n{TEN},1,2\n2026-01-06,1\n2026-01-07,2",
    ],
)
def test_a_last_line_that_may_be_whole_is_read(tmp_path: Path, content: str) -> None:
    assert len(read(tmp_path, content)["logger", "t"]) == content.count("\n")


def test_a_short_row_is_named(tmp_path: Path) -> None:
    _, report = read_with_report(
        tmp_path, f"time,t,h,p\n{TEN},1,2,3\n2026-01-06 10:00:00,2,3\n2026-01-07 10:00:00,1,2,3\n"
    )
    (note,) = report.notes
    assert "line 3 has 3 of 4 cells" in note


@pytest.mark.parametrize(
    ("cut", "row"), [("7200,20.5", "1767607200,21.5\n"), ("09:50,20.5", ROW), (".5", ROW)]
)
def test_a_cut_first_line_is_no_header(tmp_path: Path, cut: str, row: str) -> None:
    found, report = read_with_report(tmp_path, f"{cut}\n{row}")
    assert found == {("logger", "value"): ONE}
    assert report.notes == (f"line 1 is skipped because it does not fit the table: {cut!r}",)


def test_a_line_that_zero_bytes_cut_is_not_joined_to_the_next(tmp_path: Path) -> None:
    found, report = read_with_report(tmp_path, "time,t\n2026-01-05 09:00,2" + "\0" * 8 + ROW)
    assert found == {("logger", "t"): ONE}
    assert report.notes == ("1 line that zero bytes cut off is skipped, such as '2026-01-05 09:00,2'",)


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (f"time,t\n{TEN},21,5\n", "a decimal comma"),
        (f"time;t\n{TEN};21;5\n", "name each column in the header"),
        (f"time,t\n{ROW}{TEN},2{ROW}", "two rows in one line"),
    ],
)
def test_a_long_row_is_refused_with_its_likely_cause(tmp_path: Path, content: str, cause: str) -> None:
    with pytest.raises(FileRefused, match=cause):
        read(tmp_path, content)
