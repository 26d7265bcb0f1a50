"""Decides which column of a table holds the times, and in which format. One decision applies to all rows."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NoReturn

from msgspec import Struct
from msgspec.structs import replace

from appliance.tools.importer.numbers import Kind
from appliance.tools.importer.refusal import (
    SKIP_BAD,
    FileRefused,
    Remedy,
    Unreadable,
    column_label,
    listed,
    option_name,
    quoted,
)
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.channels.by_header import Channel, find_channels
from appliance.tools.importer.table.column_stats import ColumnStats, Example, TableStats
from appliance.tools.importer.table.header_rows import names_time
from appliance.tools.importer.table.layout import Layout, TableForm
from appliance.tools.importer.table.no_table import row_remedies
from appliance.tools.importer.table.number_times import (
    BY_SIZE,
    NUMBER_SHAPE,
    SECONDS_OR_NANO,
    WALL_UNITS,
    choose_unit,
    fitting_units,
)
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.plain_form import plain_time_unit
from appliance.tools.importer.table.stated_zone import (
    PLACE,
    Abbreviation,
    StatedZone,
    ZoneClaim,
    claim_of,
    find_abbreviation,
)
from appliance.tools.importer.table.twin_times import find_twin
from appliance.tools.importer.table.written_times import DAY_FIRST, is_clock, is_date, time_shape
from appliance.tools.importer.table.zones import ANY_ZONE, UTC_ZONE, Zone, parse_zone
from appliance.tools.importer.time_format import FORMAT_HINT, compile_format, format_remedies, formatted_shape

_NO_READINGS_TEXT: Final = """
    total totals sum average avg mean min max minimum maximum std count summe gesamt durchschnitt mittel
    mittelwert moyenne somme media promedio totale totaal gemiddelde
"""
NO_READINGS: Final = frozenset(_NO_READINGS_TEXT.split())
"""Words that stand in the time column of rows without readings."""

_ZONE_IN_NAME: Final = re.compile(
    r"(?:^|[^a-z])((?:UTC|GMT)(?:\s?[-+]\d{1,2}(?::?\d{2})?)?)(?![a-z])", re.IGNORECASE
)

_NAME_ZONE: Final = Remedy(
    f"for {ANY_ZONE}, type the zone, such as Europe/Rome, +01:00 or UTC. UTC was tried",
    zone=replace(UTC_ZONE, name=ANY_ZONE),
)

END_TIMES: Final = Remedy("only if each time is the end of a period, as in 'hour ending'", has_end_times=True)

_EXACT_NAMES: Final = ("_time", "timestamp", "time")
"""Names that decide between several columns of times: the column with such a name holds the time of the reading."""


class TimePlan(Struct, frozen=True):
    """How to read the time of each row. `columns` holds one column, or those of the date and the time of day."""

    columns: tuple[int, ...]
    unit: str = ""
    """The unit of times that are numbers, as `read_number_times` takes it. Empty if no time is a number."""

    order: str = DAY_FIRST
    """The order in dates, one of written_times.DATE_ORDERS."""

    takes_dates_in_zones: bool = False
    """Whether `2026-01-05-0100` is midnight in the zone -01:00."""

    zone: Zone = UTC_ZONE
    """The zone of times that name none."""

    zone_source: str = ""
    """The source of the zone: a column, a line or `--timezone`. Empty if each time names its zone or counts from
    1970."""

    has_only_dates: bool = False
    """Whether no row has a time of day."""

    counts_hours: bool = False
    """Whether the second of the columns counts the hours since midnight."""

    has_end_times: bool = False
    """Whether a local time has the offset from UTC of the moment before it."""

    time_format: str = ""
    """The format of the cells of all `columns`, joined by spaces. Empty if their shapes decide."""

    dated_clock: int | None = None
    """If a channel shares the date of another one: the column of that one's time of day."""

    abbreviation: Abbreviation | None = None
    """The heading's abbreviation of a zone, if neither --timezone nor the file names the zone in another way."""

    overridden: ZoneClaim | None = None
    """What the file says of its zone, if --timezone takes the place of that."""

    @property
    def assumes_utc(self) -> bool:
        """Whether nothing names the zone of local times."""
        return self.zone is UTC_ZONE and self.zone_source == "--timezone"


