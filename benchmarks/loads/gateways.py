"""Messages with one reading of each of many series, as gateways and Telegraf send them, and their senders.

Each series repeats one of the files of tests/data/real-sensors, from a place of its own.
"""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from benchmarks.harness.client import VALUES
from raftberry.v1 import reading_pb2
from tests.process.support.nodes import Node

METRICS: Final = ("temperature", "humidity", "pressure", "battery_voltage", "power")
FIRST_TIME_NS: Final = 1_766_000_000_000_000_000
STEP_NS: Final = 10_000_000_000
IN_FLIGHT: Final = 8
CALL_TIMEOUT_S: Final = 3_600.0
METHOD: Final = "/raftberry.v1.ReadingService/StreamWrite"


def names_of(series: int) -> tuple[str, str]:
    return f"gateway{series // 500:03}-sensor{series % 500 // 5:02}", METRICS[series % 5]


def time_of(step: int) -> int:
    return FIRST_TIME_NS + step * STEP_NS


@cache
def _recorded() -> tuple[NDArray[np.float64], NDArray[np.intp]]:
    """Return the values of all files in one column, and how many each file has."""
    files = [np.loadtxt(path, delimiter=",", skiprows=1, usecols=1) for path in sorted(VALUES.glob("*.csv"))]
    return np.concatenate(files), np.array([len(values) for values in files])


def values_of(series: NDArray[np.intp] | int, steps: NDArray[np.intp] | int) -> NDArray[np.float64]:
    """Return the values of many series at one step, or of one series at many."""
    values, counts = _recorded()
    file = series % len(counts)
    return np.asarray(values[(np.cumsum(counts) - counts)[file] + (series * 997 + steps) % counts[file]])


@cache
def _element(series: int) -> bytes:
    sensor, metric = names_of(series)
    readings = reading_pb2.Readings(sensor=sensor, metric=metric, time_unix_nano=[1], value=[1.5])
    return reading_pb2.StreamWriteRequest(readings=[readings]).SerializeToString()


class Message:
    """A request whose times and values change in place: to make 5,000 readings anew would take longer than a write."""

    def __init__(self, series: Sequence[int]) -> None:
        self._series = np.array(series)
        elements = [_element(one) for one in series]
        self._ends = np.cumsum([len(element) for element in elements])
        self._raw = bytearray(b"".join(elements))
        self._words: NDArray[np.int64] = np.ndarray(len(self._raw) - 7, np.int64, self._raw, strides=1)

    def at(self, step: int) -> bytes:
        """Return the request with the readings of a step."""
        # An element ends with its packed columns: two bytes and the time, two bytes and the value.
        self._words[self._ends - 18] = time_of(step)
        self._words[self._ends - 8] = values_of(self._series, step).view(np.int64)
        return bytes(self._raw)

    def lines_at(self, step: int) -> bytes:
        """Return the same readings in InfluxDB's line protocol."""
        readings = zip(self._series.tolist(), values_of(self._series, step).tolist(), strict=True)
        end = f" {time_of(step)}\n"
        return "".join([f"{_line_begin(series)}{value}{end}" for series, value in readings]).encode()


@cache
def _line_begin(series: int) -> str:
    sensor, metric = names_of(series)
    return f"{metric},sensor={sensor} value="


def messages_of(series_count: int, per_message: int) -> list[Message]:
    """Return messages that together name each series once."""
    series = range(series_count)
    return [Message(series[first : first + per_message]) for first in series[::per_message]]


def send(leader: Node, requests: Iterable[bytes], *, in_flight: int = IN_FLIGHT) -> list[float]:
    """Send all requests and return how long each waited for its answer, in seconds."""
    free = threading.Semaphore(in_flight)
    sent: dict[int, float] = {}

    def flow() -> Iterator[bytes]:
        for number, request in enumerate(requests):
            free.acquire()
            sent[number] = time.perf_counter()
            yield request

    call: Callable[..., Any] = leader.channel.stream_stream(
        METHOD, request_serializer=None, response_deserializer=reading_pb2.StreamWriteResponse.FromString
    )
    waits: list[float] = []
    for number, response in enumerate(call(flow(), timeout=CALL_TIMEOUT_S)):
        assert response.status.code == 0, response.status.message
        waits.append(time.perf_counter() - sent.pop(number))
        free.release()
    return waits


def post(address: str, bodies: Sequence[bytes]) -> None:
    """Send all bodies to an InfluxDB, with as many in flight as `send` has."""

    def post_share(first: int) -> None:
        connection = http.client.HTTPConnection(address, timeout=CALL_TIMEOUT_S)
        for body in bodies[first::IN_FLIGHT]:
            connection.request("POST", "/write?db=bench", body)
            response = connection.getresponse()
            answer = response.read()
            assert response.status == 204, answer
        connection.close()

    with ThreadPoolExecutor(IN_FLIGHT) as pool:
        list(pool.map(post_share, range(IN_FLIGHT)))
