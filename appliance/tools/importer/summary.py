"""The messages of an import: how each file was read, and which series it makes. Pure functions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import groupby, zip_longest

from msgspec import Struct

from appliance.limits import TEXT_BYTES_MAX
from appliance.names.buckets import Bucket, separating_advice
from appliance.times.text import format_time
from appliance.tools.importer.bad_cells import BadCells
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.conflict_check import describe_conflict
from appliance.tools.importer.home_assistant import HistoryReport
from appliance.tools.importer.home_assistant_meters import Repair
from appliance.tools.importer.influxdb import DatabaseReport
from appliance.tools.importer.lines import LinesReport
from appliance.tools.importer.numbers import COMMA
from appliance.tools.importer.opening import encoding_name
from appliance.tools.importer.refusal import listed, option_name, quoted
from appliance.tools.importer.table.columns import Naming
from appliance.tools.importer.table.number_times import BY_SIZE, SECONDS_OR_NANO
from appliance.tools.importer.table.reader import TableReport
from appliance.tools.importer.table.stated_zone import ZoneDoubt
from appliance.tools.importer.table.survey import TablePlan
from appliance.tools.importer.typed_export import TypedReport
from appliance.tools.importer.workbook import WorkbookReport
from appliance.tools.importer.writing import Written
from appliance.tsdb.corrections import Correction
from appliance.util.plural import counted
from appliance.util.shell import shell_command

_SEPARATORS = {"\t": "tabs", ";": "';'", ",": "','"}
_UNITS = {BY_SIZE: "s, ms, us or ns by their size", SECONDS_OR_NANO: "s or ns by their size"}


class SourceSummary(Struct, frozen=True):
    """Summary of one file of an import."""

    row_count: int
    lines: tuple[str, ...]
    tables: tuple[TablePlan, ...] = ()
    """The plans of its tables. Other sources have none."""

    bad: tuple[BadCells, ...] = ()
    """The input that --skip-bad has left out."""

    is_doubtful: bool = False
    """Whether its lines say that readings are left out, or may get a wrong time or series."""

    zone_doubts: tuple[ZoneDoubt, ...] = ()
    may_be_export: bool = False
    """Whether it has the columns that `export` writes."""

    is_backup: bool = False
    corrections: tuple[Correction, ...] = ()
    """Those of a backup, which an import does not add."""

    database: DatabaseReport | None = None
    repairs: tuple[Repair, ...] = ()


def describe_history(name: str, report: HistoryReport, collected: Collected) -> Iterator[str]:
    """Yield lines that say what was read of Home Assistant's database."""
    states = report.state_count + report.text_count
    yield f"{name}: {states} states, and {report.statistic_count} hourly statistics before them"
    if report.text_count:
        yield f"  {report.text_count} of the states are text"
    for series, found in groupby(report.repairs, lambda repair: repair.series):
        hours = listed(
            f"{repair.counted:g} instead of {repair.step:g} in the hour before {format_time(repair.end_ns)}"
            for repair in found
        )
        yield f"  repaired jumps: for {collected.series[series].name}, Home Assistant counts {hours}"
    for series, mismatch in report.mismatches.items():
        names = collected.series[series].sensor, collected.series[series].metric
        yield (
            f"  warning: the hourly states of {collected.series[mismatch.series].name} differ from Home "
            f"Assistant's count in {counted(mismatch.hour_count, 'hour', 'hours')}, most in the hour before "
            f"{format_time(mismatch.end_ns)}, "
            f"where it counts {mismatch.counted:g} instead of {mismatch.step:g}"
        )
        yield "    its running sum is imported too; for Home Assistant's totals:"
        yield "    " + shell_command("sudo raftberry series set", *names, options=["--kind", "net"])
        yield "    " + shell_command("sudo raftberry query", *names, options=["--aggregate", "increase"])


def describe_database(name: str, report: DatabaseReport) -> Iterator[str]:
    """Yield lines that say what was read of a running InfluxDB."""
    yield f"{name}: {_counted(report.reading_count, report.text_count)} of the retention policy {report.policy}"
    if report.other_policies:
        yield f"  not read: {', '.join(report.other_policies)}"


def describe_counts(
    name: str, report: DatabaseReport, lost_count: int, start_ns: int | None
) -> Iterator[str]:
    """Yield lines that say whether the cluster has all that a running InfluxDB has counted.

    `lost_count` values of the import were read, and are not kept.
    """
    what = f"{name}, policy {report.policy}" + (
        "" if start_ns is None else f", from {format_time(start_ns)} on"
    )
    if report.missing:
        fields = listed(f"{count} of {field}" for field, count in report.missing.items())
        yield f"{what}: warning: values are missing, which the server counts and did not send: {fields}"
    if report.uncounted:
        yield f"{what}: warning: not compared, because the server did not count {listed(report.uncounted)}"
    if lost_count:
        yield f"{what}: warning: {counted(lost_count, 'value is', 'values are')} missing, for the reasons above"
    if not (report.missing or report.uncounted or lost_count):
        stored = counted(report.reading_count + report.text_count, "value is", "values are")
        yield f"{what}: the counts match the server's: {stored} stored"
    others = [f"policy {policy}" for policy in report.other_policies] + [
        f"database {database}" for database in report.other_databases
    ]
    if others:
        yield f"  the server also has: {listed(others)}"


