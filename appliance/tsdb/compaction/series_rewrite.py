"""Writes the series of a damaged store anew, from the readings that are left.

Stats, blocks, segments and texts refer to each other, and a node stops at a reference that leads nowhere. So every
series is read, and its readings go into new blocks, with new stats.

Invariant: a series keeps its ref. A reading is never filed under another series' name: if its own is lost, it gets a
placeholder.
"""

from __future__ import annotations

import sys
from collections.abc import Container, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, groupby
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct

from appliance.errors import CorruptData
from appliance.limits import BLOCK_READINGS_MAX
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, TEXT_TYPE, ValueType
from appliance.storage.overlay import Overlay
from appliance.storage.remains.lmdb_pages import ALL_KEYS, KEYS_STOP
from appliance.storage.remains.store import StoreRemains
from appliance.storage.store import Record
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.compaction.tail_writer import TailWriter, stored_series
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK, Batch, ref_id
from appliance.tsdb.encoding.chunks import Span, load_chunk, of_integers, raw_chunk
from appliance.tsdb.encoding.columns import FLOAT_WHOLE_MAX, Chunk, Columns
from appliance.tsdb.encoding.kinds import TEXT_KIND, VALUE_TYPES, kind_of
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, key_of, text_key
from appliance.tsdb.encoding.text_ids import text_id
from appliance.tsdb.format.blocks import decode_block
from appliance.tsdb.format.ids import decode_id, encode_id
from appliance.tsdb.format.row_groups import decode_row_group
from appliance.tsdb.format.segments import Segment, read_segments, segment_of
from appliance.tsdb.format.series import NamedSeries, decode_series, encode_series
from appliance.tsdb.format.stats import GROUP_BITS, RollUps, StoredStats, stats_record
from appliance.tsdb.format.tails import decode_tail, encode_tail
from appliance.tsdb.format.texts import TextRecord, decode_texts, encode_texts, scan_texts
from appliance.tsdb.format.tombstones import Tombstone
from appliance.tsdb.options import TsdbOptions
from appliance.tsdb.query.iterator import read_ascending, rechunk
from appliance.tsdb.query.reader import GATHERED_READINGS_MAX, Placement, StoredReadings, StoredRun
from appliance.tsdb.series import stats
from appliance.tsdb.series.row import SPAN_LIMIT
from appliance.tsdb.series.view import SeriesView, view_stored

PLACEHOLDER_SENSOR: Final = "salvaged"

_NEGATIVE_NAN_BITS: Final = -(1 << 51)
"""The NaN that x86 computes. From there up to FLOAT_WHOLE_MAX, the bits of a float are those of no real reading."""


def placeholder(ref: int) -> Names:
    """Return the sensor and metric under which a series is salvaged whose own names are lost."""
    return PLACEHOLDER_SENSOR, f"series-{ref}"


class SeriesLoss(NamedTuple):
    """Readings of a series that may be missing, from `first` to `last`. TIME_MIN and TIME_MAX stand for unknown."""

    names: Names
    first: int
    last: int


class _Placed(Struct):
    """What the surviving records show of where a series' readings are."""

    span_max: int = 0
    segment_count: int = 0
    value_type: ValueType | None = None
    bits: int = 0
    """One of its values in a segment."""


class _SalvagedReadings(StoredReadings):
    """Reads series whose stats are lost, or whose tail is stale.

    It keeps the whole tail of a series without stats, because only they say if it is older than a tombstone.
    doubtful_floats: the series of floats whose tail or segments may be from before a widening.
    """

    def __init__(
        self, store: StoreRemains, refs_with_stats: Container[int], doubtful_floats: Container[int]
    ) -> None:
        super().__init__(store)
        self._refs_with_stats = refs_with_stats
        self._doubtful_floats = doubtful_floats

    def tail_chunks(self, ref: int) -> tuple[Chunk, ...]:
        chunks = super().tail_chunks(ref)
        return tuple(map(_as_floats, chunks)) if ref in self._doubtful_floats else chunks

    def _runs_in_segments(
        self, view: SeriesView, compacted_index: int, tombstones: Sequence[Tombstone], span: Span
    ) -> list[StoredRun]:
        runs = super()._runs_in_segments(view, compacted_index, tombstones, span)
        if view.series_ref not in self._doubtful_floats:
            return runs
        return [StoredRun(run.order, _as_floats(run.chunk), run.dropped) for run in runs]

    def _hidden_in_tail(self, tombstones: Sequence[Tombstone], placement: Placement) -> tuple[Span, ...]:
        return super()._hidden_in_tail(
            [tombstone for tombstone in tombstones if tombstone.ref in self._refs_with_stats], placement
        )


