"""import: reads files that other programs saved, and writes their readings to the cluster.

Invariant: all files are parsed to their end before the first reading is written.
"""

from __future__ import annotations

import sys
import time
from contextlib import ExitStack, closing
from functools import cache, partial
from typing import Any
from zoneinfo import ZoneInfoNotFoundError

import click

from appliance.cli.common import note
from appliance.cli.connecting import pass_connection
from appliance.cli.data.import_advice import Adviser
from appliance.cli.data.import_channels import Parsed, settling_channels
from appliance.cli.data.import_options import reading_options
from appliance.cli.data.import_retention import RollUpCheck, add_zones, find_dropped, zones_of
from appliance.cli.data.import_source import ImportSource, SourceType, open_source, read_source, source_name
from appliance.cli.questions import confirm
from appliance.cli.retention_warning import read_policies
from appliance.cli.time_options import TimeType
from appliance.errors import RaftberryError
from appliance.names.buckets import Separated
from appliance.names.roll_ups import format_width
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.conflict_check import check_conflicts, conflict_remedies
from appliance.tools.importer.home_assistant_meters import correct_jumps
from appliance.tools.importer.origins import describe_buckets, read_separated, write_origins
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.summary import (
    describe_changes,
    describe_counts,
    describe_outcome,
    describe_series,
)
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.writing import ImportWriter
from appliance.tools.plural import counted
from raftberry_grpc.connection import Connection


@click.command("import")
@click.argument(
    "files",
    metavar="FILE...",
    nargs=-1,
    required=True,
    type=SourceType(),
)
@click.option(
    "--sensor", default="", help="Sensor of all readings.  [default: as in the file, else the file's name]"
)
@click.option("--metric", default="", help="Metric of all readings.  [default: the name of the column]")
@click.option("--prefix", default="", metavar="TEXT", help="Put this text before the name of every sensor.")
@click.option(
    "--start", type=TimeType(), help="Leave out readings before this time: ISO 8601, epoch, or -1h."
)
@click.option("--policy", default="", metavar="NAME", help="Read this retention policy of InfluxDB.")
@click.option("--dry-run", is_flag=True, help="Only show what would be written.")
@click.option(
    "--yes",
    is_flag=True,
    help="Do not ask before writing several series, replacing values, or writing what retention will delete.",
)
@click.option(
    "--again",
    is_flag=True,
    help="Write all readings, also those that are stored already.",
)
@click.option(
    "--keep-last",
    "keeps_last",
    is_flag=True,
    help="Of rows with one series and time, keep the last value, and list the others.",
)
@reading_options
@pass_connection
def import_files(
    connection: Connection,
    files: tuple[ImportSource, ...],
    sensor: str,
    metric: str,
    prefix: str,
    start: int | None,
    policy: str,
    dry_run: bool,
    yes: bool,
    again: bool,
    **decisions: Any,
) -> None:
    """Import the readings of each FILE, or of standard input for -.

    A file may be CSV or a similar table, InfluxDB's line protocol, either of them packed with gzip, an .xlsx workbook,
    Home Assistant's database, or a backup. To read a running InfluxDB 1, give http://USER@HOST:8086/DATABASE, with its
    password in INFLUX_PASSWORD.

    If a file is ambiguous, the command refuses it and names the options with which a dry run succeeds. After an
    interruption, run it again, and it writes the missing readings. It warns before it replaces a stored value.

    \b
    Example: raftberry import kitchen.csv --sensor kitchen --metric temperature
    """
    # Fail before a long file is read. main says which argument is not UTF-8.
    f"{sensor}{metric}{prefix}".encode()
    options = ImportOptions(sensor=sensor, metric=metric, **decisions)
    collected = Collected(prefix, start, cache(partial(_separated, connection, dry_run=dry_run)))
    with closing(collected), ExitStack() as copies, ExitStack() as buffers:
        adviser = Adviser(options, prefix, start, policy, collected.separated)
        sources = []
        summaries = []
        for file in files:
            sources.append(source := copies.enter_context(open_source(file)))
            with adviser.advising([source], is_alone=len(files) == 1):
                summaries.append(read_source(source, collected, options, policy))
        # Reading may take long. Later calls connect anew, and so find a node that is up by then.
        connection.close()
        # A backup is older than what the cluster has stored since.
        keeps_stored = any(summary.is_backup for summary in summaries)
        if keeps_stored and not again and not all(summary.is_backup for summary in summaries):
            raise FileRefused(
                "a backup replaces no stored value, but other files do: nothing was written; import them one after "
                "the other"
            )
        collected.finish()
        collected, summaries, options, has_slips = buffers.enter_context(
            settling_channels(Parsed(collected, summaries, options), sources, policy)
        )
        adviser = Adviser(options, prefix, start, policy, collected.separated)
        for summary in summaries:
            for line in summary.lines:
                click.echo(line, err=not dry_run)
        for line in describe_series(collected):
            click.echo(line, err=not dry_run)
        tables = [plan for summary in summaries for plan in summary.tables]
        with_tables = [source for source, summary in zip(sources, summaries, strict=True) if summary.tables]
        with adviser.advising(with_tables, is_alone=len(with_tables) == len(files)):
            warning = check_conflicts(collected, tables, keeps_last=options.keeps_last or has_slips)
        if warning:
            warning += adviser.keeping_all(with_tables, conflict_remedies(collected, tables))
        about_buckets = list(describe_buckets(collected, tables))
        for line in warning + about_buckets:
            click.echo(line, err=not dry_run)
        copies.close()
        if dry_run:
            return
        names = ", ".join(map(source_name, files))
        writer = ImportWriter(
            connection,
            collected,
            is_integer=options.is_integer,
            writes_all=again,
            keeps_stored=keeps_stored,
            on_trouble=note,
        )
        with click.progressbar(
            length=collected.reading_count, label="comparing", file=sys.stderr
        ) as progress:
            writer.compare(progress.update)
        keeps_stored &= not again
        warnings = list(describe_changes(writer.counts, keeps_stored=keeps_stored))
        for line in warnings:
            note(line)
        series = collected.present()
        question = f"Write {counted(collected.reading_count)} into {len(series)} series?"
        if keeps_stored:
            missing_count = collected.reading_count - writer.counts.present_before
            question = f"Write the {counted(missing_count)} that the cluster lacks?"
        may_ask = not yes and sys.stdin is not None and sys.stdin.isatty()
        zones = zones_of(collected)
        roll_ups = _check_roll_ups(connection, collected, writer)
        dropped_count = _warn_of_retention(connection, collected, zones, roll_ups)
        if may_ask and (
            len(series) > 1 or dropped_count or warnings or about_buckets or (roll_ups and roll_ups.missed)
        ):
            confirm(question)
        # Only now may the cluster change. If it refuses a zone, policies treat those roll-ups as readings.
        if (known := add_zones(connection, zones)) != zones:
            warned_count = dropped_count
            dropped_count = _warn_of_retention(connection, collected, known, roll_ups)
            if may_ask and dropped_count > warned_count:
                confirm(question)
        with click.progressbar(length=collected.reading_count, label=names, file=sys.stderr) as progress:
            writer.write(progress.update)
        for line in describe_outcome(collected, writer.counts, dropped_count, keeps_stored=keeps_stored):
            click.echo(line, err=True)
        for line in correct_jumps(connection, collected, [one for part in summaries for one in part.repairs]):
            click.echo(line, err=True)
        for line in write_origins(connection, collected):
            click.echo(line, err=True)
        lost_count = (
            collected.runs.count + collected.long_text_count - collected.reading_count + dropped_count
        )
        for file, summary in zip(files, summaries, strict=True):
            if summary.database:
                click.echo(
                    "\n".join(describe_counts(source_name(file), summary.database, lost_count, start)),
                    err=True,
                )
        where = series[0].name if len(series) == 1 else f"{len(series)} series"
        rows = sum(summary.row_count for summary in summaries)
        click.echo(f"{names}: {rows} rows in {where}, {writer.counts.written} written now")
        if any(summary.database and summary.database.missing for summary in summaries):
            raise RaftberryError("the import is incomplete: keep the old server, and import again")


