"""The rows in which a roll-up keeps what a meter counted. tsdb/query/stored_increases.py has their format.

Invariant: a row is what the reader of totals answers for its span. It is computed again while its readings are kept,
and stays as it is once they, or those at which its steps begin or end, are gone. Called on a pool thread.
"""

from __future__ import annotations

from typing import Final

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from appliance.model import MeterKind
from appliance.names.roll_ups import BASIS_STATISTIC, INCREASE_STATISTIC, Width, roll_up_metric
from appliance.state.retention.roll_up_windows import RollUpWindows, first_whole
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.columns import Columns, Times, Values, concatenate, find
from appliance.tsdb.query.aggregate import Aggregator
from appliance.tsdb.query.caveats import DETAIL_SHARE, UNBOUNDED, Caveats, Doubts, Reason
from appliance.tsdb.query.corrected import CorrectedReadings
from appliance.tsdb.query.history import History
from appliance.tsdb.query.outliers import LONG_NS_MAX, Mask, longest_outlier_ns
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.rolled.parts import Sources
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.spec import Aggregation
from appliance.tsdb.query.steps import Spreader, Steps
from appliance.tsdb.query.stored_increases import FLAGGED_REASONS, Flag, Rows, checksums_of, encode_bases
from appliance.tsdb.query.totals import Totals
from appliance.tsdb.query.windows import Numbering

TOLERANCE: Final = 1e-9
"""The last bits of a sum depend on how its readings were cut into pieces."""


