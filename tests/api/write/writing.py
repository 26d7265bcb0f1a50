"""The conversion of writes in front of a real state, and requests in every encoding that protobuf allows."""

from __future__ import annotations

import random
import struct
from functools import partial

from appliance import features
from appliance.api.write.request import WriteRequests
from appliance.errors import NotApplied
from appliance.node.access.access import EVERYONE, Caller
from appliance.state import Applied, EntryEffects, StateMachine, effects
from appliance.state.write_operations import SmallWrite
from appliance.times.time_slice import finish
from appliance.tsdb.encoding.series_keys import varint
from raftberry.internal.v1 import command_pb2
from raftberry.v1 import reading_pb2
from raftberry_grpc.time_units import unit_complaint
from tests.state.fakes import Cluster

NOW = 1_800_000_000_000_000_000


class WritingNode:
    """A state at a feature level, and the conversion of requests to its operations."""

    def __init__(self, level: int = features.LEVEL) -> None:
        self.cluster = Cluster(level=level)
        self.is_clock_set = True
        self.requests = WriteRequests(self)

    @property
    def state(self) -> StateMachine:
        return self.cluster.state

    def wall_ns(self) -> int:
        if not self.is_clock_set:
            raise NotApplied("the clock is not set")
        return NOW

    def convert(self, raw: bytes, caller: Caller = EVERYONE) -> command_pb2.Operation:
        write = self.requests.at_once(raw, caller) or finish(self.requests.steps(raw, caller))
        return write.operation() if isinstance(write, SmallWrite) else write

    def write(self, raw: bytes) -> Applied:
        """Convert and apply a request. Raises the error of a refused one."""
        applied = self.cluster.apply(self.convert(raw))
        if error := applied.results[0].error:
            raise error
        return applied

    def effects(self, index: int) -> EntryEffects:
        """Return the effects of an entry, as a watch reads them from the journal."""
        reader = self.cluster.store.reader()
        find_keys = partial(self.state.find_keys, reader=reader)
        return effects(self.cluster.commands[index], self.state.outcome(index, reader), find_keys)


def delimited(number: int, content: bytes) -> bytes:
    return bytes([number << 3 | 2]) + varint(len(content)) + content


def request_of(*readings: reading_pb2.Readings, sequence: int = 0) -> bytes:
    producer_id = "p" if sequence else ""
    return reading_pb2.WriteRequest(
        readings=readings, producer_id=producer_id, sequence=sequence
    ).SerializeToString()


def random_readings(rng: random.Random, count: int, *, has_text: bool = True) -> list[reading_pb2.Readings]:
    """Return elements of all kinds and lengths. The metric of a series says which numbers it holds."""
    elements = []
    for _ in range(count):
        metric = rng.choice(["float", "integer"])
        sensor = rng.choice(["s", "käse", "x" * 100, "y" * 198]) + str(rng.randrange(12))
        length = rng.choice([1] * 12 + [2, 3, 16, 64, 130])
        readings = reading_pb2.Readings(sensor=sensor, metric=metric)
        if length > 1 or rng.random() < 0.8:
            times = (rng.randrange(-(2**63), 2**63) for _ in range(length))
            readings.time_unix_nano.extend(-time if unit_complaint(time) else time for time in times)
        if has_text and rng.random() < 0.15:
            readings.text_value.extend(rng.choice(["", "on", "12", "ü" * 100]) for _ in range(length))
        elif metric == "float":
            readings.value.extend(rng.random() for _ in range(length))
        else:
            readings.int_value.extend(rng.randrange(-(2**63), 2**63) for _ in range(length))
        elements.append(readings)
    return elements


def unusually(rng: random.Random, readings: reading_pb2.Readings) -> bytes:
    """Return an element with its fields in any order, columns unpacked or in pieces, and unknown fields."""
    groups = [[delimited(1, readings.sensor.encode())], [delimited(2, readings.metric.encode())]]
    groups.append([delimited(7, text.encode()) for text in readings.text_value])
    for number, code, column in (
        (4, "<q", readings.time_unix_nano),
        (5, "<d", readings.value),
        (6, "<q", readings.int_value),
    ):
        words = [struct.pack(code, value) for value in column]
        forms = (
            [delimited(number, b"".join(words))],
            [delimited(number, word) for word in words],
            [bytes([number << 3 | 1]) + word for word in words],
        )
        groups.append(rng.choice(forms))
    groups.append(rng.choice([[], [b"\x78\x01"], [delimited(9, b"later")]]))
    if rng.random() < 0.7:
        rng.shuffle(groups)
    return delimited(1, b"".join(field for group in groups for field in group))


def rows_of(elements: list[reading_pb2.Readings]) -> list[tuple[str, str, int, object]]:
    """Return sensor, metric, time and value of each reading, with the times that the node gives."""
    rows: list[tuple[str, str, int, object]] = []
    untimed: list[tuple[str, str, bool]] = []
    for one in elements:
        times = list(one.time_unix_nano)
        if not times:
            series = one.sensor, one.metric, bool(one.text_value)
            times = [NOW + untimed.count(series)]
            untimed.append(series)
        values = one.value or one.int_value or one.text_value
        rows += [(one.sensor, one.metric, time, value) for time, value in zip(times, values, strict=True)]
    return rows
