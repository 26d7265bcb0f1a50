"""Refuses a table in which several sensors would share a series, and names the column that tells them apart."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct, field
from numpy.typing import NDArray

from appliance.names.from_tags import switch_value
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from appliance.tools.importer.cells import shapes_of
from appliance.tools.importer.numbers import GAPS
from appliance.tools.importer.refusal import FileRefused, Remedy, column_label, quoted
from appliance.tools.importer.table.blocks import Block
from appliance.tools.importer.table.column_stats import differs_in_nearly_every_row
from appliance.tools.importer.table.columns import ROW_NUMBERS
from appliance.tools.importer.table.layout import TableForm
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.survey import TablePlan
from appliance.tools.importer.table.written_times import is_clock, time_shape
from appliance.tools.importer.unit_suffixes import suffix_of
from appliance.util.shell import shell_word

SAMPLE_ROWS: Final = 1_000
"""The earlier rows that each block is compared with. It bounds memory."""

PLAIN_REPEATS_SHARE: Final = 0.4
"""In the plain form, the fraction of repeated times from which they count as a second sensor, not as corrections."""


_HASH_FACTOR: Final = 0x61C8_8646_80B5_83EB
"""An odd number, so that different times keep different hashes."""

_DEVICE: Final = (
    "dev|device|sensor|node|station|stations|meter|probe|logger|plug|inverter|channel|room|zone|ger[aä]e?te?"
    "|z[aä]e?hler"
)
_MAY_NAME_DEVICES: Final = re.compile(
    rf"{_DEVICE}|wechselrichter|(?:modbus|slave)?(?:addr|address|adresse|id)|slave"
)
"""Names of columns that hold either the numbers of devices or their readings."""

_NAMES_DEVICES: Final = re.compile(
    rf"(?:{_DEVICE})"
    r"(?:row)?(?:id|idx|no|nr|num|number|nummer|name|serial|serialnumber|address|mac|eui)"
    r"|serialno|serialnumber|seriennummer|macaddress|ean|eancode|mprn|stn|topic"
    r"|id|idx|channel|kanal|serial|model"
)
_ALSO_READINGS: Final = frozenset(("channel", "kanal", "model"))
"""Names that the readings of one device may have too, such as those of a radio that changes its channel."""

_WEATHER_CODE: Final = re.compile(
    r"2[013][0-2]|221|3[01][0-2]|31[34]|321|50[0-4]|511|52[0-2]|531|6[02][0-2]|61[12356]|7[0-8]1|762|80[0-4]"
)
"""The conditions of the weather, as OpenWeatherMap writes them into a column `id`."""

_MEASURED: Final = re.compile(r"-?\d{1,6}[.,]0*[1-9]\d*")
_FRACTION: Final = re.compile(r"-?0+[.,]0+\s?")
_NO_LETTERS: Final = re.compile(r"[\W_]")

DEVICES_MAX: Final = 1_000
"""A column with more distinct values is taken for row numbers, not devices."""

COUNTER_SHARE: Final = 0.9
"""A column `id` or `idx` is a row counter if it grows by one in more than this fraction of the rows. It may restart."""

TURN_TEXTS_MAX: Final = 64
TURN_ROWS: Final = 2_000
TURN_VALUE_COLUMNS: Final = 16
"""The most texts that take turns, the rows at each end of a table's time that are examined for them, and the columns of
numbers. They bound time and memory."""

FAR_MORE: Final = 4
"""A number follows its text if it is this many times as far from the row before as from the text's own last row. One
turn in seven is so by chance."""

LEAD: Final = 3
"""A text names a sensor if the rows that speak for that outnumber its other rows by this many, or by twice as many if
it has no pace: the few rows of a rare wind direction may stand apart by chance."""

NEARBY_ROWS: Final = 3
"""How many rows of each other text, before a row and after it, its number must stay apart from."""

SWITCHING_SHARE: Final = 0.3
"""Two sensors that report at random times change the text in up to half of the rows. A state mostly lasts longer."""

PACE_TOLERANCE: Final = 0.2
"""The fraction by which a steady interval may differ from the one before it."""

ROUND_SHARE: Final = 0.02
"""Rows that are closer than this fraction of a text's own interval are one round of readings."""


class _Difference(NamedTuple):
    """The different cells of a column in two rows with one time."""

    column_index: int
    cells: list[str]
    lines: str