def describe_lines(name: str, report: LinesReport) -> Iterator[str]:
    """Yield lines that say what was read of an export of InfluxDB."""
    yield f"{name}: {_counted(report.reading_count, report.text_count)} of InfluxDB"
    if report.time_unit not in ("", "ns"):
        yield f"  time: as {report.time_unit}"
    if report.cut_line:
        yield f"  the last line is cut off and skipped: {report.cut_line}"
    if report.left_out_text_count:
        yield (
            f"  {counted(report.left_out_text_count, 'text', 'texts')} skipped "
            f"for having more than {TEXT_BYTES_MAX} bytes or not being "
            f"UTF-8, such as in {report.first_left_out_text}"
        )
    if report.unreadable_count:
        lines = counted(report.unreadable_count, "line", "lines")
        yield f"  {lines} skipped that cannot be read, such as {report.first_unreadable}"
    if left_out := [policy for policy, was_read in report.policies.items() if not was_read]:
        yield f"  not read: {', '.join(left_out)}"


def _counted(number_count: int, text_count: int) -> str:
    texts = f" and {counted(text_count, 'text', 'texts')}" if text_count else ""
    return counted(number_count, "number", "numbers") + texts


def describe_typed_export(name: str, report: TypedReport) -> Iterator[str]:
    """Yield lines that say what was read of an export with types."""
    yield f"{name}: {counted(report.row_count, 'row', 'rows')} with the types of their values"
    yield from _describe_bad(report.bad)


def describe_workbook(name: str, report: WorkbookReport) -> Iterator[str]:
    """Yield lines that say how each sheet was understood, and which sheets are not read."""
    for sheet, table in report.tables.items():
        yield from describe_file(f"{name}, sheet {quoted(sheet)}", table, is_sheet=True)
    for sheet, reason in report.left_out.items():
        yield f"{name}, sheet {quoted(sheet)}: not read: {reason}"


def describe_file(name: str, report: TableReport, *, is_sheet: bool = False) -> Iterator[str]:
    """Yield lines that say how a file was understood, and which parts of it are not read."""
    if not report.plans:
        yield f"{name}: no rows"
        return
    first = report.plans[0]
    separator = _SEPARATORS.get(first.layout.separator, repr(first.layout.separator))
    decimal = ", decimal comma" if first.columns.decimal == COMMA else ""
    text = f", {encoding_name(report.encoding)}, {separator} between columns{decimal}"
    yield f"{name}: {counted(report.row_count, 'row', 'rows')}{'' if is_sheet else text}"
    yield from dict.fromkeys(line for plan in report.plans for line in _describe_plan(plan))
    yield from (f"  {note}" for note in report.notes)
    if report.rows_left_out:
        left_out_rows = counted(report.rows_left_out, "row", "rows")
        yield f"  {left_out_rows} without readings skipped: titles, units, comments, totals"
    if report.zero_count:
        yield f"  {report.zero_count} zero bytes skipped: the file was cut by a power failure"
    yield from _describe_bad(report.bad)


def _describe_bad(bad: BadCells) -> Iterator[str]:
    if bad.count:
        yield f"  {bad.count} skipped because they cannot be read:"
        yield from (f"    {example}" for example in bad.listed)