def is_no_reading(cell: str) -> bool:
    """Return whether a time cell marks its row as no data: it is empty, a comment, or a word such as `total`."""
    return not cell or cell.startswith("#") or cell.lower().rstrip(":") in NO_READINGS


def find_time_columns(
    layout: Layout, table: TableStats, block: Block, options: ImportOptions
) -> tuple[int, ...]:
    """Detect the time column, or the date and time-of-day columns, and return their indexes.

    `table` describes `block`.
    """
    names = layout.names
    if options.time_column:
        return options.time_columns(names) or _refuse_name(names, options.time_column)
    if options.takes_plain_form(names):
        return ([name.casefold() for name in names].index("timestamp"),)
    if layout.time_index is not None:
        return (layout.time_index,)
    if options.time_format:
        fitting: list[tuple[int, ...]] = [
            (index,) for index, stats in enumerate(table.columns) if _fits_format(stats, options)
        ]
        return _first_channel(layout, table, fitting, options) or _preferred(names, fitting, block)
    candidates = _candidates(names, table.columns, table.now_unix_nano, is_good=_is_good)
    if len(candidates) == 2:
        twins = {find_twin(candidate, names, table, block) for candidate in candidates}
        if len(twins) == 1:
            return twins.pop()
    try:
        preferred = _preferred(names, candidates, block)
    except FileRefused:
        if first := _first_channel(layout, table, candidates, options):
            return first
        raise
    return _with_hour(find_twin(preferred, names, table, block), names, table.columns)


def channels_beside(
    layout: Layout, table: TableStats, own: tuple[int, ...], options: ImportOptions
) -> list[Channel]:
    """Return the groups of columns that have other time columns than `own`."""
    return find_channels(layout, table, own, all_time_columns(layout, table, options), options)


def all_time_columns(layout: Layout, table: TableStats, options: ImportOptions) -> list[tuple[int, ...]]:
    """Return all columns, and pairs of date and time of day, that look like times, also with a damaged cell."""
    written = [
        candidate
        for candidate in _candidates(
            layout.names, table.columns, table.now_unix_nano, is_good=_begins_with_time
        )
        if any(map(time_shape, table.columns[candidate[0]].shapes))
    ]
    others = [
        (index,)
        for index, stats in enumerate(table.columns)
        if may_be_epoch(stats, now_unix_nano=table.now_unix_nano) or _fits_format(stats, options)
    ]
    return [*written, *others]


def _fits_format(stats: ColumnStats, options: ImportOptions) -> bool:
    return bool(options.time_format) and any(
        formatted_shape(shape, options.time_format) for shape in stats.shapes
    )


def _first_channel(
    layout: Layout, table: TableStats, candidates: list[tuple[int, ...]], options: ImportOptions
) -> tuple[int, ...]:
    """Return the first candidate if all others are the times of channels, so that nothing is left to choose."""
    if len(candidates) < 2:
        return ()
    beside = {channel.times for channel in channels_beside(layout, table, candidates[0], options)}
    return candidates[0] if beside.issuperset(candidates[1:]) else ()


def plan_channel_times(
    layout: Layout,
    table: TableStats,
    indexes: tuple[int, ...],
    first: TimePlan,
    order: str,
    options: ImportOptions,
) -> TimePlan:
    """Plan the times of a channel beside that of `first`. Options for times apply to it only if they fit its cells."""
    stats = table.columns[indexes[0]]
    is_alike = len(indexes) == len(first.columns)
    has_format = _fits_format(stats, options) if len(indexes) == 1 else is_alike
    fitting = replace(
        options,
        skips_bad_cells=True,
        # A logger may write 0 for a channel that it has not read. No unit fits that.
        time_unit=options.time_unit or (first.unit if first.unit in WALL_UNITS else BY_SIZE),
        time_format=options.time_format if has_format else "",
        counts_hours=options.counts_hours and is_alike,
    )
    plan = plan_times(layout, table, indexes, order, fitting)
    return replace(plan, dated_clock=first.columns[-1]) if indexes[0] == first.columns[0] else plan