def _may_name_sensors(column: str, evidence: str) -> FileRefused:
    return FileRefused(
        f"{evidence}: does it name sensors?",
        Remedy("makes series of each", sensor_columns=(column,)),
        Remedy("makes one series of all", left_out=(column,)),
    )


class MixingGuard:
    """Refuses rows that have the same time and differ in a column that is left out.

    Each row is compared with those of its block, and with a sample of earlier rows, because a file may hold one sensor
    after the other. A hash of the time chooses the sample, so that it has the same times of every sensor.
    """

    def __init__(self, plan: TablePlan, options: ImportOptions) -> None:
        self._names = plan.layout.names
        self._is_plain = plan.layout.form is TableForm.PLAIN
        self._plan = plan
        self._sample = np.empty((4, 0), np.int64)
        """The sampled rows, each with its line number, its time, its source and a hash of its time."""

        self._sample_cells = {
            index: np.empty(0, object)
            for index in plan.columns.left_out
            if not options.leaves_out(self._names[index], index)
        }

    def check(
        self,
        block: Block,
        good: NDArray[np.intp],
        sources: NDArray[np.intp],
        times: NDArray[np.int64],
    ) -> None:
        """Raise FileRefused if two valid rows (`good`) share time and series, but differ in a skipped column."""
        if not self._sample_cells:
            return
        added = np.stack((np.array(block.lines), times, sources, times * _HASH_FACTOR))[:, good]
        rows = np.concatenate((self._sample, added), axis=1)
        order = np.lexsort(rows)
        rows = rows[:, order]
        self._sample = rows[:, :SAMPLE_ROWS]
        repeated = np.flatnonzero((np.diff(rows[1:]) == 0).all(axis=0))
        # A second sensor repeats about half of all times. In the plain form, fewer repeats are corrections.
        if self._is_plain and len(repeated) < PLAIN_REPEATS_SHARE * rows.shape[1]:
            repeated = repeated[:0]
        differences: list[_Difference] = []
        for index, sample in self._sample_cells.items():
            column = block.columns[index]
            if column.cells == [""] and not len(sample):
                continue
            if not len(sample):
                sample = np.full(len(order) - len(good), "", object)
            cells = np.concatenate((sample, np.array(column.cells, object)[column.rows[good]]))[order]
            self._sample_cells[index] = cells[:SAMPLE_ROWS].copy()
            if not _describes_rows(self._names[index], cells, len(repeated)):
                differences += _first_difference(index, cells, rows[0], repeated)
        if differences:
            raise self._refusal(differences, np.sort(rows[1, repeated]))

    def _refusal(self, differences: list[_Difference], times: NDArray[np.int64]) -> FileRefused:
        """Build the error that blames the most likely column.

        Times, such as the ends of periods, rarely name sensors.
        """
        clocks = (
            (difference, self._plan.clock_remedies(difference.column_index)) for difference in differences
        )
        found, remedies = next(
            ((difference, offered) for difference, offered in clocks if offered), (None, [])
        )
        found = found or min(differences, key=_holds_times)
        name = self._names[found.column_index]
        both = " and ".join(map(quoted, found.cells))
        evidence = f"{found.lines} have the same {'date' if remedies else 'time'}, and {both} in column {quoted(name)}"
        # Sensors would share other times too. A column that differs only when clocks are put back marks summer time.
        is_autumn = self._plan.autumn_remedies(times[:1]) and self._plan.autumn_remedies(times[-1:])
        if remedies or _holds_times(found) or _holds_measurements(found) or is_autumn:
            return FileRefused(evidence, *remedies, Remedy(is_last_resort=True, left_out=(name,)))
        return _may_name_sensors(name, evidence)


def _holds_times(difference: _Difference) -> bool:
    return all(is_clock(shape) or time_shape(shape) for shape in shapes_of(difference.cells))


def _holds_measurements(difference: _Difference) -> bool:
    """Return whether the cells are like `21.7*C`. Such a column is not read if one of its cells is damaged."""
    shapes = shapes_of(difference.cells)
    suffix = suffix_of(shapes[0])
    return bool(suffix) and all(_FRACTION.fullmatch(shape.removesuffix(suffix)) for shape in shapes)


def _describes_rows(name: str, cells: NDArray[np.object_], repeated_count: int) -> bool:
    """Return whether a column holds row numbers or free notes rather than sensor names, because most cells differ."""
    is_varied = len(cells) > 2 and 2 * len(set(cells)) > len(cells)
    return is_varied and (name.casefold() in ROW_NUMBERS or 2 * repeated_count < len(cells))


