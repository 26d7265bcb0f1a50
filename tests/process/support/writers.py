"""The four writers of the fault test, each a thread, and the check of what was acknowledged to them.

Invariant: a writer begins its next operation only when the present one is acknowledged. Its writes are therefore
known exactly. check() compares that with each node's data: nothing missing, nothing twice, nothing else.
"""

from __future__ import annotations

import itertools
import queue
import threading
import time
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import grpc

from raftberry.v1 import key_value_pb2, reading_pb2, reading_pb2_grpc
from tests.process.support.client import (
    ATTEMPT_TIMEOUT_S,
    RotatingClient,
    check_retryable,
    key_of,
    readings_of,
    write_request,
)
from tests.process.support.nodes import Cluster, wait_for

FIRST_TIME: Final = 1_750_000_000_000_000_000
KEYS: Final = 10
STREAM_IN_FLIGHT: Final = 8
WRITES_BETWEEN: Final = 5
PAUSE_S: Final = 0.04
"""The pause of a writer that need not run flat out. Without one, four writers keep two cores busy."""

LAST_WRITE_TIMEOUT_S: Final = 90.0
"""How long the operation in progress may still take after the end of the test."""


class Writer(threading.Thread, ABC):
    """Writes unique values until stop().

    `acknowledged` counts operations; `ack_times` holds their time.monotonic().
    """

    def __init__(self, name: str, endpoints: Sequence[str], *, first: int, pause_s: float = 0) -> None:
        super().__init__(name=name, daemon=True)
        self.client = RotatingClient(endpoints, first=first)
        self.pause_s = pause_s
        self.acknowledged = 0
        self.ack_times: list[float] = []
        self.failure: BaseException | None = None
        self._stopping = threading.Event()
        self._end = float("inf")

    def stop(self) -> None:
        """End the writer after the operation in progress. A failure of the thread is raised here."""
        self._end = time.monotonic() + LAST_WRITE_TIMEOUT_S
        self._stopping.set()
        self.join(LAST_WRITE_TIMEOUT_S + 10)
        assert not self.is_alive(), f"{self.name} does not end"
        if self.failure is not None:
            raise AssertionError(f"writer {self.name} failed") from self.failure

    def run(self) -> None:
        try:
            self.write_all()
        except BaseException as failure:  # noqa: BLE001 - raised again by stop()
            self.failure = failure
        finally:
            self.client.close()

    def write_all(self) -> None:
        while not self._stopping.is_set():
            self.write_one(self.acknowledged + 1)
            self.note_acknowledged()

    def note_acknowledged(self) -> None:
        self.acknowledged += 1
        self.ack_times.append(time.monotonic())
        self._stopping.wait(self.pause_s)

    def deadline(self) -> float:
        """Return when to give up on an operation: far away while the test runs."""
        return min(self._end, time.monotonic() + 120)

    def write_one(self, number: int) -> None:
        """Write operation `number`, counted from 1, and return when it is acknowledged. Or override write_all."""
        raise AssertionError(f"{self.name} does not say how to write operation {number}")

    @abstractmethod
    def check(self, channel: grpc.Channel) -> None:
        """Assert that the node behind the channel holds exactly what was acknowledged."""


class TimedWriter(Writer):
    """Writes readings with times through the unary call."""

    def write_one(self, number: int) -> None:
        request = write_request(
            "faults", self.name, [FIRST_TIME + number], [number], producer_id=self.name, sequence=number
        )
        self.client.write(request, end=self.deadline())

    def check(self, channel: grpc.Channel) -> None:
        expected = [(FIRST_TIME + number, float(number)) for number in range(1, self.acknowledged + 1)]
        assert readings_of(channel, "faults", self.name, is_local=True) == expected


class UntimedWriter(Writer):
    """Writes readings without times. A write that was applied twice would be stored twice."""

    def write_one(self, number: int) -> None:
        request = write_request("faults", self.name, [], [number], producer_id=self.name, sequence=number)
        self.client.write(request, end=self.deadline())

    def check(self, channel: grpc.Channel) -> None:
        found = Counter(value for _, value in readings_of(channel, "faults", self.name, is_local=True))
        assert found == Counter(float(number) for number in range(1, self.acknowledged + 1))


class KeyWriter(Writer):
    """Writes keys. The version of a key counts its writes."""

    def key(self, number: int) -> str:
        return f"{self.name}/{number % KEYS}"

    def write_one(self, number: int) -> None:
        request = key_value_pb2.PutRequest(
            key=self.key(number), value=str(number).encode(), producer_id=self.name, sequence=number
        )
        self.client.put(request, end=self.deadline())

    def check(self, channel: grpc.Channel) -> None:
        numbers = range(1, self.acknowledged + 1)
        puts = Counter(self.key(number) for number in numbers)
        last = {self.key(number): str(number).encode() for number in numbers}
        for key, count in puts.items():
            found = key_of(channel, key, is_local=True)
            assert (found.version, found.value) == (count, last[key]), key


