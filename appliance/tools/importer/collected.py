"""The series and readings of an import, before they are written."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, Literal

import numpy as np
from msgspec import Struct, field
from numpy.typing import NDArray

from appliance.ingest.readings import Field
from appliance.limits import EXEMPT_SERIES_PER_SERIES, ORIGINS_MAX, TEXT_BYTES_MAX
from appliance.model import ValueType
from appliance.names.buckets import Bucket, Separated, prefix_of, prefixed
from appliance.names.origins import FieldType
from appliance.names.roll_ups import is_roll_up
from appliance.names.spelling import composed
from appliance.names.twins import twin_of, writer_of
from appliance.tools.importer.conflicts import Conflicts, Trace, numbers_differ
from appliance.tools.importer.numbers import INTEGER_MAX, CellState, Values
from appliance.tools.importer.readings import Readings
from appliance.tools.importer.refusal import FileRefused, Unreadable
from appliance.tools.importer.sorted_runs import SortedRuns
from appliance.tools.importer.table.options import ChannelKey
from appliance.tools.importer.text_spool import TextSpool

SERIES_MAX: Final = 100_000
"""The most series of numbers that a cluster can hold. It holds as many of text."""

_COUNTS_MAX: Final = {
    "number": SERIES_MAX,
    "text": SERIES_MAX,
    "roll-up": (EXEMPT_SERIES_PER_SERIES + 2) * SERIES_MAX,
}
"""Roll-ups have an allowance beside the limit, and another for means weighted by time: see tsdb/series/limit.py."""

_TOO_LONG: Final = -1


class CollectedSeries(Struct):
    """A series that will be written."""

    sensor: str
    metric: str
    is_text: bool = False
    """Whether the values are texts. Its readings then hold handles of `Collected.texts`."""

    unit: str = ""
    count: int = 0
    """The number of readings with different times."""

    first_unix_nano: int = 0
    last_unix_nano: int = 0
    is_whole: bool = True
    """Whether all values are whole numbers that fit into 64 bits."""

    needs_integers: bool = False
    """Whether the file says so, or a double cannot hold one of the whole numbers exactly."""

    channels: tuple[ChannelKey, ...] = ()
    """The further channels of tables whose times its readings have."""

    is_optional: bool = False
    """Whether it is from a column that is left out rather than refused: see unit_suffixes.py."""

    is_required: bool = False
    """Whether it is from any other column. With several files, both may be true."""

    prefix: str = ""
    buckets: list[Bucket] = field(default_factory=list)
    origins: dict[bytes, int] = field(default_factory=dict)
    """For a series of InfluxDB's lines: each encoded origin, with the time of its last line."""

    @property
    def key(self) -> tuple[str, str, bool]:
        """The identity of the series: (sensor, metric, is_text)."""
        return self.sensor, self.metric, self.is_text

    @property
    def is_only_optional(self) -> bool:
        return self.is_optional and not self.is_required

    @property
    def kind(self) -> Literal["number", "text", "roll-up"]:
        """The category whose series limit this one counts against."""
        return "text" if self.is_text else "roll-up" if is_roll_up(self.metric) else "number"

    @property
    def name(self) -> str:
        """The sensor and the metric, for messages."""
        return f"{self.sensor} {self.metric}{' (text)' if self.is_text else ''}"


class Databases(Struct, frozen=True):
    """What a cluster keeps apart: the separated databases, and the sensor and metric of each twin."""

    separated: Separated = {}
    twins: frozenset[tuple[str, str]] = frozenset()

    def sensor_for(self, bucket: Bucket, sensor: str, metric: str) -> str:
        """Return the sensor of the bucket's twin of a series, or `sensor` if it has none."""
        twin = twin_of(composed(sensor), writer_of(bucket))
        return twin if (twin, composed(metric)) in self.twins else sensor


