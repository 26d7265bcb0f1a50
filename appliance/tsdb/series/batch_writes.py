"""Writes a batch into the table of series, by operations on whole columns.

Invariant: `find_rows` checks the whole batch before it changes anything, and `append` cannot fail. The result is that
of the same readings one by one. Loop thread only.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import repeat
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.errors import InvalidArgument, SeriesGone
from appliance.names.globs import check_name
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK, Batch, SeriesIds
from appliance.tsdb.encoding.batch_codec import DecodedBatch
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Chunk, Times
from appliance.tsdb.encoding.kinds import DELETED, FLOAT_KIND, INTEGER_KIND, NO_KIND, TEXT_KIND, VALUE_TYPES
from appliance.tsdb.encoding.series_keys import SeriesKey, is_text_key, key_of, names_of, number_key
from appliance.tsdb.head import CHUNK_READINGS_MIN, Bits, Rows
from appliance.tsdb.series.stats import (
    FIRST_TIME,
    KIND,
    LAST_BITS,
    LAST_TIME,
    READING_COUNT,
    REF,
    WRITTEN_FROM,
    SeriesStats,
)
from appliance.tsdb.series.table import SeriesTable, wrong_type

_SHORT_KEY: Final = re.compile(rb"[\x0a\x1a][\x01-\x7f]([^*?[\x12]++)\x12[\x01-\x7f][^*?[]++")
"""The form of a key whose names have no wildcard, and lengths of one byte."""


class RowReadings(NamedTuple):
    """The readings of a batch, in the order of arrival, with the rows of their series. Texts are their ids here.

    chunks: runs that the head keeps as they came, each with the position of its first reading.
    texts: the batch's texts in UTF-8.
    """

    rows: Rows
    times: Times
    bits: Bits
    chunks: Sequence[tuple[int, Chunk]] = ()
    texts: Sequence[bytes] = ()


def ids_of(table: SeriesTable, keys: Sequence[SeriesKey]) -> SeriesIds:
    """Return the id of each key's series, which packs its ref and its kind, or 0 if it has no readings yet."""
    rows = np.fromiter(map(table.rows.get, keys, repeat(-1)), np.intp, len(keys))
    array = table.stats.array
    kinds = array[KIND][rows]
    return np.where((rows >= 0) & (kinds != NO_KIND), array[REF][rows] << KIND_BITS | kinds, 0)


def refs_of(table: SeriesTable, batch: Batch) -> SeriesIds:
    """Return the ref of each reading's series, or 0 for a named one that has no readings yet."""
    refs = batch.series >> KIND_BITS
    if batch.names:
        is_named = refs < 0
        refs[is_named] = ids_of(table, batch.names)[~refs[is_named]] >> KIND_BITS
    return refs


def follows_last_readings(table: SeriesTable, batch: Batch) -> bool:
    """Return whether each reading has a series of its type, and is later than that series' last. It reads no block."""
    rows, is_known = table.stats.rows_of(refs_of(table, batch))
    array = table.stats.array
    has_series = is_known & (array[KIND].take(rows) == batch.series & KIND_MASK)
    return bool((has_series & (batch.times > array[LAST_TIME].take(rows))).all())


def find_rows(table: SeriesTable, decoded: DecodedBatch) -> Rows:
    """Return the row of each reading's series, and create the series that are new.

    Raises NotApplied, with nothing changed.
    """
    rows = _rows_of(table, decoded.parts, decoded.batch.names)
    return rows if decoded.lengths is None else rows.repeat(decoded.lengths)


def _rows_of(table: SeriesTable, series: SeriesIds, names: Sequence[SeriesKey]) -> Rows:
    if not names:
        return rows_by_ref(table.stats, series)
    rows = np.empty(len(series), np.intp)
    is_named = series < 0
    rows[~is_named] = rows_by_ref(table.stats, series[~is_named])
    named, firsts, inverse = np.unique(series[is_named], return_index=True, return_inverse=True)
    # `np.unique` sorts by id, but new series must get their refs in the order of arrival.
    by_arrival = firsts.argsort()
    named_rows = np.empty(len(named), np.intp)
    named_rows[by_arrival] = _rows_by_name(table, names, named[by_arrival].tolist())
    rows[is_named] = named_rows[inverse]
    return rows


