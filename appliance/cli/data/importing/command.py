"""import: reads files that other programs saved, and writes their readings to the cluster.

Invariant: all files are parsed to their end before the first reading is written. An import that fails with its optional
columns (see unit_suffixes.py) is repeated without them.
"""

from __future__ import annotations

import importlib
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import cache, partial
from typing import TYPE_CHECKING, Any, NamedTuple
from zoneinfo import ZoneInfoNotFoundError

import click
from msgspec import Struct
from msgspec.structs import replace

from appliance.cli.common import note
from appliance.cli.connecting import pass_connection
from appliance.cli.data.importing.advice import Adviser
from appliance.cli.data.importing.channels import Parsed, resolving_channels
from appliance.cli.data.importing.options import reading_options
from appliance.cli.data.importing.retention import add_zones, find_dropped, zones_of
from appliance.cli.data.importing.source import (
    ImportSource,
    OpenFile,
    OpenSource,
    SourceType,
    open_source,
    read_source,
    source_name,
)
from appliance.cli.data.importing.zone import ask_zone, open_doubt
from appliance.cli.questions import confirm
from appliance.cli.retention_warning import KeepTimes, note_unknown_retention
from appliance.cli.time_options import TimeType
from appliance.errors import PermissionDenied, RaftberryError, SeriesLimitReached
from appliance.names.roll_ups import format_width
from appliance.rpc.methods import GET_STATUS, LIST_POLICIES
from appliance.tools.importer.collected import Collected, Databases
from appliance.tools.importer.comparison import Values
from appliance.tools.importer.conflict_check import (
    Conflicting,
    check_conflicts,
    conflict_remedies,
)
from appliance.tools.importer.home_assistant_meters import correct_jumps
from appliance.tools.importer.origins import (
    describe_buckets,
    has_shared_series,
    read_databases,
    write_origins,
)
from appliance.tools.importer.refusal import FileRefused, listed
from appliance.tools.importer.summary import (
    SourceSummary,
    describe_changes,
    describe_counts,
    describe_outcome,
    describe_series,
)
from appliance.tools.importer.table.options import PLAIN_FORM, ImportOptions
from appliance.tools.importer.table.zones import Zone
from appliance.tools.importer.writing import ImportWriter
from appliance.tools.lost_corrections import lacks_any
from appliance.util.plural import counted
from raftberry.v1.cluster_pb2 import GetStatusRequest
from raftberry.v1.policy_pb2 import ListPoliciesRequest
from raftberry_grpc.connection import Connection

