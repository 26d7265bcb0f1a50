"""Decides which column of a table holds the times, and in which format. One decision applies to all rows."""

from __future__ import annotations

import re
from calendar import month_name
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

from appliance.importing.facts import ColumnFacts, Example, TableFacts
from appliance.importing.layout import names_time
from appliance.importing.number_times import NUMBER_SHAPE, WALL_UNITS, choose_unit
from appliance.importing.options import ImportOptions
from appliance.importing.refusal import FileRefused, quoted
from appliance.importing.written_times import is_clock, is_date, time_shape
from appliance.importing.zones import UTC_ZONE, Zone, parse_zone

_NO_READINGS_TEXT: Final = """
    total totals sum average avg mean min max minimum maximum std count summe gesamt durchschnitt mittel
    mittelwert moyenne somme media promedio totale totaal gemiddelde
"""
NO_READINGS: Final = frozenset(_NO_READINGS_TEXT.split())
"""Words that stand in the time column of rows without readings."""

_ZONE_IN_NAME: Final = re.compile(
    r"(?:^|[^a-z])((?:UTC|GMT)(?:\s?[-+]\d{1,2}(?::?\d{2})?)?)(?![a-z])", re.IGNORECASE
)

_EXACT_NAMES: Final = ("_time", "timestamp", "time")
"""Names that decide between several columns of times: the column with such a name holds the time of the reading."""


@dataclass(frozen=True, slots=True)
class TimePlan:
    """How to read the time of each row. `columns` holds one column, or those of the date and the time of day."""

    columns: tuple[int, ...]
    unit: str = ""
    """The unit of times that are numbers, one of number_times.UNITS. Empty for times with dashes, dots or slashes."""

    is_day_first: bool = True
    zone: Zone = UTC_ZONE
    """The zone of times that name none."""

    zone_source: str = ""
    """The source of the zone: a column name or `--timezone`. Empty if each time names its zone or counts from
    1970."""


def is_no_reading(cell: str) -> bool:
    """Return whether this cell in the time column marks a row without a reading."""
    return not cell or cell.startswith("#") or cell.lower().rstrip(":") in NO_READINGS


def find_time_columns(names: Sequence[str], table: TableFacts, options: ImportOptions) -> tuple[int, ...]:
    """Return the column of the times, or the columns of the date and the time of day."""
    if options.time_column:
        return _chosen(names, options.time_column)
    return _chosen(names, "timestamp") if options.takes_plain_form(names) else _found(names, table.columns)


def plan_times(
    names: Sequence[str], table: TableFacts, places: tuple[int, ...], options: ImportOptions
) -> TimePlan:
    """Return how to read the times in these columns. Raise FileRefused if there is no way, or more than one."""
    facts = table.columns[places[0]]
    others = [shape for shape in time_cells(facts) if not _is_written(shape)]
    unit = ""
    if others and all(NUMBER_SHAPE.fullmatch(shape) for shape in time_cells(facts)):
        unit = options.time_unit or choose_unit(facts.numbers, now_unix_nano=table.now_unix_nano)
    elif others and not options.skips_bad_cells:
        _refuse_cell(facts.shapes[others[0]], names[places[0]])
    zone, source = _zone_of([names[place] for place in places], facts, unit, options)
    return TimePlan(
        places, unit, _is_day_first([table.columns[place] for place in places], options), zone, source
    )


def time_cells(facts: ColumnFacts) -> list[str]:
    """Return the shapes in a time column, without those of rows that hold no reading."""
    return [shape for shape in facts.shapes if not is_no_reading(shape)]


def may_be_epoch(facts: ColumnFacts, *, now_unix_nano: int) -> bool:
    """Return whether all numbers of a column can be times since 1970 in some unit."""
    if not facts.numbers.lowest:
        return False
    try:
        choose_unit(facts.numbers, now_unix_nano=now_unix_nano)
    except FileRefused:
        return False
    return True


def _is_written(shape: str) -> bool:
    return time_shape(shape) is not None or is_clock(shape)


def _chosen(names: Sequence[str], name: str) -> tuple[int, ...]:
    """Return the columns that --time names: one, or two joined by a plus."""
    folded = [one.casefold() for one in names]
    if name.strip().casefold() in folded:
        return (folded.index(name.strip().casefold()),)
    parts = [part.strip().casefold() for part in name.split("+")]
    if len(parts) == 2 and all(part in folded for part in parts):
        return tuple(folded.index(part) for part in parts)
    raise FileRefused(f"there is no column {quoted(name)} for --time; the columns are {', '.join(names)}")


