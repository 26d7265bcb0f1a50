"""Evaluates the windows of the roll-ups that alarms watch, as a batch of readings is evaluated.

`apply` cannot read whether a window is complete, or which mean a chart draws for it. So a round of roll-ups only renews
silences. Each instance on values has a cursor, and the leader brings the windows after it (alarms/roll_ups.py).
Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.names.globs import matcher
from appliance.names.policies import Policy
from appliance.names.roll_ups import (
    ALL_STATISTICS,
    ROLL_UP_DELAY_NS,
    STDDEV_STATISTIC,
    Width,
    asks_for_roll_ups,
    roll_up_metric,
    rolled_from,
    width_key,
)
from appliance.state.alarms.batches import AlarmBatches
from appliance.state.alarms.bounds import slots_of
from appliance.state.alarms.instance_table import InstanceTable
from appliance.state.alarms.instances import AlarmInstance, AlarmState, WindowCursor
from appliance.state.alarms.links import AlarmLinks
from appliance.state.alarms.rule_table import RuleTable
from appliance.state.alarms.rules import Rule
from appliance.state.alarms.series import is_history
from appliance.state.log_times import Now
from appliance.state.retention.zones import ZoneTable
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.columns import Columns
from appliance.tsdb.encoding.kinds import FLOAT_KIND
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.head import Rows, bits_of
from appliance.tsdb.series.present_readings import Reading
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable, decode_columns_of
from raftberry.internal.v1 import command_pb2

Newest = dict[Names, Reading | None]
"""The newest window of each roll-up series that exists, after corrections."""


def watches(rule: Rule, sensor: str, roll_up: str) -> bool:
    """Return whether a rule's globs match a series of a roll-up, which need not exist yet."""
    return asks_for_roll_ups(rule.metric) and bool(
        matcher(rule.sensor)(sensor) and matcher(rule.metric)(roll_up)
    )


def watched_widths(rule: Rule, source: Names, policy: Policy | None) -> list[Width]:
    """Return the widths of the roll-ups that a policy makes of a series, and that a rule watches."""
    sensor, metric = source
    if policy is None or not asks_for_roll_ups(rule.metric) or not matcher(rule.sensor)(sensor):
        return []
    statistics = [statistic for statistic in ALL_STATISTICS if policy.stddev or statistic != STDDEV_STATISTIC]
    is_watched = matcher(rule.metric)
    return [
        roll_up.width
        for roll_up in policy.roll_ups
        if any(is_watched(roll_up_metric(metric, roll_up.width, statistic)) for statistic in statistics)
    ]