def rows_by_ref(stats: SeriesStats, series: SeriesIds) -> Rows:
    """Return the rows of series ids that hold refs. Raises SeriesGone, or InvalidArgument for a wrong kind."""
    rows, is_known = stats.rows_of(series >> KIND_BITS)
    kinds = stats.array[KIND].take(rows)
    if np.count_nonzero(is_known & (kinds == series & KIND_MASK)) < len(rows):
        # The write may have been built before a widening. By name it gets the refusal that its sender understands.
        is_widened = stats.may_widen and ((kinds == FLOAT_KIND) & (series & KIND_MASK == INTEGER_KIND)).any()
        if is_widened or not is_known.all() or (kinds == DELETED).any():
            raise _gone(int(series[0]))
        raise _mismatch()
    return rows


def row_by_ref(stats: SeriesStats, series_id: int) -> int:
    """Return the row of one series of numbers that is given by ref. Raises SeriesGone, InvalidArgument."""
    row = stats.row_of(series_id >> KIND_BITS)
    if row is None or (kind := stats.kind[row]) == DELETED:
        raise _gone(series_id)
    if kind != series_id & KIND_MASK or kind in (NO_KIND, TEXT_KIND):
        raise _mismatch()
    return row


def key_of_id(stats: SeriesStats, series_id: int, names: Sequence[SeriesKey]) -> SeriesKey:
    """Return the key of the series that an id means: by its ref, or from the batch's `names`. Raises SeriesGone."""
    number = series_id >> KIND_BITS
    if -len(names) <= number < 0:
        return names[~number]
    if (row := stats.row_of(number)) is None or stats.kind[row] == DELETED:
        raise _gone(series_id)
    return stats.keys[row]


def keys_of(stats: SeriesStats, series: SeriesIds, names: Sequence[SeriesKey]) -> list[SeriesKey]:
    """Return the key of the series that each id means: by its ref, or from the batch's `names`. Raises SeriesGone."""
    if len(series) == 1 and (row := stats.row_of(series.item() >> KIND_BITS)) is not None:
        return [stats.keys[row]]
    numbers = series >> KIND_BITS
    rows, is_known = stats.rows_of(numbers)
    is_named = series < 0
    if np.count_nonzero(is_known | is_named) < len(rows):
        raise _gone(int(series[0]))
    if not names:
        return list(map(stats.keys.__getitem__, rows.tolist()))
    return [stats.keys[at] if at >= 0 else names[~at] for at in np.where(is_named, numbers, rows).tolist()]


def _gone(series_id: int) -> SeriesGone:
    return SeriesGone(
        f"series number {series_id >> KIND_BITS} or one beside it was deleted: nothing was written"
    )


def _mismatch() -> InvalidArgument:
    return InvalidArgument("series", "one of them holds another kind of number; nothing was written")


def _rows_by_name(table: SeriesTable, names: Sequence[SeriesKey], series: list[int]) -> list[int]:
    """Return the rows of series that are given by name. Those without readings are created and get their kind."""
    stats = table.stats
    keys = [names[~(series_id >> KIND_BITS)] for series_id in series]
    first_kinds: dict[SeriesKey, int] = {}
    for key, series_id in zip(keys, series, strict=True):
        kind = series_id & KIND_MASK
        if is_text_key(key) != (kind == TEXT_KIND):
            raise _mismatch()
        row = table.rows.get(key)
        if row is None and not _is_valid_short_key(key):
            check_key(key)
        held = NO_KIND if row is None else stats.kind[row]
        if (held := held or first_kinds.setdefault(key, kind)) != kind:
            raise wrong_type(*names_of(key), VALUE_TYPES[held], VALUE_TYPES[kind])
    new = [key for key in first_kinds if key not in table.rows]
    table.limit.check(new)
    table.create(new)
    first_rows = np.array([table.rows[key] for key in first_kinds], np.intp)
    stats.before_changes(first_rows)
    stats.array[KIND][first_rows] = list(first_kinds.values())
    stats.array[FIRST_TIME][first_rows] = TIME_MAX
    stats.array[LAST_TIME][first_rows] = TIME_MIN
    table.renamed.update(first_rows.tolist())
    return list(map(table.rows.__getitem__, keys))


def _is_valid_short_key(key: SeriesKey) -> bool:
    """Fast path of `check_key`, for names of less than 128 bytes. Such a key is UTF-8 exactly if its names are."""
    if not (match := _SHORT_KEY.fullmatch(key)):
        return False
    sensor_end = match.end(1)
    has_right_sizes = sensor_end == key[1] + 2 and len(key) == sensor_end + key[sensor_end + 1] + 2
    return has_right_sizes and (key.isascii() or key.decode(errors="ignore").encode() == key)