if TYPE_CHECKING:
    from appliance.cli.data.importing.roll_ups import RollUpCheck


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
@click.option("--start", type=TimeType(), help="Skip readings before this time: ISO 8601, epoch, or -1h.")
@click.option("--policy", default="", metavar="NAME", help="Read this retention policy of InfluxDB.")
@click.option("--dry-run", is_flag=True, help="Only show what would be written.")
@click.option(
    "--yes",
    is_flag=True,
    help="Do not ask, even if stored values are replaced or readings of the file are lost.",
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
@click.option(
    "--raw/--no-raw",
    default=None,
    help="Whether the values are those before the series' corrections convert. --no-raw converts them back.",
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
    raw: bool | None,
    **decisions: Any,
) -> None:
    """Import the readings of each FILE, or of standard input for -.

    A file may be CSV or a similar table, InfluxDB's line protocol, either of them packed with gzip, an .xlsx workbook,
    Home Assistant's database, or a backup. To read a running InfluxDB 1, give http://USER@HOST:8086/DATABASE. The
    command asks for the password, reads it from a pipe, or takes it from INFLUX_PASSWORD.

    If a file is ambiguous, the command refuses it and names the options with which a dry run succeeds. After an
    interruption, run it again, and it writes the missing readings. It asks before it replaces a
    stored value or loses a reading, and without a terminal it needs --yes for that.

    \b
    Example: raftberry import kitchen.csv --sensor kitchen --metric temperature
    """
    # Fail before a long file is read. main says which argument is not UTF-8.
    f"{sensor}{metric}{prefix}".encode()
    options = ImportOptions(sensor=sensor, metric=metric, **decisions)
    databases = cache(partial(_databases, connection, dry_run=dry_run))
    with ExitStack() as copies:
        # Standard input can be copied only once.
        source_at = cache(lambda index: copies.enter_context(open_source(files[index])))
        command = _Command(connection, files, source_at, copies.close, policy, dry_run, yes, again, raw)
        zones: dict[int, Zone] = {}
        warning = ""
        while True:
            with closing(Collected(prefix, start, databases)) as collected:
                try:
                    sources, parsed = _parse_files(command, collected, options, zones)
                    if answers := _ask_zones(files, parsed):
                        zones |= answers
                        continue
                    _import(command, sources, parsed, warning)
                    return
                except (FileRefused, PermissionDenied, SeriesLimitReached) as error:
                    if options.skips_optional_columns or not _may_blame_optional(collected, error):
                        raise
                    warning = f"warning: the columns with an unknown unit are skipped, because {error}"
                    options = replace(options, skips_optional_columns=True)


def _ask_zones(files: Sequence[ImportSource], parsed: Parsed) -> dict[int, Zone]:
    """Ask for the zone of each file that leaves it open, once for each doubt. Return the answers by file index."""
    doubts = {index: open_doubt(summary.zone_doubts) for index, summary in enumerate(parsed.summaries)}
    answers: dict[int, Zone] = {}
    for doubt in dict.fromkeys(filter(None, doubts.values())):
        indexes = [index for index in doubts if doubts[index] == doubt]
        zone = ask_zone(listed(source_name(files[index]) for index in indexes), doubt)
        answers |= dict.fromkeys(indexes, zone)
    return answers


def _may_blame_optional(collected: Collected, error: RaftberryError) -> bool:
    if isinstance(error.__cause__, Conflicting):
        # Two values for one time are no refusal in a series that only optional columns fill: see check_conflicts.
        return any(series.is_optional and series.is_required for series in collected.series)
    return collected.has_optional


class _Command(Struct, frozen=True):
    """The inputs that all attempts of one import share."""

    connection: Connection
    files: Sequence[ImportSource]
    source_at: Callable[[int], OpenSource]
    """Opens the file with this index, once."""

    close_sources: Callable[[], None]
    policy: str
    dry_run: bool
    yes: bool
    again: bool
    raw: bool | None


def _import(command: _Command, sources: Sequence[OpenSource], parsed: Parsed, warning: str) -> None:
    """Compare the readings of all files with the stored ones, and write those that are missing."""
    connection, collected = command.connection, parsed.collected
    # Reading may take long. Later calls connect anew, and so find a node that is up by then.
    connection.close()
    # A backup is older than what the cluster has stored since.
    has_backup = any(summary.is_backup for summary in parsed.summaries)
    keeps_stored = has_backup and not command.again
    if keeps_stored:
        _require_only_backups(parsed.summaries)
    collected.finish()
    with resolving_channels(parsed, sources, command.policy) as parsed:
        has_bucket_notes = _show_plan(parsed, sources, command.policy, dry_run=command.dry_run)
        if warning:
            note(warning)
        if not collected.has_optional:
            command.close_sources()
        if command.dry_run:
            return
        writer = ImportWriter(
            connection,
            parsed.collected,
            is_integer=parsed.options.is_integer,
            writes_all=command.again,
            keeps_stored=has_backup,
            on_trouble=note,
        )
        roll_ups = _roll_up_check(connection)
        values = _values_of(command, parsed.summaries, writer)
        has_changes = _compare_with_stored(
            parsed.collected, writer, roll_ups, values, keeps_stored=keeps_stored
        )
        consent = _Consent(
            command.yes,
            _question(parsed.collected, writer, keeps_stored=keeps_stored),
            writes_any=writer.counts.present_before + writer.counts.expired < parsed.collected.reading_count,
        )
        dropped_count = _confirm_and_add_zones(
            connection,
            parsed.collected,
            writer,
            roll_ups,
            consent,
            has_warned=has_changes or has_bucket_notes,
            may_harm=bool(warning) or _may_harm(connection, parsed, writer, keeps_stored=keeps_stored),
            is_backup=has_backup,
        )
        is_corrected = _write(
            connection, command.files, parsed, writer, dropped_count, keeps_stored=keeps_stored
        )
        _show_totals(command.files, parsed, writer, dropped_count)
        if any(summary.database and summary.database.missing for summary in parsed.summaries):
            raise RaftberryError("the import is incomplete: keep the old server, and import again")
        if not is_corrected:
            raise RaftberryError(
                "the readings are stored, but totals are wrong until you add the corrections above"
            )


def _values_of(command: _Command, summaries: Sequence[SourceSummary], writer: ImportWriter) -> Values | None:
    """Return what the files hold. After a restore, an export may be that of a centre, which got converted values."""
    if command.raw is not None:
        return Values.RAW if command.raw else Values.CONVERTED
    # A centre's export names its series, and programs rely on the form that does not.
    are_named_exports = all(
        summary.may_be_export and all(plan.layout.names != PLAIN_FORM for plan in summary.tables)
        for summary in summaries
    )
    if writer.has_conversions and are_named_exports and _was_restored(command.connection):
        return Values.UNKNOWN
    return None


def _was_restored(connection: Connection) -> bool:
    """Return whether the log's index has jumped, as at a restore or a recovery. Every node knows that."""
    # The module loads the whole state machine.
    jump_min: int = importlib.import_module("appliance.node.recovery.jump").JUMP_MIN
    return connection.call(GET_STATUS, GetStatusRequest()).applied_index >= jump_min


def _may_harm(connection: Connection, parsed: Parsed, writer: ImportWriter, *, keeps_stored: bool) -> bool:
    """Return whether a warning says that stored values are replaced, or that readings are lost or may be wrong."""
    collected, counts, summaries = parsed.collected, writer.counts, parsed.summaries
    replaces = not keeps_stored and (counts.differing > 0 or not writer.may_read)
    mixes_databases = counts.mixed is not None or has_shared_series(collected)
    converts_twice = counts.converted > 0 and any(summary.may_be_export for summary in summaries)
    # Line protocol and databases are sequences of writes, in which the later one replaces the earlier.
    has_tables = any(summary.tables for summary in summaries)
    loses_rows = has_tables and collected.conflicts.total > 0 and not parsed.options.keeps_last
    leaves_out = loses_rows or collected.long_text_count > 0 or counts.unfit_series > 0
    is_doubtful = any(summary.is_doubtful for summary in summaries)
    is_uncorrected = lacks_any(connection, [one for summary in summaries for one in summary.corrections])
    return any((replaces, mixes_databases, converts_twice, leaves_out, is_doubtful, is_uncorrected))


class _Consent(NamedTuple):
    """The question before anything is written."""

    yes: bool
    question: str
    writes_any: bool

    def require(self, *, may_harm: bool, is_notable: bool) -> None:
        """Ask before a harm, which refuses the import if nobody can answer. At a terminal, ask for less too."""
        is_typed = sys.stdin is not None and sys.stdin.isatty()
        if not self.yes and ((may_harm and self.writes_any) or (is_notable and is_typed)):
            confirm(self.question)


def _parse_files(
    command: _Command, collected: Collected, options: ImportOptions, zones: Mapping[int, Zone]
) -> tuple[list[OpenSource], Parsed]:
    """Read all files into `collected`. They stay open, because advice may have to read them again."""
    adviser = _adviser(collected, options, command.policy)
    sources, summaries = [], []
    for index in range(len(command.files)):
        source = command.source_at(index)
        if isinstance(source, OpenFile):
            source = replace(source, zone=zones.get(index))
        sources.append(source)
        with adviser.advising([source], is_alone=len(command.files) == 1):
            summaries.append(read_source(source, collected, options, command.policy))
    return sources, Parsed(collected, summaries, options)


def _adviser(collected: Collected, options: ImportOptions, policy: str) -> Adviser:
    return Adviser(options, collected.prefix, collected.start_unix_nano, policy, collected.databases)


def _require_only_backups(summaries: Sequence[SourceSummary]) -> None:
    if not all(summary.is_backup for summary in summaries):
        raise FileRefused(
            "a backup replaces no stored value, but other files do: nothing was written; import them one after "
            "the other"
        )


def _show_plan(parsed: Parsed, sources: Sequence[OpenSource], policy: str, *, dry_run: bool) -> bool:
    """Print what would be written, and refuse conflicting rows. Return whether there was a note about buckets."""
    collected, summaries, options, has_slips = parsed
    for summary in summaries:
        _echo_lines(summary.lines, err=not dry_run)
    _echo_lines(describe_series(collected), err=not dry_run)
    adviser = _adviser(collected, options, policy)
    tables = [plan for summary in summaries for plan in summary.tables]
    with_tables = [source for source, summary in zip(sources, summaries, strict=True) if summary.tables]
    with adviser.advising(with_tables, is_alone=len(with_tables) == len(sources)):
        warning = check_conflicts(collected, tables, keeps_last=options.keeps_last or has_slips)
    if warning:
        warning += adviser.keeping_all(with_tables, conflict_remedies(collected, tables))
    bucket_notes = list(describe_buckets(collected, tables))
    _echo_lines(warning + bucket_notes, err=not dry_run)
    return bool(bucket_notes)


def _compare_with_stored(
    collected: Collected,
    writer: ImportWriter,
    roll_ups: RollUpCheck | None,
    values: Values | None,
    *,
    keeps_stored: bool,
) -> bool:
    """Let the writer find what the cluster has already. Return whether that gave a warning."""
    with click.progressbar(length=collected.reading_count, label="comparing", file=sys.stderr) as progress:
        writer.compare(progress.update, roll_ups.find_expired if roll_ups else None, values)
    warnings = list(describe_changes(writer.counts, keeps_stored=keeps_stored))
    for line in warnings:
        note(line)
    return bool(warnings)


def _question(collected: Collected, writer: ImportWriter, *, keeps_stored: bool) -> str:
    count = collected.reading_count - writer.counts.expired
    if keeps_stored:
        missing_count = count - writer.counts.present_before
        return f"Write the {counted(missing_count)} that the cluster lacks?"
    differing = writer.counts.differing
    replacing = f", and replace {counted(differing, 'stored value', 'stored values')}" if differing else ""
    return f"Write {counted(count)} into {len(collected.present())} series{replacing}?"


def _confirm_and_add_zones(
    connection: Connection,
    collected: Collected,
    writer: ImportWriter,
    roll_ups: RollUpCheck | None,
    consent: _Consent,
    *,
    has_warned: bool,
    may_harm: bool,
    is_backup: bool,
) -> int:
    """Ask the question, if there is a reason for it. Return how many readings retention will drop."""
    zones = zones_of(collected)
    roll_ups = roll_ups and _warn_of_missed(roll_ups, collected, writer)
    dropped = _warn_of_retention(connection, collected, writer, zones, roll_ups)
    has_losses = dropped.total > 0 or bool(roll_ups and roll_ups.missed)
    # The oldest readings of any backup have expired since it was made.
    consent.require(
        may_harm=may_harm or (dropped.without_roll_up > 0 and not is_backup),
        is_notable=has_warned or has_losses or len(collected.present()) > 1,
    )
    # Only now may the cluster change. If it refuses a zone, policies treat those roll-ups as readings.
    if (known := add_zones(connection, zones)) != zones:
        warned = dropped
        dropped = _warn_of_retention(connection, collected, writer, known, roll_ups)
        consent.require(may_harm=dropped.total > warned.total, is_notable=False)
    return dropped.total


def _write(
    connection: Connection,
    files: Sequence[ImportSource],
    parsed: Parsed,
    writer: ImportWriter,
    dropped_count: int,
    *,
    keeps_stored: bool,
) -> bool:
    """Write the readings, and then their corrections and origins. Return whether all corrections were added."""
    collected = parsed.collected
    with click.progressbar(length=collected.reading_count, label=_names(files), file=sys.stderr) as progress:
        writer.write(progress.update)
    _echo_lines(describe_outcome(collected, writer.counts, dropped_count, keeps_stored=keeps_stored))
    repairs = [repair for summary in parsed.summaries for repair in summary.repairs]
    jumps = list(correct_jumps(connection, collected, repairs))
    _echo_lines(line for jump in jumps for line in jump.lines)
    _echo_lines(write_origins(connection, collected))
    return all(jump.is_corrected for jump in jumps)


def _show_totals(
    files: Sequence[ImportSource], parsed: Parsed, writer: ImportWriter, dropped_count: int
) -> None:
    collected = parsed.collected
    lost_count = collected.runs.count + collected.long_text_count - collected.reading_count + dropped_count
    lost_count += writer.counts.expired
    for file, summary in zip(files, parsed.summaries, strict=True):
        if summary.database:
            _echo_lines(
                describe_counts(source_name(file), summary.database, lost_count, collected.start_unix_nano)
            )
    series = collected.present()
    where = series[0].name if len(series) == 1 else f"{len(series)} series"
    rows = sum(summary.row_count for summary in parsed.summaries)
    # Scripts may read this line, so its words change with the count only at a terminal.
    noun = "row" if rows == 1 and sys.stdout.isatty() else "rows"
    click.echo(f"{_names(files)}: {rows} {noun} in {where}, {writer.counts.written} written now")


def _names(files: Sequence[ImportSource]) -> str:
    return ", ".join(map(source_name, files))


def _echo_lines(lines: Iterable[str], *, err: bool = True) -> None:
    for line in lines:
        click.echo(line, err=err)


def _databases(connection: Connection, *, dry_run: bool) -> Databases:
    """Fetch the databases that are kept apart. A dry run needs no cluster."""
    try:
        return read_databases(connection)
    except RaftberryError:
        if not dry_run:
            raise
        note("the cluster was not reached, so this dry run keeps no database apart")
        return Databases()


def _roll_up_check(connection: Connection) -> RollUpCheck | None:
    """Return the check of the cluster's policies, or None if it has none or does not tell them."""
    try:
        listing = connection.call(LIST_POLICIES, ListPoliciesRequest())
    except RaftberryError:
        return None  # `_warn_of_retention` says so.
    if not listing.policies:
        return None
    # The check loads the whole state machine, which takes a quarter of a small import's time.
    module = importlib.import_module("appliance.cli.data.importing.roll_ups")
    check: RollUpCheck = module.RollUpCheck(connection, KeepTimes(listing), time.time_ns())
    return check


def _warn_of_missed(check: RollUpCheck, collected: Collected, writer: ImportWriter) -> RollUpCheck | None:
    """Warn about imported readings that existing roll-ups will not include. Return the check, unless it fails."""
    try:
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


class _Dropped(NamedTuple):
    """The number of imported readings that retention drops at once."""

    total: int = 0
    without_roll_up: int = 0


def _warn_of_retention(
    connection: Connection,
    collected: Collected,
    writer: ImportWriter,
    zones: list[str],
    roll_ups: RollUpCheck | None,
) -> _Dropped:
    """Warn about imported readings that retention would drop at once, by series."""
    try:
        dropped = find_dropped(connection, collected, writer.chosen(), time.time_ns(), zones)
    except RaftberryError as error:
        note_unknown_retention(error)
        return _Dropped()
    total = sum(count for _, count in dropped)
    if total:
        note(
            f"warning: {counted(total, 'reading is', 'readings are')} older than "
            "the retention policy allows, and will be dropped:"
        )
    without_roll_up = 0
    for series, count in dropped:
        widths = ", ".join(map(format_width, roll_ups.complete_widths(series))) if roll_ups else ""
        rolled = f", rolled up first to {widths}" if widths else ""
        click.echo(f"  {series.name}: {count} of {series.count}{rolled}", err=True)
        if not widths:
            without_roll_up += count
    return _Dropped(total, without_roll_up)
