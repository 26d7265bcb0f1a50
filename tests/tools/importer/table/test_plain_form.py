"""Files with the columns `timestamp` and `value`: all that the release eee7bda read rightly is read the same.

The generator knows the readings of each file that it writes, so the suite needs no copy of that release. To compare
with the release itself, in a clone that has its history:

    .venv/bin/python -m tests.tools.importer.table.test_plain_form 5000
"""

from __future__ import annotations

import csv
import io
import json
import math
import random
import subprocess
import sys
import tempfile
from datetime import datetime, timedelta
from pathlib import Path
from typing import Final

import pytest

from appliance.tools.importer.collected import Collected
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.table import blocks
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.reader import read_table

RELEASE: Final = "eee7bda"
NANO: Final = 10**9
NOW: Final = 1_790_000_000 * NANO

Rows = list[tuple[int, float]]

OTHER_NAMES: Final = (
    "note",
    "id",
    "",
    "time",
    "date",
    "unit",
    "sensor",
    "name",
    "tags",
    "_field",
    "value",
    "a;b",
)
NOTES: Final = (
    "", "ok", "12", "1,5", "a;b;c;d", "a\tb", 'a 5" pipe', "two\nlines", "# time", "2026-01-05 10:00", "03/04/26",
    "1767232800", "wärmer", "total", "timestamp", "-999",
)  # fmt: skip


def spelled_time(chance: random.Random, time_ns: int, kind: str) -> tuple[str, int]:
    """Return a text for a time near this one, and the time that it means."""
    digits = chance.choice((0, 0, 1, 3, 6, 9))
    time_ns -= time_ns % 10 ** (9 - digits)
    if kind == "ns" and abs(time_ns) >= 10**17:
        return str(time_ns), time_ns
    if kind != "iso":
        seconds, nanos = divmod(abs(time_ns), NANO)
        fraction = f".{nanos:09}"[: digits + 1] if digits else ""
        return f"{'-' if time_ns < 0 else ''}{seconds}{fraction}", time_ns
    minutes = chance.choice((0, 60, -300, 345, 840, -1))
    offset = f"{'-' if minutes < 0 else '+'}{abs(minutes) // 60:02}{chance.choice((':', ''))}{abs(minutes) % 60:02}"
    zone = chance.choice(("", "Z")) if minutes == 0 else offset
    local = time_ns + minutes * 60 * NANO
    length, step = chance.choice(((10, 86_400 * NANO), (16, 60 * NANO), (19, 1), (19, 1)))
    local -= local % step
    text = (datetime(1970, 1, 1) + timedelta(seconds=local // NANO)).isoformat(chance.choice("T "))[:length]
    fraction = f".{local % NANO:09}"[: digits + 1] if digits and step == 1 else ""
    return f"{text}{fraction}{chance.choice(('', '', ' ', '  '))}{zone}", local - minutes * 60 * NANO


def spelled_value(chance: random.Random, *, is_integer: bool) -> str:
    whole = chance.choice((0, 7, -12, 1013, chance.randrange(-(10**15), 10**15)))
    spellings = [str(whole), f"{whole:+}", f"{whole:07}", f"{whole:_}", "２１", "٢١"]
    if is_integer:
        return chance.choice([*spellings, str(2**63 - 1), str(-(2**63)), str(2**53 + 1)])
    number = chance.uniform(-1, 1) * 10 ** chance.randint(-8, 20)
    special = ("1.013", ".5", "5.", "-0.0", "1E3", "5e-324", "inf", "-Infinity", "nan", "+NaN")
    return chance.choice([*spellings, repr(number), f"{number:.3f}", f"{number:e}", *special])


def generate(seed: int) -> tuple[bytes, bool, Rows]:
    """Return a file, whether it is read with --integer, and its readings."""
    chance = random.Random(seed)
    is_integer = chance.random() < 0.2
    others = chance.sample(OTHER_NAMES, chance.choice((0, 0, 1, 3)))
    names = ["timestamp", "value", *(name for name in others if name != "value")]
    chance.shuffle(names)
    names += ["value"] * others.count("value")
    kinds = chance.sample(("iso", "s", "ns"), chance.randint(1, 3))
    time_ns = chance.choice((-9 * 10**18, -(10**18), 4 * 10**16, 2 * 10**17, NOW - 10**17, NOW, 9 * 10**18))
    lines = [[chance.choice((name, name.upper(), f" {name} ")) for name in names]]
    rows: Rows = []
    for _ in range(chance.choice((0, 1, 2, 5, 30))):
        time_ns += chance.randrange(2 * 86_400 * NANO, 9 * 86_400 * NANO)
        time, meant = spelled_time(chance, time_ns, chance.choice(kinds))
        value = spelled_value(chance, is_integer=is_integer)
        rows.append((meant, int(value) if is_integer else float(value)))
        own = {"timestamp": time, "value": value, "unit": chance.choice(("°C", ""))}
        own |= {name: chance.choice(("pi", "")) for name in ("sensor", "name")}
        pad = chance.choice(("", "", " "))
        lines.append([pad + own.pop(name) + pad if name in own else chance.choice(NOTES) for name in names])
        if chance.random() < 0.1:
            lines.append([])
    text = io.StringIO()
    quoting = chance.choice((csv.QUOTE_MINIMAL, csv.QUOTE_ALL))
    csv.writer(text, quoting=quoting, lineterminator="\n").writerows(lines)
    content = text.getvalue().replace('"a 5"" pipe"', 'a 5" pipe').removesuffix(chance.choice(("", "\n")))
    content = content.replace("\n", chance.choice(("\n", "\r\n", "\r")))
    return content.encode(chance.choice(("utf-8", "utf-8-sig"))), is_integer, rows


def read(path: Path, *, is_integer: bool = False) -> tuple[Rows, tuple[str, ...]]:
    """Return the readings of a file, and the notes about it."""
    collected = Collected()
    options = ImportOptions(sensor="s", metric="m", is_integer=is_integer)
    report = read_table(
        path, collected, options, file_sensor="s", now_unix_nano=NOW, on_progress=lambda _: None
    )
    collected.finish()
    assert {(one.sensor, one.metric) for one in collected.series} <= {("s", "m")}
    rows: Rows = []
    for part in collected.readings():
        columns = (part.times, part.bits, part.is_exact, part.numbers())
        for time, bits, is_exact, number in zip(*(one.tolist() for one in columns), strict=True):
            rows.append((time, bits if is_exact and is_integer else number))
    return rows, report.notes


def stored(rows: Rows) -> list[tuple[int, float, float]]:
    """Return what a series holds after these rows, with the sign of each zero. NaN is a gap."""
    last = {time: value for time, value in rows if not math.isnan(value)}
    return [(time, last[time], math.copysign(1, last[time])) for time in sorted(last)]


def check(folder: Path, seed: int) -> None:
    content, is_integer, rows = generate(seed)
    path = folder / f"{seed}.csv"
    path.write_bytes(content)
    found, notes = read(path, is_integer=is_integer)
    assert (stored(found), notes) == (stored(rows), ()), (seed, content)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seeds", "block_characters"),
    [
        (range(40), 1 << 20),
        (range(200, 205), 1),
        pytest.param(range(40, 200), 1 << 20, marks=pytest.mark.long),
        pytest.param(range(205, 240), 1, marks=pytest.mark.long),
    ],
)
def test_generated_files_are_read_exactly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seeds: range, block_characters: int
) -> None:
    monkeypatch.setattr(blocks, "block_characters", lambda _: block_characters)
    for seed in seeds:
        check(tmp_path, seed)


