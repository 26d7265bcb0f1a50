"""The writes of clients: readings in any shape, and the operation that a node of any version makes of them."""

from __future__ import annotations

import random
from collections.abc import Sequence
from itertools import groupby
from typing import Final

import numpy as np
from msgspec import Struct

from appliance import limits
from appliance.model import ValueType
from appliance.names.origins import FieldType, Origin
from appliance.state.operations import encode_columns, write_readings
from appliance.state.producers import producer_key
from appliance.state.write_operations import SmallWrite, Submission
from appliance.tsdb.encoding.batch_codec import encode_series, encode_times
from appliance.tsdb.head import CHUNK_READINGS_MIN
from appliance.tsdb.series.fingerprints import fingerprint
from raftberry.internal.v1 import command_pb2
from tests.simulation.node import Process
from tests.state.alarms.batches import Reading, batch_of
from tests.state.single_numbers import one_operation

Series = tuple[str, str, type[float | int | str]]
"""Sensor, metric, and the type of the values."""

NUMBERS: Final[tuple[Series, ...]] = (
    ("cellar", "temperature", int),
    ("cellar", "humidity", int),
    ("roof", "wind", int),
    ("roof", "rain", float),
    ("door", "battery", float),
)
TEXTS: Final[tuple[Series, ...]] = (("cellar", "temperature", str), ("door", "state", str))
NAMES: Final = tuple(dict.fromkeys(series[:2] for series in NUMBERS + TEXTS))

_WORDS: Final = ("", "open", "unavailable", "a text that many readings share")
_NEXT_VALUE: Final = 10**10
"""The distance between the values of one write. The first is the write's identity, which is smaller."""


class Write(Struct):
    """A request to write readings. Each attempt makes its operation anew, at the node that takes it.

    is_batch: the way in makes a batch. Otherwise it makes columns by name, if the readings fit into these.
    """

    readings: Sequence[Reading]
    is_batch: bool = True
    producer_id: str = ""
    sequence: int = 0
    token: str = ""

    def operation(self, process: Process) -> command_pb2.Operation:
        """Return the operation that a node makes. Raises NotApplied."""
        state = process.core.state
        has_text = any(isinstance(one.value, str) for one in self.readings)
        series_id = state.series_id(self.readings[0].key)
        if (
            len(self.readings) == 1
            and series_id
            and not (has_text or self.is_batch or self.readings[0].origin)
        ):
            batch = batch_of(self.readings, state)
            operation = one_operation(series_id, batch.times.item(), batch.bits.item())
        elif self.is_batch or has_text:
            operation = state.write_operation(
                batch_of(self.readings, state), has_sequence=bool(self.sequence)
            )
        else:
            runs = groupby(self.readings, key=lambda one: one.key)
            operation = write_readings([_columns(list(run)) for _, run in runs])
        operation.producer_id, operation.sequence, operation.token = (
            self.producer_id,
            self.sequence,
            self.token,
        )
        return operation

    def submission(self, process: Process) -> Submission:
        """Return what a node submits: a SmallWrite where one fits, as for a request by gRPC. Raises NotApplied."""
        batch = batch_of(self.readings, process.core.state)
        is_small = len(self.readings) < limits.ENCODE_READINGS_MIN
        if not (self.is_batch and is_small) or batch.names or batch.texts or batch.origins:
            return self.operation(process)
        keys = [key for key, _ in groupby(one.key for one in self.readings)]
        return SmallWrite(
            encode_series(batch.series),
            encode_times(batch.times),
            batch.bits.tobytes(),
            producer_key(self.producer_id, self.token),
            self.sequence,
            fingerprint(batch, keys) if self.sequence else 0,
        )


def _columns(run: list[Reading]) -> command_pb2.SeriesColumns:
    first = run[0]
    value_type = ValueType.INTEGER if isinstance(first.value, int) else ValueType.FLOAT
    times = np.array([one.time for one in run], np.int64)
    values = np.array([one.value for one in run])
    return encode_columns(first.sensor, first.metric, times, values, value_type=value_type)


def draw_write(rng: random.Random, identity: int, now_ns: int) -> Write:
    """Draw a write. Its times are new, late or repeated."""
    pool = NUMBERS + TEXTS
    first = now_ns if rng.random() < 0.8 else rng.randint(0, 50)
    is_orderly = rng.random() < 0.7
    readings = [
        Reading(
            sensor,
            metric,
            first + (number if is_orderly else rng.randint(0, 4)),
            _value(rng, value_type, identity + number * _NEXT_VALUE, is_first=not number),
            _origin(rng, sensor, metric, value_type) if number < 4 and rng.random() < 0.1 else None,
        )
        for number, (sensor, metric, value_type) in enumerate(_shape(rng, pool))
    ]
    return Write(readings, is_batch=rng.random() < 0.7)


def _shape(rng: random.Random, pool: Sequence[Series]) -> list[Series]:
    """Return the series of each reading."""
    shape = rng.choices(("one", "one of each", "runs", "mixed", "long", "chunk"), (400, 250, 200, 140, 9, 1))[
        0
    ]
    if shape == "one":
        return [rng.choice(pool)]
    if shape == "one of each":
        return rng.sample(pool, rng.randint(2, 4))
    if shape == "runs":
        return [
            series for series in rng.sample(pool, rng.randint(1, 2)) for _ in range(rng.choice((1, 3, 8)))
        ]
    if shape == "mixed":
        return rng.choices(pool, k=rng.choice((3, 5, 8, 18)))
    length = limits.ENCODE_READINGS_MIN if shape == "long" else CHUNK_READINGS_MIN
    return (
        rng.choices(pool, k=rng.randint(0, 2))
        + [rng.choice(pool)] * length
        + rng.choices(pool, k=rng.randint(0, 2))
    )


def _value(
    rng: random.Random, value_type: type[float | int | str], number: int, *, is_first: bool
) -> float | int | str:
    if value_type is not str:
        return value_type(number)
    return f"{number} {'ü' * rng.randint(0, 9)}" if is_first or rng.random() < 0.1 else rng.choice(_WORDS)


def _origin(rng: random.Random, sensor: str, metric: str, value_type: type) -> Origin:
    """Draw an origin of Home Assistant, which replaces its last one, or one of more than a series keeps."""
    field_type = {int: FieldType.INTEGER, float: FieldType.FLOAT, str: FieldType.STRING}[value_type]
    if rng.random() < 0.3:
        tags = (("domain", "sensor"), ("entity_id", sensor), ("friendly_name", str(rng.randrange(3))))
        return Origin("W", tags, metric, field_type)
    return Origin(sensor, (("room", str(rng.randrange(limits.ORIGINS_MAX + 2))),), metric, field_type)
