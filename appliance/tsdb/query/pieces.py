"""Readings of many series in whole columns, and the merging of their sources. Pure functions, any thread."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.tsdb.encoding.columns import Times, Values
from appliance.tsdb.head import Bits
from appliance.tsdb.head_parts import ranges

Indexes = NDArray[np.intp]

COPIED_RUN_READINGS_MIN: Final = 128
"""The mean length from which runs are copied one by one. Shorter ones are faster through an index of each reading."""

_NOTHING: Final = np.empty(0, np.int64)


class Piece(NamedTuple):
    """Readings of several series as columns, one series after the other.

    `series` and `counts` have one item for each series: its position, and the number of its readings, at least 1.
    `times` and `values` have one item for each reading.
    """

    series: Indexes
    counts: Indexes
    times: Times
    values: Values

    def positions(self) -> Indexes:
        """Return for each reading the position of its series."""
        return self.series.repeat(self.counts)

    def begins(self) -> Indexes:
        """Return the index of each series' first reading."""
        return self.counts.cumsum() - self.counts

    def where(self, is_kept: NDArray[np.bool_]) -> Piece:
        """Return the readings that a mask selects. Series without any are left out."""
        if is_kept.all():
            return self
        kept = is_kept.nonzero()[0]
        # The number of kept readings before each series' end, differenced.
        counts = np.diff(kept.searchsorted(self.counts.cumsum()), prepend=0)
        has_some = counts > 0
        return Piece(self.series[has_some], counts[has_some], self.times[kept], self.values[kept])

    def leading(self, limits: Indexes | int) -> Piece:
        """Return the first readings of each series, up to its limit."""
        counts = np.minimum(self.counts, limits)
        if (counts == self.counts).all():
            return self
        kept = ranges(self.begins(), counts)
        has_some = counts > 0
        return Piece(self.series[has_some], counts[has_some], self.times[kept], self.values[kept])

    def reversed(self) -> Piece:
        """Return the readings from the last to the first. The order of the series is reversed too."""
        return Piece(self.series[::-1], self.counts[::-1], self.times[::-1], self.values[::-1])


NO_PIECE: Final = Piece(_NOTHING, _NOTHING, _NOTHING, _NOTHING)


def join_pieces(pieces: Sequence[Piece]) -> Piece:
    """Join pieces that have no series in common."""
    if len(pieces) == 1:
        return pieces[0]
    return Piece(*map(np.concatenate, zip(*pieces, strict=True))) if pieces else NO_PIECE


class Runs(NamedTuple):
    """Runs of readings in a pair of columns. A run belongs to one series, its owner, and has at least one reading.

    Of two runs of a series, the one with the greater `order` was written later. The columns may hold more.
    """

    owners: Indexes
    orders: Indexes
    begins: Indexes
    counts: Indexes
    times: Times
    bits: Bits

    def packed(self) -> Runs:
        """Return the runs with their readings copied into compact columns, if they use less than half of these."""
        if 2 * int(self.counts.sum()) >= len(self.times):
            return self
        kept = ranges(self.begins, self.counts)
        begins = self.counts.cumsum() - self.counts
        return self._replace(begins=begins, times=self.times[kept], bits=self.bits[kept])


def merge_runs(sources: Sequence[Runs]) -> Piece:
    """Merge runs into a piece, sorted by owner and time. Of equal times, the value that was written last wins."""
    sources = [one for one in sources if len(one.owners)]
    if not sources:
        return NO_PIECE
    owners = np.concatenate([one.owners for one in sources])
    order = np.lexsort((np.concatenate([one.orders for one in sources]), owners))
    owners = owners[order]
    counts = np.concatenate([one.counts for one in sources])[order]
    times, bits = _in_order(sources, order, counts)
    firsts = changes(owners)
    return _sorted(Piece(owners[firsts], np.add.reduceat(counts, firsts), times, bits))


def run_lengths(begins: Indexes, end: int) -> Indexes:
    """Return the length of each run, given where they begin. `np.diff` takes many times as long for a few."""
    return np.concatenate((begins[1:], [end])) - begins


def changes(column: Values) -> Indexes:
    """Return the index at which each run of equal values begins."""
    is_new = np.ones(len(column), np.bool_)
    np.not_equal(column[1:], column[:-1], out=is_new[1:])
    return is_new.nonzero()[0]


def order_of(ranks: Indexes, times: Times) -> Indexes:
    """Return the indexes that sort some readings by rank and then by time. Equal ones keep their order."""
    least, earliest = int(ranks.min()), int(times.min())
    width = int(times.max()) - earliest + 1
    if width * (int(ranks.max()) - least + 1) >= 1 << 63:
        return np.lexsort((times, ranks))
    # One stable sort of one key is fast where most readings are in order already.
    return np.argsort((ranks - least) * width + (times - earliest), kind="stable")


def _in_order(sources: Sequence[Runs], order: Indexes, counts: Indexes) -> tuple[Times, Bits]:
    """Concatenate the times and bits of all runs. order: a permutation of the runs. counts: their lengths in it."""
    if len(sources) == 1:
        (only,) = sources
        begins = only.begins[order]
        # The runs already follow each other in their columns, so a view needs no copy.
        if (begins[1:] == begins[:-1] + counts[:-1]).all():
            whole = slice(int(begins[0]), int(begins[-1] + counts[-1]))
            return only.times[whole], only.bits[whole]
    if int(counts.sum()) >= COPIED_RUN_READINGS_MIN * len(counts):
        numbers = np.arange(len(sources)).repeat([len(one.owners) for one in sources])[order]
        begins = np.concatenate([one.begins for one in sources])[order]
        runs = list(zip(numbers.tolist(), begins.tolist(), (begins + counts).tolist(), strict=True))
        return (
            np.concatenate([sources[number].times[begin:end] for number, begin, end in runs]),
            np.concatenate([sources[number].bits[begin:end] for number, begin, end in runs]),
        )
    sources = [one.packed() for one in sources]
    offsets = np.cumsum([0, *(len(one.times) for one in sources[:-1])])
    begins = np.concatenate([one.begins + offset for one, offset in zip(sources, offsets, strict=True)])
    taken = ranges(begins[order], counts)
    return (
        np.concatenate([one.times for one in sources])[taken],
        np.concatenate([one.bits for one in sources])[taken],
    )


def _sorted(piece: Piece) -> Piece:
    """Sort the readings of each series, which are in the order of writing. Of equal times the last stays."""
    times = piece.times
    # The step from one series' last reading to the next series' first says nothing about order.
    lasts = piece.counts.cumsum()[:-1] - 1
    is_rising = times[1:] > times[:-1]
    is_rising[lasts] = True
    if is_rising.all():
        return piece
    order = order_of(np.arange(len(piece.series)).repeat(piece.counts), times)
    times = times[order]
    is_last = np.append(times[1:] != times[:-1], True)
    is_last[lasts] = True
    return Piece(piece.series, piece.counts, times, piece.values[order]).where(is_last)
