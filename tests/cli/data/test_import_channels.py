"""Further columns of times refuse no file that can be read by its first ones."""

import pytest
from click.testing import CliRunner

from appliance.cli.data.import_command import import_files

A, B, SUN = "2024-01-01 10:00", "2024-01-01 11:00", "2023-12-31 07:00"


def dry_run(folder, *files, flags=()):
    """Return the output, and its line about the series `b`."""
    paths = [folder / f"{number}.csv" for number in range(len(files))]
    for path, lines in zip(paths, files, strict=True):
        path.write_text("\n".join((*lines, "")))
    words = [*map(str, paths), "--sensor=s", "--dry-run", "-e", f"unix:{folder}/none", *flags]
    result = CliRunner().invoke(import_files, words, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output, next(
        one for one in result.output.splitlines() if one.replace(":", "").split()[:2] == ["s", "b"]
    )


@pytest.mark.parametrize(
    ("header", "between", "flags"),
    [
        ("Time,a,,Sunrise,b", f",{SUN}", ()),
        ("Time,a,,Sunrise,b", f",{SUN}", ("--keep-last",)),
        ("Date,a,Max,Date,b", f"9,{SUN}", ("--time=Date",)),
        ("timestamp,a,timestamp2,b", SUN, ()),
        ("timestamp,a,timestamp2,b", "1700000000", ("--time=timestamp",)),
        ("time,a,time 2,b", "02/03/2023", ()),
    ],
)
@pytest.mark.parametrize("is_split", [False, True])
def test_repeating_or_doubtful_times_are_notes(tmp_path, header, between, flags, is_split):
    rows = [f"{A},1,{between},2", f"{B},3,{between},4"]
    files = [[header, row] for row in rows] if is_split else [[header, *rows]]
    output, series = dry_run(tmp_path, *files, flags=flags)
    assert "no reading gets them" in output
    assert "10:00" in series
    assert "11:00" in series


def test_a_channel_beside_a_note_keeps_its_times(tmp_path):
    rows = [f"{A},1,{SUN},2,2020-01-01 10:00,5", f"{B},3,{SUN},4,2020-01-02 10:00,6"]
    output, series = dry_run(tmp_path, ["time,a,time 2,c,time 3,b", *rows])
    assert "'time 2' repeat" in output
    assert "2020-01-02" in series


@pytest.mark.parametrize(("first_count", "second_count"), [(101, 101), (2, 5)])
def test_a_table_with_a_slip_keeps_its_times(tmp_path, first_count, second_count):
    firsts = [f"{1704103200 + n},1" if n < first_count else "," for n in range(second_count)]
    rows = [f"{first},{1577872800 + max(n, 1)},{n}" for n, first in enumerate(firsts)]
    output, series = dry_run(tmp_path, ["time,a,time 2,b", *rows])
    assert "1 reading is left out" in output
    assert "2020-01-01" in series
