"""A plain model of corrections: the manual's rules, one reading at a time."""

from __future__ import annotations

from collections import defaultdict
from statistics import fmean
from typing import Any

from msgspec import Struct, field

from appliance.tsdb.corrections import Correction, CorrectionKind

Readings = dict[int, Any]
STATISTICS = {"min": min, "max": max, "mean": fmean, "count": len}


def holds(correction: Correction, time: int) -> bool:
    start, end = correction.start_time_unix_nano, correction.end_time_unix_nano
    return (start is None or start <= time) and (end is None or time < end)


def by_window(readings: Readings, width: int) -> dict[int, list[Any]]:
    found = defaultdict(list)
    for time, value in sorted(readings.items()):
        found[time // width * width].append(value)
    return found


class Model(Struct, dict=True):
    """The series of the metric `m` by sensor. Readings before `dropped_before` live on in roll-ups only."""

    stored: dict[str, Readings] = field(default_factory=dict)
    corrections: list[Correction] = field(default_factory=list)
    dropped_before: int = 0

    def of(self, sensor: str, kind: CorrectionKind) -> list[Correction]:
        return [one for one in self.corrections if (one.sensor, one.kind) == (sensor, kind)]

    def source(self, sensor: str, time: int) -> str:
        for one in self.of(sensor, CorrectionKind.CONTINUE):
            if time < one.at_time_unix_nano:
                return self.source(one.old_sensor, time)
        return sensor

    def treatment(self, sensor: str, time: int) -> tuple[str, tuple[Correction, ...]] | None:
        """Return the series that counts at a time and its conversions, or None if the time is struck."""
        source = self.source(sensor, time)
        if any(holds(one, time) for one in self.of(source, CorrectionKind.STRIKE)):
            return None
        return source, tuple(one for one in self.of(source, CorrectionKind.CONVERT) if holds(one, time))

    def is_outside(self, source: str, time: int, value: Any) -> bool:
        ranges = self.of(source, CorrectionKind.RANGE)
        return any(holds(one, time) and not one.min <= value <= one.max for one in ranges)

    def readings(self, sensor: str, *, with_dropped: bool = False) -> Readings:
        found = {}
        for time in sorted({time for some in self.stored.values() for time in some}):
            if (time >= self.dropped_before or with_dropped) and (treatment := self.treatment(sensor, time)):
                source, conversions = treatment
                value = self.stored[source].get(time)
                if value is not None and not self.is_outside(source, time, value):
                    for one in conversions:
                        value = value * one.factor + one.offset
                    found[time] = value
        return found

    def is_new_meter(self, sensor: str, earlier: int, later: int) -> bool:
        """Return whether a meter was replaced between two readings."""
        links = self.of(sensor, CorrectionKind.CONTINUE)
        marks = [*self.of(sensor, CorrectionKind.NEW_METER), *(one for one in links if one.new_meter)]
        return any(earlier < one.at_time_unix_nano <= later for one in marks) or any(
            self.is_new_meter(one.old_sensor, earlier, min(later, one.at_time_unix_nano - 1)) for one in links
        )

    def roll_up(self, sensor: str, statistic: str, width: int, tick: int) -> Readings:
        """Return the windows of a roll-up. tick: a number that divides all times of corrections."""
        return {
            begin: STATISTICS[statistic](values)
            for begin, values in by_window(self.readings(sensor, with_dropped=True), width).items()
            if begin >= self.dropped_before or self._survives(sensor, range(begin, begin + width, tick))
        }

    def aggregated(self, sensor: str, span: range, width: int, tick: int) -> Readings:
        """Return the readings of a span that count for `min`, `max` and `mean`, with those of whole rolled windows."""
        found = {}
        for time, value in self.readings(sensor, with_dropped=True).items():
            begin = time // width * width
            window = range(begin, begin + width, tick)
            is_whole = span.start <= window.start and window.stop <= span.stop
            if time in span and (
                time >= self.dropped_before or (is_whole and self._survives(sensor, window))
            ):
                found[time] = value
        return found

    def time_mean(self, sensor: str, times: range, *, with_dropped: bool) -> float | None:
        """Return the mean of the values that hold at some times."""
        readings = self.readings(sensor, with_dropped=with_dropped)
        newest = [max((at for at in readings if at <= time), default=None) for time in times]
        held = [readings[at] for at in newest if at is not None]
        return fmean(held) if held else None

    def _survives(self, sensor: str, times: range) -> bool:
        """Return whether a window is shown without its readings."""
        treatments = {self.treatment(sensor, time) for time in times}
        if len(treatments) > 1 or None in treatments:
            return False
        source = self.source(sensor, times.start)
        values = by_window(self.stored[source], times.stop - times.start)[times.start]
        return not any(self.is_outside(source, time, value) for time in times for value in values)
