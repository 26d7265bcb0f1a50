"""Times for the readings of a request that came without one.

A reading gets the time of the request's arrival, plus a nanosecond for each earlier reading of its series.
Invariant: no such reading replaces another of the request, and each keeps its time when it is submitted again.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np

from appliance.errors import NoLeader
from appliance.ingest.conversion import FEW_MAX
from appliance.ingest.readings import NO_TIME, Column
from appliance.limits import CLOCK_AGREEMENT_NS
from appliance.state import StateMachine
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.encoding.batch import Batch, SeriesIds
from appliance.tsdb.encoding.columns import find


class MissingTimes:
    """The times of one request, which may need several batches."""

    def __init__(self, wall_ns: Callable[[], int]) -> None:
        self._wall_ns = wall_ns
        self._arrival_ns = 0
        self._ids: SeriesIds | None = None
        """The series of the batches that are stored, in order. `_counts` has the number of readings of each."""

        self._counts: Column | None = None
        self._uncounted: Batch | None = None

    def arrival_ns(self) -> int:
        """Return the request's arrival time, read from the clock at the first call.

        Raises NotApplied if that is not set.
        """
        self._arrival_ns = self._arrival_ns or self._wall_ns()
        return self._arrival_ns

    def check_arrival(self) -> None:
        """Raise NoLeader if the request was dated by a clock that has turned out to be ahead."""
        if self._arrival_ns and (lead_ns := self._arrival_ns - self._wall_ns()) > CLOCK_AGREEMENT_NS:
            raise NoLeader(
                f"this node's clock was {lead_ns // SECOND_NS} s ahead when the write arrived: send it again"
            )

    def fill(self, times: Column, ids: SeriesIds, state: StateMachine) -> None:
        """Replace each NO_TIME in `times` by the arrival time, plus 1 ns for each earlier reading of its series."""
        if self._uncounted is not None:
            self._count(self._uncounted, state)
            self._uncounted = None
        if np.count_nonzero(times) == len(times):
            return
        if self._ids is None and len(ids) <= FEW_MAX and len(set(ids.tolist())) == len(ids):
            times[times == NO_TIME] = self.arrival_ns()
            return
        counts = earlier_counts(ids)
        if self._ids is not None and self._counts is not None:
            at, is_found = find(ids, self._ids)
            counts += self._counts[at] * is_found
        np.copyto(times, counts + self.arrival_ns(), where=times == NO_TIME)

    def note_stored(self, batch: Batch) -> None:
        if self._arrival_ns:
            self._uncounted = batch

    def _count(self, batch: Batch, state: StateMachine) -> None:
        ids, counts = np.unique(batch.series, return_counts=True)
        ids = state.resolve_names(ids, batch.names)
        if self._ids is not None and self._counts is not None:
            ids, counts = np.append(self._ids, ids), np.append(self._counts, counts)
        order = ids.argsort(kind="stable")
        ids = ids[order]
        firsts = np.append(True, ids[1:] != ids[:-1]).nonzero()[0]
        self._ids, self._counts = ids[firsts], np.add.reduceat(counts[order], firsts)


def earlier_counts(ids: SeriesIds) -> Column:
    """Return for each reading how many earlier readings in `ids` have the same series."""
    order = ids.argsort(kind="stable")
    in_order = ids.take(order)
    counts = np.empty(len(ids), np.int64)
    counts[order] = np.arange(len(ids)) - in_order.searchsorted(in_order)
    return counts