def check_key(key: SeriesKey) -> None:
    """Raise InvalidArgument unless this is the key of a series with valid names."""
    try:
        sensor, metric = names_of(key)
    except (IndexError, UnicodeDecodeError):
        sensor = metric = ""
    check_name("sensor", sensor)
    check_name("metric", metric)
    if key[0] not in b"\x0a\x1a" or key_of(sensor, metric) != number_key(key):
        raise InvalidArgument("names", "one of them is not the key of a series; nothing was written")


def kept_chunks(decoded: DecodedBatch) -> list[tuple[int, Chunk]]:
    """Return the batch's compressed runs that are long enough to be stored as they came, each with its first index.

    Runs of text are left out, because they hold indexes into the batch's texts, and not ids.
    """
    chunks = []
    for begin, run in decoded.runs:
        if run.count >= CHUNK_READINGS_MIN and run.series & KIND_MASK != TEXT_KIND:
            times = decoded.batch.times[begin : begin + run.count]
            span = times.item(times.argmin()), times.item(times.argmax())
            chunks.append((begin, Chunk(run.codec, run.count, run.times, run.values, *span)))
    return chunks


def append(table: SeriesTable, readings: RowReadings) -> None:
    """Append a batch's readings to the head, and update the stats of their series, which must have a kind."""
    done = 0
    for begin, chunk in readings.chunks:
        _append_single(table, readings, slice(done, begin))
        done = begin + chunk.count
        row = int(readings.rows[begin])
        table.stats.before_change(row)
        table.stats.changed[row] = True
        table.stats.head.add_chunk(row, chunk)
        span = Span(chunk.min_time, chunk.max_time)
        table.note_written(row, readings.times[begin:done], readings.bits[begin:done], span)
    _append_single(table, readings, slice(done, len(readings.rows)))


def _append_single(table: SeriesTable, readings: RowReadings, part: slice) -> None:
    """Append the slice `part` of the readings to the head uncompressed, and update the stats."""
    if part.start == part.stop:
        return
    rows, times, bits = readings.rows[part], readings.times[part], readings.bits[part]
    stats = table.stats
    table.present.before_rows(rows, times, bits)
    is_rewrite = times <= stats.array[LAST_TIME].take(rows)
    if np.count_nonzero(is_rewrite):
        table.rewrites.note(rows[is_rewrite])
    stats.before_changes(rows)
    stats.head.append(rows, times, bits)
    if table.written is not None:
        table.written.add(rows, times)
    table.reading_count += len(rows)
    first, last = rows.item(0), rows.item(-1)
    if last - first == len(rows) - 1 and not np.count_nonzero(rows[1:] <= rows[:-1]):
        stats.changed[first : last + 1] = True
        _note_adjacent(stats.array[:, first : last + 1], times, bits)
    else:
        stats.changed[rows] = True
        _note_scattered(stats.array, rows, times, bits)


def _note_adjacent(array: NDArray[np.int64], times: Times, bits: Bits) -> None:
    """Update the stats of adjacent rows for one reading each. This takes a third of the time of scattered ones."""
    array[READING_COUNT] += 1
    np.minimum(array[FIRST_TIME], times, out=array[FIRST_TIME])
    np.minimum(array[WRITTEN_FROM], times, out=array[WRITTEN_FROM])
    np.copyto(array[LAST_BITS], bits, where=times >= array[LAST_TIME])
    np.maximum(array[LAST_TIME], times, out=array[LAST_TIME])


def _note_scattered(array: NDArray[np.int64], rows: Rows, times: Times, bits: Bits) -> None:
    """Update the stats for readings whose rows are in any order, and may repeat."""
    np.add.at(array[READING_COUNT], rows, 1)
    np.minimum.at(array[FIRST_TIME], rows, times)
    np.minimum.at(array[WRITTEN_FROM], rows, times)
    np.maximum.at(array[LAST_TIME], rows, times)
    is_last = times == array[LAST_TIME].take(rows)
    if np.count_nonzero(is_last) < len(rows):
        rows, bits = rows[is_last], bits[is_last]
    # Of several values for one index, numpy assigns the last.
    array[LAST_BITS][rows] = bits
