"""The disk workers of a simulated machine: one committer, some readers, and how long its card takes.

Invariant: jobs begin in the order given, and only those of the journal run beside one of the store. A job's work is on
the disk when it finishes, and the loop is told a little later. So a crash may fall before the commit, or between the
commit and its callback. A paused process finishes the jobs that are in the kernel and begins no other.
"""

from __future__ import annotations

import random
from collections import Counter, deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Protocol, TypeVar

from msgspec import Struct

from appliance.errors import CorruptData, StorageFailed
from tests.simulation.schedule import MICROSECOND_NS, MILLISECOND_NS, Schedule

Result = TypeVar("Result")

SLOW_NS_MAX = 5_000 * MILLISECOND_NS
CHEAP_CARD_NS = (600 * MILLISECOND_NS, 2_400 * MILLISECOND_NS)
"""The least and the most time of a flush on a cheap SD card. Some take longer than two election timeouts."""

STALL_POLL_NS = 20 * MILLISECOND_NS
"""How often a stalled job looks whether its stall was ended early."""


class Host(Protocol):
    """The process that uses the disk."""

    @property
    def is_alive(self) -> bool: ...

    @property
    def is_paused(self) -> bool: ...

    def call(self, action: Callable[[], None]) -> None:
        """Run the action on the process's loop: later if it is paused, never if it is dead."""

    def on_job(self, name: str, phase: str) -> None:
        """Handle a job that is about to become durable ("before") or has become durable ("after").

        This may end the process.
        """


class DiskSpeed(Struct):
    """How fast a card commits. No write ends before `stalled_until_ns`, no read before `reads_stalled_until_ns`."""

    commit_ns_median: int
    stalled_until_ns: int = 0
    reads_stalled_until_ns: int = 0
    store_stalled_until_ns: int = 0
    """The same for writes of the store alone. The journal goes on beside them."""

    journal_extra_ns: int = 0
    """The time that each commit of the journal takes longer, as on a worn card. The store keeps its speed."""

    slow_until_ns: int = 0
    slow_factor: int = 1
    is_cheap_card: bool = False
    """Whether each commit of journal and store takes a time within CHEAP_CARD_NS."""

    def draw_ns(self, rng: random.Random, now_ns: int) -> int:
        if self.is_cheap_card:
            return rng.randint(*CHEAP_CARD_NS)
        spread = self.commit_ns_median * rng.uniform(0.3, 2.0)
        if now_ns < self.slow_until_ns:
            return min(int(spread * self.slow_factor), SLOW_NS_MAX)
        return int(spread * rng.uniform(3, 15)) if rng.random() < 0.03 else int(spread)


class _Job(Struct):
    name: str
    work: Callable[[], object]
    done: Callable[..., None]


class SimWorkers:
    """The interface appliance.node.workers.Workers on simulated time."""

    def __init__(self, host: Host, schedule: Schedule, rng: random.Random, speed: DiskSpeed) -> None:
        self._host = host
        self._schedule = schedule
        self._rng = rng
        self._speed = speed
        self._queue: deque[_Job] = deque()
        self._running: list[_Job] = []
        self._told_ns = 0
        self._untold = 0
        """The number of finished jobs of which the loop has not been told yet."""

        self.counts: Counter[str] = Counter()

    @property
    def is_busy(self) -> bool:
        return bool(self._running)

    def write(self, name: str, work: Callable[[], Result], done: Callable[[Result], None]) -> None:
        self._queue.append(_Job(name, work, done))
        self.start_next()

    def read(self, work: Callable[[], Result], done: Callable[[Result], None]) -> None:
        def run() -> None:
            result = work()  # damage is reported on the loop, as with the real pool
            self._schedule.after(
                self._rng.randint(1, 100) * MICROSECOND_NS, lambda: self._host.call(lambda: done(result))
            )

        def begin() -> None:
            if self._host.is_alive and not self._waits(self._speed.reads_stalled_until_ns, begin):
                self._host.call(run)

        self._schedule.after(self._rng.randint(50, 3_000) * MICROSECOND_NS, begin)

    def _waits(self, stalled_until_ns: int, retry: Callable[[], None]) -> bool:
        """Return whether a stall lasts. If so, `retry` is called later."""
        now_ns = self._schedule.now_ns
        if now_ns < stalled_until_ns:
            self._schedule.at(min(stalled_until_ns, now_ns + STALL_POLL_NS), retry)
        return now_ns < stalled_until_ns

    def start_next(self) -> None:
        """Begin the next jobs, as far as they need not wait. A paused or dead process begins none."""
        while self._queue and not self._host.is_paused and self._host.is_alive:
            job = self._queue[0]
            if any((other.name, job.name) != ("store", "journal") for other in self._running):
                return
            self._running.append(self._queue.popleft())
            duration_ns = self._speed.draw_ns(self._rng, self._schedule.now_ns)
            if job.name == "journal":
                duration_ns += self._speed.journal_extra_ns
            self._schedule.after(duration_ns, partial(self._finish, job))

    def finish_in_kernel(self) -> None:
        """Complete the running jobs although their process dies: the kernel has them, so they become durable."""
        for job in self._running:
            with suppress(StorageFailed, CorruptData):
                job.work()

    def phase(self, *, is_kernel_finishing: bool) -> str:
        """Return where a crash meets the commits: inside one, after one that the loop was not told of, or at rest."""
        if self._running:
            return "inside_new" if is_kernel_finishing else "inside_old"
        return "after" if self._untold else "at_rest"

    def tear_in_kernel(self, tear: Callable[[Callable[[], object]], None]) -> None:
        """Pass the running commits to `tear`, which writes only a part of them, as when the power fails."""
        if any(job.name in ("journal", "store") for job in self._running):
            tear(self.finish_in_kernel)

    def _finish(self, job: _Job) -> None:
        stalled_until_ns = self._speed.stalled_until_ns
        if job.name == "store":
            stalled_until_ns = max(stalled_until_ns, self._speed.store_stalled_until_ns)
        if not self._host.is_alive or self._waits(stalled_until_ns, partial(self._finish, job)):
            return
        self._host.on_job(job.name, "before")
        if not self._host.is_alive:
            return
        try:
            result = job.work()
        except (StorageFailed, CorruptData) as error:
            self._running.remove(job)
            self._host.call(partial(_raise, error))
            return
        self._running.remove(job)
        self.counts[job.name] += 1
        self._host.on_job(job.name, "after")
        self._told_ns = max(
            self._told_ns + 1, self._schedule.now_ns + self._rng.randint(1, 200) * MICROSECOND_NS
        )
        self._untold += 1
        self._schedule.at(self._told_ns, lambda: self._host.call(partial(self._tell, job, result)))
        self.start_next()

    def _tell(self, job: _Job, result: object) -> None:
        self._untold -= 1
        job.done(result)


def _raise(error: Exception) -> None:
    raise error


def draw_speed(rng: random.Random) -> DiskSpeed:
    """Return a random speed, between that of an SSD and that of a worn card."""
    return DiskSpeed(int(rng.choice([0.1, 1, 4, 15, 40]) * MILLISECOND_NS))