class IncreaseRows(Struct, frozen=True):
    """Computes the increases of one meter for one roll-up width, without the older series that it continues."""

    sources: Sources
    kind: MeterKind
    width: Width
    windows: RollUpWindows
    kept_from: int
    earlier_ns: int
    """How far back a new reading may change the rows, by ending a run of outliers."""

    def changed(self, store: StoredReadings, start: int, end: int) -> dict[str, Columns]:
        """Compute the increase and basis of the rows up to `end`, and return those that differ from the stored ones.

        The result has columns by statistic. It may include rows before `start`, which later readings have changed.
        """
        raw = self._raw(store)
        counts = self._stored(raw, "count")
        since = max(self.windows.begin_of(start - self.earlier_ns), self.kept_from)
        if counts:
            # A rise is spread back to the reading before.
            since = int(counts.last_before(since, 1, since=self.kept_from).times.min(initial=since))
        counted = Aggregator((Aggregation.COUNT,), self.windows.grid()).run(raw.between(since, end - 1))
        present = concatenate([_NOTHING, *(result[Aggregation.COUNT] for result in counted)])
        stored_counts, stored_increases, stored_bases = (
            concatenate([_NOTHING, *(reader.between(since, end - 1) if reader else ())])
            for reader in (counts, self._stored(raw, INCREASE_STATISTIC), self._stored(raw, BASIS_STATISTIC))
        )
        filled = np.union1d(present.times, stored_counts.times)
        if not len(filled):
            return {}
        numbering = Numbering(self.windows.grid(), filled.item(0), end)
        ends = numbering.starts(numbering.numbers(filled) + np.uint64(1))
        edges = np.union1d(np.union1d(filled, ends), stored_bases.times.clip(filled[0], filled[-1]))
        begins = edges[:-1]
        window_counts = np.diff(numbering.numbers(edges)).astype(np.int64)
        # A window has lost readings if a drop cut it, or if it has fewer than when it was rolled up.
        had, has = _at(filled, stored_counts, 0), _at(filled, present, 0)
        is_cut = filled < first_whole(self.windows, raw.view.dropped_before)
        is_lost = (has < had) | (is_cut & (had > 0))

        history = self._history(raw)
        whole_from = history.parts[-1].end if history.parts else TIME_MIN
        # Late history may lie within the span of a roll-up.
        is_whole = np.concatenate(([False], ~is_lost, [False]))
        history.leave_out(filled[is_whole[1:-1] & ~is_whole[:-2]], ends[is_whole[1:-1] & ~is_whole[2:]])
        totals = Totals(history, self.kind, has_rows=False)
        is_empty = ~np.isin(begins, filled)
        increases, flags = _count(totals, edges, is_empty)
        if self.kind is MeterKind.AMOUNT:
            # Amounts have no steps, so a gap counts exactly 0, also beside readings that are gone.
            flags[is_empty] = 0
        is_near = begins <= whole_from + longest_outlier_ns(self.kind)
        if history.parts and is_near[0] and self._begins_in_new_outlier(raw, totals, whole_from):
            flags[is_near & (flags & int(Flag.SKIPPED) > 0)] |= int(Flag.REVISED)
        earlier = Rows(
            Steps(begins, edges[1:], _at(begins, stored_increases, np.nan)), _at(begins, stored_bases, 0)
        )
        # Late readings just after a lost window change the step out of it, whose old share its row still has.
        # A drop leaves one reading in that window, so further ones have probably come late.
        is_changed = ~np.isclose(earlier.steps.amounts, increases, TOLERANCE, TOLERANCE)
        is_refilled = np.isin(begins, ends[:-1][is_lost[:-1] & ((has[:-1] > 1) | (has[1:] > had[1:]))])
        if self.kind is not MeterKind.AMOUNT:
            is_revised = is_refilled & is_changed & (earlier.window_counts > 0)
            flags[is_revised | earlier.having(Flag.REVISED)] |= int(Flag.REVISED)
        checksums = checksums_of(self.kind, self.sources.own_corrections, begins, edges[1:])
        bases = encode_bases(flags, checksums, window_counts)
        is_written = (is_changed | (earlier.bases != bases)) & ~np.isin(begins, filled[is_lost])
        if self.kind is not MeterKind.AMOUNT:
            # Such a row would now be an estimate. It is better as it is, if it has the same span.
            is_estimate = _are_next_to(begins, filled, is_lost) & (begins < whole_from)
            is_written &= ~is_estimate | (earlier.window_counts != window_counts)
        if not is_written.any():
            return {}
        times = begins[is_written]
        return {
            INCREASE_STATISTIC: Columns(times, increases[is_written]),
            BASIS_STATISTIC: Columns(times, bases[is_written]),
        }

    def window_end_after(self, store: StoredReadings, time: int) -> int:
        """Return the end of the window that holds the first reading at or after `time`.

        A drop up to `time` makes that window's row final.
        """
        return self.windows.end_of(int(self._raw(store).first_from(time, 1).times.max(initial=time)))

    def needed_from(self, store: StoredReadings, before: int) -> int:
        """Return how far retention may drop a meter's readings, when its policy asks for a drop up to `before`.

        Only whole windows are dropped, and their last accepted reading stays as the base of the next increase. So no
        row becomes final before it is as old as the policy's time. That reading goes too if those after it are
        rejected for longer than any run of outliers lasts.
        """
        raw = self._raw(store)
        edge = max(self.windows.begin_of(min(before, raw.view.last_time)), TIME_MIN)
        accepted, _ = Totals(self._history(raw), self.kind, has_rows=False).step_at(edge)
        # Such readings are hidden or NaN, and would otherwise hold the drop for ever.
        stored = int(raw.last_before(edge + 1, 1).times.min(initial=edge))
        return accepted if stored - accepted <= LONG_NS_MAX else edge

    def _raw(self, store: StoredReadings) -> SeriesReader:
        return SeriesReader(self.sources.views.narrowed[self.sources.names], store)

    def _stored(self, raw: SeriesReader, statistic: str) -> SeriesReader | None:
        sensor, metric = self.sources.names
        view = self.sources.views.narrowed.get((sensor, roll_up_metric(metric, self.width, statistic)))
        return raw.of(view) if view else None

    def _history(self, raw: SeriesReader) -> History:
        sources = self.sources
        if not sources.corrections:
            return History(raw, sources)
        corrected = CorrectedReadings(sources.names, sources.corrections, sources.views.narrowed.get)
        return History(raw.of(corrected.view(raw.view)), sources)

    def _begins_in_new_outlier(self, raw: SeriesReader, totals: Totals, whole_from: int) -> bool:
        """Return whether the kept readings begin inside a run of outliers that the stored rows do not flag."""
        bases = self._stored(raw, BASIS_STATISTIC)
        begin, is_outlier = totals.step_at(whole_from - 1)
        return bool(
            is_outlier and bases and not (bases.last_before(begin + 2, 1).values & int(Flag.SKIPPED)).all()
        )


