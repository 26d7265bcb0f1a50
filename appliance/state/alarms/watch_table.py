"""The watches of all alarms, and how a reading changes one.

Invariant: `change` is called before a watch changes, so that checkpoints and open moments see it. Loop thread only.
"""

from __future__ import annotations

import math

from appliance.state.alarms.bounds import AlarmBounds
from appliance.state.alarms.instances import Now, Watch, WatchKey
from appliance.state.alarms.schedule import AlarmSchedule
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable
from appliance.util.capture import Captures


class WatchTable:
    """The watches, with the indexes that follow them."""

    def __init__(self, series: SeriesTable) -> None:
        self._series = series
        self._present = series.present
        self.by_key: dict[WatchKey, Watch] = {}
        self.moments: Captures[Watch] = Captures()
        self.schedule = AlarmSchedule()
        self.bounds = AlarmBounds()
        self.dirty: dict[WatchKey, None] = {}
        """The watches that changed since the last checkpoint."""

    def add(self, watch: Watch) -> Watch:
        self.by_key[watch.key] = watch
        self.bounds.add(watch)
        self.dirty[watch.key] = None
        self.schedule.changed(watch)
        return watch

    def change(self, watch: Watch) -> None:
        self.moments.before_change(watch)
        self.dirty[watch.key] = None

    def drop(self, watch: Watch) -> None:
        """Remove a watch. The caller must call `AlarmReadings.forget_found` afterwards."""
        self.change(watch)
        del self.by_key[watch.key]
        self.bounds.remove(watch)
        self.schedule.removed(watch)

    def tell(self, watch: Watch, now: Now) -> None:
        """Update a watch whose series was written."""
        if watch.rule.is_silence:
            self._heard(watch, now)
        else:
            self.judge(watch, self._series.get(watch.key[1:]), now)

    def judge(self, watch: Watch, series: Series, now: Now) -> None:
        present = self._present.of(series)
        if present is None or math.isnan(present.value) or not series.reading_count:
            return
        is_bad = watch.rule.is_bad(present.value, was_bad=watch.is_bad)
        if is_bad is not watch.is_bad:
            self.change(watch)
            watch.set_bad(is_bad, now)
            self.bounds.changed(watch)
            self.schedule.changed(watch)

    def _heard(self, watch: Watch, now: Now) -> None:
        if watch.since_ns == now.elapsed_ns and not watch.is_bad and not watch.silent_before_ns:
            return
        self.change(watch)
        watch.set_bad(False, now)
        watch.silent_before_ns = 0
        if watch.is_ringing:
            self.schedule.changed(watch)
        else:
            self.bounds.is_renewable[watch.place] = True
