"""One series at one moment, for queries, hashes and roll-ups. Made on the loop thread, read on any thread."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple, Protocol

from msgspec import Struct

from appliance.model import ValueType
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Interval
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.head import Cut, Head, HeadView
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import NOTHING_DROPPED, NOTHING_IMPORTED, NOTHING_WRITTEN, RollUpProgress


class ReadStored(Protocol):
    def __call__(self, view: SeriesView, /, *, first: int, last: int) -> Iterator[Columns]:
        """Return the stored readings with first <= time <= last, ascending."""


class StoredSpan(NamedTuple):
    """A span in which a series has the readings of the stored series `view`. Integers may have become floats.

    interval: the limits and conversions that apply to its numbers.
    """

    view: SeriesView
    first: int
    last: int
    interval: Interval | None = None


class Corrected(Protocol):
    """The readings of a series after corrections: see query/corrected.py."""

    @property
    def new_meters(self) -> Sequence[int]:
        """The times across which a meter's step counts 0, ascending."""

    @property
    def series_refs(self) -> Sequence[int]:
        """The stored series that hold its texts, the oldest first."""

    def read(self, read_stored: ReadStored, first: int, last: int) -> Iterator[Columns]:
        """Return the readings with first <= time <= last, ascending, in pieces of any length above 0."""

    def stored_spans(self, first: int, last: int) -> Iterator[StoredSpan]:
        """Yield parts of first <= time <= last that come from one stored series, ascending. Summaries apply there."""


class SeriesView(Struct, frozen=True, eq=False):
    """One series at one moment. `value_type` is None if it was never written.

    `head` and `row` locate its readings in memory. `cuts` says which of them were dropped. With `corrected`, the
    first and the last time are only bounds.
    """

    series_ref: int
    sensor: str
    metric: str
    value_type: ValueType | None
    head: HeadView
    row: int
    cuts: tuple[Cut, ...]
    reading_count: int
    first_time: int
    last_time: int
    dropped: tuple[Span, ...]
    written_from: int
    dropped_before: int
    roll_up: RollUpProgress | None
    segment_count: int
    corrected: Corrected | None = None
    imported: range = NOTHING_IMPORTED

    @property
    def where(self) -> str:
        """The series' name in a message about damage."""
        return f"series {self.sensor}/{self.metric}"


def stored_spans(view: SeriesView, first: int, last: int) -> Iterator[StoredSpan]:
    """Yield the parts of first <= time <= last in which a series, corrected or not, comes from one stored series."""
    if view.corrected is not None:
        yield from view.corrected.stored_spans(first, last)
    elif first <= last:
        yield StoredSpan(view, first, last)


def view_stored(ref: int, names: Names, value_type: ValueType | None, segment_count: int) -> SeriesView:
    """Return a view of all readings that the store has of a series, for a reader without the state in memory."""
    return SeriesView(
        series_ref=ref,
        sensor=names[0],
        metric=names[1],
        value_type=value_type,
        head=Head().view(),
        row=0,
        cuts=(),
        reading_count=0,
        first_time=TIME_MIN,
        last_time=TIME_MAX,
        dropped=(),
        written_from=NOTHING_WRITTEN,
        dropped_before=NOTHING_DROPPED,
        roll_up=None,
        segment_count=segment_count,
    )


def view_series(series: Series) -> SeriesView:
    return SeriesView(
        series_ref=series.series_ref,
        sensor=series.sensor,
        metric=series.metric,
        value_type=series.value_type,
        head=series.stats.head_view(),
        row=series.row,
        cuts=series.cuts,
        reading_count=series.reading_count,
        first_time=series.first_time,
        last_time=series.last_time,
        dropped=series.dropped,
        written_from=series.written_from,
        dropped_before=series.dropped_before,
        roll_up=series.roll_up,
        segment_count=series.segment_count,
        imported=series.imported,
    )
