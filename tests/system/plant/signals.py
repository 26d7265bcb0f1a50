"""The plant's readings. Each follows from its series and its number, so all can be checked and none is remembered."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import grpc
import numpy as np

from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from appliance.tsdb.encoding.series_keys import varint
from raftberry.v1 import reading_pb2

FAST_NS: Final = 10 * MILLISECOND_NS
SLOW_NS: Final = 60 * SECOND_NS
JITTER_NS: Final = 200_000
"""How late a reading may be, as a loop with a sleep dates it."""

PATIENCE_S: Final = 1_200.0
"""The timeout for everything that must happen eventually."""


class Signal(NamedTuple):
    """One series. Its reading number n belongs to the time n * period_ns since 1970."""

    sensor: str
    metric: str
    period_ns: int
    seed: int

    def number_at(self, time_ns: int) -> int:
        """Return the number of the first reading whose period begins at this time or later."""
        return -(-time_ns // self.period_ns)

    def readings(self, begin: int, end: int) -> tuple[np.ndarray, np.ndarray]:
        """Return the times and values of the readings begin <= n < end: a noisy wave, as a 16-bit ADC reads it."""
        numbers = np.arange(begin, end)
        noise = (numbers + (self.seed << 40)).view(np.uint64) * np.uint64(0x9E3779B97F4A7C15)
        noise ^= noise >> np.uint64(31)
        noise *= np.uint64(0xBF58476D1CE4E5B9)
        noise = (noise >> np.uint64(32)).view(np.int64)
        wave = np.abs((numbers >> 6) % 6_000 - 3_000)
        return numbers * self.period_ns + (noise >> 5) % JITTER_NS, (12_000 + wave + (noise & 31)).astype(
            float
        )


def presses(name: str, count: int) -> list[Signal]:
    """Return the series of machines that each measure four things at 100 Hz."""
    metrics = ("force", "stroke", "current", "vibration")
    return [
        Signal(f"{name}{number}", metric, FAST_NS, 4 * number + index)
        for number in range(count)
        for index, metric in enumerate(metrics)
    ]


def devices(count: int) -> list[Signal]:
    """Return the series of devices that each report ten values a minute."""
    return [
        Signal(f"unit{number // 10}", f"m{number % 10}", SLOW_NS, 100 + number)
        for number in range(10 * count)
    ]


# The bytes of requests and answers are made and read here, because protobuf takes longer for them than the node does.


def _field(number: int, content: bytes) -> bytes:
    return bytes([number << 3 | 2]) + varint(len(content)) + content


def _fields(message: memoryview) -> Iterator[tuple[int, memoryview]]:
    """Yield the number and the content of each field that has a length. All others must be varints."""
    at = 0

    def take_varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            value |= (message[at] & 127) << shift
            at, shift = at + 1, shift + 7
            if message[at - 1] < 128:
                return value

    while at < len(message):
        tag, size = take_varint(), take_varint()
        assert tag & 7 in (0, 2), tag
        if tag & 7 == 2:
            yield tag >> 3, message[at : at + size]
            at += size


def write_request(signals: Iterable[Signal], start_ns: int, end_ns: int) -> bytes:
    parts = []
    for signal in signals:
        times, values = signal.readings(signal.number_at(start_ns), signal.number_at(end_ns))
        names = _field(1, signal.sensor.encode()) + _field(2, signal.metric.encode())
        parts.append(_field(1, names + _field(4, times.tobytes()) + _field(5, values.tobytes())))
    return b"".join(parts)


def write_all(channel: grpc.Channel, requests: Iterable[bytes]) -> None:
    """Send requests, and make the next while the node works on two."""
    write = channel.unary_unary("/raftberry.v1.ReadingService/Write")
    sent: deque[grpc.Future] = deque()
    for request in requests:
        if len(sent) == 2:
            sent.popleft().result()
        sent.append(write.future(request, timeout=PATIENCE_S))
    for future in sent:
        future.result()


def read_all(
    channel: grpc.Channel, sensor: str, metric: str
) -> Iterator[tuple[tuple[str, str], np.ndarray, np.ndarray]]:
    """Yield the names, times and float values of each piece of a node's own readings."""
    request = reading_pb2.QueryRequest(
        sensor=sensor, metric=metric, consistency=reading_pb2.CONSISTENCY_LOCAL
    )
    readings_number = reading_pb2.QueryResponse.READINGS_FIELD_NUMBER
    query = channel.unary_stream("/raftberry.v1.ReadingService/Query")
    for response in query(request.SerializeToString(), timeout=PATIENCE_S):
        for number, content in _fields(memoryview(response)):
            if number == readings_number:
                found = dict(_fields(content))
                names = str(found[1], "utf-8"), str(found[2], "utf-8")
                yield names, np.frombuffer(found[4], np.int64), np.frombuffer(found[5], np.float64)
