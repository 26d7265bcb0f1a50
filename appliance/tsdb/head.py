"""The newest readings of all series, which no checkpoint has stored yet, in the order of writing.

Invariant: written readings never change and parts only grow, so that a reader keeps references and a length and needs
no copy. Parts hold single readings: row, time and the value's 64 bits. Columns of CHUNK_READINGS_MIN readings and
more stay as they came, with their offset among the others.

Written on the loop thread. Any thread may read a view.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from enum import IntEnum
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.model import ValueType
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span, chunks_without, of_integers, outside, raw_chunk
from appliance.tsdb.encoding.columns import Chunk, Times, Values
from appliance.tsdb.head_parts import PART_READINGS, OpenPart, Part, WantedRows, with_floats, with_rows
from appliance.tsdb.head_texts import HeadTexts, TextsView

CHUNK_READINGS_MIN: Final = 512
"""Fewer readings are smaller when they are encoded together with others."""

SINGLE_READING_BYTES: Final = 20
"""A row of 4 bytes, a time and a value."""

_VOID_ROW: Final = (1 << 31) - 1
"""The row of readings whose series was deleted and has no row any more."""

Rows = NDArray[np.intp]
"""Series, as their rows in the columns of series/stats.py."""

Bits = NDArray[np.int64]
"""The 64 bits of values in memory, whatever their kind."""


class DropReason(IntEnum):
    """Why readings were dropped. Durable: tombstones store the numbers."""

    UNKNOWN = 0
    """All readings before a time, in a tombstone of feature level 16."""

    RETENTION = 1
    """A policy or `drop_oldest`. The bytes may stay until freeing them is worth the writes."""

    DELETE = 2
    """The owner. The bytes go at once."""


class Cut(NamedTuple):
    """A drop of one series' readings in a span of time. It applies to all readings written before the drop.

    offset, chunk_offset: the offsets of the first single reading and the first chunk that were written later.
    """

    span: Span
    offset: int
    chunk_offset: int
    reason: DropReason

    def replaces(self, earlier: Cut) -> bool:
        """Return whether an earlier cut adds nothing to this one. Retention does not purge as a delete does."""
        return self.span.covers(earlier.span) and self.reason in (earlier.reason, DropReason.DELETE)


class PlacedChunk(NamedTuple):
    """A chunk in the head. `offset`, that of the first single reading written after it, gives its write order."""

    offset: int
    row: int
    chunk: Chunk


class Head:
    """The readings in memory. Those that a running checkpoint has taken are frozen, and stay readable until stored."""

    def __init__(self) -> None:
        self.texts = HeadTexts()
        self._part = OpenPart(0)
        self._parts: list[Part] = [self._part]
        self._chunks: list[PlacedChunk] = []
        self._chunk_offset = 0
        """The number of the first chunk in _chunks, among all that this process has seen."""

        self._frozen_parts = 0
        self._frozen_chunks = 0
        self.stored_offset = -1
        """Cuts up to this offset are void, because the last stored checkpoint includes them."""

        self._earlier_count = 0
        """The number of single readings in all of _parts except the last."""

        self._chunked_count = 0
        self._shared_view: HeadView | None = None
        self.epoch = object()
        """Replaced at each change of readings that `times_since` does not show, so that caches begin anew."""

    @property
    def end_offset(self) -> int:
        """The offset of the next single reading."""
        return self._part.offset + self._part.count

    def times_since(self, offset: int, row: int) -> list[int]:
        """Return the times that were written to a series since an `end_offset` of this epoch."""
        new = slice(offset - self._part.offset, self._part.count)
        return list(self._part.times[new][self._part.rows[new] == row].data)

    @property
    def count(self) -> int:
        """The number of readings, including those in a running checkpoint."""
        return self._earlier_count + self._part.count + self._chunked_count

    def weight(self, *, with_compressed: bool) -> int:
        """Return the memory of readings and texts, counted in single readings. A compressed one is about a quarter."""
        weight = self._earlier_count + self._part.count + self.texts.size_bytes // SINGLE_READING_BYTES
        return weight + self._chunked_count // 4 if with_compressed else weight

    def append_one(self, row: int, time: int, bits: int) -> None:
        part = self._part
        if part.count == PART_READINGS:
            part = self._add_part()
        at = part.count
        part.row_view[at] = row
        part.time_view[at] = time
        part.bits_view[at] = bits
        part.count = at + 1

    def append(self, rows: Rows | int, times: Times, bits: Bits) -> None:
        """Append uncompressed readings. rows: the row of each reading's series, or one row for all."""
        done = 0
        count = len(times)
        while done < count:
            part = self._part
            if part.count == PART_READINGS:
                part = self._add_part()
            at = part.count
            size = min(PART_READINGS - at, count - done)
            part.rows[at : at + size] = rows if isinstance(rows, int) else rows[done : done + size]
            part.times[at : at + size] = times[done : done + size]
            part.bits[at : at + size] = bits[done : done + size]
            part.count = at + size
            done += size

    def add_chunk(self, row: int, chunk: Chunk) -> None:
        self.epoch = object()
        self._chunks.append(PlacedChunk(self.end_offset, row, chunk))
        self._chunked_count += chunk.count

    def cut(self, span: Span, reason: DropReason) -> Cut:
        """Return a Cut that hides a series' readings in a span if they are in the head now, but not later ones."""
        self.epoch = object()
        return Cut(span, self.end_offset, self._chunk_offset + len(self._chunks), reason)

    @contextmanager
    def sharing_view(self) -> Iterator[None]:
        """Let `view` return one object, for series that one thread will read. Nothing may be written meanwhile.

        Each view that is read twice keeps a sorted copy of the whole head, of tens of megabytes.
        """
        self._shared_view = self.view()
        try:
            yield
        finally:
            self._shared_view = None

    def view(self) -> HeadView:
        if self._shared_view is not None:
            return self._shared_view
        parts = [(part, part.count) for part in self._parts]
        return HeadView(parts, self._chunks, self._chunk_offset, self.texts.view)

    def freeze(self) -> HeadView:
        """Freeze all readings for a checkpoint, and return a view of them. New readings go into a new part."""
        frozen = self.view()
        self._frozen_parts, self._frozen_chunks = len(self._parts), len(self._chunks)
        self._add_part(1)
        self.texts.freeze()
        return frozen

    def release(self) -> None:
        """Free the frozen readings, after their checkpoint has been stored."""
        self._parts = self._parts[self._frozen_parts :]
        self._frozen_parts = 0
        self.stored_offset = self._parts[0].offset - 1
        self._chunk_offset += self._frozen_chunks
        self._chunks = self._chunks[self._frozen_chunks :]
        self._frozen_chunks = 0
        self._earlier_count = sum(part.count for part in self._parts[:-1])
        self._chunked_count = sum(placed.chunk.count for placed in self._chunks)

    def move(self, moved: NDArray[np.int64]) -> None:
        """Renumber the rows after the table of series was packed. Nothing may be frozen.

        moved: the new row of each old one, or -1 for a deleted series, whose readings become void.
        """
        assert not self._frozen_parts
        # With the last item, "clip" maps rows that were void already to void again.
        rows = np.append(np.where(moved < 0, _VOID_ROW, moved), _VOID_ROW)
        copies = [with_rows(old, rows.take(old.first_rows(old.count), mode="clip")) for old in self._parts]
        self._parts = list(copies)
        self._part = copies[-1]
        self._chunks = [
            placed._replace(row=int(rows.take(placed.row, mode="clip"))) for placed in self._chunks
        ]

    def widen(self, rows: Rows) -> None:
        """Turn the integers of some series into floats. Views that exist keep the integers."""
        self._part = with_floats(self._part, rows)
        self._parts = [*(with_floats(part, rows) for part in self._parts[:-1]), self._part]
        own = set(rows.tolist())
        self._chunks = [
            placed._replace(chunk=of_integers(placed.chunk)) if placed.row in own else placed
            for placed in self._chunks
        ]

    def _add_part(self, gap: int = 0) -> OpenPart:
        """Start a new open part. gap: the number of offsets to skip, so that cuts before and after it differ."""
        self._earlier_count += self._part.count
        if self._part.count == PART_READINGS:
            self._parts[-1] = self._part.closed()
        self.epoch = object()
        self._part = OpenPart(self.end_offset + gap)
        self._parts.append(self._part)
        return self._part