def _describe_plan(plan: TablePlan) -> Iterator[str]:
    """Yield lines that say how the columns of a table are read."""
    times = plan.times
    columns = plan.columns

    def names(indexes: Iterable[int]) -> list[str]:
        return [plan.layout.names[index] or option_name(plan.layout.names, index) for index in indexes]

    form = times.time_format or _UNITS.get(times.unit, times.unit)
    unit = f", as {form}" if form else ""
    zone = f", in {times.zone.name} ({times.zone_source})" if times.zone_source else ""
    hours = ", in hours since midnight" if times.counts_hours else ""
    is_channel = plan.channel_number is not None
    whose = f" of {listed(column.name for column in columns.values)}" if is_channel and columns.values else ""
    yield f"  time{whose}: {' + '.join(names(times.columns))}{unit}{hours}{zone}"
    if columns.naming is Naming.INFLUX_1 and (
        tags := names(index for index in columns.keys if index > times.columns[0])
    ):
        yield f"  taken for tags: {listed(tags)}; skip a field of text with --leave-out"
    if not columns.values:
        yield "  a table is skipped because none of its fields is read"
    elif columns.left_out:
        pairs = zip_longest(names(columns.left_out), columns.reasons)
        yield f"  not read: {listed(f'{name} ({reason})' if reason else name for name, reason in pairs)}"
    for name in names(columns.doubtful_names):
        yield (
            f"  warning: column {name} does not tell sensors apart, because its numbers differ in nearly every "
            "row, as row numbers do; rows of different sensors would go into one series"
        )
    for unit_column in columns.unit_columns:
        if not unit_column.is_clear:
            yield (
                f"  {listed(names(unit_column.readings))} get no unit, because column {unit_column.name} "
                "may belong to any of them: write units into the header, as in Power (W)"
            )
        elif len(unit_column.readings) > 1:
            yield f"  {listed(names(unit_column.readings))} get the unit in column {unit_column.name}"
    if columns.gap_number is not None:
        yield f"  {columns.gap_number:g} is a missing reading"


def describe_series(collected: Collected) -> Iterator[str]:
    """Yield a line with each series' count and time range, then the counts of skipped and duplicate values."""
    for series in collected.present():
        unit = f" [{series.unit}]" if series.unit else ""
        span = f"{format_time(series.first_unix_nano)} to {format_time(series.last_unix_nano)}"
        yield f"  {series.name}{unit}: {counted(series.count)}, {span}"
    yield from _describe_losses(collected)


def describe_changes(counts: Written, *, keeps_stored: bool) -> Iterator[str]:
    """Yield warnings about readings that an import will overwrite, or have converted by a correction."""
    if counts.differing and not keeps_stored:
        yield (
            f"warning: {counted(counts.differing)} will replace another stored value, such as "
            f"{counts.first_differing}"
        )
    if counts.mixed:
        bucket = counts.mixed.buckets[0]
        yield (
            f"warning: {counts.mixed.name} has other readings in the span of those of {bucket}. If they are of "
            f"another database, first type {separating_advice(Bucket(), bucket)}; if of another policy, "
            "add --policy NAME to that, unless this is the default one"
        )
    if counts.converted:
        yield (
            f"warning: a correction will convert {counts.converted} of the readings, such as those of "
            f"{counts.first_converted}; if the file is an export without --raw, they are converted twice, unless you "
            "add --no-raw"
        )


def describe_outcome(
    collected: Collected, counts: Written, dropped_count: int, *, keeps_stored: bool
) -> Iterator[str]:
    """Yield lines that say what is stored after an import, and what is not."""
    present = counted(counts.present_before, "of them was", "of them were")
    if collected.reading_count == 1:
        present = "and was"
    before = f", {present} before" if counts.present_before else ""
    yield f"{counted(collected.reading_count - counts.expired, 'reading is', 'readings are')} there now{before}"
    yield from _describe_losses(collected)
    if collected.conflicts.total:
        example = describe_conflict(collected, 0)
        yield f"  {counted(collected.conflicts.total)} gave way to a later value, such as: {example}"
    if counts.exported:
        yield (
            f"  {counted(counts.exported, 'reading was', 'readings were')} not written, because the file has "
            "stored values as an export shows them: corrected, or with times cut to the millisecond"
        )
    if counts.converted_back:
        reason = (
            "because the file has the values that a correction makes of them"
            if counts.is_conversion_inferred
            else "as --no-raw asks"
        )
        yield f"  {counted(counts.converted_back, 'reading was', 'readings were')} converted back, {reason}"
    if counts.differing and keeps_stored:
        yield (
            f"  {counted(counts.differing, 'reading was', 'readings were')} not written, because the cluster has "
            f"another value for that time, such as {counts.first_differing}; --again replaces those"
        )
    elif counts.differing:
        yield f"  {counted(counts.differing)} replaced another stored value, such as {counts.first_differing}"
    if counts.expired:
        yield (
            f"  {counted(counts.expired, 'reading was', 'readings were')} skipped: older than the retention policy "
            "keeps, and no roll-up would take them; --again writes them"
        )
    if dropped_count:
        yield f"  {counted(dropped_count)} will be dropped by the retention policy"


def _describe_losses(collected: Collected) -> Iterator[str]:
    if collected.gap_count:
        yield f"  {counted(collected.gap_count, 'gap', 'gaps')}: cells without a reading"
    if collected.long_text_count:
        yield f"  {counted(collected.long_text_count, 'text', 'texts')} skipped: more than {TEXT_BYTES_MAX} bytes"
    if collected.repeated_count:
        repeated = counted(collected.repeated_count, "reading is", "readings are")
        yield f"  {repeated} there twice with the same value, and counted once"
