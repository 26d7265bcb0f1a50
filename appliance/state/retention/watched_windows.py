"""Evaluates the new windows of a round of roll-ups, as a batch of readings is evaluated.

Invariant: a window is evaluated once, when it becomes the newest, and again only if it changes while it is the newest.
Of a roll-up's first computation only the newest counts, however many rounds it takes. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from appliance.names.globs import matcher
from appliance.names.roll_ups import (
    ALL_FIGURES,
    ROLL_UP_DELAY_NS,
    STDDEV_FIGURE,
    Width,
    roll_up_metric,
    rolled_from,
)
from appliance.state.alarms.batches import AlarmBatches
from appliance.state.alarms.links import AlarmLinks
from appliance.state.alarms.rules import Rule
from appliance.state.log_times import Now
from appliance.state.retention.policies import Policy
from appliance.state.retention.zones import ZoneTable
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.encoding.kinds import FLOAT_KIND
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.head import bits_of
from appliance.tsdb.series.present_readings import Reading
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable, decode_columns_of
from raftberry.internal.v1 import command_pb2

Newest = dict[Names, Reading | None]
"""The newest window of each roll-up series that exists, after corrections."""


def watches(rule: Rule, sensor: str, roll_up: str) -> bool:
    """Return whether a rule's globs match a series of a roll-up, which need not exist yet."""
    return "@" in rule.metric and bool(matcher(rule.sensor)(sensor) and matcher(rule.metric)(roll_up))


def watched_widths(rule: Rule, source: Names, policy: Policy | None) -> list[Width]:
    """Return the widths of the roll-ups that a policy makes of a series, and that a rule watches."""
    sensor, metric = source
    if policy is None or "@" not in rule.metric or not matcher(rule.sensor)(sensor):
        return []
    figures = [figure for figure in ALL_FIGURES if policy.stddev or figure != STDDEV_FIGURE]
    is_watched = matcher(rule.metric)
    return [
        roll_up.width
        for roll_up in policy.roll_ups
        if any(is_watched(roll_up_metric(metric, roll_up.width, figure)) for figure in figures)
    ]


class AlarmWindows:
    def __init__(
        self, series: SeriesTable, zones: ZoneTable, links: AlarmLinks, batches: AlarmBatches
    ) -> None:
        self._series = series
        self._present = series.present
        self._zones = zones
        self._links = links
        self._batches = batches

    def newest(self, rolled: command_pb2.RollUpReadings) -> Newest:
        """Return the newest windows of the series that a round is about to change."""
        metrics = {one.metric for one in rolled.columns} | {one.metric for one in rolled.corrected}
        found = (self._series.find(rolled.sensor, metric) for metric in metrics)
        return {series.names: self._present.of(series) for series in found if series}

    def note_history(self, rolled: command_pb2.RollUpReadings, before: Newest, now: Now) -> None:
        """Mark the windows that the first computation of a roll-up has left to later rounds as history."""
        begun = [one.metric for one in rolled.columns if (rolled.sensor, one.metric) not in before]
        source = self._series.find(rolled.sensor, rolled.metric)
        if not begun or source is None or (width := rolled_from(begun[0])[1]) is None:
            return
        windows = self._zones.windows_of(width)
        newest = windows.begin_of(min(source.last_time, windows.begin_of(now.unix_ns - ROLL_UP_DELAY_NS) - 1))
        if rolled.rolled_to_unix_nano <= newest:
            created = filter(None, (self._series.find(rolled.sensor, metric) for metric in begun))
            rows = np.array([series.row for series in created])
            for ends in (self._present.history_ends, self._present.import_ends):
                self._present.advance_ends(ends, rows, np.full(len(rows), newest - 1))

    def evaluate(
        self, rolled: command_pb2.RollUpReadings, names: Iterable[Names], before: Newest, now: Now
    ) -> None:
        """Evaluate the alarms of these series of a round, which was just written. before: from `newest`."""
        source = self._series.find(rolled.sensor, rolled.metric)
        for series in filter(None, (self._series.find(*name) for name in names)):
            refs = [one.series_ref for one in (series, source) if one]
            history_end = max(self._present.history_ends.get(ref, TIME_MIN) for ref in refs)
            present = self._present.of(series)
            if present is None or present.time <= history_end or not self._links.of_row(series.row, now):
                continue
            windows = self._windows_of(series, rolled)
            earlier = before.get(series.names)
            since = TIME_MIN if earlier is None else earlier.time
            if series.names not in before:
                since = present.time
            is_new = (windows.times >= max(since, history_end + 1)) & (windows.times <= present.time)
            import_end = max(self._present.import_ends.get(ref, TIME_MIN) for ref in refs)
            for is_import in (True, False):
                if (is_taken := is_new & ((windows.times <= import_end) == is_import)).any():
                    taken = Columns(windows.times[is_taken], windows.values[is_taken])
                    self._batches.evaluate_windows(series.row, earlier, taken, now, is_import=is_import)
                    earlier = Reading(taken.times.item(-1), taken.values.item(-1))
        self._present.end_operation()

    def _windows_of(self, series: Series, rolled: command_pb2.RollUpReadings) -> Columns:
        """Return the windows that a round brings for one series, after corrections and in order of time."""
        metric = series.metric
        if corrected := [one for one in rolled.corrected if one.metric == metric]:
            values = [one.integer if one.HasField("integer") else one.number for one in corrected]
            return Columns(np.array([one.time_unix_nano for one in corrected]), np.array(values))
        ((_, stored),) = decode_columns_of([next(one for one in rolled.columns if one.metric == metric)])
        if self._series.corrected.of_row(series.row) is None:
            return stored
        # The roll-up has corrections of its own.
        rows = np.full(len(stored.times), series.row)
        shown = self._series.corrected.shown(rows, stored.times, bits_of(stored.values))
        assert shown is not None
        bits = shown.bits[shown.exists]
        return Columns(
            stored.times[shown.exists], bits.view(np.float64) if shown.kinds[0] == FLOAT_KIND else bits
        )