class Sorted(NamedTuple):
    """Single readings sorted by row. Those of each row are in the order of writing."""

    rows: Rows
    times: Times
    bits: Bits
    offsets: NDArray[np.int64]


class HeadView:
    """An immutable view of the head at one moment.

    Most queries want one series, so the first lookup scans all readings. The second sorts them by row for later ones.
    """

    def __init__(
        self,
        parts: Sequence[tuple[Part, int]],
        chunks: list[PlacedChunk],
        chunk_offset: int,
        texts: TextsView,
    ) -> None:
        self.texts = texts
        self._parts = parts
        self._chunks = chunks
        self._chunk_count = len(chunks)
        self._chunk_offset = chunk_offset
        self._sorted: Sorted | None = None
        self._chunks_by_row: dict[int, list[tuple[int, PlacedChunk]]] | None = None
        self._is_reused = False

    def chunks(self, row: int, cuts: Sequence[Cut], *, value_type: ValueType) -> list[Chunk]:
        """Return a series' readings as chunks in the order of writing, without those that `cuts` have deleted."""
        is_many = self._is_reused
        self._is_reused = True
        times, bits, offsets = self._singles(row) if is_many else self._scan_for(row)
        placed = self._placed_by_row().get(row, ()) if is_many else self._placed_of(row)
        for cut in cuts:
            is_kept = outside(times, cut.span) | (offsets >= cut.offset)
            times = times[is_kept]
            bits = bits[is_kept]
            offsets = offsets[is_kept]
        found: list[Chunk] = []
        done = 0
        # Interleave the compressed chunks with the single readings that were written between them.
        for number, compressed in placed:
            end = int(np.searchsorted(offsets, compressed.offset))
            found += raw_chunk(times[done:end], bits[done:end])
            done = end
            spans = [cut.span for cut in cuts if number < cut.chunk_offset]
            found += chunks_without(
                [compressed.chunk], spans, value_type=value_type, where="readings in memory"
            )
        return found + raw_chunk(times[done:], bits[done:])

    def narrowed(self, rows: Rows, first: int, last: int, *, singles_max: int) -> HeadView | None:
        """Return a view that is valid only for these rows and first <= time <= last, with their readings sorted.

        The rows ascend, and there is at least one. Return None if several rows have more than `singles_max` single
        readings there.
        """
        if len(rows) == 1:
            times, bits, offsets = self._scan_for(rows.item(), first, last)
            found: Sorted | None = Sorted(rows.repeat(len(times)), times, bits, offsets)
        elif (found := _sort_wanted(self._parts, WantedRows(rows, first, last), singles_max)) is None:
            return None
        view = HeadView(self._parts, [], self._chunk_offset, self.texts)
        view._is_reused = True
        view._sorted = found
        view._chunks_by_row = {}
        by_row = self._placed_by_row()
        for row in by_row.keys() & set(rows.tolist()) if by_row else ():
            if met := [
                (number, placed)
                for number, placed in by_row[row]
                if placed.chunk.min_time <= last and placed.chunk.max_time >= first
            ]:
                view._chunks_by_row[row] = met
        return view

    def sorted(self) -> Sorted:
        if self._sorted is None:
            self._sorted = _sort(self._parts)
        return self._sorted

    def chunked_rows(self) -> set[int]:
        """Return the rows of the series that have compressed chunks in the head."""
        return set(self._placed_by_row()) - {_VOID_ROW}

    def chunked_counts(self, row_count: int) -> NDArray[np.int64]:
        """Return the number of readings that each row has in compressed chunks."""
        counts = np.zeros(row_count, np.int64)
        for row in self.chunked_rows():
            counts[row] = sum(placed.chunk.count for _, placed in self._placed_by_row()[row])
        return counts

    def _singles(self, row: int) -> tuple[Times, Bits, NDArray[np.int64]]:
        found = self.sorted()
        begin, end = found.rows.searchsorted((row, row + 1)).tolist()
        return found.times[begin:end], found.bits[begin:end], found.offsets[begin:end]

    def _scan_for(
        self, row: int, first: int = TIME_MIN, last: int = TIME_MAX
    ) -> tuple[Times, Bits, NDArray[np.int64]]:
        found = [
            (part, *part.find(row, count, first, last))
            for part, count in self._parts
            if part.span.meets(first, last)
        ]
        found = [(part, at, times) for part, at, times in found if len(at)]
        return (
            _joined([times for _, _, times in found]),
            _joined([part.bits[at] for part, at, _ in found]),
            _joined([part.offset + at for part, at, _ in found]),
        )

    def _placed(self) -> Iterator[tuple[int, PlacedChunk]]:
        """Yield each chunk of the view with its sequence number, which cuts refer to."""
        for offset in range(self._chunk_count):
            yield self._chunk_offset + offset, self._chunks[offset]

    def _placed_of(self, row: int) -> Sequence[tuple[int, PlacedChunk]]:
        return [entry for entry in self._placed() if entry[1].row == row]

    def _placed_by_row(self) -> dict[int, list[tuple[int, PlacedChunk]]]:
        if self._chunks_by_row is None:
            by_row: dict[int, list[tuple[int, PlacedChunk]]] = {}
            for entry in self._placed():
                by_row.setdefault(entry[1].row, []).append(entry)
            self._chunks_by_row = by_row
        return self._chunks_by_row


