"""A program of any release's SDK: `python jobs.py JOB NODE...`, with the token in RAFTBERRY_TOKEN.

For each line that it reads, it takes one step of the job, and prints a number. benchmarks/loads/sdk_jobs.py runs it.
"""

from __future__ import annotations

import itertools
import queue
import statistics
import sys
import threading
import time
import timeit
from collections.abc import Callable, Iterator
from typing import Final

from raftberry_grpc import Client, Lock

READINGS: Final = 1_000_000
LOCKS: Final = 20
WAITERS: Final = 50
TTL_S: Final = 3_600
"""So long that no renewal is counted."""

SETTLE_S: Final = 0.5
"""The time in which all attempts to take a lock have their answers."""


def write_many(nodes: list[str]) -> Iterator[float]:
    """Yield the readings per second of a new client with its default spool, until all are confirmed."""
    first_ns = time.time_ns() - READINGS * 10**9
    times = range(first_ns, first_ns + READINGS * 10**9, 10**9)
    values = [number % 1_000 / 10 for number in range(READINGS)]
    for number in itertools.count():
        with Client(nodes) as client:
            began_s = time.monotonic()
            client.write_many(f"logger{number}", "value", times, values)
            assert client.flush(600)
            took_s = time.monotonic() - began_s
            assert client.latest(f"logger{number}", "value")[0].value == values[-1]
        yield READINGS / took_s


def free_lock(nodes: list[str]) -> Iterator[float]:
    """Yield the median milliseconds in which a client takes a free lock and releases it."""
    with Client(nodes, spool=None) as client:
        while True:
            yield median_ms(lambda: client.lock("free", ttl_s=TTL_S).release())


def handover(nodes: list[str]) -> Iterator[float]:
    """Let a lock change hands, and let its former holder wait again, in turns. Yield the holder's revision."""
    holders: queue.SimpleQueue[tuple[Client, Lock]] = queue.SimpleQueue()

    def queue_up(client: Client) -> None:
        def wait() -> None:
            holders.put((client, client.lock("wanted", ttl_s=TTL_S)))

        threading.Thread(target=wait, daemon=True).start()

    for number in range(1 + WAITERS):
        first = number % len(nodes)
        queue_up(Client(nodes[first:] + nodes[:first], spool=None))
        time.sleep(SETTLE_S / 5)
    client, lock = holders.get()
    while True:
        time.sleep(SETTLE_S)
        yield lock.revision
        former = client
        lock.release()
        client, lock = holders.get()
        time.sleep(SETTLE_S)
        assert holders.empty(), "the lock has two holders"
        yield lock.revision
        queue_up(former)


def median_ms(call: Callable[[], object]) -> float:
    return 1_000 * statistics.median(timeit.repeat(call, number=1, repeat=LOCKS))


if __name__ == "__main__":
    steps = {job.__name__: job for job in (write_many, free_lock, handover)}[sys.argv[1]](sys.argv[2:])
    for _ in sys.stdin:
        print(next(steps), flush=True)
