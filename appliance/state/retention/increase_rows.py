"""The rows in which a roll-up keeps what a meter counted. tsdb/query/stored_increases.py has their format.

Invariant: a row is what the reader of totals answers for its span. It is computed again while its readings are kept,
and stays as it is once they, or those next to them, are gone. Called on a pool thread.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.model import MeterKind
from appliance.names.roll_ups import BASIS_FIGURE, INCREASE_FIGURE, Width, roll_up_metric
from appliance.state.retention.roll_up_windows import RollUpWindows, first_whole
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate, find
from appliance.tsdb.query.aggregate import Aggregator
from appliance.tsdb.query.caveats import Caveats, Reason
from appliance.tsdb.query.corrected import CorrectedReadings
from appliance.tsdb.query.glitches import RULES, Mask
from appliance.tsdb.query.history import History, Sources
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.spec import Aggregation
from appliance.tsdb.query.steps import Spreader, Steps
from appliance.tsdb.query.stored_increases import FLAGGED_REASONS, Flag, checksums_of, encode_bases
from appliance.tsdb.query.totals import Totals
from appliance.tsdb.query.windows import Numbering

TOLERANCE: Final = 1e-9
"""The last bits of a sum depend on how its readings were cut into pieces."""


@dataclass(frozen=True, slots=True)
class IncreaseRows:
    """One width of one meter, without the series that it continues."""

    sources: Sources
    kind: MeterKind
    width: Width
    windows: RollUpWindows
    kept_from: int
    earlier_ns: int
    """How far back a new reading may end a glitch."""

    def changed(self, store: StoredReadings, start: int, end: int) -> dict[str, Columns]:
        """Return both figures of the rows to write, up to a window's end. Those before `start` may have changed too."""
        raw = self._raw(store)
        counts = self._stored(raw, "count")
        since = self.windows.begin_of(start - self.earlier_ns)
        if counts:
            # A rise is spread back to the reading before.
            since = int(counts.last_before(since, 1).times.min(initial=since))
        since = max(since, self.kept_from)
        counted = Aggregator((Aggregation.COUNT,), self.windows.grid()).run(raw.between(since, end - 1))
        present = concatenate([_NOTHING, *(result[Aggregation.COUNT] for result in counted)])
        stored_counts, stored_increases, stored_bases = (
            concatenate([_NOTHING, *(reader.between(since, end - 1) if reader else ())])
            for reader in (counts, self._stored(raw, INCREASE_FIGURE), self._stored(raw, BASIS_FIGURE))
        )
        filled = np.union1d(present.times, stored_counts.times)
        if not len(filled):
            return {}
        numbering = Numbering(self.windows.grid(), filled.item(0), end)
        ends = numbering.starts(numbering.numbers(filled) + np.uint64(1))
        edges = np.union1d(np.union1d(filled, ends), stored_bases.times.clip(filled[0], filled[-1]))
        begins = edges[:-1]
        increases, flags = self._count(raw, edges, ~np.isin(begins, filled))
        checksums = checksums_of(self.kind, self.sources.own_corrections, begins, edges[1:])
        bases = encode_bases(flags, checksums, np.diff(numbering.numbers(edges)).astype(np.int64))

        # A window has lost readings if a drop cut it, or if it has fewer than when it was rolled up.
        had = _at(filled, stored_counts, 0)
        is_cut = filled < first_whole(self.windows, raw.view.dropped_before)
        is_lost = (_at(filled, present, 0) < had) | (is_cut & (had > 0))
        earlier_bases = _at(begins, stored_bases, -1)
        is_same = np.isclose(_at(begins, stored_increases, np.nan), increases, TOLERANCE, TOLERANCE)
        is_written = ~(is_same & (earlier_bases == bases)) & ~np.isin(begins, filled[is_lost])
        if self.kind is not MeterKind.AMOUNT:
            is_written &= (earlier_bases < 0) | ~_are_next_to(begins, filled, is_lost)
        if not is_written.any():
            return {}
        times = begins[is_written]
        return {
            INCREASE_FIGURE: Columns(times, increases[is_written]),
            BASIS_FIGURE: Columns(times, bases[is_written]),
        }

    def window_end_after(self, store: StoredReadings, time: int) -> int:
        """Return the end of the window with the first reading from a time on. A drop up to that time fixes its row."""
        return self.windows.end_of(int(self._raw(store).first_from(time, 1).times.max(initial=time)))

    def needed_from(self, store: StoredReadings) -> int:
        """Return the time from which readings must stay, so that the next one can be spread into the newest row."""
        raw = self._raw(store)
        begin = self.windows.begin_of(raw.view.last_time)
        return int(raw.last_before(begin, 1).times.min(initial=begin))

    def _raw(self, store: StoredReadings) -> SeriesReader:
        return SeriesReader(self.sources.views.narrowed[self.sources.names], store)

    def _stored(self, raw: SeriesReader, figure: str) -> SeriesReader | None:
        sensor, metric = self.sources.names
        view = self.sources.views.narrowed.get((sensor, roll_up_metric(metric, self.width, figure)))
        return raw.of(view) if view else None

    def _count(
        self, raw: SeriesReader, edges: Times, is_empty: Mask
    ) -> tuple[NDArray[np.float64], NDArray[np.int64]]:
        """Return the increase and the flags of each row between these edges."""
        sources = self.sources
        readings = raw
        if sources.corrections:
            corrected = CorrectedReadings(sources.names, sources.corrections, sources.views.narrowed.get)
            readings = raw.of(corrected.view(raw.view))
        rows = _Rows(edges)
        increases = np.zeros(len(edges) - 1)
        history = History(readings, sources)
        totals = Totals(history, self.kind)
        for piece in totals.amounts(edges.item(0), edges.item(-1) - 1, Spreader(rows, has_limit=True), rows):
            np.add.at(increases, rows.numbers(piece.times), piece.values)
        gaps = np.flatnonzero(is_empty & (increases != 0))
        rows.flags[gaps[totals.is_spread(Steps(edges[gaps], edges[gaps + 1], increases[gaps]))]] |= int(
            Flag.EVEN
        )
        kept_from = history.parts[-1].end if history.parts else TIME_MIN
        if self.kind in RULES and edges.item(0) <= kept_from + RULES[self.kind].longest_ns:
            rows.flags[self._are_revised(raw, totals.glitch_at(kept_from), edges)] |= int(Flag.REVISED)
        return increases, rows.flags

    def _are_revised(self, raw: SeriesReader, glitch: Steps | None, edges: Times) -> Mask:
        """Return which rows lie in a glitch that was not known as one when the readings of its beginning went."""
        bases = self._stored(raw, BASIS_FIGURE)
        if glitch is None or bases is None:
            return np.zeros(len(edges) - 1, np.bool_)
        begin, end = glitch.begins.item(), glitch.ends.item()
        first_rows = bases.last_before(begin + 2, 1).values.tolist()
        return (
            (edges[:-1] < end) & (begin < edges[1:]) & any(not basis & Flag.SKIPPED for basis in first_rows)
        )


