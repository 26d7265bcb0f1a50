"""The changes and readings that are not durable yet, in the order in which they were added.

Invariant: applied in order, the waiting changes give the state that all added changes would give. A change that sets a
record replaces the waiting one before it, unless an acknowledgement waits for that. A change that would change nothing
is left out. So the waiting changes are bounded by the limits of the state, however long there is no majority.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Sequence
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from appliance import limits
from appliance.ingest.readings import Row
from appliance.ingest.series_lookup import NAMED_SERIES_MAX
from appliance.replication.clocks.guess import Guess
from appliance.state.broker import records
from appliance.state.broker.table import FREEING_KINDS, BrokerTable
from raftberry.internal.v1.broker_pb2 import BrokerChange

GROUP_BYTES_MAX: Final = 512 * limits.KIB
GROUP_WEIGHT_MAX: Final = NAMED_SERIES_MAX
"""The most bytes in an operation, and the most records and readings that it touches.

Every node applies an operation in one event-loop iteration. A larger item gets an operation of its own.
"""

ITEM_BYTES_MAX: Final = 4 * limits.MIB
ITEM_ROWS_MAX: Final = NAMED_SERIES_MAX
"""The size and the number of readings above which one `add` is split, so that it fits one entry and one batch."""

ITEM_OVERHEAD_BYTES: Final = 300
CHANGE_OVERHEAD_BYTES: Final = 300
ROW_BYTES: Final = 250
"""The estimated memory of an item, a change and a reading, besides their payloads."""

_VALUE_KINDS: Final = frozenset({"set_retained", "set_will", "set_session", "subscribe"})


class ItemKind(Enum):
    """The kind of message in an item, as far as it matters without a majority."""

    AT_LEAST_ONCE = auto()
    """A message with QoS 0 or 1, or changes without a message."""

    EXACTLY_ONCE = auto()
    WILL = auto()
    PACKET_ID = auto()
    """A step of QoS 2 in a stored session. Only a majority confirms it, or a later message could pass for a repeat."""

    SPOOLED = auto()
    """The item's readings and retained value were copied to the spool."""


class Change(Struct, eq=False):
    """One serialized BrokerChange."""

    body: bytes
    item_number: int
    weight: int = 1
    """The number of stored records that applying it touches."""

    key: bytes = b""
    """The key of the record that it sets or deletes. Empty if it cannot replace another change."""

    is_delete: bool = False
    previous: Change | None = None
    """The earlier change of the same record, if that could not be replaced."""


class BacklogItem(Struct, eq=False):
    """The changes and readings of one `add`, which are committed in one log entry."""

    item_number: int
    is_awaited: bool
    kind: ItemKind
    rows: Sequence[Row]
    changes: dict[Change, None]
    guess: Guess | None
    size_bytes: int = ITEM_OVERHEAD_BYTES
    age_ns_max: int | None = None