def plan_times(
    layout: Layout, table: TableStats, indexes: tuple[int, ...], order: str, options: ImportOptions
) -> TimePlan:
    """Decide the unit, date order and zone for the time columns. Raises FileRefused if impossible or ambiguous."""
    stats = table.columns[indexes[0]]
    names = [layout.names[index] for index in indexes]
    if options.time_format:
        return _plan_by_format(layout, names, indexes, options)
    is_plain = layout.form is TableForm.PLAIN and not options.skips_bad_cells
    shapes = time_cells(stats)
    numbers = [shape for shape in shapes if NUMBER_SHAPE.fullmatch(shape)]
    others = [shape for shape in shapes if not _is_written(shape) and not NUMBER_SHAPE.fullmatch(shape)]
    if others and not options.skips_bad_cells:
        _refuse_cell(stats.shapes[others[0]], layout.names[indexes[0]], table)
    if options.counts_hours and len(indexes) != 2:
        raise FileRefused(
            "--count-hours needs a column of dates and one of hours: name them with --time DATE+HOUR"
        )
    if not numbers:
        unit = ""
    elif options.time_unit:
        unit = options.time_unit
    elif len(numbers) == len(shapes):
        choose = plain_time_unit if is_plain else choose_unit
        unit = choose(stats.numbers, now_unix_nano=table.now_unix_nano)
    else:
        unit = _unit_among_others(stats, table.now_unix_nano, is_plain=is_plain)
    has_local_times = unit in WALL_UNITS or any(
        not shape.has_zone for shape in map(time_shape, shapes) if shape
    )
    zone, source = _zone_of(names, layout.stated_zone, options) if has_local_times else (UTC_ZONE, "")
    plan = TimePlan(
        indexes,
        unit,
        order,
        layout.form is TableForm.PLAIN,
        zone,
        source,
        has_only_dates=_has_only_dates(indexes, table.columns),
        counts_hours=options.counts_hours,
        has_end_times=options.has_end_times,
    )
    return _with_stated_zone(plan, names, layout.stated_zone)


def _plan_by_format(
    layout: Layout, names: Sequence[str], indexes: tuple[int, ...], options: ImportOptions
) -> TimePlan:
    """Build the time plan for an explicit --time-format."""
    if options.counts_hours:
        raise FileRefused("--time-format reads times of the clock: omit --count-hours, or the format")
    parts = compile_format(options.time_format).groupindex
    zone, source = (UTC_ZONE, "") if "zone" in parts else _zone_of(names, layout.stated_zone, options)
    if "utc" in parts and source == "--timezone" and zone is UTC_ZONE:
        raise FileRefused("the abbreviation of a zone (%Z) may stand for several places", _NAME_ZONE)
    plan = TimePlan(
        indexes,
        zone=zone,
        zone_source=source,
        has_only_dates="H" not in parts,
        has_end_times=options.has_end_times,
        time_format=options.time_format,
    )
    return _with_stated_zone(plan, names, layout.stated_zone)


def _with_stated_zone(plan: TimePlan, names: Sequence[str], stated: StatedZone | None) -> TimePlan:
    """Note what --timezone overrides, or let an abbreviation in the headings replace the default zone.

    An abbreviation is the weakest evidence: see ZoneCheck.
    """
    if plan.zone_source == "--timezone" and not plan.assumes_utc:
        return replace(plan, overridden=_claim_in(names, stated))
    if not plan.assumes_utc or (found := find_abbreviation(names)) is None:
        return plan
    if found.zone is None:
        return replace(plan, abbreviation=found)
    return replace(plan, zone=found.zone, zone_source=f"column {found.column}", abbreviation=found)


def time_cells(stats: ColumnStats) -> list[str]:
    """Return the cell shapes of a time column, without those of empty cells, comments and words such as `total`."""
    return [shape for shape in stats.shapes if not is_no_reading(shape)]


def may_be_epoch(stats: ColumnStats, *, now_unix_nano: int) -> bool:
    """Return whether all numbers of a column can be times since 1970 in some unit."""
    return len(fitting_units(stats.numbers, now_unix_nano=now_unix_nano)) == 1


