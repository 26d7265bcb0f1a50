"""Advice neither drops the first part of a file nor merges the tables that stand below each other."""

import pytest

from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks
from tests.cli.data.test_import_channels import dry_run


def rows(form, count=5):
    return [f"{form.format(hour)},{hour}" for hour in range(10, 10 + count)]


def refusal(folder, lines):
    with pytest.raises(FileRefused) as caught:
        dry_run(folder, lines)
    return str(caught.value)


@pytest.mark.parametrize("header", [["Time,b"], []])
def test_no_format_is_advised_that_takes_the_first_rows_for_titles(tmp_path, header):
    form = "{}:00:00 14/10/2026"
    text = refusal(tmp_path, [*header, *rows(form), *rows("{}:00 15/10/2026", 12)])
    assert "succeeds" not in text
    assert "5 rows or cells would be lost" in text
    assert f"{form.format(14)},14" in text


def test_rows_that_a_given_format_skips_are_not_called_titles(tmp_path):
    lines = [*rows("{}h00 14 Okt 2026"), "Time,b", *rows("{}:00 15/10/2026")]
    output, _ = dry_run(tmp_path, lines, flags=["--time-format=%H:%M %d/%m/%Y"])
    assert "'10h00 14 Okt 2026,10'; so are 4 more" in output
    assert "without readings" not in output


def test_titles_with_numbers_are_no_loss(tmp_path):
    titles = ["Channel 1,5", "Interval,60"]
    assert "succeeds" in refusal(tmp_path, [*titles, "Time,b", *rows("{}:00 15/10/2026")])


def stacked(first, second, minute="07"):
    upper, lower = rows("2026-10-14 {}:00"), rows("2026-10-14 {}:" + minute)
    return [*first, "Time,b", *upper, "", *second, "Time,b", *(f"{row}.5" for row in lower)]


@pytest.mark.parametrize("block_characters", [1, 1000])
@pytest.mark.parametrize("minute", ["00", "07"])
@pytest.mark.parametrize(
    ("first", "second"),
    [(["Kitchen"], ["Cellar"]), (["Room 1", "Hourly"], ["Room 2", "Hourly"]), (["Serial,17"], ["Serial,18"])],
)
def test_a_table_under_another_title_is_named(tmp_path, monkeypatch, first, second, minute, block_characters):
    monkeypatch.setattr(blocks, "block_characters", lambda _: block_characters)
    text = refusal(tmp_path, stacked(first, second, minute))
    assert f"another table begins in line {8 + len(first)}, under the title '{second[0]}'" in text
    assert "--skip-bad" not in text


@pytest.mark.parametrize(("title", "flags"), [("Cellar", ["--skip-bad"]), ("# Cellar", []), (",Cellar", [])])
def test_tables_that_are_merged_get_a_warning(tmp_path, title, flags):
    output, series = dry_run(tmp_path, stacked(["Kitchen"], [title]), flags=flags)
    assert "warning: another table begins in line 9" in output
    assert "10 readings" in series


@pytest.mark.parametrize("second", [["Logger"], ["Total,60", "Logger"], ["Logger", "Started at 10:07"]])
def test_a_logger_that_starts_again_begins_no_table(tmp_path, second):
    assert "another table" not in dry_run(tmp_path, stacked(["Logger"], second), flags=["--skip-bad"])[0]
