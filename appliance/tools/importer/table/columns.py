"""Finds the role of each column of a table: values, sensor names, row numbers or notes. Pure functions."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from appliance.names.from_tags import metric_name, switch_value
from appliance.tools.importer.numbers import COMMA, POINT, Kind, separator_in, value_shape
from appliance.tools.importer.refusal import (
    ON_OFF,
    SKIP_BAD,
    FileRefused,
    Remedy,
    Unreadable,
    column_label,
    listed,
    quoted,
)
from appliance.tools.importer.table.column_stats import (
    ColumnStats,
    Example,
    TableStats,
    differs_in_nearly_every_row,
)
from appliance.tools.importer.table.influx_columns import Role, roles_of_version_1, roles_of_version_2
from appliance.tools.importer.table.layout import Layout, TableForm
from appliance.tools.importer.table.options import EXPORTED_COLUMNS, ImportOptions, column_indexes
from appliance.tools.importer.table.time_plan import TimePlan, may_be_epoch
from appliance.tools.importer.table.unit_columns import UNIT_NAMES, UnitColumn, find_unit_columns
from appliance.tools.importer.table.written_times import time_shape
from appliance.tools.importer.unit_suffixes import UnitSuffix, find_unit_suffix
from appliance.tools.importer.units_of_measure import split_units, without_square_brackets
from appliance.util.spreadsheet_text import from_spreadsheet

_SENSOR_NAMES_TEXT: Final = """
    entity_id entity sensor sensor_id sensor_name sensorname series device device_id device_name devicename
    host hostname item station station_id station_name location room name node node_id mac thing
"""
SENSOR_NAMES: Final = frozenset(_SENSOR_NAMES_TEXT.split())
"""Names of columns that hold the sensor of each row."""

FEW_SENSORS_MAX: Final = 9
"""So few rows may well be one reading of each numbered sensor. A few needless series do less harm than merged ones."""

_METRIC_NAMES_TEXT: Final = """
    metric measurement quantity parameter property variable attribute field
