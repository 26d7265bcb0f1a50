"""Reads the windows of a roll-up that an alarm has yet to evaluate: the complete ones, with the means of the chart.

A window is complete once its series has a later reading, or its readings cover it at their usual interval. A sensor
without such an interval reports only changes, so its last value holds, and its windows are complete when they end.
Called on a pool thread.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import numpy as np

from appliance.names.roll_ups import Width, statistic_of, usual_ns
from appliance.state.alarms.instances import InstanceKey, WindowCursor
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import encode_columns
from appliance.state.retention.roll_up_windows import RollUpWindows, first_whole
from appliance.times.nanoseconds import DAY_NS, SECOND_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.columns import Columns, Times, concatenate, value_type_in, without_nan
from appliance.tsdb.query.held import intervals_ns
from appliance.tsdb.query.one_series import SeriesQuery
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.spec import Aggregation, QuerySpec, SeriesKind
from appliance.tsdb.series.view import SeriesView
from raftberry.internal.v1 import command_pb2

WINDOWS_MAX: Final = 4_000
"""The most stored windows that one instance evaluates in one entry."""

CHART_WINDOWS_MAX: Final = 100_000
"""The windows of one query for means. Longer pauses between the readings are skipped."""

RECENT_READINGS: Final = 17
"""The newest readings, whose median interval is the usual one."""
RECENT_READINGS_MIN: Final = 5
"""Fewer readings are evenly spaced by chance too often."""

HABIT_READINGS: Final = 10_000
HABIT_NS: Final = 7 * DAY_NS
"""The most readings and time that show whether a sensor is regular. A run of changes is regular too, between rests."""

REGULAR_SHARE: Final = 0.75
"""A regular sensor keeps its interval for this share of the time. The rest allows for lost messages."""
OUTAGES_MAX: Final = 2
"""The longest intervals that do not count against a sensor, one for each hundred readings."""

_ONLY_WORSENING: Final = (("max", Condition.ABOVE), ("min", Condition.BELOW))
"""No further reading can make such a window good again, so it need not be complete to be bad."""


class WatchedRollUp(NamedTuple):
    """An instance and its series, as they were at one moment. All views but `raw` have their corrections.

    due_to: the end of the last finished window. rolled_to: the stored windows before it are up to date. history_end:
    readings up to it are imported history. horizon: later ones are of the future.
    """

    key: InstanceKey
    rule: Rule
    cursor: WindowCursor
    width: Width
    windows: RollUpWindows
    raw: SeriesView
    readings: SeriesView
    stored: SeriesView
    is_corrected: bool
    kind: SeriesKind
    due_to: int
    rolled_to: int
    history_end: int
    horizon: int


class Found(NamedTuple):
    """The windows to evaluate, if any, and what the following ones wait for besides a round of roll-ups.

    waits_until: None if they wait for nothing else. Otherwise they need another reading, or this time to be finished.
    It is TIME_MIN if they only did not fit.
    """

    message: command_pb2.TurnAlarms.Windows | None = None
    window_count: int = 0
    waits_until: int | None = None


def complete_windows(watched: WatchedRollUp, store: StoredReadings) -> Found:
    """Return the complete windows after an instance's cursor, and its newest one if that has changed."""
    windows, cursor = watched.windows, watched.cursor
    raw = SeriesReader(watched.raw, store)
    recent = raw.last_before(min(watched.horizon, TIME_MAX - 1) + 1, RECENT_READINGS).times
    if not len(recent) or (last := recent.item(-1)) <= watched.history_end:
        return Found()
    statistic = statistic_of(watched.key[2])
    # The last value also gives a mean to the window after its own. All further ones are like that.
    final = windows.end_of(windows.end_of(last)) if statistic == "mean" else windows.end_of(last)
    complete_to = min(final, windows.begin_of(_covered_until(raw, recent, watched.due_to)))
    waits_until = None
    if last < watched.due_to and complete_to < final:
        waits_until = windows.end_of(complete_to) if complete_to == watched.due_to else TIME_MAX
    is_worsening = (statistic, watched.rule.condition) in _ONLY_WORSENING
    wanted_to = min(final, watched.due_to) if is_worsening else complete_to
    end = min(wanted_to, watched.rolled_to)

    found, read_to = _read(watched, store, _first_unread(watched, raw, end), end)
    if not len(found.times) and end == wanted_to and _needs_newest(watched, end):
        found = _newest(watched, store, end)
    elif not len(found.times):
        return Found(waits_until=waits_until)
    elif read_to < end:
        waits_until = TIME_MIN
    is_cut = len(found.times) and found.times.item(-1) >= complete_to
    if is_cut and not watched.rule.is_bad(found.values.item(-1), was_bad=False):
        found, read_to = _before(found, complete_to), complete_to
        if not len(found.times):
            return Found(waits_until=waits_until)

    known = [cursor.newest] if cursor.newest else []
    if len(found.times) <= 1 and list(zip(found.times.tolist(), found.values.tolist(), strict=True)) == known:
        return Found(waits_until=waits_until)
    alarm, sensor, metric = watched.key
    message = command_pb2.TurnAlarms.Windows(
        alarm=alarm,
        sensor=sensor,
        metric=metric,
        read_from=cursor.read_until,
        read_until=max(cursor.read_until, min(last, read_to - 1)),
    )
    if len(found.times):
        message.columns.CopyFrom(
            encode_columns(sensor, metric, found.times, found.values, value_type=value_type_in(found.values))
        )
    return Found(message, len(found.times), waits_until)