class AlarmWindows:
    def __init__(
        self,
        series: SeriesTable,
        zones: ZoneTable,
        rules: RuleTable,
        instances: InstanceTable,
        links: AlarmLinks,
        batches: AlarmBatches,
    ) -> None:
        self._series = series
        self._present = series.present
        self._zones = zones
        self._links = links
        self._batches = batches
        self._rules = rules
        self._instances = instances
        self.changed: dict[Names, None] = {}
        """The rolled-up series whose alarms may have new windows. The leader takes them. It is not replicated."""

    # Cursors

    def note_change(self, instance: AlarmInstance) -> None:
        _, sensor, metric = instance.key
        self.changed[sensor, rolled_from(metric)[0]] = None

    def note_setting(self, state: AlarmState, now: Now) -> None:
        """Record in a rule on roll-ups what is older than it, for the roll-ups that do not exist yet."""
        state.set_unix_ns = now.unix_ns if now.unix_ns >= CLOCK_EARLIEST_UNIX_NANO else TIME_MAX
        state.first_new_ref = self._series.next_ref

    def begin_now(self, instances: Iterable[AlarmInstance], old_name: str = "") -> list[AlarmInstance]:
        """Give new instances a cursor after all stored readings. Return those that continue one of a replaced rule.

        old_name: the name of that rule, if it differs.
        """
        continued = []
        for instance in instances:
            if instance.cursor or (source := self._source_of(instance)) is None:
                continue
            earlier = self._instances.by_key.get((old_name or instance.key[0], *instance.key[1:]))
            if earlier and earlier.cursor:
                continued.append(instance)
                self._begin(instance, earlier.cursor)
            else:
                self._begin(instance, WindowCursor(min(source.last_time, self._present.horizon)))
        return continued

    def adopt_instances(self, now: Now) -> None:
        """Give the instances of a state below features.V0_9 their cursors, at the last evaluated windows."""
        for name, state in self._rules.states.items():
            if asks_for_roll_ups(state.rule.metric):
                self.note_setting(state, now)
                self._rules.dirty_rules.add(name)
        for instance in self._instances.by_key.values():
            if (source := self._source_of(instance)) and (series := self._series.find(*instance.key[1:])):
                newest = None if is_history(self._series, series) else self._present.of(series)
                self._instances.change(instance)
                self._begin(instance, WindowCursor(newest.time if newest else source.last_time, newest))

    def _source_of(self, instance: AlarmInstance) -> Series | None:
        """Return the series that this cluster rolls up for an instance that needs a cursor, or None."""
        _, sensor, metric = instance.key
        source_metric, width = rolled_from(metric, knows_ends=self._series.limit.knows_ends)
        if width is None or instance.rule.is_silence or instance.rule.is_on_text:
            return None
        source = self._series.find(sensor, source_metric)
        is_rolled_up = source and source.roll_up and width_key(width) in dict(source.roll_up.rolled_from)
        return source if is_rolled_up else None

    def _begin(self, instance: AlarmInstance, cursor: WindowCursor) -> None:
        instance.cursor = cursor
        self.note_change(instance)

    def _begin_with_roll_up(self, instances: Iterable[AlarmInstance]) -> None:
        """Give the instances of a new roll-up a cursor after the readings that are older than their rules."""
        for instance in instances:
            if instance.cursor is None and (source := self._source_of(instance)):
                state = self._rules.states[instance.rule.name]
                is_new = source.series_ref >= state.first_new_ref
                self._instances.change(instance)
                self._begin(
                    instance, WindowCursor(TIME_MIN if is_new else min(source.last_time, state.set_unix_ns))
                )

    def evaluate_complete(self, brought: Iterable[command_pb2.TurnAlarms.Windows], now: Now) -> None:
        """Evaluate the windows that the leader has brought, and advance the cursors."""
        for message in brought:
            instance = self._instances.by_key.get((message.alarm, message.sensor, message.metric))
            series = self._series.find(message.sensor, message.metric)
            if not (instance and series and instance.cursor):
                continue
            if instance.cursor.read_until != message.read_from:
                self.note_change(instance)
                continue
            self._instances.change(instance)
            newest = None
            if message.HasField("columns"):
                ((_, windows),) = decode_columns_of([message.columns])
                newest = self._evaluate_after(instance, series, instance.cursor.newest, windows, now)
            elif instance.is_bad:
                self._instances.set_bad(instance, False, now)
            instance.cursor = WindowCursor(message.read_until, newest)

    def _evaluate_after(
        self, instance: AlarmInstance, series: Series, earlier: Reading | None, windows: Columns, now: Now
    ) -> Reading | None:
        if earlier and (repeated_ns := earlier.time - windows.times.item(0)) > 0:
            # Late readings have changed windows that counted towards the delay already.
            instance.bad_for_ns = max(instance.bad_for_ns - repeated_ns, 0)
            earlier = None
        return self._evaluate(series, slots_of([instance]), earlier, windows, now)

    def _evaluate(
        self, series: Series, slots: Rows, earlier: Reading | None, windows: Columns, now: Now
    ) -> Reading | None:
        """Evaluate some instances of a roll-up on its windows after `earlier`, and return the last window."""
        import_end = self._end_among(self._present.import_ends, series)
        for is_import in (True, False):
            if (is_taken := (windows.times <= import_end) == is_import).any():
                taken = Columns(windows.times[is_taken], windows.values[is_taken])
                self._batches.evaluate_windows(series.row, slots, earlier, taken, now, is_import=is_import)
                earlier = Reading(taken.times.item(-1), taken.values.item(-1))
        return earlier

    def _end_among(self, ends: dict[int, int], roll_up: Series) -> int:
        """Return the later one of the times that a roll-up and its source have in `ends`, or TIME_MIN."""
        source = self._series.find(roll_up.sensor, rolled_from(roll_up.metric)[0])
        return max(ends.get(series.series_ref, TIME_MIN) for series in (roll_up, source) if series)

    # Rounds

    def newest(self, rolled: command_pb2.RollUpReadings) -> Newest:
        """Return the newest windows of the series that a round is about to change."""
        metrics = {columns.metric for columns in rolled.columns}
        metrics |= {window.metric for window in rolled.corrected}
        found = (self._series.find(rolled.sensor, metric) for metric in metrics)
        return {series.names: self._present.of(series) for series in found if series}

    def note_history(self, rolled: command_pb2.RollUpReadings, before: Newest, now: Now) -> None:
        """Mark the windows that the first computation of a roll-up has left to later rounds as history."""
        begun = [
            columns.metric for columns in rolled.columns if (rolled.sensor, columns.metric) not in before
        ]
        source = self._series.find(rolled.sensor, rolled.metric)
        if not begun or source is None or (width := rolled_from(begun[0])[1]) is None:
            return
        windows = self._zones.windows_of(width)
        newest = windows.begin_of(min(source.last_time, windows.begin_of(now.unix_ns - ROLL_UP_DELAY_NS) - 1))
        if rolled.rolled_to_unix_nano <= newest:
            created = filter(None, (self._series.find(rolled.sensor, metric) for metric in begun))
            rows = np.array([series.row for series in created])
            self._present.advance_ends(self._present.history_ends, rows, np.full(len(rows), newest - 1))

    def evaluate(
        self, rolled: command_pb2.RollUpReadings, names: Iterable[Names], before: Newest, now: Now
    ) -> None:
        """Evaluate the alarms of these series of a round, which was just written. before: from `newest`."""
        if rolled.metric:
            self.changed[rolled.sensor, rolled.metric] = None
        for series in filter(None, (self._series.find(*name) for name in names)):
            history_end = self._end_among(self._present.history_ends, series)
            present = self._present.of(series)
            if present is None or present.time <= history_end:
                continue
            if not (instances := self._links.of_row(series.row, now)):
                continue
            self._begin_with_roll_up(instances)
            windows = self._windows_of(series, rolled)
            earlier = before.get(series.names)
            since = TIME_MIN if earlier is None else earlier.time
            if series.names not in before:
                since = present.time
            is_new = (windows.times >= max(since, history_end + 1)) & (windows.times <= present.time)
            if is_new.any():
                new = Columns(windows.times[is_new], windows.values[is_new])
                self._batches.renew_by_windows(series.row, earlier, new, now)
                if others := [
                    instance for instance in instances if not (instance.rule.is_silence or instance.cursor)
                ]:
                    self._evaluate(series, slots_of(others), earlier, new, now)
        self._present.end_operation()

    def _windows_of(self, series: Series, rolled: command_pb2.RollUpReadings) -> Columns:
        """Return the windows that a round brings for one series, after corrections and in order of time."""
        metric = series.metric
        if corrected := [window for window in rolled.corrected if window.metric == metric]:
            values = [window.integer if window.HasField("integer") else window.number for window in corrected]
            return Columns(np.array([window.time_unix_nano for window in corrected]), np.array(values))
        ((_, stored),) = decode_columns_of(
            [next(columns for columns in rolled.columns if columns.metric == metric)]
        )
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