def _as_floats(chunk: Chunk) -> Chunk:
    """Return a chunk of a series of floats, in which the values that have the bits of usual integers are converted."""
    try:
        columns = load_chunk(chunk, value_type=FLOAT_TYPE, where="")
    except CorruptData:
        # The codec has integers.
        return of_integers(chunk)
    bits = columns.values.view(np.int64)
    values = np.where((bits > _NEGATIVE_NAN_BITS) & (bits <= FLOAT_WHOLE_MAX), bits, columns.values)
    return raw_chunk(columns.times, values.view(np.int64))[0]


class SeriesRewrite:
    def __init__(self, store: StoreRemains, logged: Iterable[Batch]) -> None:
        """Find the damaged store's series, and add temporary records through which all their readings can be read.

        logged: the last writes before the checkpoint. They are read only if readings are lost.
        """
        self._store = store
        self._rows: dict[int, list[int]] = {}
        """The stats that are left, in the columns of tsdb/series/stats.py."""

        self._are_rows_current = ALL_KEYS not in store.lost
        self._roll_ups: RollUps = {}
        for key, record in store.scan("facts"):
            group = StoredStats(key, record)
            self._rows.update(zip(group.refs.tolist(), group.columns().T.tolist(), strict=True))
            self._roll_ups |= group.roll_ups
        for table in ("series", "blocks", "late", "sheets", "texts"):
            store.restore_stale(table, len)
        store.restore_stale("heads", lambda record: decode_tail(b"", record).stats.reading_count)
        self._segments = segments = self._find_segments()
        self._placed = self._find_readings(segments)
        self._series = self._name_series()
        self.losses: list[SeriesLoss] = []
        self.emptied: dict[int, SeriesKey] = {}
        """The series that are left out because none of their readings is left."""

        self.next_ref = max(self._series, default=0) + 1
        self.highest_index = max(
            [
                0,
                *(segment.newest for segment in segments),
                *(row[stats.COMPACTED_INDEX] for row in self._rows.values()),
            ]
        )
        self.has_all_names = all(series.sensor != PLACEHOLDER_SENSOR for series in self._series.values())
        self._lost = {ref: span for ref, series in self._series.items() if (span := self._lost_span(series))}
        """The first and last time of each series' readings that lost records can have held."""

        self.has_logged = False
        if self._lost:
            store.put(self._tails_with(logged))
        rows = map(self._row_that_finds_all, self._series)
        store.put(chain((segment.record for segment in segments), _stats_records(rows, {})))

    def records(self) -> Iterator[Record]:
        """Read each series' surviving readings, and yield its new records.

        `losses` and `emptied` are complete afterwards.
        """
        with_stats: Container[int] = self._rows if self._are_rows_current else ()
        doubtful_floats = {
            ref
            for ref, series in self._series.items()
            if series.value_type is FLOAT_TYPE
            and (ref not in with_stats or self._store.lost_in("heads", encode_id(ref), encode_id(ref + 1)))
        }
        readings = _SalvagedReadings(self._store, with_stats, doubtful_floats)
        views = map(self._view, self._series.values())
        rows: list[list[int]] = []
        for view in readings.gathered(views, lambda view: view, first=TIME_MIN, last=TIME_MAX):
            series = self._series[view.series_ref]
            row = stats.new_row(series.series_ref, kind_of(series.value_type))
            pieces = read_ascending(view, readings, first=TIME_MIN, last=TIME_MAX)
            # In large pieces, so that blocks are cut from many readings at once.
            yield from self._rewrite(row, rechunk(pieces, GATHERED_READINGS_MAX))
            self._note_loss(series, row[stats.READING_COUNT])
            if series.value_type is not None and not row[stats.READING_COUNT]:
                self.emptied[series.series_ref] = key_of(series.sensor, series.metric)
                continue
            if series.value_type is None and (stored := self._rows.get(series.series_ref)):
                # These make an emptied series of it.
                for column in (stats.FIRST_TIME, stats.LAST_TIME, stats.LAST_BITS, stats.DROPPED_BEFORE):
                    row[column] = stored[column]
            rows.append(row)
            yield "series", encode_id(series.series_ref), encode_series(series)
            if series.value_type is TEXT_TYPE:
                yield from self._texts(view, readings, row[stats.LAST_TIME])
        yield from _stats_records(rows, self._roll_ups)

    # what is left ----------------------------------------------------------------------------------------

    def _find_segments(self) -> list[Segment]:
        """Return the stored segments, and a made-up one for each set of row groups whose segment record is lost."""
        found = {segment.key: segment for segment in read_segments(self._store)}
        for segment in map(segment_of, self._store.keys("sheets")):
            if self._store.has_lost("segments", segment.key):
                found[segment.key] = segment._replace(
                    reading_count=1, first_time=TIME_MIN, last_time=TIME_MAX
                )
        return list(found.values())

    def _find_readings(self, segments: list[Segment]) -> dict[int, _Placed]:
        placed: dict[int, _Placed] = {}
        for key in self._store.keys("heads"):
            placed[decode_id("heads", key)] = _Placed()
        for key, record in chain(self._store.scan("blocks"), self._store.scan("late")):
            block = decode_block(key, record)
            placement = placed.setdefault(block.series_ref, _Placed())
            placement.span_max = max(placement.span_max, block.max_time - block.min_time)
            # A widened series has blocks of both types.
            if placement.value_type is not FLOAT_TYPE:
                placement.value_type = block.value_type
        known = {segment.key for segment in segments}
        for key, record in self._store.scan("sheets"):
            if segment_of(key).key in known:
                found = decode_row_group(key, record)
                refs, starts, counts = np.unique(found.refs, return_index=True, return_counts=True)
                for ref, count, bits in np.stack([refs, counts, found.bits[starts]], axis=1).tolist():
                    placement = placed.setdefault(ref, _Placed())
                    placement.segment_count += count
                    placement.bits = bits or placement.bits
        return placed

    def _name_series(self) -> dict[int, NamedSeries]:
        """Return the series that exist, by ascending ref. Those whose name is lost or taken get a placeholder."""
        named = {
            decoded.series_ref: decoded
            for decoded in (decode_series(*pair) for pair in self._store.scan("series"))
        }
        groups = {ref >> GROUP_BITS for ref in self._rows} if self._are_rows_current else set()
        # Segments keep the readings of deleted series, and an interrupted checkpoint leaves names. The stats decide.
        unnamed = (ref for ref in self._placed if self._store.has_lost("series", encode_id(ref)))
        refs = {*self._rows, *(ref for ref in chain(named, unnamed) if ref >> GROUP_BITS not in groups)}
        series: dict[int, NamedSeries] = {}
        taken: set[tuple[str, str, bool]] = set()
        # A stale name may be that of a deleted series, which a later one has taken.
        for ref in sorted(refs, reverse=True):
            named_series = named.get(ref) or NamedSeries(ref, *placeholder(ref), None, "", None)
            named_series = named_series._replace(value_type=self._value_type(named_series))
            if (named_series.sensor, named_series.metric, named_series.value_type is TEXT_TYPE) in taken:
                named_series = NamedSeries(ref, *placeholder(ref), named_series.value_type, "", None)
            taken.add((named_series.sensor, named_series.metric, named_series.value_type is TEXT_TYPE))
            series[ref] = named_series
        return dict(reversed(series.items()))

    def _value_type(self, series: NamedSeries) -> ValueType | None:
        ref = series.series_ref
        if ref in self._rows:
            return VALUE_TYPES.get(self._rows[ref][stats.KIND])
        if series.value_type is not None or ref not in self._placed:
            return series.value_type
        if next(scan_texts(self._store, ref, TIME_MIN), None):
            return TEXT_TYPE
        placed = self._placed[ref]
        if placed.value_type is not None:
            return placed.value_type
        # Tails and segments do not say it. As a float, a usual integer is subnormal or no number, as no reading is.
        record = self._store.get("heads", encode_id(ref))
        try:
            tail = decode_tail(b"", record).chunks if record else ()
            values = [load_chunk(chunk, value_type=FLOAT_TYPE, where="").values[-1] for chunk in tail]
        except CorruptData:
            # The codec has integers.
            return INTEGER_TYPE
        values.append(np.int64(placed.bits).view(np.float64))
        is_integer = any(value and not abs(value) >= sys.float_info.min for value in values)
        return INTEGER_TYPE if is_integer else FLOAT_TYPE

    def _tails_with(self, logged: Iterable[Batch]) -> Iterator[Record]:
        """Yield tail records with the readings of the lost spans added, as far as the logged batches have them."""
        ids: dict[SeriesKey, int] = {}
        for ref in self._lost:
            named_series = self._series[ref]
            key = key_of(named_series.sensor, named_series.metric)
            ids[text_key(key) if named_series.value_type is TEXT_TYPE else key] = ref_id(
                ref, kind_of(named_series.value_type)
            )
        wanted = set(ids.values())
        found: dict[int, list[Chunk]] = {}
        for batch in logged:
            for own_id in np.unique(batch.series).tolist():
                series_id = own_id if own_id > 0 else ids.get(batch.names[~(own_id >> KIND_BITS)], 0)
                if series_id in wanted and series_id & KIND_MASK == own_id & KIND_MASK:
                    first, last = self._lost[series_id >> KIND_BITS]
                    is_lost = (batch.series == own_id) & (batch.times >= first) & (batch.times <= last)
                    bits = batch.bits[is_lost]
                    if own_id & KIND_MASK == TEXT_KIND:
                        bits = np.array([text_id(batch.texts[index]) for index in bits.tolist()], np.int64)
                    found.setdefault(series_id >> KIND_BITS, []).extend(raw_chunk(batch.times[is_lost], bits))
        for ref, chunks in found.items():
            self.has_logged |= bool(chunks)
            key = encode_id(ref)
            record = self._store.get("heads", key)
            tail = decode_tail(key, record).chunks if record else ()
            yield (
                "heads",
                key,
                encode_tail(stored_series(stats.new_row(ref, 0)).stats, [*tail, *_fewer(chunks)]),
            )

    def _row_that_finds_all(self, ref: int) -> list[int]:
        """Return made-up stats for a series, which make a reader search every table for its readings."""
        placed = self._placed.get(ref, _Placed())
        row = stats.new_row(ref, kind_of(self._series[ref].value_type))
        row[stats.NEXT_SEQUENCE] = row[stats.WAITING_COUNT] = 1
        row[stats.SPAN_MAX] = stats.span_bits(placed.span_max)
        row[stats.SEGMENT_COUNT] = placed.segment_count
        row[stats.COMPACTED_INDEX] = self._rows.get(ref, row)[stats.COMPACTED_INDEX]
        return row

    def _view(self, series: NamedSeries) -> SeriesView:
        segment_count = self._placed.get(series.series_ref, _Placed()).segment_count
        return view_stored(
            series.series_ref, (series.sensor, series.metric), series.value_type, segment_count
        )

    # the new records -------------------------------------------------------------------------------------

    def _rewrite(self, row: list[int], pieces: Iterable[Columns]) -> Iterator[Record]:
        """Encode a series' readings as new block and tail records, and update its stats in `row`."""
        ref = row[stats.REF]
        tail: Record | None = None
        for piece in pieces:
            times, bits = piece.times, piece.values.view(np.int64)
            if self._series[ref].value_type is TEXT_TYPE:
                has_text = self._has_text(ref, piece)
                times, bits = times[has_text], bits[has_text]
            if not len(times):
                continue
            if not row[stats.READING_COUNT]:
                row[stats.FIRST_TIME] = row[stats.WRITTEN_FROM] = int(times[0])
            row[stats.READING_COUNT] += len(times)
            row[stats.LAST_TIME], row[stats.LAST_BITS] = int(times[-1]), int(bits[-1])
            # The writer sees an empty store, so the tail of the piece before comes as new readings.
            row[stats.WAITING_BYTES] = row[stats.WAITING_COUNT] = 0
            waiting: Iterable[Chunk] = decode_tail(*tail[1:]).chunks if tail else ()
            writer = TailWriter(Overlay.empty(), TsdbOptions(page_bytes=self._store.page_bytes))
            placed = writer.add(stored_series(row), [*waiting, *raw_chunk(times, bits)])
            row[stats.SIZE_BYTES : stats.SIZE_BYTES + len(placed)] = placed
            row[stats.SPAN_MAX] = stats.span_bits(placed.span_max)
            *blocks, tail = writer.finish().puts
            yield from blocks
        if tail:
            yield tail
        if old := self._rows.get(ref):
            for column in (stats.WRITTEN_FROM, stats.DROPPED_BEFORE):
                row[column] = old[column]

    def _has_text(self, ref: int, piece: Columns) -> np.ndarray[tuple[int], np.dtype[np.bool_]]:
        """Return a mask of the readings whose text survives: in its id, or in the record where a query would search."""
        times, ids = piece.times, piece.values
        has_text = ids >= 0
        begin = 0
        for record in (decode_texts(*pair) for pair in scan_texts(self._store, ref, int(times[0]))):
            end = int(times.searchsorted(record.last_time, side="right"))
            is_known = np.isin(ids[begin:end], list(record.by_id()))
            has_text[begin:end] |= is_known & (times[begin:end] >= record.first_time)
            begin = end
            if end == len(times):
                break
        return has_text

    def _texts(self, view: SeriesView, readings: StoredReadings, last_time: int) -> Iterator[Record]:
        """Yield a series' text records. The new store has no tombstones, so the texts that those hide go now."""
        tombstones = readings.tombstones.of(view.series_ref)
        for key, encoded in scan_texts(self._store, view.series_ref, TIME_MIN):
            record = decode_texts(key, encoded)
            if any(tombstone.span.meets(record.first_time, record.last_time) for tombstone in tombstones):
                record = _with_used_texts(record, view, readings)
            is_last = record.last_time >= last_time
            if record.texts:
                # The record of the last reading has an open end.
                yield encode_texts(record._replace(last_time=TIME_MAX) if is_last else record)
            if is_last:
                return

    # what is missing -------------------------------------------------------------------------------------

    def _note_loss(self, series: NamedSeries, found_count: int) -> None:
        old = self._rows.get(series.series_ref) if self._are_rows_current else None
        span = self._lost.get(series.series_ref)
        if span and not (old and found_count == old[stats.READING_COUNT]):
            self.losses.append(SeriesLoss((series.sensor, series.metric), *span))

    def _lost_span(self, series: NamedSeries) -> tuple[int, int] | None:
        old = self._rows.get(series.series_ref) if self._are_rows_current else None
        spans = list(self._lost_spans(series, old))
        first, last = (old[stats.FIRST_TIME], old[stats.LAST_TIME]) if old else (TIME_MIN, TIME_MAX)
        first = max(first, min((span[0] for span in spans), default=TIME_MAX))
        last = min(last, max((span[1] for span in spans), default=TIME_MIN))
        return (first, last) if first <= last else None

    def _lost_spans(self, series: NamedSeries, old: list[int] | None) -> Iterator[tuple[int, int]]:
        """Yield the span of time in which each range of lost records may have held readings of the series."""
        ref = series.series_ref
        lost_in = partial(self._store.lost_in, start=encode_id(ref), stop=encode_id(ref + 1))
        span_max = old[stats.SPAN_MAX] & SPAN_LIMIT if old else SPAN_LIMIT
        if old is None or old[stats.NEXT_SEQUENCE]:
            for keys in lost_in("blocks"):
                yield _time_in(keys.start, ref, TIME_MIN), _time_in(keys.stop, ref, TIME_MAX) + span_max
        has_tail = old is None or old[stats.WAITING_COUNT]
        has_texts = series.value_type is TEXT_TYPE
        if lost_in("late") or (has_tail and lost_in("heads")) or (has_texts and lost_in("texts")):
            yield TIME_MIN, TIME_MAX
        if old is None or old[stats.SEGMENT_COUNT]:
            if self._store.lost_in("segments") and self._store.lost_in("sheets"):
                yield TIME_MIN, TIME_MAX
            for segment in self._segments:
                if self._store.lost_in("sheets", segment.key, segment.key + KEYS_STOP):
                    yield segment.first_time, segment.last_time


