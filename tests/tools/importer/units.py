"""The units that the importer finds in a table."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from appliance.tools.importer.collected import Collected
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.reader import read_table
from tests.tools.importer.table.reading import NOW, TEN


def units(folder: Path, header: str, cells: str) -> dict[str, str]:
    path = folder / "a.csv"
    path.write_text(f"{header}\n{TEN},{cells}\n")
    with closing(Collected()) as collected:
        read_table(
            path, collected, ImportOptions(), file_sensor="a", now_unix_nano=NOW, on_progress=lambda _: None
        )
        return {series.metric: series.unit for series in collected.series}