def _found(names: Sequence[str], columns: Sequence[ColumnFacts]) -> tuple[int, ...]:
    """Return the column in which every cell is a time, or adjacent columns of the date and the time of day."""
    joined = _date_and_clock(columns)
    used = {place for pair in joined for place in pair}
    whole = [
        (place,)
        for place, facts in enumerate(columns)
        if place not in used and not facts.is_text and any(time_shape(shape) for shape in time_cells(facts))
    ]
    candidates: list[tuple[int, ...]] = [*joined, *whole]
    good = [one for one in candidates if all(_is_good(columns[place]) for place in one)]
    if not candidates:
        good = [
            (place,)
            for place, facts in enumerate(columns)
            if facts.numbers.lowest and all(NUMBER_SHAPE.fullmatch(shape) for shape in time_cells(facts))
        ]
    return _preferred(names, good or candidates)


def _is_good(facts: ColumnFacts) -> bool:
    return all(_is_written(shape) for shape in time_cells(facts))


def _date_and_clock(columns: Sequence[ColumnFacts]) -> list[tuple[int, ...]]:
    """Return pairs of adjacent columns, of which one holds only dates and the other only times of day."""

    def has_only(place: int, form: Callable[[str], bool]) -> bool:
        shapes = time_cells(columns[place])
        return bool(shapes) and all(form(shape) for shape in shapes)

    return [
        pair
        for left in range(len(columns) - 1)
        for pair in ((left, left + 1), (left + 1, left))
        if has_only(pair[0], is_date) and has_only(pair[1], is_clock)
    ]


def _preferred(names: Sequence[str], candidates: list[tuple[int, ...]]) -> tuple[int, ...]:
    """Return the only candidate, or the one whose name decides. Raise FileRefused if none does."""
    if not candidates:
        raise FileRefused(
            f"no column holds times that can be read; the columns are {', '.join(filter(None, names))}. "
            "Times are like 2026-01-31 12:00:00 or 31.01.2026 12:00; --time names their column"
        )
    if len(candidates) == 1:
        return candidates[0]
    for exact in _EXACT_NAMES:
        called = [one for one in candidates if names[one[0]].casefold() == exact]
        if len(called) == 1:
            return called[0]
    named = [one for one in candidates if any(names_time(names[place]) for place in one)]
    if len(named) == 1:
        return named[0]
    choices = [" + ".join(names[place] for place in one) for one in candidates]
    raise FileRefused(
        f"{' and '.join(map(quoted, choices))} are times: name the readings' own with --time NAME"
    )


def _refuse_cell(example: Example, name: str) -> None:
    raise FileRefused(
        f"line {example.line}, column {name or 'of times'}: {quoted(example.cell)} is not a time like "
        "2026-01-31 12:00:00; --skip-bad leaves such rows out"
    )


def _zone_of(names: Sequence[str], facts: ColumnFacts, unit: str, options: ImportOptions) -> tuple[Zone, str]:
    """Return the zone of times that name none, and the source of this zone."""
    if unit and unit not in WALL_UNITS:
        return UTC_ZONE, ""
    shapes = [found for shape in time_cells(facts) if (found := time_shape(shape))]
    if shapes and all(shape.has_zone for shape in shapes):
        return UTC_ZONE, ""
    for name in names:
        if match := _ZONE_IN_NAME.search(name):
            return parse_zone(match[1].replace(" ", "")), f"column {name}"
    return options.zone, "--timezone"


def _is_day_first(columns: Sequence[ColumnFacts], options: ImportOptions) -> bool:
    """Return whether dates have the day before the month.

    It matters only for dates that do not begin with the year.
    """
    examples = [
        example
        for facts in columns
        for shape, example in facts.shapes.items()
        if (found := time_shape(shape)) and found.is_day_or_month_first
    ]
    if not examples:
        return True
    if options.dates:
        return options.dates == "dmy"
    first = next((facts.first_above_12 for facts in columns if facts.first_above_12), None)
    second = next((facts.second_above_12 for facts in columns if facts.second_above_12), None)
    if first and second:
        raise FileRefused(
            f"{quoted(first.cell)} in line {first.line} begins with a day, {quoted(second.cell)} in line {second.line} "
            "with a month: --dates dmy|mdy and --skip-bad read one of both"
        )
    if first is None and second is None:
        raise FileRefused(f"line {examples[0].line}: {_two_dates(examples[0].cell)} --dates dmy|mdy")
    return first is not None


def _two_dates(cell: str) -> str:
    """Return a question with both meanings of a date: `03/04/2026: 3 April or 4 March?`."""
    numbers = re.findall(r"\d+", cell)
    first = int(numbers[0])
    second = int(numbers[1])
    if not (1 <= first <= 12 and 1 <= second <= 12):
        return f"{quoted(cell)}: day or month first?"
    return f"{quoted(cell)}: {first} {month_name[second]} or {second} {month_name[first]}?"
