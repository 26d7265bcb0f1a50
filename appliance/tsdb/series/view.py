"""One series at one moment, for queries, hashes and roll-ups. Made on the loop thread, read on any thread."""

from __future__ import annotations

from dataclasses import dataclass

from appliance.model import ValueType
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.head import Cut, HeadView
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import RollUpProgress


@dataclass(frozen=True, slots=True, eq=False)
class SeriesView:
    """One series at one moment. `value_type` is None if it was never written.

    `head` and `row` locate its readings in memory. `cuts` says which of them were dropped.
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
    )
