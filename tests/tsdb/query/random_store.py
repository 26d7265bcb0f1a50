"""Series with readings in every place of the store, beside plain dictionaries of the same readings."""

from __future__ import annotations

import math
from random import Random

from appliance import features
from appliance.model import ValueType
from appliance.state import StateOptions
from appliance.state.operations import write_readings
from appliance.tsdb.options import SegmentSizes
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, columns

SIZES = SegmentSizes(own_tail_readings_min=40, segments_per_compaction=3, batch_readings_max=60)
SERIES_COUNT = 9
INTEGER_BASE = 1 << 50
"""Sums of integers this large differ by less than floats can tell."""


def is_integer(number: int) -> bool:
    return number % 3 == 0


def sensor_of(number: int) -> str:
    return f"s{number}"


class RandomStore:
    """Writes that are late, repeated or long, drops, checkpoints and compactions that stop half way."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.node = Cluster(
            StateOptions(page_bytes=160, segments=SIZES), level=features.LEVEL if seed % 8 else 3
        )
        self.content: list[dict[int, float]] = [{} for _ in range(SERIES_COUNT)]
        self.now = -200
        steps = [self._write] * 6 + [self.node.checkpoint] * 3 + [self._compact] * 2
        for _ in range(self.random.randint(3, 50)):
            self.random.choice(steps + [self._drop] * bool(seed % 8 and seed % 2))()

    def span(self) -> tuple[int, int]:
        start = self.random.randint(-250, self.now)
        return start, start + self.random.choice([1, 10, 100, 10_000])

    def _write(self) -> None:
        random = self.random
        written = []
        for number in random.sample(range(SERIES_COUNT), random.randint(1, SERIES_COUNT)):
            count = random.choices([1, 4, 50, 520], [20, 20, 2, 0.5])[0]
            begin = self.now if random.random() < 0.8 else random.randint(-250, self.now)
            times = [begin + step for step in range(count)]
            if random.random() < 0.2:
                times = random.choices(times, k=count)
            if is_integer(number):
                values = [INTEGER_BASE + random.randint(-3, 3) for _ in times]
            else:
                values = random.choices([-1.5, 0.0, 0.25, 2.0, 7.0, math.nan], k=count)
            value_type = ValueType.INTEGER if is_integer(number) else ValueType.FLOAT
            written.append(columns(times, values, sensor_of(number), value_type=value_type))
            self.content[number].update(zip(times, values, strict=True))
        self.node.apply(write_readings(written))
        self.now += random.choice([1, 5, 60])

    def _compact(self) -> None:
        for _ in range(self.random.randint(1, 4)):
            self.node.compact_some()

    def _drop(self) -> None:
        number = self.random.randrange(SERIES_COUNT)
        times = sorted(self.content[number])
        if len(times) < 4:
            return
        first, last = sorted(self.random.sample(times[1:-1], 2))
        names = {"sensor": sensor_of(number), "metric": "m"}
        if self.random.random() < 0.5:
            first = times[0]
            drop = command_pb2.DropBefore(**names, before_unix_nano=last + 1)
            operation = command_pb2.Operation(drop_readings=command_pb2.DropReadings(series=[drop]))
        else:
            delete = command_pb2.DeleteReadings(**names, first_unix_nano=first, last_unix_nano=last)
            operation = command_pb2.Operation(delete_readings=delete)
        self.node.apply(operation)
        self.content[number] = {
            time: value for time, value in self.content[number].items() if not first <= time <= last
        }
