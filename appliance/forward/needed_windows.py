"""Leaves out the marked windows of roll-ups whose readings are all stored, as after the import of a backup.

The receiver gets those readings. If they are dropped unsent after all, `apply` marks their windows again. A needless
window would do harm: a Raftberry that does not know its time zone takes its time for dropped.
"""

from __future__ import annotations

import math
from functools import cache, partial
from itertools import compress

from appliance import errors
from appliance.forward.source import Source
from appliance.names.roll_ups import Width, roll_up_metric, rolled_from, usual_ns
from appliance.times.nanoseconds import TIME_MAX
from appliance.tools.calls.texts import numbers_of
from raftberry.v1.reading_pb2 import Readings


def without_needless_windows(source: Source, found: list[Readings]) -> list[Readings]:
    """Return the readings that are to be sent. A selection that names roll-ups gets all their windows."""
    # The statistics of a roll-up mostly come together, and have the same times.
    needless_of = cache(partial(_needless_starts, source))
    kept = []
    for readings in found:
        metric, width = rolled_from(readings.metric)
        times, needless = readings.time_unix_nano, set()
        if width and not readings.text_value and not source.selection.has(readings.metric):
            needless = needless_of(readings.sensor, metric, width, times[0], times[-1])
        kept.append(_without(readings, needless) if needless else readings)
    return [readings for readings in kept if readings.time_unix_nano]


def _needless_starts(
    source: Source, sensor: str, metric: str, width: Width, first: int, last: int
) -> set[int]:
    """Return the starts of the windows, from `first` to `last`, that count no more readings than their series has."""
    # A window of the calendar may be longer than usual.
    until = min(last + 2 * usual_ns(width), TIME_MAX)
    try:
        if not (stored := source.window_counts(sensor, metric, width, first, until)):
            return set()
        counts = source.read(sensor, roll_up_metric(metric, width, "count"), first, last, with_text=False)
        return {
            time
            for readings in counts
            for time, count in zip(readings.time_unix_nano, numbers_of(readings), strict=True)
            if count <= stored.get(time, -math.inf)
        }
    except (errors.InvalidArgument, errors.PermissionDenied):
        # No query has such windows, or the token may not read the counts. A receiver can still compare them.
        return set()


def _without(readings: Readings, times: set[int]) -> Readings:
    is_kept = [time not in times for time in readings.time_unix_nano]
    return Readings(
        sensor=readings.sensor,
        metric=readings.metric,
        time_unix_nano=compress(readings.time_unix_nano, is_kept),
        value=compress(readings.value, is_kept),
        int_value=compress(readings.int_value, is_kept),
    )