def _first_difference(
    column_index: int, cells: NDArray[np.object_], lines: NDArray[np.int64], repeated: NDArray[np.intp]
) -> list[_Difference]:
    """Return, as a list of at most one, the first of the `repeated` rows whose non-empty cell differs from the next."""
    for row in repeated.tolist():
        first, second = (cell.strip() for cell in cells[row : row + 2])
        if first and second and first != second:
            return [_Difference(column_index, [first, second], f"lines {lines[row]} and {lines[row + 1]}")]
    return []


class _DeviceColumn(Struct):
    """The contents of one column in the rows so far."""

    name: str
    is_doubtful: bool
    """Whether its cells may as well belong to one device."""

    spans: dict[tuple[int, str], tuple[int, int]] = field(default_factory=dict)
    """The first and the last time of each cell, by the source of its rows."""

    row_count: int = 0
    step_count: int = 0
    counting_steps: int = 0

    def may_be_measured(self) -> bool:
        """Return whether decimal values would show the column to be measurements.

        Not so for a name such as `SensorId`.
        """
        return not self.name.casefold()[1:].endswith("id")

    def has_weather_codes(self) -> bool:
        """Return whether this is a column `id` that holds only OpenWeatherMap's condition codes."""
        return self.name.casefold() == "id" and all(_WEATHER_CODE.fullmatch(cell) for _, cell in self.spans)

    def overlap(self) -> str:
        """Describe two values that were in use at the same time. Return an empty text if there are none."""
        numbers_rows = self.counting_steps > COUNTER_SHARE * self.step_count
        if numbers_rows and self.name.casefold() in ("id", "idx"):
            return ""
        cells = {cell for _, cell in self.spans}
        if differs_in_nearly_every_row(len(cells), self.row_count) and all(map(str.isdecimal, cells)):
            return ""
        spans = sorted((source, *span, cell) for (source, cell), span in self.spans.items())
        for (source, _, last, before), (next_source, first, _, after) in pairwise(spans):
            if source == next_source and first < last:
                both = f"{quoted(before)} and {quoted(after)}"
                return f"column {quoted(self.name)} has {both} during the same time"
        return ""


class DeviceGuard:
    """Refuses a table in which two values of a column such as `DeviceRowID` are in use at the same time.

    The name of the column must speak of devices. One value may follow another, as when a meter is replaced. A
    column that may as well hold readings gets a warning instead.
    """

    def __init__(self, plan: TablePlan, options: ImportOptions) -> None:
        self._columns: dict[int, _DeviceColumn] = {}
        # The other forms say themselves which columns name a series.
        if plan.layout.form is not TableForm.OTHER or plan.layout.sensors:
            return
        for column_index in (
            *plan.columns.left_out,
            *(column.column_index for column in plan.columns.values),
        ):
            name = plan.layout.names[column_index]
            word = _NO_LETTERS.sub("", name.casefold())
            if options.leaves_out(name, column_index):
                continue
            if _NAMES_DEVICES.fullmatch(word):
                # NO is also a gas, which is often measured beside NO2.
                is_gas = word.endswith("no") and (name.endswith("NO") or f"{name}2" in plan.layout.names)
                is_reading = column_index not in plan.columns.left_out and (is_gas or word in _ALSO_READINGS)
                # The forecasts for one place may come from changing models.
                is_doubtful = is_reading or word == "model"
                self._columns[column_index] = _DeviceColumn(name, is_doubtful)
            elif _MAY_NAME_DEVICES.fullmatch(word):
                self._columns[column_index] = _DeviceColumn(name, is_doubtful=True)

    def add(
        self, block: Block, good: NDArray[np.intp], sources: NDArray[np.intp], times: NDArray[np.int64]
    ) -> None:
        """Extend the time range of each value in the possible device columns by the valid rows (`good`) of a block."""
        for column_index, column in list(self._columns.items()):
            cells = [cell.strip() for cell in block.columns[column_index].cells]
            if len(cells) > DEVICES_MAX or (
                column.may_be_measured() and any(map(_MEASURED.fullmatch, cells))
            ):
                del self._columns[column_index]
                continue
            rows = block.columns[column_index].rows[good]
            numbers = np.array([float(cell) if cell.isdecimal() else np.nan for cell in cells])[rows]
            column.row_count += len(rows)
            column.step_count += max(len(rows) - 1, 0)
            column.counting_steps += int((np.diff(numbers) == 1).sum())
            keys = sources[good] * len(cells) + rows
            order = np.lexsort((times[good], keys))
            found, starts, counts = np.unique(keys[order], return_index=True, return_counts=True)
            firsts, lasts = times[good][order[[starts, starts + counts - 1]]].tolist()
            for key, first, last in zip(found.tolist(), firsts, lasts, strict=True):
                source, index = divmod(key, len(cells))
                if cells[index].lower() not in GAPS:
                    known = column.spans.get((source, cells[index]), (first, last))
                    column.spans[source, cells[index]] = min(known[0], first), max(known[1], last)
            if len({cell for _, cell in column.spans}) > DEVICES_MAX:
                del self._columns[column_index]

    def finish(self) -> list[str]:
        """Raise FileRefused if two values of a column were in use at the same time. Return the warnings."""
        warnings = []
        for column in self._columns.values():
            if evidence := column.overlap():
                refusal = _may_name_sensors(column.name, evidence)
                if not column.is_doubtful and not column.has_weather_codes():
                    raise refusal
                warnings.append(
                    f"warning: {refusal} --sensor-column {shell_word(column.name)} makes series of each"
                )
        return warnings


