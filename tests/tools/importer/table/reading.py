"""Reads a table as the importer does."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from appliance.cli.data.importing.advice import Adviser
from appliance.cli.data.importing.source import OpenFile
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.opening import check_is_text
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.reader import TableReport, read_table

NOW: Final = 1_790_000_000 * 10**9
Found = dict[tuple[str, str], list[tuple[str, float]]]


def read(folder: Path, content: str | bytes, **options: Any) -> Found:
    """Return the readings of each series of a file `logger.csv`."""
    return read_with_report(folder, content, **options)[0]


def read_with_report(folder: Path, content: str | bytes, **options: Any) -> tuple[Found, TableReport]:
    path = folder / "logger.csv"
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    collected = Collected()
    check_is_text(path)
    given = ImportOptions(**options)
    with Adviser(given, "", None, "").advising([OpenFile(path, path)], is_alone=True):
        report = read_table(
            path, collected, given, file_sensor="logger", now_unix_nano=NOW, on_progress=lambda _: None
        )
    collected.finish()
    found: Found = {(series.sensor, series.metric): [] for series in collected.present()}
    for part in collected.readings():
        for number, time, value, bits in zip(part.series, part.times, part.numbers(), part.bits, strict=True):
            series = collected.series[int(number)]
            moment = datetime.fromtimestamp(int(time) // 10**9, UTC).strftime("%Y-%m-%d %H:%M:%S")
            reading = moment, collected.texts.text(int(bits)) if series.is_text else float(value)
            found[series.sensor, series.metric].append(reading)
    return found, report


TEN: Final = "2026-01-05 10:00:00"
ONE: Final = [(TEN, 21.5)]
ROW: Final = "2026-01-05 10:00,21.5\n"
