"""The two series in which a roll-up keeps what a meter counted, and the spans in which they can be trusted.

Both have one *row* for each window with readings, and one for each run of windows between these. The series of the
increases has what the meter's own readings counted in the row, after its corrections. The other has its *basis*:

    bits 0 to 4      flags
    bits 5 to 23     a checksum of the meter's kind, and of the corrections that touch the row
    bits 24 to 52    the number of windows that the row covers

A row cannot be computed again once its readings are gone. So a reader compares the checksum with today's kind and
corrections, and estimates where they differ. Deleting a correction that came too late makes the rows exact again.

Invariant: this format is durable.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator, Sequence
from enum import IntFlag
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.model import MeterKind
from appliance.names.roll_ups import BASIS_STATISTIC, INCREASE_STATISTIC
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Correction, CorrectionKind
from appliance.tsdb.encoding.columns import Columns, Times, concatenate, find
from appliance.tsdb.query.caveats import Reason
from appliance.tsdb.query.outliers import longest_outlier_ns
from appliance.tsdb.query.rolled.parts import Part
from appliance.tsdb.query.steps import Steps

Bases = NDArray[np.int64]

_CHECKSUM_SHIFT: Final = 5
_CHECKSUM_MASK: Final = (1 << 19) - 1
_COUNT_SHIFT: Final = 24
ROW_WINDOWS_MAX: Final = (1 << 29) - 1

NEIGHBOUR_ROWS: Final = 2
"""The rows on each side whose steps a reading may be part of: a run of empty windows, and the next with readings."""


class Flag(IntFlag):
    RESTART = 1
    SKIPPED = 2
    ESTIMATED = 4
    """A step of the row begins or ends at a reading that was gone."""

    REVISED = 8
    """Earlier rows, whose readings are gone, counted one of its steps otherwise: an outlier, or a filled gap."""

    EVEN = 16
    """The row lies within one step that is spread, so any part of it is known."""


FLAGGED_REASONS: Final = {
    Flag.RESTART: Reason.RESTART,
    Flag.SKIPPED: Reason.SKIPPED,
    Flag.ESTIMATED: Reason.ESTIMATED,
}


def encode_bases(flags: Bases, checksums: Bases, window_counts: Bases) -> Bases:
    """Pack each row's flags, checksum and number of windows into one integer, as the module's docstring shows."""
    return flags | checksums << _CHECKSUM_SHIFT | np.minimum(window_counts, ROW_WINDOWS_MAX) << _COUNT_SHIFT


def checksums_of(kind: MeterKind, corrections: Sequence[Correction], begins: Times, ends: Times) -> Bases:
    """Return for each row a checksum of the meter's kind and of the corrections that overlap the row.

    A reading at a row's end closes it, so a correction there counts too.
    """
    sums = np.full(len(begins), zlib.crc32(kind.encode()), np.int64)
    for correction in corrections:
        if correction.kind is not CorrectionKind.CONTINUE:
            numbers = (
                np.inf if each is None else each
                for each in (correction.min, correction.max, correction.factor, correction.offset)
            )
            touched = slice(
                ends.searchsorted(correction.span.first), begins.searchsorted(correction.span.last, "right")
            )
            sums[touched] += zlib.crc32(struct.pack("<Bqq4d", correction.kind, *correction.span, *numbers))
    return sums & _CHECKSUM_MASK


class Rows(NamedTuple):
    """Stored increases as steps, with the basis of each."""

    steps: Steps
    bases: Bases

    @property
    def window_counts(self) -> Bases:
        return self.bases >> _COUNT_SHIFT

    def having(self, flag: Flag) -> NDArray[np.bool_]:
        """Return a mask of the rows that have a flag."""
        return (self.bases & int(flag)).astype(np.bool_)


class StoredIncreases:
    """Reads the stored increases of one part of a history. new_meters: the replacements in its whole chain."""

    def __init__(self, part: Part, kind: MeterKind, new_meters: Sequence[int]) -> None:
        self._new_meters = new_meters
        self._part = part
        self._kind = kind
        self._increases = part.stored(INCREASE_STATISTIC)
        self._bases = part.stored(BASIS_STATISTIC)

    def rows(self, first: int, last: int) -> Iterator[Rows]:
        """Yield the stored rows up to `last`, from the last that begins at or before `first`.

        A missing increase is NaN.
        """
        if self._bases is None or self._increases is None:
            return
        since = self._bases.last_before(first + 1, 1).times.min(initial=min(first, TIME_MAX))
        for piece in self._bases.between(int(since), last):
            begins, bases = piece.times, piece.values.astype(np.int64, copy=False)
            ends = self._part.window_ends(begins, np.maximum(bases >> _COUNT_SHIFT, 1))
            # The NaN at the end keeps the column from being empty, so that `find` always has an index to return.
            sentinel = Columns(ends[-1:], np.full(1, np.nan))
            stored = concatenate([*self._increases.between(begins.item(0), begins.item(-1)), sentinel])
            indexes, is_known = find(begins, stored.times)
            yield Rows(Steps(begins, ends, np.where(is_known, stored.values[indexes], np.nan)), bases)

    def trusted(self, first: int, last: int) -> Iterator[tuple[int, int]]:
        """Yield the spans (first, last) within first..last whose stored increases are present and up to date.

        Each doubted span takes NEIGHBOUR_ROWS rows on both sides with it.
        """
        if self._bases is None:
            return
        for start, end in _merged(self._doubted(first, last)):
            before = self._bases.last_before(start, NEIGHBOUR_ROWS).times
            after = self._bases.first_from(end, NEIGHBOUR_ROWS + 1).times
            until = min(before.item(0) if len(before) else TIME_MIN, last + 1)
            if first < until:
                yield first, until - 1
            first = max(first, after.item(-1) if len(after) > NEIGHBOUR_ROWS else TIME_MAX + 1)
        if first <= last:
            yield first, last

    def _doubted(self, first: int, last: int) -> Iterator[tuple[int, int]]:
        """Yield the spans [start, end) in and around a span for which the rows are missing or outdated."""
        assert self._bases is not None
        part, link = self._part, self._part.link
        longest_ns = longest_outlier_ns(self._kind)
        earlier = self._bases.last_before(first - longest_ns, NEIGHBOUR_ROWS + 2).times
        later = self._bases.first_from(last + longest_ns, NEIGHBOUR_ROWS + 2).times
        since = earlier.item(0) if len(earlier) > NEIGHBOUR_ROWS + 1 else part.start
        until = later.item(-1) if len(later) > NEIGHBOUR_ROWS + 1 else TIME_MAX
        # The rows know nothing of the step between two series of a chain.
        yield from ((edge, edge) for edge in (link.start, link.end) if TIME_MIN < edge <= TIME_MAX)
        # Nor do their checksums cover a replacement that was entered on a later series of the chain.
        yield from (
            (at, at)
            for at in self._new_meters
            if link.start < at < link.end and at not in link.series.new_meters
        )
        reached = since
        for rows in self.rows(since, until):
            begins, ends, amounts = rows.steps
            if begins.item(0) > reached:
                yield reached, begins.item(0)
            reached = ends.item(-1)
            checksums = checksums_of(self._kind, link.series.corrections, begins, ends)
            is_outdated = (rows.bases >> _CHECKSUM_SHIFT & _CHECKSUM_MASK != checksums) | np.isnan(amounts)
            yield from _runs(begins[is_outdated], ends[is_outdated], 0)
            is_before_hole = begins[1:] != ends[:-1]
            yield from _runs(ends[:-1][is_before_hole], begins[1:][is_before_hole], 0)
            is_revised = rows.having(Flag.REVISED)
            yield from _runs(begins[is_revised], ends[is_revised], longest_ns)
        if reached < min(part.end, until):
            yield reached, TIME_MAX


def _runs(begins: Times, ends: Times, margin_ns: int) -> Iterator[tuple[int, int]]:
    """Yield the spans from `begins` to `ends`, widened by a margin on each side. Those that then touch are joined."""
    if len(begins):
        is_apart = (begins[1:] > ends[:-1]) & ((begins[1:] - ends[:-1]).view(np.uint64) > 2 * margin_ns)
        firsts, lasts = begins[np.append(True, is_apart)], ends[np.append(is_apart, True)]
        for start, end in zip(firsts.tolist(), lasts.tolist(), strict=True):
            yield min(start, end) - margin_ns, max(start, end) + margin_ns


def _merged(spans: Iterator[tuple[int, int]]) -> list[tuple[int, int]]:
    merged: list[tuple[int, int]] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(merged[-1][1], end)
        else:
            merged.append((start, end))
    return merged
