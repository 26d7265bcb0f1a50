"""backup --salvage: makes a backup of a damaged data directory, and reports what may be missing from it."""

from __future__ import annotations

import time
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import Final

import click

from appliance.cli.common import note
from appliance.node.salvage.backup import Losses, salvage_directory
from appliance.node.salvage.replay import Gap
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.times.text import format_local_time
from appliance.tools.importer.sorted_runs import temporary_folder
from appliance.tsdb.compaction.series_rewrite import PLACEHOLDER_SENSOR, SeriesLoss

SERIES_LISTED_MAX: Final = 20
"""Further damaged series are summed up in one line, so that the report fits a screen."""


def salvaged(data: Path | None, file: Path | None) -> Generator[bytes, None, None]:
    """Stream a backup of all that is readable in a damaged data directory, then print what may be missing.

    `file` is where the caller will write it, or None for a pipe.
    """
    if data is None:
        raise click.UsageError("--salvage reads a data directory: name it with --data")
    if file is not None and file.resolve().is_relative_to(data.resolve()):
        raise click.UsageError(f"--salvage writes nothing into {data}: name a FILE on another disk")
    # The file's disk must have room for the data anyway, and the damaged disk may be the system's.
    is_on_disk = file is not None and (file.is_file() or not file.exists())
    if file and is_on_disk:
        return _read(data, file.resolve().parent)
    folder = temporary_folder()
    return _read(data, Path(folder) if folder else None)


def _read(data: Path, scratch: Path | None) -> Generator[bytes, None, None]:
    losses = Losses()
    yield from salvage_directory(data, losses, scratch=scratch, wall_ns=time.time_ns())
    for line in describe_losses(losses):
        note(line)


def describe_losses(losses: Losses) -> Iterator[str]:
    yield f"readings saved: {losses.saved_count:,}"
    if missing := list(_missing(losses)):
        yield from missing
    elif losses.has_dropped_records:
        yield "corrupt records were skipped, but the remaining ones account for all readings"
    else:
        yield "nothing is missing of what this node had stored"
    if losses.has_stale_readings:
        yield "readings that were deleted or overwritten may be back: earlier copies have replaced lost records"
    if losses.has_placeholders:
        yield f"readings of series whose names are lost are under the sensor `{PLACEHOLDER_SENSOR}`"


def _missing(losses: Losses) -> Iterator[str]:
    for index, error in losses.failed_entries.items():
        yield f"log entry {index} was skipped, because it cannot be applied: {error}"
    for gap in losses.gaps:
        yield f"may be missing: what was written {_gap_span(gap)}"
    if losses.uncertain_from_ns is not None:
        yield (
            f"may differ: what was written or deleted from {_time(losses.uncertain_from_ns)} on, because this version "
            "lacks the rules of the release that logged it; that release can read this directory exactly"
        )
    for loss in losses.series[:SERIES_LISTED_MAX]:
        yield f"may be missing: readings of {' '.join(loss.names)} {_span([loss])}"
    if others := losses.series[SERIES_LISTED_MAX:]:
        yield f"may be missing: readings of {len(others):,} more series {_span(others)}"
    if losses.has_lost_series:
        yield "may be missing: whole series, of any time"
    for settings in losses.settings:
        yield f"may be missing: {settings}; check them after a restore"


def _gap_span(gap: Gap) -> str:
    if gap.after_ns and gap.before_ns:
        return f"between {_time(gap.after_ns)} and {_time(gap.before_ns)}"
    if gap.before_ns:
        return f"before {_time(gap.before_ns)}"
    return f"after {_time(gap.after_ns)}" if gap.after_ns else "at the end of the log"


def _span(losses: list[SeriesLoss]) -> str:
    first = min(loss.first for loss in losses)
    last = max(loss.last for loss in losses)
    parts = [f"from {_time(first)}"] if first > TIME_MIN else []
    parts += [f"up to {_time(last)}"] if last < TIME_MAX else []
    return " ".join(parts) or "of any time"


def _time(unix_ns: int) -> str:
    return format_local_time(unix_ns, None)
