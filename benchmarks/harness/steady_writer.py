"""A client that writes at a fixed rate while something else is measured."""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import Node


class SteadyWriter:
    """Sends the requests in turn, one at a time, as long as its `with` block runs. A failed write fails the block."""

    def __init__(self, node: Node, requests: Sequence[reading_pb2.WriteRequest], per_s: float) -> None:
        self._stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
        self._requests = requests
        self._step_s = 1 / per_s
        self._writes: list[tuple[float, float]] = []
        self._is_over = threading.Event()
        self._thread = ThreadPoolExecutor(1)

    def __enter__(self) -> SteadyWriter:
        self._writing = self._thread.submit(self._write)
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.shutdown()
        self._writing.result()

    def waits_ms(self, begin_s: float, end_s: float) -> list[float]:
        """Return how long each write took that was sent in this span of the monotonic clock."""
        return [took_ms for sent_s, took_ms in self._writes if begin_s <= sent_s < end_s]

    def _write(self) -> None:
        due_s = time.monotonic()
        for request in cycle(self._requests):
            sent_s = time.monotonic()
            self._stub.Write(request, timeout=60)
            self._writes.append((sent_s, 1_000 * (time.monotonic() - sent_s)))
            due_s += self._step_s
            if self._is_over.wait(due_s - time.monotonic()):
                return