class Collected:
    """The buffer of an import: all readings parsed so far, and the list of their series."""

    def __init__(
        self,
        prefix: str = "",
        start_unix_nano: int | None = None,
        databases: Callable[[], Databases] = Databases,
    ) -> None:
        """`prefix` is put before every sensor name. Readings before `start_unix_nano` are skipped.

        `databases` asks the cluster, so only sources that name a database call it.
        """
        self.databases = databases
        self.prefix = prefix
        self.start_unix_nano = start_unix_nano
        self.series: list[CollectedSeries] = []
        self.gap_count = 0
        self.runs = SortedRuns(self._differ)
        self.texts = TextSpool()
        self.long_text_count = 0
        """The number of texts that were left out for their length."""

        self.repeated_count = 0
        """The number of readings that a later one repeats, with their time and their value. `finish` sets it."""

        self.conflicts = Conflicts()
        """The readings that a later one with their time and another value replaced. `finish` sets them."""

        self.trace: Trace | None = None
        self._has_dropped = False
        self._numbers: dict[tuple[str, str, bool], int] = {}
        self._counts: Counter[str] = Counter()
        self._long_texts_before = 0
        self._series_before = 0
        self._gaps_before = 0
        self._early_count = 0
        """The number of readings before the start."""

        self._early_before = 0

    def close(self) -> None:
        """Delete the temporary files."""
        self.runs.close()
        self.texts.close()

    def begin_source(self) -> None:
        """Set a savepoint before another file is read. `undo_source` rolls back to it."""
        self._series_before = len(self.series)
        self._gaps_before = self.gap_count
        self._early_before = self._early_count
        self._long_texts_before = self.long_text_count
        self.runs.mark()

    def undo_source(self) -> None:
        """Discard what was added since `begin_source`."""
        for series in self.series[self._series_before :]:
            del self._numbers[series.key]
            self._counts[series.kind] -= 1
        del self.series[self._series_before :]
        self.gap_count = self._gaps_before
        self._early_count = self._early_before
        self.long_text_count = self._long_texts_before
        self.runs.undo()

    def series_index(self, sensor: str, metric: str, unit: str = "", *, is_text: bool = False) -> int:
        """Return the index of a series in `series`, and register it if it is new.

        The prefix is applied to the sensor.
        """
        number = self._index_of(prefixed(self.prefix, sensor), metric, is_text)
        self.set_unit(number, unit)
        return number

    def prefix_of(self, bucket: Bucket) -> str:
        return self.prefix or (prefix_of(self.databases().separated, bucket) if bucket.database else "")

    def field_index(self, named: Field, bucket: Bucket, last_ns: int) -> int:
        """Return the index of the series of a line's field, and note its origin. `last_ns` is its newest time."""
        (sensor, metric), origin = named
        prefix = self.prefix_of(bucket)
        sensor = prefixed(prefix, sensor)
        if bucket.database:
            sensor = self.databases().sensor_for(bucket, sensor, metric)
        number = self._index_of(sensor, metric, origin[0] == FieldType.STRING)
        series = self.series[number]
        if self.start_unix_nano is None or last_ns >= self.start_unix_nano:
            series.prefix = prefix
            series.origins[origin] = max(last_ns, series.origins.get(origin, last_ns))
            # One more than a series keeps lets the cluster report the loss.
            if len(series.origins) > ORIGINS_MAX + 1:
                del series.origins[min(series.origins, key=series.origins.__getitem__)]
            if bucket.database and bucket not in series.buckets[:2]:
                series.buckets = [*series.buckets[:1], bucket]
        return number

    def text_series_of(self, numbers: NDArray[np.uint32]) -> NDArray[np.uint32]:
        """Map series indexes to those of the text series with the same names, registering them as needed."""
        distinct, rows = np.unique(numbers, return_inverse=True)
        named = (self.series[number] for number in distinct.tolist())
        return np.array([self._index_of(one.sensor, one.metric, True) for one in named], np.uint32)[rows]

    def _index_of(self, sensor: str, metric: str, is_text: bool) -> int:
        number = self._numbers.get((sensor, metric, is_text))
        if number is None:
            number = len(self.series)
            series = CollectedSeries(sensor, metric, is_text)
            if self._counts[series.kind] >= _COUNTS_MAX[series.kind]:
                raise FileRefused(
                    f"it has more than {_COUNTS_MAX[series.kind]} series: is a column of numbers taken for names?"
                )
            self.series.append(series)
            self._numbers[sensor, metric, is_text] = number
            self._counts[series.kind] += 1
        return number

    def note_channel(self, numbers: NDArray[np.uint32], channel: ChannelKey) -> None:
        """Record that these series get the times of a further channel."""
        for number in np.unique(numbers).tolist():
            if channel not in self.series[number].channels:
                self.series[number].channels += (channel,)

    def set_unit(self, number: int, unit: str) -> None:
        """Set the unit of a series. Raise FileRefused if it has another one."""
        series = self.series[number]
        if unit and series.unit and unit != series.unit:
            raise Unreadable(
                f"{series.name} has readings in {series.unit} and in {unit}: make one unit of them first"
            )
        series.unit = series.unit or unit

    def add(self, numbers: NDArray[np.uint32], times: NDArray[np.int64], values: Values) -> None:
        """Add the parsed cells of a table column as readings.

        `numbers` are series indexes. Missing values are only counted.
        """
        is_there = values.are(CellState.NUMBER)
        self.gap_count += int(values.are(CellState.GAP).sum())
        if len(values.units) > 1:
            for number, unit in np.unique(np.stack((numbers, values.unit)), axis=1).T.tolist():
                self.set_unit(number, values.units[unit])
        bits = np.where(values.is_exact, values.exact, values.numbers.view(np.int64))
        readings = Readings(numbers, times, bits, values.is_exact)
        self.add_readings(readings if is_there.all() else readings.at(is_there))

    def add_numbers(
        self,
        numbers: NDArray[np.uint32],
        times: NDArray[np.int64],
        values: NDArray[np.float64] | NDArray[np.int64],
    ) -> None:
        """Add float or int64 values as readings. `numbers` has the series index of each."""
        is_exact = np.full(len(numbers), values.dtype == np.int64)
        self.add_readings(Readings(numbers, times, values.view(np.int64), is_exact))

    def add_texts(self, numbers: NDArray[np.uint32], times: NDArray[np.int64], texts: Sequence[str]) -> None:
        """Add text readings. `numbers` has the series index of each.

        Texts that are too long are counted and skipped.
        """
        handle_of = {text: self._text_handle(text) for text in dict.fromkeys(texts)}
        handles = np.fromiter(map(handle_of.__getitem__, texts), np.int64, len(texts))
        is_long = handles == _TOO_LONG
        is_wanted = True if self.start_unix_nano is None else times >= self.start_unix_nano
        self.long_text_count += int((is_long & is_wanted).sum())
        self.add_readings(Readings(numbers, times, handles, np.ones(len(texts), np.bool_)).at(~is_long))

    def add_rows(self, rows: Sequence[tuple[int, int, float | str]], value_type: ValueType) -> None:
        """Add readings of one type, each given as (series index, time, value)."""
        if not rows:
            return
        numbers, times, values = zip(*rows, strict=True)
        columns = np.array(numbers, np.uint32), np.array(times, np.int64)
        if value_type is ValueType.TEXT:
            self.add_texts(*columns, values)
        elif value_type is ValueType.FLOAT:
            self.add_numbers(*columns, np.array(values, np.float64))
        else:
            self.add_numbers(*columns, np.array(values, np.int64))

    def _text_handle(self, text: str) -> int:
        # JSON can hold half of a surrogate pair, which UTF-8 cannot.
        content = text.encode(errors="replace")
        return _TOO_LONG if len(content) > TEXT_BYTES_MAX else self.texts.add(content.decode())

    def drop(self, dropped: Iterable[CollectedSeries]) -> int:
        """Exclude the readings of these series, after `finish`. Return how many there were."""
        count = self.reading_count
        for series in dropped:
            series.count = 0
        self._has_dropped = True
        return count - self.reading_count

    def add_readings(self, readings: Readings) -> None:
        """Add readings, but not those before the start."""
        if self.start_unix_nano is not None:
            is_wanted = readings.times >= self.start_unix_nano
            self._early_count += int((~is_wanted).sum())
            readings = readings.at(is_wanted)
        self.runs.add(readings)

    def finish(self) -> None:
        """Sort all readings, and compute each series' count, time range and value type, and the duplicates and
        conflicts.
        """
        for readings in self.runs.merged():
            values = readings.numbers()
            is_whole = readings.are_whole()
            # Processors differ in how they convert a double that is too large for 64 bits.
            fitting = np.where(readings.is_exact & (values < INTEGER_MAX), values, 0)
            is_large = readings.is_exact & (fitting.astype(np.int64) != readings.bits)
            starts = np.flatnonzero(np.diff(readings.series, prepend=readings.series[0] + 1))
            for start, end in zip(starts, [*starts[1:], readings.size], strict=True):
                series = self.series[int(readings.series[start])]
                if not series.count:
                    series.first_unix_nano = int(readings.times[start])
                series.last_unix_nano = int(readings.times[end - 1])
                series.count += int(end - start)
                series.is_whole = series.is_whole and bool(is_whole[start:end].all())
                series.needs_integers = series.needs_integers or bool(is_large[start:end].any())
        self.conflicts = self.runs.conflicts
        self.repeated_count = self.runs.count - self.reading_count - self.conflicts.total

    def _differ(self, first: Readings, second: Readings) -> NDArray[np.bool_]:
        """Return a mask of the pairs of readings whose values differ. Texts are compared by content, not by handle."""
        differ = numbers_differ(first, second)
        for index in np.flatnonzero(differ & first.is_exact).tolist():
            differ[index] = self.value_of(first, index) != self.value_of(second, index)
        return differ

    def value_of(self, readings: Readings, index: int) -> str | int | float:
        """Decode the value of the reading at `index` as text, int or float."""
        bits = readings.bits[index]
        if self.series[readings.series[index]].is_text:
            return self.texts.text(int(bits))
        return int(bits) if readings.is_exact[index] else float(bits.view(np.float64))

    def present(self) -> list[CollectedSeries]:
        """Return the series that have readings."""
        return [series for series in self.series if series.count]

    @property
    def has_optional(self) -> bool:
        return any(series.is_optional for series in self.series)

    @property
    def reading_count(self) -> int:
        """The number of readings after `finish`. Those of one series with the same time count once."""
        return sum(series.count for series in self.series)

    @property
    def understood_count(self) -> int:
        """The number of values parsed so far, including missing and skipped ones."""
        return self.runs.count + self._early_count + self.gap_count + self.long_text_count

    def readings(self) -> Iterator[Readings]:
        """Yield all readings, ordered by series and time."""
        if not self._has_dropped:
            return self.runs.merged()
        is_kept = np.array([series.count > 0 for series in self.series])
        pieces = (piece.at(is_kept[piece.series]) for piece in self.runs.merged())
        return (piece for piece in pieces if piece.size)