class TurnGuard:
    """Refuses a table in which the few texts of a skipped column take turns, and a column of numbers follows them.

    It needs neither equal times nor a telling name. It examines the earliest and the latest rows, in the order of time.
    """

    def __init__(self, plan: TablePlan, options: ImportOptions) -> None:
        self._names = names = plan.layout.names
        self._value_names = [column.name for column in plan.columns.values[:TURN_VALUE_COLUMNS]]
        self._codes: dict[int, dict[str, int]] = {}
        """For each column that may still name sensors, the number of each of its texts."""

        # The other forms say themselves which columns name a series.
        if plan.layout.form is TableForm.OTHER and not plan.layout.sensors:
            left_out = plan.columns.left_out
            self._codes = {index: {} for index in left_out if not options.leaves_out(names[index], index)}
        self._texts = {index: np.empty(0, np.intp) for index in self._codes}
        self._sources = np.empty(0, np.intp)
        self._times = np.empty(0, np.int64)
        self._numbers = np.empty((len(self._value_names), 0))

    def wants(self, value_column: int) -> bool:
        """Return whether `add` needs the numbers of a column, which is given by its place among those of values."""
        return bool(self._codes) and value_column < len(self._value_names)

    def add(
        self,
        block: Block,
        good: NDArray[np.intp],
        sources: NDArray[np.intp],
        times: NDArray[np.int64],
        numbers: dict[int, NDArray[np.float64]],
    ) -> None:
        """Sample the valid rows (`good`) of a block. numbers: those of these rows by column, with NaN for none."""
        if not self._codes:
            return
        all_times = np.append(self._times, times[good])
        kept = np.argsort(all_times, kind="stable")
        kept = np.delete(kept, slice(TURN_ROWS, max(len(kept) - TURN_ROWS, 0)))
        for index, codes in list(self._codes.items()):
            column = block.columns[index]
            found = [codes.setdefault(cell.strip(), len(codes)) for cell in column.cells]
            if len(codes) > TURN_TEXTS_MAX:
                del self._codes[index]
            else:
                added = np.array(found, np.intp)[column.rows[good]]
                self._texts[index] = np.append(self._texts[index], added)[kept]
        self._times = all_times[kept]
        self._sources = np.append(self._sources, sources[good])[kept]
        added_numbers = np.full((len(self._value_names), len(good)), np.nan)
        for place, values in numbers.items():
            added_numbers[place] = values
        self._numbers = np.hstack((self._numbers, added_numbers))[:, kept]

    def finish(self) -> None:
        """Raise FileRefused if a column of numbers follows texts that take turns."""
        for index, codes in self._codes.items():
            cells = list(codes)
            is_name = np.array([_may_be_name(cell) for cell in cells], np.bool_)[self._texts[index]]
            # A column of occasional notes is mostly empty.
            if 2 * is_name.sum() <= len(is_name):
                continue
            for end in (slice(TURN_ROWS), slice(-TURN_ROWS, None)):
                for value_name, numbers in zip(self._value_names, self._numbers, strict=True):
                    rows = np.arange(len(is_name))[end][(is_name & np.isfinite(numbers))[end]]
                    rows = rows[np.argsort(self._sources[rows], kind="stable")]
                    columns = self._sources[rows], self._times[rows], self._texts[index][rows], numbers[rows]
                    if pair := _followed_texts(*columns):
                        both = " and ".join(quoted(cells[code]) for code in sorted(pair))
                        evidence = (
                            f"{both} take turns in column {quoted(self._names[index])}, and the numbers in "
                            f"{column_label(value_name)} change with them"
                        )
                        raise _may_name_sensors(self._names[index], evidence)