class _Rows(Caveats):
    """The rows between some edges, as numbered windows. It keeps the caveats of each row as its flags."""

    def __init__(self, edges: Times) -> None:
        super().__init__(edges.item(0), edges.item(-1) - 1, 0)
        self._edges = edges
        self.flags = np.zeros(len(edges) - 1, np.int64)

    def numbers(self, times: Times) -> NDArray[np.uint64]:
        return (self._edges.searchsorted(times, "right") - 1).astype(np.uint64)

    def starts(self, numbers: NDArray[np.uint64]) -> Times:
        return self._edges[numbers]

    def add(self, reason: Reason, starts: Times, ends: Times) -> None:
        starts, ends = starts[starts < ends], ends[starts < ends]
        if len(starts):
            (flag,) = (flag for flag, flagged in FLAGGED_REASONS.items() if flagged is reason)
            is_touched = starts.searchsorted(self._edges[1:]) > ends.searchsorted(self._edges[:-1], "right")
            self.flags[is_touched] |= int(flag)


_NOTHING: Final = Columns(np.empty(0, np.int64), np.empty(0, np.int64))


def _at(times: Times, columns: Columns, default: float) -> Values:
    """Return the values at some times, or the default where there is none."""
    if not len(columns.times):
        return np.full(len(times), default)
    places, is_known = find(times, columns.times)
    return np.where(is_known, columns.values[places], default)


def _are_next_to(begins: Times, filled: Times, is_lost: Mask) -> Mask:
    """Return for each row whether the nearest window with readings before it, or after it, has lost some."""
    padded = np.concatenate(([False], is_lost, [False]))
    return padded[filled.searchsorted(begins)] | padded[filled.searchsorted(begins, "right") + 1]