def _unit_among_others(stats: ColumnStats, now_unix_nano: int, *, is_plain: bool) -> str:
    """Choose the time unit for the numeric cells of a time column that also has written dates."""
    fitting = fitting_units(stats.numbers, now_unix_nano=now_unix_nano)
    if is_plain and fitting not in (["ms"], ["us"]):
        return SECONDS_OR_NANO
    return fitting[0] if len(fitting) == 1 else BY_SIZE


def _with_hour(
    indexes: tuple[int, ...], names: Sequence[str], columns: Sequence[ColumnStats]
) -> tuple[int, ...]:
    """Append the next column to `indexes` if it is `HH` after dates, as the Dutch weather service writes it."""
    index = indexes[0]
    if _has_only_dates(indexes, columns) and tuple(names[index + 1 : index + 2]) == ("HH",):
        return index, index + 1
    return indexes


def _has_only_dates(indexes: tuple[int, ...], columns: Sequence[ColumnStats]) -> bool:
    shapes = time_cells(columns[indexes[0]])
    return len(indexes) == 1 and all(is_date(shape) or shape == "0" * 8 for shape in shapes)


def _is_written(shape: str) -> bool:
    return time_shape(shape) is not None or is_clock(shape)


def _refuse_name(names: Sequence[str], name: str) -> NoReturn:
    raise FileRefused(f"there is no column {quoted(name)} for --time; the columns are {listed(names)}")


def _candidates(
    names: Sequence[str],
    columns: Sequence[ColumnStats],
    now_unix_nano: int,
    *,
    is_good: Callable[[ColumnStats], bool],
) -> list[tuple[int, ...]]:
    """Return the possible time columns: single columns with times, and adjacent pairs of date and time of day.

    is_good: tests a column of written times. Those that fail it are returned only if all do.
    """
    joined = _date_and_clock(names, columns)
    used = {index for pair in joined for index in pair}
    whole = [
        (index,)
        for index, stats in enumerate(columns)
        if index not in used and not stats.is_text and any(time_shape(shape) for shape in time_cells(stats))
    ]
    candidates: list[tuple[int, ...]] = [*joined, *whole]
    # A date in words is a note, if another column holds times.
    in_digits = [candidate for candidate in candidates if not _names_months(columns[candidate[0]])]
    if in_digits or any(may_be_epoch(stats, now_unix_nano=now_unix_nano) for stats in columns):
        candidates = in_digits
    good = [candidate for candidate in candidates if all(is_good(columns[index]) for index in candidate)]
    if not candidates:
        good = [
            (index,)
            for index, stats in enumerate(columns)
            if stats.numbers.lowest and all(NUMBER_SHAPE.fullmatch(shape) for shape in time_cells(stats))
        ]
        candidates = [(index,) for index, stats in enumerate(columns) if stats.numbers.lowest]
    return good or candidates


def _names_months(stats: ColumnStats) -> bool:
    return all(found.month for shape in stats.shapes if (found := time_shape(shape)))


def _is_good(stats: ColumnStats) -> bool:
    return all(_is_written(shape) for shape in time_cells(stats))


def _begins_with_time(stats: ColumnStats) -> bool:
    return all(map(_is_written, time_cells(stats)[:1]))


def _date_and_clock(names: Sequence[str], columns: Sequence[ColumnStats]) -> list[tuple[int, ...]]:
    """Return pairs of adjacent columns, of which one holds dates and the other times of day."""

    def holds(index: int, form: Callable[[str], bool]) -> bool:
        shapes = time_cells(columns[index])
        # One damaged cell must not turn a column of times into notes, which would leave all rows at midnight.
        if names_time(names[index]):
            shapes = [shape for shape in shapes if _is_written(shape)]
        return bool(shapes) and all(form(shape) for shape in shapes)

    return [
        pair
        for left in range(len(columns) - 1)
        for pair in ((left, left + 1), (left + 1, left))
        if holds(pair[0], is_date) and holds(pair[1], is_clock)
    ]


