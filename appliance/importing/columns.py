"""Finds the role of each column of a table: values, sensor names, row numbers or notes. Pure functions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from itertools import count
from typing import Final

from appliance.importing.facts import ColumnFacts, Example, TableFacts
from appliance.importing.numbers import COMMA, POINT, Kind, separator_in, value_shape
from appliance.importing.options import ImportOptions
from appliance.importing.refusal import FileRefused, quoted
from appliance.importing.time_plan import TimePlan, may_be_epoch
from appliance.importing.units_of_measure import split_unit
from appliance.series_names import switch_value
from appliance.spreadsheet_text import from_spreadsheet

_SENSOR_NAMES_TEXT: Final = """
    entity_id entity sensor sensor_id sensor_name sensorname series device device_id device_name devicename
    host hostname item station station_id station_name location room name node node_id mac thing
"""
SENSOR_NAMES: Final = frozenset(_SENSOR_NAMES_TEXT.split())
"""Names of columns that hold the sensor of each row."""

_METRIC_NAMES_TEXT: Final = """
    metric measurement quantity parameter property variable attribute field
"""
METRIC_NAMES: Final = frozenset(_METRIC_NAMES_TEXT.split())
"""Names of columns that hold the metric of each row."""

UNIT_NAMES: Final = frozenset(("unit", "units", "unit_of_measurement"))

ROW_NUMBERS: Final = frozenset(
    ("", "#", "id", "entry_id", "table", "index", "no", "no.", "nr", "nr.", "row", "record")
)
"""Names of columns that number the rows."""

AGGREGATION: Final = "aggregation"
"""The column in which `raftberry query --aggregate` prints the aggregate. A mean belongs to another series than the
readings."""

EXPORTED_COLUMNS: Final = ("time", "sensor", "metric", "value")
"""The columns of an export of many series, of `raftberry query`, and of a download from the web port."""


class Naming(Enum):
    """How the rows of a table name their series."""

    EXPORTED = auto()
    """The columns `sensor` and `metric` hold the exact names. This is an export of this product."""

    WIDE = auto()
    """The header holds the exact names of the series of each column. This is an export of this product."""

    COLUMNS = auto()
    """Columns name the sensors and metrics, if there are such columns."""

    INFLUX_1 = auto()
    """The columns `name` and `tags`, as the shell `influx` prints them."""

    INFLUX_2 = auto()
    """The columns `_measurement` and `_field`, and one column per tag."""


@dataclass(frozen=True, slots=True)
class ValueColumn:
    """A column of numbers. `name` is its header without the unit."""

    place: int
    name: str
    unit: str
    sensor: str = ""
    """The sensor that the header names for this column, if it does."""


@dataclass(frozen=True, slots=True)
class ColumnPlan:
    """The role of each column."""

    naming: Naming
    keys: tuple[int, ...]
    """Columns whose cells decide to which series a row belongs."""

    key_names: tuple[str, ...]
    values: tuple[ValueColumn, ...]
    left_out: tuple[int, ...]
    decimal: str


def plan_columns(
    names: Sequence[str], table: TableFacts, times: TimePlan, options: ImportOptions
) -> ColumnPlan:
    """Return the role of each column. Raise FileRefused if none holds numbers, or if they can be read in two ways."""
    folded = [name.casefold() for name in names]
    ignored = _named_columns(folded, options.left_out, "--leave-out")
    sensors = _named_columns(folded, options.sensor_columns, "--sensor-column")
    naming = Naming.EXPORTED if tuple(names) == EXPORTED_COLUMNS else _naming(folded)
    free = [place for place in range(len(names)) if place not in times.columns and place not in ignored]
    keys = [
        place for place in free if place in sensors or _is_key(folded[place], naming, table.columns[place])
    ]
    values = [place for place in free if place not in keys and _is_value(names[place], table, place, options)]
    if options.takes_plain_form(names):
        values = [place for place in values if folded[place] == "value"]
    if not values:
        _refuse_without_values(names, table, times, keys)
    if options.metric and len(values) > 1:
        columns = ", ".join(quoted(names[place]) for place in values)
        raise FileRefused(
            f"the columns {columns} hold numbers, and --metric names one: leave it out, or the others with --leave-out"
        )
    left_out = tuple(
        place
        for place in range(len(names))
        if place not in times.columns and place not in keys and place not in values
    )
    return ColumnPlan(
        naming,
        tuple(keys),
        tuple(folded[place] for place in keys),
        _value_columns(names, values),
        left_out,
        _decimal([table.columns[place] for place in values], options),
    )


def plan_wide_columns(
    names: Sequence[str], sensors: Sequence[str], table: TableFacts, options: ImportOptions
) -> ColumnPlan:
    """Return the role of each column of a wide export.

    Its header names the sensor and the metric of each column after the time.
    """
    if options.sensor_columns:
        raise FileRefused("its first row names the sensors: leave out --sensor-column")
    folded = [name.casefold() for name in names]
    _named_columns(folded, options.left_out, "--leave-out")
    ignored = {name.casefold() for name in options.left_out}
    left_out = tuple(place for place in range(1, len(names)) if folded[place] in ignored)
    places = [place for place in range(1, len(names)) if place not in left_out]
    if not places:
        raise FileRefused("--leave-out names all its columns")
    values = tuple(
        ValueColumn(place, from_spreadsheet(names[place]), "", from_spreadsheet(sensors[place]))
        for place in places
    )
    decimal = _decimal([table.columns[place] for place in places], options)
    return ColumnPlan(Naming.WIDE, (), (), values, left_out, decimal)


def _named_columns(folded: Sequence[str], names: Sequence[str], option: str) -> set[int]:
    """Return the columns that an option names."""
    unknown = next((name for name in names if name.casefold() not in folded), None)
    if unknown is not None:
        raise FileRefused(f"there is no column {quoted(unknown)} for {option}")
    return {folded.index(name.casefold()) for name in names}


def _naming(folded: Sequence[str]) -> Naming:
    if "name" in folded and "tags" in folded:
        return Naming.INFLUX_1
    if "_measurement" in folded or "_field" in folded:
        return Naming.INFLUX_2
    return Naming.COLUMNS


def _is_key(name: str, naming: Naming, facts: ColumnFacts) -> bool:
    """Return whether the cells of a column decide to which series a row belongs."""
    if naming is Naming.INFLUX_1:
        return name in ("name", "tags")
    if naming is Naming.INFLUX_2:
        is_tag = not name.startswith("_") and name not in ("", "result", "table") and _has_text(facts)
        return is_tag or name in ("_measurement", "_field")
    is_known = name in SENSOR_NAMES or name in METRIC_NAMES or name in UNIT_NAMES or name == AGGREGATION
    return is_known and any(facts.shapes)


def _has_text(facts: ColumnFacts) -> bool:
    return facts.is_text or bool(facts.shapes_of_kind(Kind.TEXT))


def _is_value(name: str, table: TableFacts, place: int, options: ImportOptions) -> bool:
    """Return whether a column holds readings. Raise FileRefused if only some of its cells are numbers."""
    facts = table.columns[place]
    if name.casefold() in ROW_NUMBERS or may_be_epoch(facts, now_unix_nano=table.now_unix_nano):
        return False
    numbers = facts.shapes_of_kind(Kind.NUMBER)
    texts = facts.shapes_of_kind(Kind.TEXT)
    if options.takes_switches:
        switches = {shape for shape in texts if switch_value(shape) is not None}
        numbers |= {shape: texts[shape] for shape in switches}
        texts = {shape: example for shape, example in texts.items() if shape not in switches}
    if numbers and texts and not options.skips_bad_cells:
        example = next(iter(texts.values()))
        hint = "" if switch_value(example.cell) is None else "--on-off reads it as 1 or 0, "
        raise FileRefused(
            f"line {example.line}, column {name}: {quoted(example.cell)} is not a number; {hint}--skip-bad leaves such "
            f"cells out, --leave-out {quoted(name)} the column"
        )
    return bool(numbers)


def _refuse_without_values(
    names: Sequence[str], table: TableFacts, times: TimePlan, keys: Sequence[int]
) -> None:
    for place, facts in enumerate(table.columns):
        texts = facts.shapes_of_kind(Kind.TEXT)
        if place in times.columns or place in keys or not texts:
            continue
        example = next(iter(texts.values()))
        if switch_value(example.cell) is not None:
            raise FileRefused(
                f"line {example.line}, column {names[place]}: {quoted(example.cell)} is not a number; --on-off reads "
                "such words as 1 and 0"
            )
        raise FileRefused(
            f"line {example.line}, column {names[place]}: {quoted(example.cell)} is not a number"
        )
    raise FileRefused(f"no column holds numbers beside the time; the columns are {', '.join(names)}")


def _value_columns(names: Sequence[str], places: Sequence[int]) -> tuple[ValueColumn, ...]:
    """Return the columns of numbers, each with a different name."""
    split = {place: split_unit(from_spreadsheet(names[place])) for place in places}
    short = [name for name, _ in split.values()]
    columns: list[ValueColumn] = []
    taken: set[str] = set()
    for place, (name, unit) in split.items():
        # Only the unit distinguishes "Temperature (°C)" from "Temperature (°F)".
        wanted = from_spreadsheet(names[place]) if short.count(name) > 1 else name
        wanted = wanted or ("value" if len(places) == 1 else f"column {place + 1}")
        unique = next(one for one in _numbered(wanted) if one not in taken)
        taken.add(unique)
        columns.append(ValueColumn(place, unique, unit))
    return tuple(columns)


def _numbered(name: str) -> Iterator[str]:
    yield name
    for number in count(2):
        yield f"{name} {number}"


def _decimal(columns: Sequence[ColumnFacts], options: ImportOptions) -> str:
    """Return POINT or COMMA for the whole file. One cell that can be read in only one way decides."""
    if options.decimal:
        return options.decimal
    found: dict[str, Example] = {}
    for facts in columns:
        found = {**facts.decimals, **found}
    if len(found) == 2:
        point = found[POINT]
        comma = found[COMMA]
        raise FileRefused(
            f"{quoted(point.cell)} in line {point.line} has a decimal point, {quoted(comma.cell)} in line {comma.line} "
            "a decimal comma: --decimal comma|point, with --skip-bad for the others"
        )
    if found:
        return next(iter(found))
    for facts in columns:
        for shape, example in facts.shapes_of_kind(Kind.NUMBER).items():
            if separator_in(shape) == "," and len(value_shape(shape).decimals) == 2:
                plain = example.cell.replace(",", "")
                raise FileRefused(
                    f"line {example.line}: {quoted(example.cell)} can be {example.cell.replace(',', '.')} or {plain}: "
                    "--decimal comma|point"
                )
    return POINT
