"""Passes changes to the committer in the order in which they were made, each with the readings of its message.

Invariant: callbacks are called in that order too, each when all up to its changes is durable. While the committer
makes progress, a publisher that is too fast waits. While it makes none, messages go on without being stored.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from msgspec import Struct

from appliance.limits import KIB, MIB
from appliance.mqtt.broker.commits.committer import Committer
from appliance.mqtt.broker.commits.readings import Row
from appliance.mqtt.broker.sessions.interfaces import Read
from appliance.mqtt.broker.sessions.message import Message
from appliance.mqtt.broker.sessions.scheduler import Scheduler
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.broker_pb2 import BrokerChange

ITEM_BYTES: Final = KIB
"""The memory of an item besides its message."""

BEHIND_BYTES: Final = 512 * KIB
"""Above this size of waiting items, a client waits if one of them is its own."""

WAITING_BYTES_MAX: Final = 16 * MIB
"""Above this size, every client waits."""

STALLED_AFTER_NS: Final = 3 * SECOND_NS


class _Item(Struct, eq=False):
    changes: Sequence[BrokerChange]
    on_durable: Callable[[], None] | None
    size_bytes: int
    readings: Sequence[Row] | None
    """None until they are known."""


class CommitQueue:
    def __init__(self, committer: Committer, read: Read, scheduler: Scheduler, clock: Clock) -> None:
        self._committer = committer
        self._read = read
        self._scheduler = scheduler
        self._clock = clock
        self._items: deque[_Item] = deque()
        self._size_bytes = 0
        self._awaited: deque[tuple[int, Callable[[], None]]] = deque()
        """The tickets of the committer for which a callback waits."""

        self._waiters: dict[Callable[[], None], None] = {}
        self._progress = (committer.confirmed, clock.monotonic_ns())
        """The confirmed ticket, and since when the committer has work behind it."""

        self._is_stalled = False
        self.added_count = 0

    @property
    def is_empty(self) -> bool:
        return not self._items

    @property
    def is_full(self) -> bool:
        """Whether the caller must add no `enqueue`, and no callback that a client can cause again and again."""
        return self._is_stalled and self._committer.is_full

    def add(
        self,
        *changes: BrokerChange,
        message: Message | None = None,
        on_durable: Callable[[], None] | None = None,
    ) -> None:
        """Add changes that share an entry with the readings of `message`. With a callback they are stored at once."""
        if message is None:
            item = _Item(changes, on_durable, ITEM_BYTES + sum([each.ByteSize() for each in changes]), ())
        else:
            item = _Item(changes, on_durable, ITEM_BYTES + message.size_bytes * (1 + len(changes)), None)
        self._items.append(item)
        self._size_bytes += item.size_bytes
        self.added_count += 1
        if message is None:
            self._scheduler.add_output(self._pass_on)
        else:
            self._read(message, partial(self._take_readings, item))

    def hasten(self) -> None:
        """Store all that was added without waiting for company, unless nothing can be stored anyway."""
        if not self._is_stalled:
            self.add(on_durable=lambda: None)

    def must_wait(self, own_count: int, resume: Callable[[], None]) -> bool:
        """Return whether a client must send nothing until `resume`. own_count: `added_count` after its last item."""
        if self._size_bytes <= BEHIND_BYTES:
            return False
        if self._size_bytes <= WAITING_BYTES_MAX and own_count <= self.added_count - len(self._items):
            return False
        self._waiters[resume] = None
        return True

    def confirm(self) -> None:
        if self._awaited:
            self._scheduler.add_output(self._call_back)
        if self._items:
            self._scheduler.add_output(self._pass_on)

    def tick(self, *, is_stopping: bool) -> None:
        """Notice whether the committer makes progress. A broker that stops waits for none."""
        now_ns = self._clock.monotonic_ns()
        if self._committer.is_idle or self._committer.confirmed != self._progress[0]:
            self._progress = (self._committer.confirmed, now_ns)
        self._is_stalled = is_stopping or now_ns - self._progress[1] >= STALLED_AFTER_NS
        self.confirm()

    def _take_readings(self, item: _Item, readings: Sequence[Row] | None) -> None:
        item.readings = readings or ()
        self._scheduler.add_output(self._pass_on)

    def _pass_on(self) -> bool:
        items = self._items
        if not items or items[0].readings is None or (self._committer.is_full and not self._is_stalled):
            return False
        item = items.popleft()
        self._size_bytes -= item.size_bytes
        if item.on_durable is not None:
            ticket = self._committer.add(item.changes, item.readings, is_awaited=True)
            self._awaited.append((ticket, item.on_durable))
        elif item.changes or item.readings:
            self._committer.add(item.changes, item.readings)
        if self._waiters and self._size_bytes <= BEHIND_BYTES // 2:
            waiters, self._waiters = self._waiters, {}
            for resume in waiters:
                resume()
        return bool(items)

    def _call_back(self) -> bool:
        if not self._awaited or self._awaited[0][0] > self._committer.confirmed:
            return False
        self._awaited.popleft()[1]()
        return True