def read_text(folder: Path, content: str) -> tuple[Rows, tuple[str, ...]]:
    path = folder / "plain.csv"
    path.write_text(content)
    return read(path)


@pytest.mark.parametrize(
    ("cells", "times"),
    [
        (
            ("2026-01-01 00:00:00", "2026-01-01T01:00:00Z", "1767232800"),
            [seconds * NANO for seconds in (1767225600, 1767229200, 1767232800)],
        ),
        (("0", "1767232800"), [0, 1767232800 * NANO]),
        ((str(-(2**63)), str(2**63 - 1)), [-(2**63), 2**63 - 1]),
        (("1677-09-21T00:12:43.145224192Z", "2262-04-12T00:47:16.854775807+01:00"), [-(2**63), 2**63 - 1]),
    ],
)
def test_times_of_all_forms_and_years_share_a_column(
    tmp_path: Path, cells: tuple[str, ...], times: list[int]
) -> None:
    rows, _ = read_text(tmp_path, "timestamp,value\n" + "".join(f"{cell},1\n" for cell in cells))
    assert [time for time, _ in rows] == times


@pytest.mark.parametrize("cells", [("1000", "86400000"), ("46027",), ("05012026",), (str(2**63),)])
def test_counters_and_dates_are_not_taken_for_seconds(tmp_path: Path, cells: tuple[str, ...]) -> None:
    with pytest.raises(FileRefused, match=r"would be in 1970|no likely time"):
        read_text(tmp_path, "timestamp,value\n" + "".join(f"{cell},1\n" for cell in cells))


def test_one_device_may_follow_another_but_not_run_beside_it(tmp_path: Path) -> None:
    content = "timestamp,value,device\n2026-01-01,1,old\n2026-01-02,2,old\n2026-01-03,3,new\n"
    rows, notes = read_text(tmp_path, content)
    assert (len(rows), notes) == (3, ("'old' and 'new' in column 'device' become one series",))
    with pytest.raises(FileRefused, match="column 'device' tells 'old' from 'new'"):
        read_text(tmp_path, f"{content}2026-01-04,4,old\n")


def test_a_later_row_corrects_an_earlier_one(tmp_path: Path) -> None:
    rows, _ = read_text(
        tmp_path, "timestamp,value,kind\n2026-01-01,1,raw\n2026-01-02,2,raw\n2026-01-02,3,fixed\n"
    )
    assert [value for _, value in rows] == [1, 3]


_READ_BY_RELEASE: Final = """
import json, pathlib, sys
from appliance.cli.csv_files import parse_rows
json.dump([list(parse_rows(pathlib.Path(path), is_integer=whole)) for path, whole in json.load(sys.stdin)], sys.stdout)
"""


def compare_with_release(count: int) -> None:
    """Check that the release, this tree and the generator agree on so many files."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        archive = subprocess.run(["git", "archive", RELEASE, "appliance"], check=True, capture_output=True)
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
        for seed in range(count):
            check(folder, seed)
        files = json.dumps([(f"{seed}.csv", generate(seed)[1]) for seed in range(count)])
        done = subprocess.run(
            [sys.executable, "-c", _READ_BY_RELEASE],
            input=files,
            cwd=folder,
            text=True,
            stdout=subprocess.PIPE,
            check=True,
        )
        for seed, rows in enumerate(json.loads(done.stdout)):
            assert stored(rows) == stored(generate(seed)[2]), seed
    print(f"{count} files are read as {RELEASE} reads them")


if __name__ == "__main__":
    compare_with_release(int(sys.argv[1]))
