"""The sources of an import: files of all kinds, and a running InfluxDB."""

from __future__ import annotations

import importlib
import os
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import click
from msgspec import Struct
from msgspec.structs import replace

from appliance.cli.questions import ask_password
from appliance.node.recovery.backup_magic import is_backup
from appliance.tools.importer.bad_cells import BadCells
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.home_assistant import check_is_history, is_sqlite, read_history
from appliance.tools.importer.influxdb import Database, parse_address, read_database
from appliance.tools.importer.lines import holds_lines, read_lines
from appliance.tools.importer.opening import check_is_text, is_workbook
from appliance.tools.importer.refusal import FileRefused, NoTable
from appliance.tools.importer.sorted_runs import temporary_folder
from appliance.tools.importer.summary import (
    SourceSummary,
    describe_database,
    describe_file,
    describe_history,
    describe_lines,
    describe_typed_export,
    describe_workbook,
)
from appliance.tools.importer.table.number_times import WALL_UNITS
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.reader import read_table
from appliance.tools.importer.table.zones import UTC_ZONE, Zone
from appliance.tools.importer.typed_export import TypedForm, read_typed_export, typed_form
from appliance.tools.importer.workbook import read_workbook
from appliance.tools.lost_corrections import describe_lost

STANDARD_INPUT: Final = Path("-")
PASSWORD_VARIABLE: Final = "INFLUX_PASSWORD"


ImportSource = Path | Database