def _sort(parts: Sequence[tuple[Part, int]]) -> Sorted:
    """Sort the single readings of all parts by row, leaving out those of deleted series."""
    first_offset = parts[0][0].offset
    spans = [slice(part.offset - first_offset, part.offset - first_offset + count) for part, count in parts]
    # One buffer, indexed by offset, serves each column in turn. Skipped offsets stay void.
    by_offset = np.full(spans[-1].stop, _VOID_ROW, np.int64)

    def joined(pieces: Iterator[NDArray[np.int64]]) -> NDArray[np.int64]:
        for piece, span in zip(pieces, spans, strict=True):
            by_offset[span] = piece
        return by_offset

    order = _order_of(joined(part.first_rows(count) for part, count in parts))
    rows = by_offset[order]
    times = joined(part.first_times(count) for part, count in parts)[order]
    bits = joined(part.bits[:count] for part, count in parts)[order]
    order += first_offset
    return Sorted(rows, times, bits, order)


def _order_of(rows: Rows) -> Rows:
    """Return the indexes that sort the rows stably, without those of void rows.

    It sorts by 16 bits at a time, for which numpy uses a radix sort.
    """
    is_void = rows == _VOID_ROW
    order = rows.astype(np.uint16).argsort(kind="stable")
    if is_void.any():
        order = order[~is_void[order]]
    if rows.max(initial=0, where=~is_void) >> 16:
        order = order[(rows >> 16).astype(np.uint16)[order].argsort(kind="stable")]
    return order