"""
METRIC_NAMES: Final = frozenset(_METRIC_NAMES_TEXT.split())
"""Names of columns that hold the metric of each row."""

ROW_NUMBERS: Final = frozenset(
    ("", "#", "id", "entry_id", "table", "index", "no", "no.", "nr", "nr.", "row", "record")
)
"""Names of columns that number the rows."""

AGGREGATION: Final = "aggregation"
"""The column in which `raftberry query --aggregate` prints the aggregate. A mean belongs to another series than the
readings."""

KEY_NAMES: Final = SENSOR_NAMES | METRIC_NAMES | UNIT_NAMES | {AGGREGATION}

HISTORY_COLUMNS: Final = ("entity_id", "state", "last_changed")
"""The first columns of the history that Home Assistant offers for download."""

DWD_TIMES: Final = frozenset(("mess_datum", "mess_datum_beginn", "mess_datum_ende", "mess_datum_woz"))
DWD_GAP: Final = -999.0
"""The number with which the German weather service marks a missing reading."""


class Naming(Enum):
    """How the rows of a table name their series."""

    EXPORTED = auto()
    """The columns `sensor` and `metric` hold the exact names. This is an export of this product."""

    WIDE = auto()
    """The header holds the exact names of the series of each column. This is an export of this product."""

    COLUMNS = auto()
    """Columns name the sensors and metrics, if there are such columns."""

    INFLUX_1 = auto()
    """The column `name`, and the column `tags` or one column per tag."""

    INFLUX_2 = auto()
    """The columns `_measurement` and `_field`, and one column per tag."""


class Holds(Enum):
    """The kinds of readings in a column."""

    NUMBERS = auto()
    TEXT = auto()
    BOTH = auto()
    """A cell that is no number is text."""


class ValueColumn(Struct, frozen=True):
    """A column of readings. `name` is its header without the unit."""

    column_index: int
    name: str
    unit: str
    sensor: str = ""
    """The sensor that the header names for this column, if it does."""

    is_boolean: bool = False
    holds: Holds = Holds.NUMBERS
    suffix: UnitSuffix | None = None
    """The unknown unit after each of its numbers, if they have one."""

    is_optional: bool = False
    """Whether it has a suffix, and stands beside other readings. It is then left out rather than refused."""


class ColumnPlan(Struct, frozen=True):
    """The role of each column."""

    naming: Naming
    keys: tuple[int, ...]
    """Columns whose cells decide to which series a row belongs."""

    key_names: tuple[str, ...]
    values: tuple[ValueColumn, ...]
    left_out: tuple[int, ...]
    decimal: str
    gap_number: float | None = None
    """The number that stands for a missing reading."""

    unit_columns: tuple[UnitColumn, ...] = ()
    reasons: tuple[str, ...] = ()
    """Why each column in `left_out` is not read. Empty if an option says so."""

    doubtful_names: tuple[int, ...] = ()
    """Columns with a name like `Sensor` that name no series, because their numbers differ in nearly every row."""


def plan_columns(layout: Layout, table: TableStats, times: TimePlan, options: ImportOptions) -> ColumnPlan:
    """Decide which columns hold values, series names or units, and which decimal separator applies.

    Raises FileRefused if no column holds numbers, or if they are ambiguous. Only the tables of InfluxDB and Home
    Assistant give text. An InfluxDB table of which nothing is read gets a plan without values.
    """
    names = layout.names
    folded = [name.casefold() for name in names]
    ignored = _named_columns(folded, options.left_out)
    sensors = _named_columns(folded, options.sensor_columns)
    naming = _naming(layout, folded, options)
    free = [index for index in range(len(names)) if index not in times.columns and index not in ignored]
    units: tuple[UnitColumn, ...] = ()
    varied: set[int] = set()
    if naming in (Naming.INFLUX_1, Naming.INFLUX_2):
        roles = (roles_of_version_1 if naming is Naming.INFLUX_1 else roles_of_version_2)(layout, table)
        keys = {index for index in free if index in sensors or roles[index] is Role.KEY}
        values = _fields(names, table, roles, [index for index in free if index not in keys], options)
    else:
        keys = {index for index in free if index in sensors or _is_key(folded[index], table.columns[index])}
        if naming is Naming.COLUMNS:
            varied = _varied_numbers(folded, table, times, keys - sensors)
        # --metric names the one column of readings, which is another.
        excluded = keys if options.metric else keys - varied
        others = [index for index in free if index not in excluded]
        keys -= varied
        if _is_history(layout) and 1 in others:
            values = _history_columns(layout, table, others, options)
        else:
            values = _value_columns(layout, _value_indexes(layout, table, others, options))
        if layout.form is not TableForm.PLAIN:
            readings = {column.column_index: "" if column.unit else column.name for column in values}
            other_keys = KEY_NAMES - UNIT_NAMES
            unread = [index for index in free if index not in readings and folded[index] not in other_keys]
            units = find_unit_columns({index: names[index] for index in unread}, readings, table.columns)
            keys -= {column.column_index for column in units} - sensors
        if naming is Naming.COLUMNS and not _is_history(layout):
            taken = {column.column_index for column in values} | {column.column_index for column in units}
            rest = [index for index in others if index not in taken and folded[index] not in ROW_NUMBERS]
            values += _suffixed_columns(layout, table, rest, values, options)
    if not values and layout.form is not TableForm.INFLUX:
        _refuse_without_values(names, table, times, keys | {column.column_index for column in units})
    if options.metric and len(values) > 1:
        columns = listed(quoted(names[column.column_index]) for column in values)
        raise FileRefused(
            f"the columns {columns} hold numbers, and --metric names one",
            Remedy("the same as without --metric", metric=""),
            Remedy(left_out=tuple(names[column.column_index] for column in values[1:])),
        )
    used = {
        *times.columns,
        *keys,
        *(column.column_index for column in values),
        *(column.column_index for column in units),
    }
    left_out = tuple(index for index in range(len(names)) if index not in used)
    key_names = names if naming in (Naming.INFLUX_1, Naming.INFLUX_2) else folded
    # InfluxDB's own columns need no reason.
    reasons = tuple(
        ""
        if index in ignored or layout.form is TableForm.INFLUX
        else _why_not_read(folded[index], table, index)
        for index in left_out
    )
    return ColumnPlan(
        naming,
        tuple(sorted(keys)),
        tuple(key_names[index] for index in sorted(keys)),
        values,
        left_out,
        _decimal_of_values(layout, table, values, options),
        DWD_GAP if DWD_TIMES.intersection(folded) else None,
        units,
        reasons,
        tuple(index for index in sorted(varied) if folded[index] in SENSOR_NAMES),
    )


def _is_history(layout: Layout) -> bool:
    """Return whether the header is that of Home Assistant's history."""
    return layout.names[: len(HISTORY_COLUMNS)] == HISTORY_COLUMNS