def _with_used_texts(record: TextRecord, view: SeriesView, readings: StoredReadings) -> TextRecord:
    by_id = record.by_id()
    unused = set(by_id)
    for piece in read_ascending(view, readings, first=record.first_time, last=record.last_time):
        unused.difference_update(np.unique(piece.values).tolist())
    return record._replace(texts=[text for identifier, text in by_id.items() if identifier not in unused])


def _time_in(block_key: bytes, ref: int, otherwise: int) -> int:
    """Return the first time in a block's key, or `otherwise` if it is no block key of the series `ref`."""
    time = block_key.removeprefix(encode_id(ref))[:8]
    is_own = block_key.startswith(encode_id(ref)) and len(time) == 8
    return int.from_bytes(time, "big") + TIME_MIN if is_own else otherwise


def _fewer(chunks: list[Chunk]) -> Iterator[Chunk]:
    """Join raw chunks in their order into chunks of BLOCK_READINGS_MAX, because a tail holds only a limited number."""
    times = np.frombuffer(b"".join(chunk.times for chunk in chunks), np.int64)
    bits = np.frombuffer(b"".join(chunk.values for chunk in chunks), np.int64)
    for begin in range(0, len(times), BLOCK_READINGS_MAX):
        yield from raw_chunk(times[begin:][:BLOCK_READINGS_MAX], bits[begin:][:BLOCK_READINGS_MAX])


def _stats_records(rows: Iterable[list[int]], roll_ups: RollUps) -> Iterator[Record]:
    for group, grouped in groupby(rows, lambda row: row[stats.REF] >> GROUP_BITS):
        columns = np.array(list(grouped), np.int64).T.copy()
        refs = columns[stats.REF].tolist()
        yield stats_record(group, columns, {ref: roll_ups[ref] for ref in refs if ref in roll_ups})
