"""Series as their corrections make them. This is the one layer between the stored readings and all their readers.

A corrected series is a SeriesView whose `corrected` yields its readings, so `read_ascending` and everything above it
need not know of corrections. Its first and last time are bounds, and its count is an estimate.

Invariant: a view shows the moment of the stats from which it was made. It is read on any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

import numpy as np
from msgspec.structs import replace

from appliance.model import FLOAT_TYPE, TEXT_TYPE, ValueType
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Corrections, Interval, intervals_within
from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.head import HeadView
from appliance.tsdb.series.view import ReadStored, SeriesView, StoredSpan
from appliance.util.cached_property import cached_property

FindView = Callable[[Names], SeriesView | None]
"""Returns the stored series of a name, or None if it has no readings."""

_HEAD_READINGS_MAX: Final = 1 << 18
"""The most readings that are copied into a narrowed head: 8 MB. With more, the whole head is used."""


class StoredViews:
    """The stored series that one corrected series reads, by their names."""

    def __init__(self, views: dict[Names, SeriesView | None]) -> None:
        self.found = {names: view for names, view in views.items() if view is not None}

    @cached_property
    def narrowed(self) -> dict[Names, SeriesView]:
        """The views with a head that holds only these series. Each is read often, and would sort the whole head."""
        if not self.found:
            return {}
        head: HeadView = next(iter(self.found.values())).head
        rows = np.unique([view.row for view in self.found.values()])
        head = head.narrowed(rows, TIME_MIN, TIME_MAX, singles_max=_HEAD_READINGS_MAX) or head
        return {names: replace(view, head=head) for names, view in self.found.items()}


class CorrectedReadings:
    """The numbers or the text of a name, after its corrections. See `Corrected` in series/view.py."""

    def __init__(self, names: Names, corrections: Corrections, find: FindView) -> None:
        self._names = names
        self._corrections = corrections
        chain = corrections.chain(names)
        self.converts = any(link.converts for link in chain)
        self.sources = [link.names for link in reversed(chain)]
        self.stored = StoredViews({source: find(source) for source in self.sources})
        self.series_refs = [view.series_ref for view in self.stored.found.values()]
        self.value_type = common_type(list(self.stored.found.values()), converts=self.converts)

    @cached_property
    def intervals(self) -> tuple[Interval, ...]:
        """The spans of the corrected series, each with its stored source, limits and conversions."""
        return self._corrections.intervals(self._names)

    @cached_property
    def new_meters(self) -> tuple[int, ...]:
        """The times at which the meter was replaced."""
        return self._corrections.new_meters(self._names)

    def read(self, read_stored: ReadStored, first: int, last: int) -> Iterator[Columns]:
        """Yield the readings with first <= time <= last, without those out of range, and converted."""
        for interval in intervals_within(self.intervals, first, last):
            for piece in stored_in(interval, self.stored.narrowed.get(interval.source), read_stored):
                if self.value_type is not TEXT_TYPE and interval.has_limits:
                    piece = without_hidden(piece, interval.hides(piece.values))
                if len(piece.times):
                    yield converted(piece, interval, self.value_type)

    def stored_spans(self, first: int, last: int) -> Iterator[StoredSpan]:
        """Yield the intervals within first <= time <= last that have stored readings."""
        for interval in intervals_within(self.intervals, first, last):
            view = self.stored.narrowed.get(interval.source)
            if view is None:
                continue
            low, high = max(interval.first, view.first_time), min(interval.last, view.last_time)
            if low <= high:
                yield StoredSpan(view, low, high, None if self.value_type is TEXT_TYPE else interval)

    def view(self, own: SeriesView) -> SeriesView:
        """Return the view of the corrected series, given that of the stored one."""
        views = list(self.stored.found.values())
        if not views:
            return replace(own, last_time=own.first_time, dropped_before=TIME_MIN, corrected=self)
        return replace(
            own,
            value_type=self.value_type,
            reading_count=sum(view.reading_count for view in views),
            first_time=min(view.first_time for view in views),
            last_time=max(view.last_time for view in views),
            dropped_before=max(view.dropped_before for view in views),
            corrected=self,
        )


def common_type(views: list[SeriesView], *, converts: bool) -> ValueType:
    """Return the value type of several series that are read as one: floats, if they are converted or mixed."""
    types = {view.value_type for view in views}
    if types == {TEXT_TYPE}:
        return TEXT_TYPE
    return FLOAT_TYPE if converts or len(types) != 1 else types.pop() or FLOAT_TYPE


def stored_in(interval: Interval, view: SeriesView | None, read_stored: ReadStored) -> Iterator[Columns]:
    """Yield the readings that a stored series has in an interval."""
    if view is not None and interval.first <= view.last_time and view.first_time <= interval.last:
        yield from read_stored(
            view, first=max(interval.first, view.first_time), last=min(interval.last, view.last_time)
        )


def without_hidden(piece: Columns, is_hidden: np.typing.NDArray[np.bool_]) -> Columns:
    if not is_hidden.any():
        return piece
    is_kept = ~is_hidden
    return Columns(piece.times[is_kept], piece.values[is_kept])


def converted(piece: Columns, interval: Interval, value_type: ValueType) -> Columns:
    """Apply an interval's unit conversions to readings. Integers and texts have none."""
    if value_type is not FLOAT_TYPE:
        return piece
    return Columns(piece.times, interval.converted(piece.values.astype(np.float64, copy=False)))