def declared_columns(layout: Layout, options: ImportOptions) -> set[int]:
    """Return the columns whose role the format, the header or an option declares, even if they look like times."""
    names = layout.names
    folded = [name.casefold() for name in names]
    names_its_series = bool(layout.sensors) or _naming(layout, folded, options) is not Naming.COLUMNS
    if names_its_series or _is_history(layout) or options.takes_plain_form(names):
        return set(range(len(names)))
    keys = {index for index, name in enumerate(folded) if name in KEY_NAMES}
    return keys | _named_columns(folded, options.sensor_columns)


def split_columns(
    whole: ColumnPlan, number_of: Mapping[int, int], time_indexes: set[int]
) -> list[ColumnPlan]:
    """Return a plan for each channel. `number_of` has the channel of each column that is not in channel 0."""
    numbers = range(max(number_of.values()) + 1)
    values: list[list[ValueColumn]] = [[] for _ in numbers]
    reasons: list[dict[int, str]] = [{} for _ in numbers]
    units: list[list[UnitColumn]] = [[] for _ in numbers]
    for value in whole.values:
        if value.column_index not in time_indexes:
            values[number_of.get(value.column_index, 0)].append(value)
    for index, reason in zip(whole.left_out, whole.reasons, strict=True):
        if index not in time_indexes:
            reasons[number_of.get(index, 0)][index] = reason
    for unit in whole.unit_columns:
        for number in {number_of.get(index, 0) for index in unit.readings}:
            units[number].append(unit)
    return [
        replace(
            whole,
            values=tuple(values[number]),
            left_out=tuple(reasons[number]),
            reasons=tuple(reasons[number].values()),
            unit_columns=tuple(units[number]),
        )
        for number in numbers
    ]


def check_named_columns(names: Sequence[str], options: ImportOptions) -> None:
    """Raise FileRefused if --leave-out or --sensor-column names a column that does not exist."""
    folded = column_indexes(names)
    for option, wanted in (("--leave-out", options.left_out), ("--sensor-column", options.sensor_columns)):
        for name in wanted:
            if name.casefold() not in folded:
                raise FileRefused(f"there is no column {quoted(name)} for {option}")


def plan_wide_columns(
    names: Sequence[str], sensors: Sequence[str], table: TableStats, options: ImportOptions
) -> ColumnPlan:
    """Return the role of each column of a wide export.

    Its header names the sensor and the metric of each column after the time.
    """
    if options.sensor_columns:
        raise FileRefused("its first row names the sensors: omit --sensor-column")
    left_out = tuple(index for index in range(1, len(names)) if options.leaves_out(names[index], index))
    indexes = [index for index in range(1, len(names)) if not options.leaves_out(names[index], index)]
    if not indexes:
        raise FileRefused("--leave-out names all its columns")
    values = tuple(
        ValueColumn(index, from_spreadsheet(names[index]), "", from_spreadsheet(sensors[index]))
        for index in indexes
    )
    decimal = _decimal([table.columns[index] for index in indexes], options)
    return ColumnPlan(Naming.WIDE, (), (), values, left_out, decimal)


