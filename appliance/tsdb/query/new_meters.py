"""Readings of a meter that was replaced: the step across each replacement counts 0.

A replacement at time T lies between the last reading before T and the first from T on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import chain, groupby, pairwise
from operator import itemgetter

import numpy as np

from appliance.model import FLOAT_TYPE, TEXT_TYPE
from appliance.tsdb.encoding.columns import Columns, Times, Values, value_dtype
from appliance.tsdb.query import increase
from appliance.tsdb.query.iterator import read_ascending, read_descending
from appliance.tsdb.query.pieces import changes
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.series.view import Corrected, ReadStored, SeriesView


def by_meter(pieces: Iterator[Columns], new_meters: Sequence[int]) -> Iterator[Iterator[Columns]]:
    """Yield the pieces of each meter that has readings. None is empty. new_meters ascend."""
    times = np.array(new_meters, np.int64)

    def numbered() -> Iterator[tuple[int, Columns]]:
        for piece in pieces:
            edges = [0, *piece.times.searchsorted(times).tolist(), len(piece.times)]
            for number, (begin, end) in enumerate(pairwise(edges)):
                if begin < end:
                    yield number, Columns(piece.times[begin:end], piece.values[begin:end])

    return (map(itemgetter(1), group) for _, group in groupby(numbered(), itemgetter(0)))


def increments(
    pieces: Iterator[Columns], new_meters: Sequence[int], restarts: increase.Restarts | None = None
) -> Iterator[Columns]:
    """Yield `increase.increments` of each meter. The first reading of each later meter counts 0."""
    if not new_meters:
        yield from increase.increments(pieces, restarts)
        return
    for number, own in enumerate(by_meter(pieces, new_meters)):
        first = next(own)
        if number:
            yield Columns(
                first.times[:1], np.zeros(1, np.float64 if first.values.dtype.kind == "f" else np.uint64)
            )
        yield from increase.increments(chain([first], own), restarts)


class Levelling:
    """Moves each meter of one series, so that it begins where the one that was read before it ended.

    It takes the readings of one read in their order, which may descend. The first meter keeps its values, so a read
    that meets no replacement gets exactly what the meter showed. Otherwise only the changes are true.
    """

    def __init__(self, new_meters: Sequence[int]) -> None:
        self._new_meters = np.array(new_meters, np.int64)
        self._meter: int | None = None
        self._first = self._level = self._last = 0
        """The present meter's first value, the level to which that is moved, and the last moved value."""

    def moved(self, times: Times, values: Values) -> Values:
        """Return the values of the next readings. Those that are not finite stay as they are."""
        places = np.flatnonzero(np.isfinite(values))
        moved = values.astype(np.result_type(values, self._first, self._level, self._last))
        meters = self._new_meters.searchsorted(times[places], side="right")
        for begin, end in pairwise([*changes(meters), len(places)]):
            some = places[begin:end]
            if self._meter not in (None, meters[begin]):
                self._first, self._level = moved[some[0]], self._last
            with np.errstate(all="ignore"):
                moved[some] = moved[some] - self._first + self._level
            self._meter, self._last = meters[begin], moved[some[-1]]
        return moved


def levelled(view: SeriesView, store: StoredReadings, check: Callable[[], None]) -> SeriesView:
    """Return a view in which each meter is moved, so that it ends where the next begins. Only its changes are true."""
    if view.corrected is None or not view.corrected.new_meters or view.value_type is TEXT_TYPE:
        return view
    return replace(view, corrected=_Levelled(view, view.corrected, store, check))


class _Levelled:
    new_meters = ()

    def __init__(
        self, view: SeriesView, meters: Corrected, store: StoredReadings, check: Callable[[], None]
    ) -> None:
        self.series_refs = meters.series_refs
        self._view = view
        self._meters = meters
        self._store = store
        self._check = check

    def read(self, read_stored: ReadStored, first: int, last: int) -> Iterator[Columns]:
        times, shifts = self._shifts
        for piece in self._meters.read(read_stored, first, last):
            with np.errstate(all="ignore"):
                values = piece.values + shifts[times.searchsorted(piece.times, side="right")]
            yield Columns(piece.times, values)

    @cached_property
    def _shifts(self) -> tuple[Times, Values]:
        """The first time of each meter but the oldest, and the amount by which each meter is moved."""
        view = self._view
        steps: dict[int, Values] = {}
        with np.errstate(all="ignore"):
            for time in self._meters.new_meters:
                before = self._nearest(read_descending, view.first_time, min(time - 1, view.last_time))
                after = before and self._nearest(read_ascending, time, view.last_time)
                if before and after:
                    steps[after.times.item(0)] = after.values[:1] - before.values[:1]
            amounts = np.concatenate(
                [*steps.values(), np.zeros(1, value_dtype(view.value_type or FLOAT_TYPE))]
            )
            return np.array(list(steps), np.int64), amounts[::-1].cumsum()[::-1]

    def _nearest(self, read: Callable[..., Iterator[Columns]], first: int, last: int) -> Columns | None:
        pieces = map(
            increase.only_finite, read(self._view, self._store, first=first, last=last, check=self._check)
        )
        return next((piece for piece in pieces if len(piece.times)), None)