def _count(totals: Totals, edges: Times, is_empty: Mask) -> tuple[NDArray[np.float64], NDArray[np.int64]]:
    """Return the meter's increase and the caveat flags for each span between consecutive `edges`."""
    rows = _FlaggedRows(edges)
    increases = np.zeros(len(edges) - 1)
    for piece in totals.amounts(edges.item(0), edges.item(-1) - 1, Spreader(rows, has_limit=True), rows):
        np.add.at(increases, rows.numbers(piece.times), piece.values)
    # A flag has no size. So the jitter of a meter, which it counts again, gets none.
    rows.flags[rows.fallen * (1 - DETAIL_SHARE) > increases] |= int(Flag.RESTART)
    gaps = np.flatnonzero(is_empty & (increases != 0))
    is_even = totals.is_spread(Steps(edges[gaps], edges[gaps + 1], increases[gaps]))
    rows.flags[gaps[is_even]] |= int(Flag.EVEN)
    return increases, rows.flags


class _FlaggedRows(Caveats):
    """The rows between some edges, as numbered windows. It keeps the caveats of each row as its flags."""

    def __init__(self, edges: Times) -> None:
        super().__init__(edges.item(0), edges.item(-1) - 1, 0)
        self._edges = edges
        self.flags = np.zeros(len(edges) - 1, np.int64)
        self.fallen = np.zeros(len(edges) - 1)

    def numbers(self, times: Times) -> NDArray[np.uint64]:
        return (self._edges.searchsorted(times, "right") - 1).astype(np.uint64)

    def starts(self, numbers: NDArray[np.uint64]) -> Times:
        return self._edges[numbers]

    def add(self, reason: Reason, starts: Times, ends: Times, doubts: Doubts = UNBOUNDED) -> None:
        is_within = starts < ends
        starts, ends = starts[is_within], ends[is_within]
        if reason is Reason.FALL:
            np.add.at(self.fallen, self.numbers(ends - 1), np.asarray(doubts.amounts)[is_within])
        elif len(starts) and reason not in (Reason.SILENCE, Reason.SPREAD):
            # The format has no bit left for a jump, which counts from 0 as a restart does.
            flag = next(
                (flag for flag, flagged in FLAGGED_REASONS.items() if flagged is reason), Flag.RESTART
            )
            is_touched = starts.searchsorted(self._edges[1:]) > ends.searchsorted(self._edges[:-1], "right")
            self.flags[is_touched] |= int(flag)


_NOTHING: Final = Columns(np.empty(0, np.int64), np.empty(0, np.int64))


def _at(times: Times, columns: Columns, default: float) -> Values:
    """Return the values at some times, or the default where there is none."""
    if not len(columns.times):
        return np.full(len(times), default)
    indexes, is_known = find(times, columns.times)
    return np.where(is_known, columns.values[indexes], default)


def _are_next_to(begins: Times, filled: Times, is_lost: Mask) -> Mask:
    """Return for each row whether the nearest window with readings before it, or after it, has lost some."""
    padded = np.concatenate(([False], is_lost, [False]))
    return padded[filled.searchsorted(begins)] | padded[filled.searchsorted(begins, "right") + 1]