def _why_not_read(name: str, table: TableStats, index: int) -> str:
    """Return a short reason, for the summary, why a column is skipped: text, times, row numbers or empty."""
    stats = table.columns[index]
    if texts := stats.shapes_of_kind(Kind.TEXT):
        is_times = all(map(time_shape, texts))
        return "times" if is_times else f"text such as {quoted(next(iter(texts.values())).cell)}"
    if not stats.shapes_of_kind(Kind.NUMBER):
        return "empty"
    if name in ROW_NUMBERS:
        return "row numbers" if name else "no name"
    return "times" if may_be_epoch(stats, now_unix_nano=table.now_unix_nano) else ""


def _named_columns(folded: Sequence[str], names: Sequence[str]) -> set[int]:
    """Return the indexes of the named columns in the case-folded header `folded`."""
    indexes = column_indexes(folded) if names else {}
    return {indexes[name.casefold()] for name in names if name.casefold() in indexes}


def _naming(layout: Layout, folded: Sequence[str], options: ImportOptions) -> Naming:
    if layout.names == EXPORTED_COLUMNS:
        return Naming.EXPORTED
    if options.takes_plain_form(layout.names):
        return Naming.COLUMNS
    if "_measurement" in layout.names or "_field" in layout.names:
        return Naming.INFLUX_2
    if layout.form is TableForm.INFLUX or ("name" in folded and "tags" in folded):
        return Naming.INFLUX_1
    return Naming.COLUMNS


def _is_key(name: str, stats: ColumnStats) -> bool:
    """Return whether a column identifies the series of a row: it has a name such as `sensor`, and is not empty."""
    return name in KEY_NAMES and any(stats.shapes)


def _varied_numbers(names: Sequence[str], table: TableStats, times: TimePlan, keys: set[int]) -> set[int]:
    """Return those of the columns `keys` whose numbers would make a series of nearly each row.

    That is right only for a table with a single time, such as the latest readings of many stations, and for one with
    a row for each sensor: of a few, or of so many that one series could not hold their times.
    """
    if all(len(table.columns[index].cells) == 1 for index in times.columns):
        return set()
    varied = set()
    for index in keys:
        stats = table.columns[index]
        may_list_sensors = names[index] in SENSOR_NAMES and (
            stats.counted_rows <= FEW_SENSORS_MAX or _share_times(stats.counted_rows, table, times)
        )
        if stats.has_varied_numbers and not may_list_sensors:
            varied.add(index)
    return varied


def _share_times(row_count: int, table: TableStats, times: TimePlan) -> bool:
    """Return whether it is certain that many of `row_count` rows have the time of another."""
    columns = [table.columns[index] for index in times.columns]
    if not all(stats.counts_cells for stats in columns):
        return False
    # The date and the time of day may each have a column.
    time_count_max = math.prod(len(stats.cells) for stats in columns)
    return not differs_in_nearly_every_row(time_count_max, row_count)


def _fields(
    names: Sequence[str],
    table: TableStats,
    roles: Sequence[Role],
    indexes: Sequence[int],
    options: ImportOptions,
) -> tuple[ValueColumn, ...]:
    """Return the value columns among the field columns of an InfluxDB CSV, with their names unchanged."""

    def holds(index: int) -> Holds | None:
        if roles[index] is Role.TEXT:
            shapes = table.columns[index].shapes
            if options.takes_switches and any(switch_value(shape) is not None for shape in shapes):
                return Holds.BOTH
            # --metric names the one field of numbers.
            return None if options.metric else Holds.TEXT
        if roles[index] is Role.ANY:
            return Holds.BOTH
        if roles[index] is Role.MIXED and not options.skips_bad_cells and not options.takes_switches:
            example = next(iter(table.columns[index].shapes_of_kind(Kind.TEXT).values()))
            name = quoted(names[index])
            raise Unreadable(
                f"line {example.line}, column {name}: {quoted(example.cell)} is not a number, and other cells are",
                Remedy("if it is a tag", is_last_resort=True, sensor_columns=(names[index],)),
                Remedy("if it is text", is_last_resort=True, left_out=(names[index],)),
                SKIP_BAD,
            )
        return Holds.NUMBERS if roles[index] in (Role.NUMBER, Role.BOOLEAN, Role.MIXED) else None

    return tuple(
        ValueColumn(
            index,
            names[index],
            "",
            is_boolean=roles[index] is Role.BOOLEAN or names[index] == "_value",
            holds=kinds,
        )
        for index in indexes
        if (kinds := holds(index))
    )


