"""Applies the corrections `convert` and `range` to the readings of a log entry, for its watchers.

The window of a roll-up comes without its readings. So it is left out if a correction begins or ends in it, or if its
minimum or maximum is out of range, as in a query after the readings were dropped. Loop thread.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from appliance.names.roll_ups import roll_up_metric
from appliance.names.suffixes import select_with_suffix
from appliance.state.written import Written, WrittenRun
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.corrections import Corrections, Interval, SeriesCorrections
from appliance.tsdb.encoding.columns import CODEC_RAW, Columns, concatenate
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey, is_text_key, key_of, may_be_roll_up_key, names_of
from appliance.tsdb.query.corrected import without_hidden
from appliance.tsdb.query.corrected_roll_ups import RollUpName, stored_statistic
from appliance.tsdb.query.correcting import ParseRollUp
from appliance.util.cached_property import cached_property


class CorrectedRuns:
    """The runs of one entry after the corrections."""

    def __init__(
        self, entry: Sequence[Written], corrections: Corrections, parse_roll_up: ParseRollUp
    ) -> None:
        self._entry = entry
        self._corrections = corrections
        self._parse_roll_up = parse_roll_up

    def concerns(self, key: SeriesKey) -> bool:
        """Return whether a series of numbers has corrections, or is a roll-up of one that has."""
        if key in self._corrections.keys:
            return not is_text_key(key)
        return may_be_roll_up_key(key) and self._roll_up_name(*names_of(key)) is not None

    def roll_ups_among(self, keys: Sequence[SeriesKey]) -> list[int]:
        """Return the indexes of the series that are roll-ups of one that has corrections."""
        roll_ups = {key for key in select_with_suffix(keys) if self._roll_up_name(*names_of(key))}
        return [index for index, key in enumerate(keys) if key in roll_ups] if roll_ups else []

    def correct_singles(
        self,
        keys: Sequence[SeriesKey],
        kinds: NDArray[np.int64],
        times: NDArray[np.int64],
        bits: NDArray[np.int64],
    ) -> list[int]:
        """Correct one number for each key, in place, and return the indexes of the hidden ones.

        No key may be that of a corrected roll-up. For a single number, the arrays of `of` cost several times as much.
        """
        corrected_keys, floats = self._corrections.keys, bits.view(np.float64)
        hidden = []
        for index in (index for index, key in enumerate(keys) if key in corrected_keys):
            own = self._corrections.by_names[names_of(keys[index])]
            stored = bits.item(index) if kinds.item(index) == INTEGER_KIND else floats.item(index)
            shown = own.shown(times.item(index), stored)
            if shown is None:
                hidden.append(index)
            elif own.converts:
                kinds[index], floats[index] = FLOAT_KIND, shown
        return hidden

    def of(self, run: WrittenRun) -> WrittenRun:
        """Return what the corrections show of a run that they concern. It may have no readings."""
        sensor, metric = names_of(run.key)
        name = self._roll_up_name(sensor, metric)
        own = self._corrections.by_names[sensor, name.source if name else metric]
        stored = _columns(run)
        converts = own.converts and not (name and name.statistic == "count")
        values = stored.values.astype(np.float64 if converts else stored.values.dtype)
        is_shown = np.zeros(len(values), np.bool_)
        for interval in _intervals_of(own, stored):
            is_within = (interval.first <= stored.times) & (stored.times <= interval.last)
            converting = interval
            if name:
                statistic, converting = stored_statistic(interval, name.statistic)
                is_within &= self._whole_windows(sensor, name, interval, stored)
                if statistic != name.statistic:
                    is_within &= ~np.isnan(swapped := self._statistic(sensor, name, statistic, stored))
                    values[is_within] = swapped[is_within]
            else:
                is_within &= ~interval.hides(stored.values)
            if converts:
                values[is_within] = converting.converted(values[is_within])
            is_shown |= is_within
        shown = without_hidden(Columns(stored.times, values), ~is_shown)
        kind = FLOAT_KIND if converts else run.kind
        return WrittenRun(
            run.key, kind, CODEC_RAW, len(shown.times), shown.times.tobytes(), shown.values.tobytes()
        )

    def _roll_up_name(self, sensor: str, metric: str) -> RollUpName | None:
        name = self._parse_roll_up(metric)
        return name if name and (sensor, name.source) in self._corrections.by_names else None

    def _whole_windows(
        self, sensor: str, name: RollUpName, interval: Interval, windows: Columns
    ) -> NDArray[np.bool_]:
        """Return which windows end within an interval, and have no reading that it hides."""
        last = name.windows.begin_of(interval.last + 1) - 1 if interval.last < TIME_MAX else TIME_MAX
        is_whole: NDArray[np.bool_] = windows.times <= last
        if interval.has_limits:
            is_whole &= self._statistic(sensor, name, "min", windows) >= interval.low
            is_whole &= self._statistic(sensor, name, "max", windows) <= interval.high
        return is_whole

    def _statistic(
        self, sensor: str, name: RollUpName, statistic: str, windows: Columns
    ) -> NDArray[np.float64]:
        """Return another statistic of some windows, with NaN where the entry lacks it."""
        runs = self._roll_up_runs.get(key_of(sensor, roll_up_metric(name.source, name.width, statistic)))
        if not runs:
            return np.full(len(windows.times), np.nan)
        stored = concatenate([_columns(run) for run in runs])
        times = stored.times
        order = times.argsort()
        at = order[times.searchsorted(windows.times, sorter=order).clip(max=len(times) - 1)]
        return np.where(times[at] == windows.times, stored.values[at], np.nan)

    @cached_property
    def _roll_up_runs(self) -> dict[SeriesKey, list[WrittenRun]]:
        found: dict[SeriesKey, list[WrittenRun]] = {}
        for run in (run for written in self._entry for run in written.runs()):
            if may_be_roll_up_key(run.key) and run.count:
                found.setdefault(run.key, []).append(run)
        return found


def _columns(run: WrittenRun) -> Columns:
    times, values = run.raw_columns()
    dtype = np.int64 if run.kind == INTEGER_KIND else np.float64
    return Columns(np.frombuffer(times, np.int64), np.frombuffer(values, dtype))


def _intervals_of(own: SeriesCorrections, stored: Columns) -> list[Interval]:
    """Return the intervals from the earliest reading's to the latest's, whole."""
    if not len(stored.times):
        return []
    first, last = int(stored.times.min()), int(stored.times.max())
    return [interval for interval in own.intervals if interval.first <= last and first <= interval.last]