def _separated(connection: Connection, *, dry_run: bool) -> Separated:
    """Fetch the databases that are kept apart. A dry run needs no cluster."""
    try:
        return read_separated(connection)
    except RaftberryError:
        if not dry_run:
            raise
        note("the cluster was not reached, so this dry run keeps no database apart")
        return {}


def _check_roll_ups(connection: Connection, collected: Collected, writer: ImportWriter) -> RollUpCheck | None:
    """Warn about imported readings that existing roll-ups will not include. Return the check, or None if it failed."""
    try:
        check = RollUpCheck(connection, read_policies(connection), time.time_ns())
        check.count_missed(collected, writer.chosen())
    except (RaftberryError, ZoneInfoNotFoundError) as error:
        note(f"whether the readings will be rolled up is not known: {error}")
        return None
    for (name, width), count in check.missed.items():
        note(
            f"warning: {counted(count)} of {name} will be in no roll-up of {format_width(width)}, unless "
            "stored before: windows that have lost readings keep the roll-up that they have"
        )
    return check


def _warn_of_retention(
    connection: Connection, collected: Collected, zones: list[str], roll_ups: RollUpCheck | None
) -> int:
    """Warn about imported readings that retention would drop at once, by series. Return their number."""
    try:
        dropped = find_dropped(connection, collected, time.time_ns(), zones)
    except RaftberryError as error:
        note(f"whether a retention policy will drop readings is not known: {error}")
        return 0
    total = sum(count for _, count in dropped)
    if total:
        note(
            f"warning: {counted(total, 'reading is', 'readings are')} older than "
            "the retention policy allows, and will be dropped:"
        )
    for series, count in dropped:
        widths = ", ".join(map(format_width, roll_ups.complete_widths(series))) if roll_ups else ""
        rolled = f", rolled up first to {widths}" if widths else ""
        click.echo(f"  {series.name}: {count} of {series.count}{rolled}", err=True)
    return total