def _history_columns(
    layout: Layout, table: TableStats, indexes: Sequence[int], options: ImportOptions
) -> tuple[ValueColumn, ...]:
    """Return the value columns of Home Assistant's history CSV: the state, and numeric attributes."""
    state, *attributes = indexes
    numbers = _value_columns(layout, _value_indexes(layout, table, attributes, options))
    if options.metric and numbers and not table.columns[state].shapes_of_kind(Kind.NUMBER):
        return numbers
    return ValueColumn(state, layout.names[state], "", holds=Holds.BOTH), *numbers


def _value_indexes(
    layout: Layout, table: TableStats, indexes: Sequence[int], options: ImportOptions
) -> list[int]:
    """Filter column indexes down to the columns that hold readings."""
    names = layout.names
    if options.takes_plain_form(names):
        indexes = [index for index in indexes if names[index].casefold() == "value"][:1]
        if layout.form is TableForm.PLAIN and not any(
            table.columns[index].shapes_of_kind(Kind.TEXT) for index in indexes
        ):
            return indexes
    return [index for index in indexes if _is_value(names[index], table, index, options)]


def _is_value(name: str, table: TableStats, index: int, options: ImportOptions) -> bool:
    """Return whether a column holds readings. Raise FileRefused if only some of its cells are numbers."""
    stats = table.columns[index]
    if name.casefold() in ROW_NUMBERS or may_be_epoch(stats, now_unix_nano=table.now_unix_nano):
        return False
    numbers = stats.shapes_of_kind(Kind.NUMBER)
    texts = stats.shapes_of_kind(Kind.TEXT)
    if options.takes_switches:
        switches = {shape for shape in texts if switch_value(shape) is not None}
        numbers |= {shape: texts[shape] for shape in switches}
        texts = {shape: example for shape, example in texts.items() if shape not in switches}
    if numbers and texts and not options.skips_bad_cells:
        example = next(iter(texts.values()))
        as_notes = Remedy("only if that column holds no readings", is_last_resort=True, left_out=(name,))
        raise _not_a_number(name, example, SKIP_BAD, *([as_notes] if len(texts) > len(numbers) else []))
    return bool(numbers)


def _not_a_number(name: str, example: Example, *remedies: Remedy) -> Unreadable:
    switches = [] if switch_value(example.cell) is None else [ON_OFF]
    text = f"line {example.line}, {column_label(name)}: {quoted(example.cell)} is not a number"
    return Unreadable(text, *switches, *remedies)


def _refuse_without_values(names: Sequence[str], table: TableStats, times: TimePlan, keys: set[int]) -> None:
    for index, stats in enumerate(table.columns):
        texts = stats.shapes_of_kind(Kind.TEXT)
        if index in times.columns or index in keys or not texts:
            continue
        # This is no Unreadable: without a cut-off last line, the column would have no numbers either.
        refusal = _not_a_number(names[index], next(iter(texts.values())))
        raise FileRefused(str(refusal), *refusal.remedies)
    raise FileRefused(f"no column holds numbers beside the time; the columns are {listed(names)}")


def _value_columns(layout: Layout, indexes: Sequence[int]) -> tuple[ValueColumn, ...]:
    """Describe numeric columns by a unique metric name and a unit, both taken from the header."""
    if not layout.header_line and len(indexes) == 1:
        return (ValueColumn(indexes[0], "value", ""),)
    whole = {index: from_spreadsheet(layout.names[index]) for index in indexes}
    split = dict(zip(whole, split_units(list(whole.values())), strict=True))
    short = Counter(name for name, _ in split.values())
    columns: list[ValueColumn] = []
    numbers: Counter[str] = Counter()
    taken: set[str] = set()
    for index, (name, unit) in split.items():
        # Only the unit distinguishes "Temperature (°C)" from "Temperature (°F)".
        wanted = without_square_brackets(whole[index] if short[name] > 1 else name)
        unique = wanted
        while unique in taken:
            numbers[wanted] += 1
            unique = f"{wanted} {numbers[wanted] + 1}"
        taken.add(unique)
        columns.append(ValueColumn(index, unique, unit))
    return tuple(columns)