class Backlog:
    def __init__(self, stored: Callable[[], BrokerTable], needs_stamp: Callable[[bytes], bool]) -> None:
        """Create an empty backlog.

        stored: returns the applied broker state, which has all confirmed changes.
        needs_stamp: returns whether the retained message of a key must be committed even if the state has it.
        """
        self._stored = stored
        self._needs_stamp = needs_stamp
        self.items: OrderedDict[int, BacklogItem] = OrderedDict()
        """The items that `take` has not returned yet, by item number."""

        self._latest: dict[bytes, Change] = {}
        """The last change of each record, until it is confirmed."""

        self._subscriptions: dict[int, set[bytes]] = {}
        """The keys in `_latest` of each session's subscriptions."""

        self._frees: deque[Change] = deque()
        """The changes that only remove something, until they are confirmed."""

        self.last_item_number = 0
        self._released_up_to = 0
        self.size_bytes = 0
        """The memory of the items, including those that were taken and are not confirmed."""

    def add(
        self,
        changes: Iterable[BrokerChange],
        rows: Sequence[Row],
        *,
        is_awaited: bool,
        kind: ItemKind,
        guess: Guess | None,
        age_ns_max: int | None = None,
    ) -> None:
        """Append changes and readings as one item, or as several if they are too large for one.

        An item that would change nothing is dropped, unless it is awaited.
        """
        item = self._begin_item(is_awaited, kind, guess)
        for change in changes:
            if item.size_bytes > ITEM_BYTES_MAX:
                item = self._begin_item(is_awaited, kind, guess)
            self._add_change(item, change)
        for begin in range(0, len(rows), ITEM_ROWS_MAX):
            if begin or item.size_bytes > ITEM_BYTES_MAX:
                item = self._begin_item(is_awaited, kind, guess)
            item.rows = rows[begin : begin + ITEM_ROWS_MAX]
            item.age_ns_max = age_ns_max
            text_bytes = sum([len(value) for _, _, value in item.rows if isinstance(value, bytes)])
            self._grow(item, ROW_BYTES * len(item.rows) + text_bytes)
        self._forget_if_empty(item)

    def take(self) -> list[BacklogItem]:
        """Take the oldest items, as many as fit one operation. Nothing replaces their changes from now on."""
        group: list[BacklogItem] = []
        size_bytes = weight = 0
        for item in self.items.values():
            size_bytes += item.size_bytes
            weight += len(item.rows) + sum([change.weight for change in item.changes])
            if group and (size_bytes > GROUP_BYTES_MAX or weight > GROUP_WEIGHT_MAX):
                break
            group.append(item)
        for item in group:
            del self.items[item.item_number]
        return group

    def release(self, group: list[BacklogItem]) -> None:
        """Forget a group of items from `take` once it is committed."""
        for item in group:
            self.size_bytes -= item.size_bytes
            for change in item.changes:
                change.previous = None
                if self._latest.get(change.key) is change:
                    self._forget_key(change.key)
        self._released_up_to = group[-1].item_number
        while self._frees and self._frees[0].item_number <= self._released_up_to:
            self._frees.popleft()

    def has_change_of(self, key: bytes) -> bool:
        return key in self._latest

    def is_replaced_retained(self, change: Change) -> bool:
        """Return whether `change` concerns a retained message that a later change sets or deletes."""
        return change.key.startswith(records.RETAINED) and self._latest.get(change.key) is not change

    def first_frees(self) -> list[Change]:
        """Return the oldest unconfirmed deletions, as many as fit one operation. A full disk accepts them."""
        frees: list[Change] = []
        size_bytes = weight = 0
        for change in self._frees:
            size_bytes += len(change.body)
            weight += change.weight
            if frees and (size_bytes > GROUP_BYTES_MAX or weight > GROUP_WEIGHT_MAX):
                break
            frees.append(change)
        return frees

    def note_freed(self, count: int) -> None:
        """Note that `count` deletions from `first_frees` are committed.

        Their items keep them, to preserve the order.
        """
        for _ in range(count):
            self._frees.popleft()

    def _begin_item(self, is_awaited: bool, kind: ItemKind, guess: Guess | None) -> BacklogItem:
        self.last_item_number += 1
        item = self.items[self.last_item_number] = BacklogItem(
            self.last_item_number, is_awaited, kind, (), {}, guess
        )
        self.size_bytes += item.size_bytes
        return item

    def _add_change(self, item: BacklogItem, message: BrokerChange) -> None:
        kind = message.WhichOneof("kind") or ""
        change = Change(message.SerializeToString(), item.item_number, 1, _key_of(kind, message))
        change.is_delete = kind in FREEING_KINDS
        if kind == "enqueue":
            change.weight += len(message.enqueue.places)
        elif kind == "end_session":
            change.weight += self._stored().sessions.item_count(message.end_session)
            for key in list(self._subscriptions.get(message.end_session, ())):
                self._remove_latest(key, item)
            # Two changes of the session may wait: its first and its last.
            self._remove_latest(change.key, item)
        if key := change.key:
            # The change that opens a session stays, because the changes after it need the session.
            is_opening = kind == "set_session" and self._is_opening(key)
            if self._is_of_will(key):
                self._remove_latest(key, item)
            # The retained message before a will stays, because a node that is replaced drops the will.
            is_retained_will = item.kind is ItemKind.WILL and key.startswith(records.RETAINED)
            if not is_opening and not is_retained_will:
                self._remove_latest(key, item)
            if not item.is_awaited and self._changes_nothing(change, kind, message):
                return
            change.previous = self._latest.get(key)
            self._latest[key] = change
            if key.startswith(records.SUBSCRIPTION):
                self._subscriptions.setdefault(records.number_of(key), set()).add(key)
        if change.is_delete:
            self._frees.append(change)
        item.changes[change] = None
        self._grow(item, CHANGE_OVERHEAD_BYTES + len(change.body))

    def _remove_latest(self, key: bytes, adding: BacklogItem) -> None:
        """Drop the latest pending change of the record `key`, unless it is taken, awaited or a delete.

        adding: the item under construction, which is kept even if this empties it.
        """
        change = self._latest.get(key)
        item = self.items.get(change.item_number) if change else None
        # A delete stays, because the changes after it may need its space.
        if change is None or item is None or item.is_awaited or change.is_delete:
            return
        del item.changes[change]
        self._grow(item, -CHANGE_OVERHEAD_BYTES - len(change.body))
        if change.previous is not None and change.previous.item_number > self._released_up_to:
            self._latest[key] = change.previous
        else:
            self._forget_key(key)
        if item is not adding:
            self._forget_if_empty(item)

    def _is_of_will(self, key: bytes) -> bool:
        """Return whether the latest pending change of the record `key` comes from publishing a will."""
        change = self._latest.get(key)
        item = self.items.get(change.item_number) if change else None
        return item is not None and item.kind is ItemKind.WILL

    def _is_opening(self, key: bytes) -> bool:
        """Return whether the latest pending change of the session `key` is the one that creates it."""
        change = self._latest.get(key)
        return change is not None and change.previous is None and key not in self._stored().records.values

    def _changes_nothing(self, change: Change, kind: str, message: BrokerChange) -> bool:
        """Return whether the record already has the result of `change`, by a pending change or in the state."""
        if before := self._latest.get(change.key):
            return before.body == change.body or (before.is_delete and change.is_delete)
        if change.key.startswith(records.RETAINED) and self._needs_stamp(change.key):
            return False
        stored = self._stored().records.values.get(change.key)
        if stored is None:
            return change.is_delete
        return kind in _VALUE_KINDS and stored == records.encode(getattr(message, kind))

    def _forget_key(self, key: bytes) -> None:
        del self._latest[key]
        if key.startswith(records.SUBSCRIPTION):
            session = records.number_of(key)
            self._subscriptions[session].remove(key)
            if not self._subscriptions[session]:
                del self._subscriptions[session]

    def _forget_if_empty(self, item: BacklogItem) -> None:
        if not (item.is_awaited or item.rows or item.changes):
            del self.items[item.item_number]
            self.size_bytes -= item.size_bytes

    def _grow(self, item: BacklogItem, size_bytes: int) -> None:
        item.size_bytes += size_bytes
        self.size_bytes += size_bytes


def _key_of(kind: str, change: BrokerChange) -> bytes:
    """Return the key of the record that a change sets or deletes. Empty for queues and packet ids."""
    match kind:
        case "set_retained":
            return records.retained_key(change.set_retained.topic)
        case "delete_retained":
            return records.retained_key(change.delete_retained)
        case "set_will":
            return records.will_key(change.set_will.client_id)
        case "delete_will":
            return records.will_key(change.delete_will)
        case "set_session":
            return records.session_key(change.set_session.number)
        case "end_session":
            return records.session_key(change.end_session)
        case "subscribe" | "unsubscribe":
            return records.subscription_key(getattr(change, kind))
    return b""
