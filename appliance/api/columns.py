"""Splitting of readings into response messages of bounded size, without a loop per reading.

Invariant: no message holds more than MESSAGE_BYTES_TARGET of columns; the order of readings is kept. Pure functions.
The columns are little-endian bytes, 8 per reading (wire.proto says why they are bytes).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, TypeVar

from google.protobuf.message import Message

from appliance import limits
from appliance.model import INTEGER_TYPE, ValueType
from raftberry.internal.v1 import wire_pb2

MESSAGE_BYTES_TARGET: Final = 1 * limits.MIB
"""A quarter of the size that a client accepts by default. Large enough that the cost per message hardly counts."""

READINGS_PER_PIECE_MAX: Final = 32_768
"""The most readings in one Readings message: 512 KiB of columns."""

_HEADER_BYTES: Final = 32
"""The bytes for tag and length of an element, rounded up."""

AnyMessage = TypeVar("AnyMessage", bound=Message)

assert READINGS_PER_PIECE_MAX * 16 * 2 <= MESSAGE_BYTES_TARGET


def pieces(
    sensor: str, metric: str, times: bytes, values: bytes, *, value_type: ValueType
) -> Iterator[wire_pb2.ReadingsColumns]:
    """Yield the readings of one series in Readings messages, each at most half as large as a response."""
    assert len(times) == len(values)
    sensor_bytes = sensor.encode()
    metric_bytes = metric.encode()
    step = READINGS_PER_PIECE_MAX * 8
    for start in range(0, len(times), step):
        piece = wire_pb2.ReadingsColumns(sensor=sensor_bytes, metric=metric_bytes)
        piece.time_unix_nano.append(times[start : start + step])
        (piece.int_value if value_type is INTEGER_TYPE else piece.value).append(values[start : start + step])
        yield piece


def grouped(messages: Iterable[AnyMessage], count_max: int | None = None) -> Iterator[list[AnyMessage]]:
    """Yield the messages in lists that each fit into one response. No list is empty."""
    group: list[AnyMessage] = []
    size_bytes = 0
    for message in messages:
        message_bytes = message.ByteSize() + _HEADER_BYTES
        if group and (size_bytes + message_bytes > MESSAGE_BYTES_TARGET or len(group) == count_max):
            yield group
            group = []
            size_bytes = 0
        group.append(message)
        size_bytes += message_bytes
    if group:
        yield group