def _suffixed_columns(
    layout: Layout,
    table: TableStats,
    indexes: Sequence[int],
    values: Sequence[ValueColumn],
    options: ImportOptions,
) -> tuple[ValueColumn, ...]:
    """Return the columns whose numbers end in an unknown unit. They change nothing about the other `values`."""
    if values and (options.skips_optional_columns or options.metric or options.is_integer):
        return ()
    if options.takes_plain_form(layout.names):
        indexes = [index for index in indexes if layout.names[index].casefold() == "value"][:1]
    decimal = _decimal_of_values(layout, table, values, options)
    suffixes = {
        index: suffix
        for index in indexes
        if not (stats := table.columns[index]).is_text
        and (suffix := find_unit_suffix(stats.shapes, decimal, is_decimal_given=bool(options.decimal)))
    }
    taken = {metric_name(column.name) for column in values}
    found = []
    for column in _value_columns(layout, [*(column.column_index for column in values), *suffixes]):
        if suffix := suffixes.get(column.column_index):
            name = column.name if metric_name(column.name) not in taken else f"{column.name} ({suffix.unit})"
            unit = column.unit or suffix.unit
            found.append(replace(column, name=name, unit=unit, suffix=suffix, is_optional=bool(values)))
    return tuple(found)


def _decimal_of_values(
    layout: Layout, table: TableStats, values: Sequence[ValueColumn], options: ImportOptions
) -> str:
    """Choose the decimal separator, POINT or COMMA, of the value columns.

    The programs that mix numbers and text write commas between columns, and decimal points. In their files a cell such
    as `1,5` is text, unless all cells agree on a decimal comma.
    """
    columns = [
        table.columns[column.column_index]
        for column in values
        if column.holds is not Holds.TEXT and not column.suffix
    ]
    if options.decimal or layout.separator != "," or not any(column.holds is Holds.BOTH for column in values):
        return _decimal(columns, options)
    shapes = [shape for stats in columns for shape in stats.shapes_of_kind(Kind.NUMBER)]
    has_point = any("." in shape and "," not in shape for shape in shapes)
    found = {decimal for stats in columns for decimal in stats.decimals}
    return COMMA if found == {COMMA} and not has_point else POINT


def _decimal(columns: Sequence[ColumnStats], options: ImportOptions) -> str:
    """Choose the file's decimal separator, POINT or COMMA, from --decimal or any unambiguous cell.

    Raises FileRefused if cells contradict each other, or if only ambiguous ones such as `1,013` have a comma.
    """
    if options.decimal:
        return options.decimal
    found: dict[str, Example] = {}
    for stats in columns:
        found = {**stats.decimals, **found}
    if len(found) == 2:
        point = found[POINT]
        comma = found[COMMA]
        raise FileRefused(
            f"{quoted(point.cell)} in line {point.line} has a decimal point, {quoted(comma.cell)} in line {comma.line} "
            "a decimal comma",
            *(Remedy(decimal=separator) for separator in (COMMA, POINT)),
        )
    if found:
        return next(iter(found))
    for stats in columns:
        for shape, example in stats.shapes_of_kind(Kind.NUMBER).items():
            if separator_in(shape) == "," and len(value_shape(shape).decimals) == 2:
                plain = example.cell.replace(",", "")
                raise FileRefused(
                    f"line {example.line}: {quoted(example.cell)} can be {example.cell.replace(',', '.')} or {plain}",
                    Remedy(f"reads it as {example.cell.replace(',', '.')}", decimal=COMMA),
                    Remedy(f"reads it as {plain}", decimal=POINT),
                )
    return POINT