class StreamWriter(Writer):
    """Writes readings with times through StreamWrite, several in flight.

    Repeats those that a lost stream left unacknowledged.
    """

    _sent = 0

    def write_all(self) -> None:
        while not self._stopping.is_set() or self._sent > self.acknowledged:
            assert time.monotonic() < self._end, "no acknowledgement on any stream"
            try:
                self._write_stream()
            except grpc.RpcError as error:
                check_retryable(error)
                self.client.rotate()
                time.sleep(0.05)

    def _write_stream(self) -> None:
        slots: queue.SimpleQueue[bool] = queue.SimpleQueue()
        for _ in range(STREAM_IN_FLIGHT):
            slots.put(True)
        stub = reading_pb2_grpc.ReadingServiceStub(self.client.channel)
        call = stub.StreamWrite(self._requests(slots, self.acknowledged + 1))
        watchdog = Watchdog(call)
        try:
            for response in call:
                watchdog.touch()
                if response.status.code in _TRANSIENT_CODES:
                    return
                assert response.status.code == 0, f"sequence {response.sequence} refused: {response.status}"
                assert response.sequence == self.acknowledged + 1, "responses out of order"
                self.note_acknowledged()
                slots.put(True)
        finally:
            watchdog.stop()
            call.cancel()
            slots.put(False)
            self.client.rotate()

    def _requests(
        self, slots: queue.SimpleQueue[bool], first: int
    ) -> Iterator[reading_pb2.StreamWriteRequest]:
        number = first
        while slots.get() and (not self._stopping.is_set() or number <= self._sent):
            self._sent = max(self._sent, number)
            request = write_request(
                "faults", self.name, [FIRST_TIME + number], [number], producer_id=self.name, sequence=number
            )
            yield reading_pb2.StreamWriteRequest(
                readings=request.readings, producer_id=self.name, sequence=number
            )
            number += 1

    def check(self, channel: grpc.Channel) -> None:
        assert self._sent == self.acknowledged
        expected = [(FIRST_TIME + number, float(number)) for number in range(1, self.acknowledged + 1)]
        assert readings_of(channel, "faults", self.name, is_local=True) == expected


_TRANSIENT_CODES: Final = {
    code.value[0]
    for code in (
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.RESOURCE_EXHAUSTED,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.ABORTED,
        grpc.StatusCode.UNKNOWN,
    )
}


class Watchdog:
    """Cancels a stream on which nothing arrived for ATTEMPT_TIMEOUT_S: its node is stopped."""

    def __init__(self, call: grpc.Call) -> None:
        self._call = call
        self._touched = time.monotonic()
        self._stopped = threading.Event()
        threading.Thread(target=self._run, daemon=True).start()

    def touch(self) -> None:
        self._touched = time.monotonic()

    def stop(self) -> None:
        self._stopped.set()

    def _run(self) -> None:
        while not self._stopped.wait(0.1):
            if time.monotonic() - self._touched > ATTEMPT_TIMEOUT_S:
                self._call.cancel()
                return


def start_writers(endpoints: Sequence[str], *more: Writer, pause_s: float = PAUSE_S) -> list[Writer]:
    """Start one writer of each kind, and further ones. They begin at different nodes."""
    writers = [
        TimedWriter("timed", endpoints, first=0, pause_s=pause_s),
        UntimedWriter("untimed", endpoints, first=1, pause_s=pause_s),
        KeyWriter("key", endpoints, first=2, pause_s=pause_s),
        StreamWriter("stream", endpoints, first=0, pause_s=pause_s),
        *more,
    ]
    for writer in writers:
        writer.start()
    return writers


@contextmanager
def writing(endpoints: Sequence[str]) -> Iterator[Writer]:
    """Write readings with times to the series faults/timed, until the end of the block or `stop`."""
    writer = TimedWriter("timed", endpoints, first=0, pause_s=PAUSE_S)
    writer.start()
    try:
        yield writer
    finally:
        writer.stop()


def wait_more(writers: Sequence[Writer], what: str) -> None:
    """Wait until each writer has WRITES_BETWEEN more acknowledged writes."""
    goals = {writer: writer.acknowledged + WRITES_BETWEEN for writer in writers}
    wait_for(f"writes {what}", lambda: all(writer.acknowledged >= goal for writer, goal in goals.items()))


def check_all(cluster: Cluster, writers: Sequence[Writer]) -> str:
    """End the writers and check that each acknowledged write is on every node once. Return a readable summary."""
    for writer in writers:
        writer.stop()
        assert writer.acknowledged > 0, f"{writer.name} wrote nothing"
    cluster.wait_equal_state()
    for node in cluster:
        for writer in writers:
            writer.check(node.channel)
    count = sum(writer.acknowledged for writer in writers)
    gap_s = longest_gap_s(writers)
    return f"{count} writes acknowledged, each of them once on every node; longest gap {gap_s:.2f} s"


def longest_gap_s(writers: Sequence[Writer]) -> float:
    """Return the longest time between two acknowledged writes of any writers."""
    times = sorted(moment for writer in writers for moment in writer.ack_times)
    return max(later - earlier for earlier, later in itertools.pairwise(times))