def _sort_wanted(parts: Sequence[tuple[Part, int]], wanted: WantedRows, count_max: int) -> Sorted | None:
    """Collect the wanted single readings, sorted by row. Return None if they are more than `count_max`.

    One column is put in order at a time, which keeps the memory small.
    """
    # numpy sorts 16 bits in linear time.
    rank_type = np.uint16 if len(wanted.rows) <= 1 << 16 else np.uint32
    times: list[Times] = []
    bits: list[Bits] = []
    offsets: list[NDArray[np.int64]] = []
    ranks = [np.empty(0, rank_type)]
    counts = np.zeros(len(wanted.rows), np.intp)
    for part, count in [entry for entry in parts if entry[0].span.meets(wanted.first, wanted.last)]:
        at, found_times, found_ranks = part.find_many(wanted, count)
        if len(at):
            times.append(found_times)
            bits.append(part.bits[at])
            offsets.append(at + part.offset)
            ranks.append(found_ranks.astype(rank_type))
            counts += np.bincount(found_ranks, minlength=len(counts))
            if counts.sum() > count_max:
                return None
    order = np.concatenate(ranks).argsort(kind="stable")

    def in_order(pieces: list[NDArray[np.int64]]) -> NDArray[np.int64]:
        joined = _joined(pieces)
        pieces.clear()
        return joined[order]

    return Sorted(wanted.rows.repeat(counts), in_order(times), in_order(bits), in_order(offsets))


def bits_of(values: Values) -> Bits:
    return np.ascontiguousarray(values).view(np.int64)


def _joined(parts: list[NDArray[np.int64]]) -> NDArray[np.int64]:
    return np.concatenate(parts) if parts else np.empty(0, np.int64)