class SourceType(click.ParamType[ImportSource]):
    """A file that exists, `-`, or the address of a database."""

    name = "file"
    _path = click.Path(exists=True, dir_okay=False, allow_dash=True, path_type=Path)

    def convert(
        self, value: str | ImportSource, param: click.Parameter | None, ctx: click.Context | None
    ) -> ImportSource:
        if isinstance(value, Path | Database):
            return value
        if not value.lower().startswith(("http://", "https://")):
            return Path(self._path.convert(value, param, ctx))
        try:
            return parse_address(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def source_name(source: ImportSource) -> str:
    """Return the name of a source for messages."""
    if isinstance(source, Database):
        return str(source)
    return "standard input" if source == STANDARD_INPUT else click.format_filename(source.name)


class OpenFile(Struct, frozen=True):
    """A file as the user names it, and a path at which it can be read several times."""

    named: Path
    path: Path
    zone: Zone | None = None
    """The user's answer, if the file does not settle its time zone."""


OpenSource = OpenFile | Database


def read_source(
    source: OpenSource, collected: Collected, options: ImportOptions, policy: str
) -> SourceSummary:
    """Parse a file or a running InfluxDB into `collected`. A FileRefused is prefixed with the source's name."""
    count = collected.understood_count
    try:
        if isinstance(source, Database):
            return _read_influxdb(source, collected, options, policy)
        if source.zone and options.zone is UTC_ZONE:
            options = replace(options, zone=source.zone)
        summary = _read_file(source.named, source.path, collected, options, policy)
        bad = next((cells for cells in summary.bad if cells.count), None)
        if bad and collected.understood_count == count:
            raise NoTable(f"none of its rows can be read: {bad.listed[0]}", *bad.remedies)
    except FileRefused as error:
        raise error.within(source_name(source if isinstance(source, Database) else source.named)) from error
    return summary


@contextmanager
def _progress_bar(name: object, file: Path | None = None) -> Iterator[Callable[[float], None]]:
    """Show a progress bar, and yield a function that sets it: to a byte offset in `file`, or else to a fraction."""
    length = file.stat().st_size if file else 1000
    with click.progressbar(length=length, label=f"reading {name}", file=sys.stderr) as bar:

        def show(done: float) -> None:
            position = round(done if file else done * length)
            if position < bar.pos:
                # The file is read a second time.
                bar.pos = 0
            bar.update(position - bar.pos)

        yield show


def _ask_password(database: Database) -> str:
    """Ask for the password of a database's user, once in a command, which may read the database several times."""
    known: dict[Database, str] = click.get_current_context().meta.setdefault(PASSWORD_VARIABLE, {})
    if database not in known:
        known[database] = os.fsdecode(ask_password(f"Password of {database.user}"))
    return known[database]


def _read_influxdb(
    database: Database, collected: Collected, options: ImportOptions, policy: str
) -> SourceSummary:
    """Read a running InfluxDB into `collected`. Options for tables are rejected."""
    if options.has_other_than("is_integer"):
        raise FileRefused("a database names its series and times itself: omit the options for tables")
    password = os.environ.get(PASSWORD_VARIABLE) or (_ask_password(database) if database.user else "")
    with _progress_bar(database) as show:
        report = read_database(
            database,
            collected,
            password=password,
            policy=policy,
            on_measurement=show,
        )
    return SourceSummary(
        report.reading_count + report.text_count,
        tuple(describe_database(str(database), report)),
        database=report,
    )


def _read_file(
    file: Path,
    path: Path,
    collected: Collected,
    options: ImportOptions,
    policy: str,
) -> SourceSummary:
    """Detect a file's format, and parse it into `collected`. `file` is the name as typed, `path` the readable copy."""
    if is_backup(path):
        return _read_backup(path, source_name(file), collected, options, policy)
    is_database = is_sqlite(path)
    has_sheets = is_workbook(path)
    if options.sheets and not has_sheets:
        raise FileRefused("it is no workbook: omit --sheet")
    form = None
    if not is_database and not has_sheets:
        check_is_text(path)
        form = typed_form(path)
        if form is None and holds_lines(path):
            return _read_lines(path, source_name(file), collected, options, policy)
    if policy:
        raise FileRefused("it is not InfluxDB's and has no retention policies: omit --policy")
    if is_database:
        return _read_history(path, source_name(file), collected, options)
    file_sensor = options.sensor or _sensor_of(file)
    if has_sheets:
        return _read_workbook(path, source_name(file), file_sensor, collected, options)
    if form:
        return _read_typed_export(path, form, source_name(file), collected, options)
    with _progress_bar(source_name(file), path) as show:
        report = read_table(
            path,
            collected,
            options,
            file_sensor=file_sensor,
            now_unix_nano=time.time_ns(),
            on_progress=show,
        )
    return SourceSummary(
        report.row_count,
        tuple(describe_file(source_name(file), report)),
        report.plans,
        (report.bad, *report.bad_channel_times),
        report.is_doubtful,
        report.zone_doubts,
        any(plan.layout.may_be_export for plan in report.plans),
    )


def _read_backup(
    path: Path, name: str, collected: Collected, options: ImportOptions, policy: str
) -> SourceSummary:
    """Read the readings and roll-ups of a Raftberry backup into `collected`. Options for tables are rejected."""
    if policy or options.has_other_than():
        raise FileRefused("a backup names its series and times itself: omit the options for tables")
    # Its reader loads the whole node, which takes longer than the import of a small table.
    count, corrections = importlib.import_module("appliance.tools.importer.backup").read_backup(
        path, collected
    )
    return SourceSummary(
        count,
        (
            f"{name}: a backup, of which only the readings and values of roll-ups are taken: {count}",
            *describe_lost(corrections),
        ),
        is_backup=True,
        corrections=tuple(corrections),
    )


def _read_typed_export(
    path: Path, form: TypedForm, name: str, collected: Collected, options: ImportOptions
) -> SourceSummary:
    """Read a CSV file that `export --text` wrote into `collected`. Most options for tables are rejected."""
    if options.has_other_than("sensor", "metric", "zone", "dates", "encoding", "skips_bad_cells"):
        raise FileRefused(
            "it states its columns and types itself: of the options for tables it takes --timezone, --dates, "
            "--encoding and --skip-bad"
        )
    with _progress_bar(name, path) as show:
        report = read_typed_export(path, form, collected, options, show)
    return SourceSummary(
        report.row_count,
        tuple(describe_typed_export(name, report)),
        bad=(report.bad,),
        zone_doubts=(report.zone_doubt,) if report.zone_doubt else (),
        may_be_export=True,
    )


def _read_workbook(
    path: Path, name: str, file_sensor: str, collected: Collected, options: ImportOptions
) -> SourceSummary:
    with _progress_bar(name) as show:
        report = read_workbook(
            path,
            collected,
            options,
            file_sensor=file_sensor,
            now_unix_nano=time.time_ns(),
            on_progress=show,
        )
    rows = sum(table.row_count for table in report.tables.values())
    plans = tuple(plan for table in report.tables.values() for plan in table.plans)
    return SourceSummary(
        rows,
        tuple(describe_workbook(name, report)),
        plans,
        tuple(bad for table in report.tables.values() for bad in (table.bad, *table.bad_channel_times)),
        any(table.is_doubtful for table in report.tables.values()),
        tuple(doubt for table in report.tables.values() for doubt in table.zone_doubts),
    )


def _read_history(path: Path, name: str, collected: Collected, options: ImportOptions) -> SourceSummary:
    """Read Home Assistant's recorder database into `collected`. Options for tables are rejected."""
    check_is_history(path)
    if options.has_other_than():
        raise FileRefused("a database names its series and times itself: omit the options for tables")
    with _progress_bar(name) as show:
        report = read_history(path, collected, show)
    rows = report.state_count + report.text_count + report.statistic_count
    return SourceSummary(
        rows, tuple(describe_history(name, report, collected)), repairs=tuple(report.repairs)
    )


def _read_lines(
    path: Path, name: str, collected: Collected, options: ImportOptions, policy: str
) -> SourceSummary:
    """Read a file of InfluxDB line protocol into `collected`. Most options for tables are rejected."""
    if options.time_unit in WALL_UNITS:
        raise FileRefused("its times count from 1970: --time-unit is s, ms, us or ns")
    if options.has_other_than("time_unit", "skips_bad_cells", "is_integer"):
        raise FileRefused("its lines name series and times themselves: omit the options for tables")
    with _progress_bar(name, path) as show:
        report = read_lines(
            path,
            collected,
            policy=policy,
            time_unit=options.time_unit,
            skips_bad=options.skips_bad_cells,
            on_progress=show,
        )
    bad = BadCells(options.skips_bad_cells, report.unreadable_count, [report.first_unreadable])
    return SourceSummary(
        report.reading_count + report.text_count,
        tuple(describe_lines(name, report)),
        bad=(bad,),
        is_doubtful=bool(report.left_out_text_count),
    )


@contextmanager
def open_source(file: ImportSource) -> Iterator[OpenSource]:
    """Make a source readable more than once: stdin or a pipe is copied to a temporary file for the block's duration."""
    if isinstance(file, Database) or (file != STANDARD_INPUT and file.is_file()):
        yield file if isinstance(file, Database) else OpenFile(file, file)
        return
    with tempfile.NamedTemporaryFile(prefix="raftberry-import-", dir=temporary_folder()) as kept:
        if file == STANDARD_INPUT:
            shutil.copyfileobj(sys.stdin.buffer, kept)
        else:
            with file.open("rb") as source:
                shutil.copyfileobj(source, kept)
        kept.flush()
        yield OpenFile(file, Path(kept.name))


def _sensor_of(file: Path) -> str:
    """Derive the default sensor name from a file's name, without its extensions. A pipe gives ""."""
    if not file.is_file():
        return ""
    name = Path(source_name(file))
    return Path(name.stem).stem if name.suffix.lower() == ".gz" else name.stem