def _preferred(names: Sequence[str], candidates: list[tuple[int, ...]], block: Block) -> tuple[int, ...]:
    """Choose among candidate time columns by their names. Raises FileRefused if there is none, or no clear one."""
    if not candidates:
        raise FileRefused(
            f"no column holds times that can be read; the columns are {listed(filter(None, names))}",
            *row_remedies(names, [cell.strip() for cell in block.row(0)]),
            hint=FORMAT_HINT,
        )
    if len(candidates) == 1:
        return candidates[0]
    for exact in _EXACT_NAMES:
        called = [candidate for candidate in candidates if names[candidate[0]].casefold() == exact]
        if len(called) == 1:
            return called[0]
    named = [candidate for candidate in candidates if any(names_time(names[index]) for index in candidate)]
    if len(named) == 1:
        return named[0]
    # Where two pairs of date and clock stand side by side, the neighbours in the middle are no third pair.
    apart: list[tuple[int, ...]] = []
    for candidate in candidates:
        if not apart or set(candidate).isdisjoint(apart[-1]):
            apart.append(candidate)
    offered = apart if len(apart) > 1 else candidates
    choices = ["+".join(option_name(names, index) for index in candidate) for candidate in offered[:4]]
    raise FileRefused(
        f"{' and '.join(map(quoted, choices))} are times: which are those of the readings?",
        *(Remedy(time_column=choice) for choice in choices),
    )


def _refuse_cell(example: Example, name: str, table: TableStats) -> None:
    text = (
        f"line {example.line}, {column_label(name or 'of times')}: {quoted(example.cell)} is not a time like "
        "2026-01-31 12:00:00"
    )
    if _continues_header(example.line, table):
        raise Unreadable(
            f"{text}; if the line belongs to the header, make one line of names with their units, such as Power (W), "
            "and name a zone with --timezone; else delete the line",
            *format_remedies(example.cell),
            Remedy(f"takes line {example.line} for the header", time_column=example.cell),
        )
    raise Unreadable(text, *format_remedies(example.cell), SKIP_BAD, hint=FORMAT_HINT)


def _continues_header(line: int, table: TableStats) -> bool:
    """Return whether a line may be another header row: it has several texts, and precedes the first number."""
    texts = (example for stats in table.columns for example in stats.shapes_of_kind(Kind.TEXT).values())
    numbers = (example for stats in table.columns for example in stats.shapes_of_kind(Kind.NUMBER).values())
    return sum(example.line == line for example in texts) > 1 and all(
        example.line > line for example in numbers
    )


def zone_note(plan: TimePlan, options: ImportOptions) -> str:
    """Return a note if --timezone is given for a column in plain UTC."""
    if not plan.zone_source or plan.zone is not UTC_ZONE or plan.zone.rule == options.zone.rule:
        return ""
    return f"--timezone does not apply, because {plan.zone_source} has no local times"


def _claim_in(names: Sequence[str], stated: StatedZone | None) -> ZoneClaim | None:
    """Return what the headings and the lines above them say of the zone."""
    zone, source = _zone_of(names, stated if stated and stated.zone else None, ImportOptions())
    if source != "--timezone":
        return ZoneClaim(zone.name, source, (zone,))
    if found := find_abbreviation(names):
        source = f"column {found.column}"
        offset = ZoneClaim(found.text, source, (found.zone,)) if found.zone else None
        return claim_of(found.text, source) or offset
    return claim_of(stated.text, f"line {stated.line}") if stated else None


def _zone_of(names: Sequence[str], stated: StatedZone | None, options: ImportOptions) -> tuple[Zone, str]:
    """Return the zone for local times, and where it comes from: a column name, a line of the file, or --timezone."""
    for name in names:
        # A name such as `UTC+99` names no zone.
        with suppress(ValueError):
            if match := _ZONE_IN_NAME.search(name):
                zone = parse_zone(match[1].replace(" ", ""))
                # An offset may be only that of the day of the export. Times in plain UTC are no local ones.
                if options.zone is UTC_ZONE or zone is UTC_ZONE:
                    return zone, f"column {name}"
            if (match := PLACE.search(name)) and options.zone is UTC_ZONE:
                return parse_zone(match[0]), f"column {name}"
    if stated and options.zone is UTC_ZONE:
        if stated.zone is None:
            raise FileRefused(
                f"line {stated.line} states the time zone {quoted(stated.text)}, which leaves a doubt",
                _NAME_ZONE,
            )
        return stated.zone, f"line {stated.line}"
    return options.zone, "--timezone"
