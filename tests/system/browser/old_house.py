"""A made-up house with three years of uneven readings, and the faults that such a time brings.

    the freezer     its probe sends -127 every few days, and 85 now and then
    the garden      has two spikes of one reading each
    the tariffs     the meter with the two tariffs was replaced: the day's jumps, the night's begins anew
    the heat pump   counted in Wh, and since an update in kWh
    the loft        sends °F since an update
    the study       got a new sensor with another name

It has about 75,000 readings. Its names differ from those of house.py, so one node can hold both.
To fill a node for a trial: python -m tests.system.browser.old_house http://127.0.0.1:7442
"""

from __future__ import annotations

import math
import random
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import httpx

Name = tuple[str, str]
Readings = dict[int, float]
"""Values by their times in seconds."""

HOUR_S: Final = 3_600
DAY_S: Final = 86_400
DAYS: Final = 3 * 365
LINES_AT_ONCE: Final = 4_000

FREEZER: Final = ("zigbee2mqtt/Chest freezer", "temperature")
GARDEN: Final = ("zigbee2mqtt/Garden", "temperature")
LOFT: Final = ("zigbee2mqtt/Loft", "temperature")
STUDY: Final = ("zigbee2mqtt/Study", "temperature")
OLD_STUDY: Final = ("zigbee2mqtt/Old study", "temperature")
DAY_TARIFF: Final = ("zigbee2mqtt/Day tariff", "energy")
NIGHT_TARIFF: Final = ("zigbee2mqtt/Night tariff", "energy")
HEAT_PUMP: Final = ("zigbee2mqtt/Heat pump", "energy")

NEW_METER_DAYS_AGO: Final = 200
NEW_UNIT_DAYS_AGO: Final = 130
NEW_SENSOR_DAYS_AGO: Final = 300
SPIKES: Final = {90: 655.35, 250: -999.0}
"""The garden's spikes, by the days since."""


class OldHouse:
    """`true` has what happened, and `faulty` what the sensors sent."""

    def __init__(self, now_s: int, seed: int = 0) -> None:
        self.now_s = now_s
        self._random = random.Random(seed)
        self.true: dict[Name, Readings] = {
            FREEZER: self._climate(-19, daily=1, yearly=0),
            GARDEN: self._climate(10, daily=4, yearly=9),
            LOFT: self._climate(16, daily=3, yearly=8),
            STUDY: self._climate(19, daily=1, yearly=2),
            DAY_TARIFF: self._meter(8_000, lambda at_s: 0.45 * (6 <= at_s // HOUR_S % 24 < 22)),
            NIGHT_TARIFF: self._meter(5_000, lambda at_s: 0.3 * (not 6 <= at_s // HOUR_S % 24 < 22)),
            HEAT_PUMP: self._meter(900, lambda at_s: 0.5 - 0.45 * _summer(at_s)),
        }
        self.faulty = {name: dict(readings) for name, readings in self.true.items()}
        self._add_faults()

    def first_time(self, name: Name, days_ago: int) -> int:
        """Return the time of the first reading since so many days ago, at which a fault of that day begins."""
        return next(at_s for at_s in self.true[name] if at_s >= self.now_s - days_ago * DAY_S)

    def write(self, web: str, names: Iterable[Name] | None = None) -> None:
        """Write some series, or all, to the node with this address."""
        lines = []
        for sensor, metric in names or self.faulty:
            key = f"{metric},sensor={sensor}".replace(" ", "\\ ")
            lines += [f"{key} value={value} {at_s}" for at_s, value in self.faulty[sensor, metric].items()]
        with httpx.Client(timeout=60, trust_env=False) as client:
            for begin in range(0, len(lines), LINES_AT_ONCE):
                body = "\n".join(lines[begin : begin + LINES_AT_ONCE])
                client.post(f"{web}/write?precision=s", content=body).raise_for_status()

    def _add_faults(self) -> None:
        for at_s in self.true[FREEZER]:
            if self._random.random() < 0.03:
                self.faulty[FREEZER][at_s] = self._random.choice((-127.0, -127.0, -127.0, 85.0))
        for days_ago, value in SPIKES.items():
            self.faulty[GARDEN][self.first_time(GARDEN, days_ago)] = value
        for name, total in ((DAY_TARIFF, 41_000), (NIGHT_TARIFF, 12)):
            shift = total - self.true[name][self.first_time(name, NEW_METER_DAYS_AGO)]
            self._change(name, NEW_METER_DAYS_AGO, 0, lambda value, shift=shift: value + shift)
        self._change(HEAT_PUMP, DAYS + 1, NEW_UNIT_DAYS_AGO, lambda value: value * 1_000)
        self._change(LOFT, NEW_UNIT_DAYS_AGO, 0, lambda value: value * 1.8 + 32)
        replaced_s = self.first_time(STUDY, NEW_SENSOR_DAYS_AGO)
        self.faulty[OLD_STUDY] = {
            at_s: self.faulty[STUDY].pop(at_s) for at_s in self.true[STUDY] if at_s < replaced_s
        }

    def _change(self, name: Name, from_days_ago: int, to_days_ago: int, change: Callable[..., float]) -> None:
        for at_s, value in self.true[name].items():
            if from_days_ago * DAY_S >= self.now_s - at_s > to_days_ago * DAY_S:
                self.faulty[name][at_s] = round(change(value), 3)

    def _times(self, mean_s: int) -> Iterator[int]:
        at_s = self.now_s - DAYS * DAY_S
        while at_s < self.now_s:
            yield at_s
            at_s += round(mean_s * self._random.uniform(0.2, 1.8))

    def _climate(self, usual: float, *, daily: float, yearly: float) -> Readings:
        found = {}
        weather = 0.0
        for at_s in self._times(3 * HOUR_S):
            weather = 0.95 * weather + self._random.gauss(0, daily / 5)
            day = -math.cos((at_s / DAY_S - 0.1) * math.tau)
            found[at_s] = round(usual + daily * day + yearly * _summer(at_s) + weather, 1)
        return found

    def _meter(self, total: float, per_hour: Callable[[int], float]) -> Readings:
        found: Readings = {}
        for at_s in self._times(2 * HOUR_S):
            hours = (at_s - next(reversed(found), at_s)) / HOUR_S
            total += hours * per_hour(at_s) * self._random.uniform(0.4, 1.6)
            found[at_s] = round(total, 3)
        return found


def _summer(at_s: int) -> float:
    """Return 1 in July, and -1 in January."""
    return -math.cos((at_s / DAY_S - 15) / 365.25 * math.tau)


if __name__ == "__main__":
    OldHouse(int(time.time())).write(sys.argv[1])