def _may_be_name(cell: str) -> bool:
    return any(map(str.isalpha, cell)) and cell.lower() not in GAPS and switch_value(cell) is None


def _followed_texts(
    sources: NDArray[np.intp], times: NDArray[np.int64], texts: NDArray[np.intp], numbers: NDArray[np.float64]
) -> tuple[int, int] | None:
    """Return two texts that take turns while the numbers follow them. The rows are sorted by source and time."""
    keys = sources * TURN_TEXTS_MAX + texts
    order = np.argsort(keys, kind="stable")
    is_same = keys[order[1:]] == keys[order[:-1]]
    # For each row, the last one with its text.
    own = np.full(len(keys), -1)
    own[order[1:][is_same]] = order[:-1][is_same]
    rows = np.flatnonzero(own >= 0)
    turns = rows[own[rows] != rows - 1]
    has_repeats = len(turns) < len(rows)
    gaps = np.diff(times.astype(np.float64), prepend=np.nan)
    own_gaps = np.where(own >= 0, times.astype(np.float64) - times[own], np.nan)
    # The names of days and months return too, and numbers may follow them.
    turns = turns[(gaps[turns] < 20 * HOUR_NS) | (own_gaps[turns] < 6 * DAY_NS)]
    with np.errstate(over="ignore"):
        far = FAR_MORE * np.abs(numbers[turns] - numbers[own[turns]])
        follows = np.abs(numbers[turns] - numbers[turns - 1]) > far

    def by_text(counted: NDArray[np.intp]) -> NDArray[np.intp]:
        return np.bincount(texts[counted], minlength=TURN_TEXTS_MAX)

    # A sensor keeps its own pace, or is read in rounds. A state lasts for several rows, or is logged when it changes.
    change_of_pace = np.abs(own_gaps[turns] - own_gaps[own[turns]]) / np.maximum(own_gaps[turns], 1)
    never_breaks_pace = by_text(turns[change_of_pace > PACE_TOLERANCE]) == 0
    keeps_pace = (change_of_pace <= PACE_TOLERANCE) | never_breaks_pace[texts[turns]]
    are_rounds = 3 * np.sum(gaps[turns] < ROUND_SHARE * own_gaps[turns]) > len(turns)
    is_sensor = 2 * by_text(turns[follows & (keeps_pace | are_rounds)]) >= by_text(turns) + LEAD
    # The number of a tariff, an error or a vane's position is fixed.
    varies = by_text(turns[far > 0]) > 0
    if len(turns) < SWITCHING_SHARE * len(rows):
        is_sensor &= varies
    elif has_repeats:
        # Sensors without a pace stay apart from all others, while wind directions divide one range among them. If all
        # rows have one pace, a text that mostly repeats is a state.
        apart = turns[_distances_to_other_texts(texts, numbers, turns) > far]
        is_steady = 2 * np.sum(np.abs(gaps[rows] - gaps[rows - 1]) <= PACE_TOLERANCE * gaps[rows]) > len(rows)
        is_sensor |= varies & (2 * by_text(apart) >= by_text(rows if is_steady else turns) + 2 * LEAD)
    for row in turns[follows & is_sensor[texts[turns]]][:1]:
        return int(texts[row - 1]), int(texts[row])
    return None


def _distances_to_other_texts(
    texts: NDArray[np.intp], numbers: NDArray[np.float64], rows: NDArray[np.intp]
) -> NDArray[np.float64]:
    """Return, for each of `rows`, the least distance from its number to those of the nearby rows of other texts."""
    distances = np.full(len(rows), np.inf)
    for text in np.unique(texts):
        of_text = np.flatnonzero(texts == text)
        places = np.searchsorted(of_text, rows) + np.arange(-NEARBY_ROWS, NEARBY_ROWS)[:, None]
        with np.errstate(over="ignore"):
            least = np.abs(numbers[of_text.take(places, mode="clip")] - numbers[rows]).min(axis=0)
        np.minimum(distances, least, out=distances, where=texts[rows] != text)
    return distances
