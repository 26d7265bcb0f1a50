"""The newest windows of a roll-up after the corrections of its source, for alarms. `apply` cannot compute them."""

from __future__ import annotations

from collections.abc import Iterator

from appliance.names.roll_ups import TIME_MEAN_STATISTIC, Width, roll_up_metric
from appliance.state.corrections import corrected_window
from appliance.state.retention.roll_up_windows import RollUpWindows
from appliance.state.retention.time_means import time_means_between
from appliance.tsdb.encoding.columns import concatenate
from appliance.tsdb.query.aggregate import Aggregator
from appliance.tsdb.query.iterator import read_ascending, read_descending, rechunk
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.series_reader import SeriesReader, only_finite
from appliance.tsdb.query.spec import QUERY_CHUNK_READINGS, Aggregation
from appliance.tsdb.series.view import SeriesView
from raftberry.internal.v1.corrections_pb2 import CorrectedWindow


def newest_windows(
    view: SeriesView,
    store: StoredReadings,
    width: Width,
    windows: RollUpWindows,
    span: range,
    aggregations: tuple[Aggregation, ...],
    *,
    is_weighted: bool,
    is_power: bool,
    is_signal: bool,
) -> Iterator[CorrectedWindow]:
    """Yield the roll-up statistics of the last window in `span` in which the corrected series has finite values.

    Any thread.
    """
    pieces = read_descending(
        view, store, first=max(span.start, view.first_time), last=min(span.stop - 1, view.last_time)
    )
    last = next((piece.times.item(0) for piece in map(only_finite, pieces) if len(piece.times)), None)
    if last is None:
        return
    begin, end = windows.begin_of(last), windows.end_of(last)
    readings = read_ascending(view, store, first=max(begin, view.first_time), last=end - 1)
    results = list(Aggregator(aggregations, windows.grid()).run(rechunk(readings, QUERY_CHUNK_READINGS)))
    statistics = {
        kind.name.lower(): concatenate([result[kind] for result in results]) for kind in aggregations
    }
    means = (
        time_means_between(
            SeriesReader(view, store), windows, begin, end, is_power=is_power, is_signal=is_signal
        )
        if is_weighted
        else None
    )
    if means and len(means.times):
        statistics[TIME_MEAN_STATISTIC] = means
    for statistic, columns in statistics.items():
        # A weighted mean that repeats the one before has no window of its own.
        yield corrected_window(roll_up_metric(view.metric, width, statistic), begin, columns.values.item(-1))