def _covered_until(raw: SeriesReader, recent: Times, due_to: int) -> int:
    """Return the time from which readings are missing, or `due_to` if none are before it."""
    last = recent.item(-1)
    if last >= due_to or len(recent) < RECENT_READINGS_MIN:
        return due_to
    interval_ns = int(np.median(intervals_ns(recent)))
    if last + interval_ns >= due_to:
        return due_to
    habit = raw.last_before(last + 1, HABIT_READINGS, since=min(last - HABIT_NS, recent.item(0))).times
    lengths_ns = np.sort(intervals_ns(habit))
    lengths_ns = lengths_ns[: len(lengths_ns) - min(OUTAGES_MAX, len(lengths_ns) // 100)]
    # A fast sensor's readings may get their times in bunches.
    is_on_time = np.abs(lengths_ns - interval_ns) <= interval_ns / 4 + SECOND_NS
    is_regular = lengths_ns[is_on_time].sum() >= REGULAR_SHARE * lengths_ns.sum()
    return last + interval_ns if is_regular else due_to


def _first_unread(watched: WatchedRollUp, raw: SeriesReader, end: int) -> int:
    """Return the first window that has readings after the cursor, or the cursor's own if that is earlier."""
    cursor = watched.cursor
    since = max(cursor.read_until + 1, _live_from(watched))
    starts = [watched.windows.begin_of(time) for time in raw.first_from(since, 1).times.tolist()]
    if cursor.newest and watched.history_end < min(cursor.newest.time, cursor.read_until):
        starts.append(cursor.newest.time)
    return min([*starts, end])


def _live_from(watched: WatchedRollUp) -> int:
    """Return the first window after the imported history."""
    return TIME_MIN if watched.history_end == TIME_MIN else watched.windows.end_of(watched.history_end)


def _needs_newest(watched: WatchedRollUp, end: int) -> bool:
    """Return whether an instance without new windows lacks a value: it is new, or a correction hides its window."""
    newest = watched.cursor.newest
    return newest is None or (newest.time < end and watched.is_corrected)


def _newest(watched: WatchedRollUp, store: StoredReadings, end: int) -> Columns:
    """Return the last window before `end` that has a value, or none."""
    stored = SeriesReader(watched.stored, store).last_before(end, 1, without_nan, _live_from(watched))
    found = _read(watched, store, stored.times.item(), end)[0] if len(stored.times) else stored
    return Columns(found.times[-1:], found.values[-1:])


def _read(watched: WatchedRollUp, store: StoredReadings, start: int, end: int) -> tuple[Columns, int]:
    """Return the first windows of [start, end) that have a value, and the time up to which that is all of them."""
    stored = SeriesReader(watched.stored, store).first_from(start, WINDOWS_MAX, without_nan)
    stored = _before(stored, end)
    if len(stored.times) == WINDOWS_MAX:
        end = watched.windows.end_of(stored.times.item(-1))
    if statistic_of(watched.key[2]) != "mean":
        return stored, end
    # A window whose readings are gone keeps its stored mean.
    whole_from = first_whole(watched.windows, watched.raw.dropped_before)
    both = concatenate([*_chart_means(watched, store, stored.times, max(start, whole_from), end), stored])
    times, firsts = np.unique(both.times, return_index=True)
    return Columns(times, both.values[firsts]), end


def _before(windows: Columns, end: int) -> Columns:
    count = windows.times.searchsorted(end)
    return Columns(windows.times[:count], windows.values[:count])


def _chart_means(
    watched: WatchedRollUp, store: StoredReadings, filled: Times, start: int, end: int
) -> Iterator[Columns]:
    """Yield the chart's means for the windows of [start, end) that have readings or follow one that has.

    filled: the windows that have readings.
    """
    names, grid = (watched.raw.sensor, watched.raw.metric), watched.windows.grid()
    span_ns = CHART_WINDOWS_MAX * usual_ns(watched.width)
    while start < end:
        stop = end if end - start <= span_ns else watched.windows.begin_of(start + span_ns)
        # What came after the span, or did not come, must not end the value that holds in it.
        spec = QuerySpec(
            *names,
            start=start,
            end=stop,
            now=stop,
            aggregations=(Aggregation.TIME_MEAN,),
            step_ns=grid.step_ns,
            calendar=grid.calendar,
            as_chart=True,
            kinds={names: watched.kind},
        )
        is_wanted = np.ones(1, np.bool_)
        for result in SeriesQuery(SeriesReader(watched.readings, store), spec, grid, None).results():
            means = result[Aggregation.TIME_MEAN]
            is_wanted = np.append(is_wanted[-1], np.isin(means.times, filled))
            is_taken = is_wanted[1:] | is_wanted[:-1]
            yield without_nan(Columns(means.times[is_taken], means.values[is_taken]))
        start = int(filled[filled >= stop].min(initial=end))
