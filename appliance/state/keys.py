"""The key-value map with revisions and ttl, and the transactions that change it. A put or a delete is one too.

Invariant: every change of a key takes the next revision; a refused operation takes none.
size_bytes is the sum over keys and values. Time is the commands' elapsed time only.
Loop thread only.
"""

from __future__ import annotations

import heapq
import sys
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import islice
from operator import attrgetter
from typing import Final

from appliance import limits
from appliance.errors import ConditionFailed, InvalidArgument, Overloaded
from appliance.names.globs import check_name
from appliance.state.results import KeyChange, KeyRecord, StateOptions
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.capture import CAPTURED_PER_STEP, drain
from raftberry.internal.v1.command_pb2 import Operation, TransactKeys

ELAPSED_MAX: Final = (1 << 63) - 1
"""The greatest elapsed time and deadline (292 years), whatever a command claims."""

KEY_KINDS: Final = ("put", "delete", "transact")
"""The kinds of operations by which a caller changes keys."""

LOCK_VALUE_BYTES_MAX: Final = 256
"""The value of a lock only names its holder."""

_RECORD_OVERHEAD: Final = 80
"""The estimated stored size of a key's revisions, last change and envelope, besides key and value."""

_KEY: Final = attrgetter("key")


class KeyTable:
    """The keys with their records. Other modules only read `records`.

    _in_order holds the records sorted by key. To sort a hundred thousand would hold the loop for 100 ms; to insert
    one takes 20 us.
    """

    def __init__(self, options: StateOptions) -> None:
        self._options = options
        self.records: dict[str, KeyRecord] = {}
        self.revision = 0
        self.size_bytes = 0
        self._changes: dict[str, KeyRecord | None] = {}
        self.changed_bytes = 0
        """The estimated size of the changed records in a checkpoint."""

        self._in_order: list[KeyRecord] = []
        self._deadlines: list[tuple[int, str, int]] = []
        """A heap of (deadline, key, mod_revision). Entries of changed keys stay, and are skipped later."""
        self._ttl_count = 0

    def load(self, record: KeyRecord) -> None:
        """Load a record of a checkpoint."""
        self._store(record)

    def take_changes(self) -> dict[str, KeyRecord | None]:
        """Return the keys that changed since the last call, each with its record. None: it was deleted."""
        changes = self._changes
        self._changes = {}
        self.changed_bytes = 0
        return changes

    def transact(
        self,
        transaction: TransactKeys,
        *,
        ordinal: int,
        elapsed_ns: int,
        unix_ns: int,
        created_ns: int,
        caller: str,
    ) -> list[KeyChange]:
        """Apply a transaction, and return its changes, puts first. Raises NotApplied, with nothing changed.

        created_ns: the time of creation for the keys that are new.
        """
        check_transaction(transaction)
        for condition in transaction.conditions:
            check_condition(condition, self.records.get(condition.key))
        self._check_room(transaction)
        changes = []
        for item, put in enumerate(transaction.puts):
            record = self._put(put, elapsed_ns, unix_ns, created_ns, caller)
            changes.append(
                KeyChange(ordinal, item, record.mod_revision, record.create_revision, record.version)
            )
        for item, key in enumerate(transaction.deletes, len(changes)):
            if (revision := self._delete(key)) is not None:
                changes.append(KeyChange(ordinal, item, revision))
        return changes

    def _put(
        self, put: TransactKeys.Put, elapsed_ns: int, unix_ns: int, created_ns: int, caller: str
    ) -> KeyRecord:
        old = self.records.get(put.key)
        self.revision += 1
        deadline = min(elapsed_ns + put.ttl_seconds * SECOND_NS, ELAPSED_MAX) if put.ttl_seconds else None
        record = KeyRecord(
            key=put.key,
            value=put.value,
            create_revision=old.create_revision if old else self.revision,
            mod_revision=self.revision,
            version=old.version + 1 if old else 1,
            ttl_seconds=put.ttl_seconds,
            deadline_ns=deadline,
            changed_unix_ns=unix_ns,
            changed_by=sys.intern(caller),
            created_unix_ns=old.created_unix_ns if old else created_ns,
        )
        self._store(record)
        self._note_change(put.key, record)
        return record

    def _delete(self, key: str) -> int | None:
        """Delete a key. Return the delete's revision, or None if there was no such key."""
        old = self.records.get(key)
        if old is None:
            return None
        self.revision += 1
        del self.records[key]
        self.size_bytes -= _size(old)
        self._ttl_count -= old.deadline_ns is not None
        del self._in_order[self._index_of(key)]
        self._note_change(key, None)
        return self.revision

    def expire(self, key: str, *, mod_revision: int) -> int | None:
        """Delete an expired key unless it was put again. Return the delete's revision, or None."""
        record = self.records.get(key)
        if record is None or record.mod_revision != mod_revision or record.deadline_ns is None:
            return None
        return self._delete(key)

    def list_prefix(self, prefix: str, *, limit: int) -> list[KeyRecord]:
        """Return the records whose key has a prefix, sorted by key. A limit of 0 means all.

        It does not examine each record: a hundred thousand take about 1 ms.
        """
        begin = self._index_of(prefix)
        end = bisect_right(self._in_order, prefix, begin, key=lambda record: record.key[: len(prefix)])
        return self._in_order[begin : min(end, begin + limit) if limit else end]

    def due(self, *, elapsed_ns: int, limit: int) -> list[tuple[str, int]]:
        """Return key and mod_revision of keys whose ttl has elapsed, the oldest deadline first."""
        self._drop_stale()
        found: list[tuple[str, int]] = []
        taken: list[tuple[int, str, int]] = []
        while self._deadlines and self._deadlines[0][0] <= elapsed_ns and len(found) < limit:
            taken.append(heapq.heappop(self._deadlines))
            found.append(taken[-1][1:])
            self._drop_stale()
        for deadline in taken:
            heapq.heappush(self._deadlines, deadline)
        return found

    def next_deadline(self) -> int | None:
        self._drop_stale()
        return self._deadlines[0][0] if self._deadlines else None

    def _check_room(self, transaction: TransactKeys) -> None:
        """Raise Overloaded if the keys would be beyond a limit after a transaction that puts some."""
        if not transaction.puts:
            return
        records = self.records
        replaced = [records[put.key] for put in transaction.puts if put.key in records]
        deleted = [records[key] for key in transaction.deletes if key in records]
        added_count = len(transaction.puts) - len(replaced) - len(deleted)
        if added_count > 0 and len(records) + added_count > self._options.keys_max:
            limit = "the limit" if added_count == 1 else f"and {added_count} more pass the limit"
            raise Overloaded(f"there are {len(records)} keys, {limit}: nothing was put; delete keys first")
        size = self.size_bytes - sum(map(_size, replaced + deleted))
        size += sum(len(put.key.encode()) + len(put.value) for put in transaction.puts)
        if size > self._options.key_value_bytes_max:
            raise Overloaded(
                f"keys and values would have {size} bytes (limit {self._options.key_value_bytes_max}): "
                "nothing was put; delete keys first"
            )

    def _store(self, record: KeyRecord) -> None:
        old = self.records.get(record.key)
        index = self._index_of(record.key)
        if old is None:
            self._in_order.insert(index, record)
        else:
            self._in_order[index] = record
            self.size_bytes -= _size(old)
            self._ttl_count -= old.deadline_ns is not None
        self.records[record.key] = record
        self.size_bytes += _size(record)
        if record.deadline_ns is not None:
            self._ttl_count += 1
            heapq.heappush(self._deadlines, (record.deadline_ns, record.key, record.mod_revision))
            # Keys that are put again and again would fill the heap with stale entries.
            if len(self._deadlines) > 2 * self._ttl_count + 64:
                self._deadlines = [entry for entry in self._deadlines if self._is_current(entry)]
                heapq.heapify(self._deadlines)

    def _note_change(self, key: str, record: KeyRecord | None) -> None:
        self.changed_bytes += _stored_size(record) - _stored_size(self._changes.get(key))
        self._changes[key] = record

    def _index_of(self, key: str) -> int:
        return bisect_left(self._in_order, key, key=_KEY)

    def _is_current(self, entry: tuple[int, str, int]) -> bool:
        record = self.records.get(entry[1])
        return record is not None and record.mod_revision == entry[2]

    def _drop_stale(self) -> None:
        while self._deadlines and not self._is_current(self._deadlines[0]):
            heapq.heappop(self._deadlines)


class KeySlices:
    """Filters a list of key records by the caller's rights, in steps.

    A limit of 0, or no `is_visible`, lifts that restriction.

    Records never change, so the results show the moment at which the records were listed.
    """

    def __init__(
        self, records: list[KeyRecord], is_visible: Callable[[str], bool] | None, limit: int
    ) -> None:
        self._is_visible = is_visible
        self._limit = limit
        self._rest = iter(records if is_visible else ())
        self._found = [] if is_visible else records

    def capture_some(self) -> bool:
        """Examine the next records. Return True when all are done."""
        part = list(islice(self._rest, CAPTURED_PER_STEP))
        self._found += [record for record in part if self._is_visible is None or self._is_visible(record.key)]
        if self._limit and len(self._found) >= self._limit:
            del self._found[self._limit :]
            self.close()
            return True
        return len(part) < CAPTURED_PER_STEP

    def close(self) -> None:
        self._rest = iter(())

    def results(self) -> Iterator[KeyRecord]:
        """Return the records sorted by key. Call it once."""
        return drain(self._found)


def transaction_of(operation: Operation) -> TransactKeys:
    """Return an operation of KEY_KINDS as a transaction."""
    if operation.HasField("transact"):
        return operation.transact
    transaction = TransactKeys()
    single = operation.put if operation.HasField("put") else operation.delete
    if single.HasField("if_mod_revision"):
        transaction.conditions.add(key=single.key, revision=single.if_mod_revision)
    if operation.HasField("put"):
        transaction.puts.add(key=single.key, value=operation.put.value, ttl_seconds=operation.put.ttl_seconds)
    else:
        transaction.deletes.append(single.key)
    return transaction


def changed_keys(transaction: TransactKeys) -> list[str]:
    return [*(put.key for put in transaction.puts), *transaction.deletes]


def check_counts(condition_count: int, change_count: int) -> None:
    """Raise InvalidArgument if a transaction names too many keys."""
    most = limits.TRANSACTION_KEYS_MAX
    if condition_count > most:
        raise InvalidArgument("conditions", f"{condition_count} of them; a transaction has at most {most}")
    if change_count > most:
        raise InvalidArgument("puts", f"{change_count} puts and deletes; a transaction has at most {most}")


def check_transaction(transaction: TransactKeys) -> None:
    """Raise InvalidArgument if no state could take this transaction."""
    check_counts(len(transaction.conditions), len(transaction.puts) + len(transaction.deletes))
    total_bytes = 0
    for put in transaction.puts:
        check_name("key", put.key)
        size_bytes = len(put.value)
        if size_bytes > limits.VALUE_BYTES_MAX:
            raise InvalidArgument(
                "value", f"{size_bytes} bytes; a value has at most {limits.VALUE_BYTES_MAX}"
            )
        total_bytes += size_bytes
    if total_bytes > limits.TRANSACTION_BYTES_MAX:
        raise InvalidArgument(
            "puts", f"{total_bytes} bytes of values; a transaction has at most {limits.TRANSACTION_BYTES_MAX}"
        )
    seen = set()
    for key in changed_keys(transaction):
        if key in seen:
            raise InvalidArgument("key", f"{key} is changed twice; put or delete each key once")
        seen.add(key)


def is_lock_write(operation: Operation) -> bool:
    """Return whether an operation takes, renews or releases a lock.

    It changes one key, on the condition of that key's creation, and puts only a small value that expires.
    """
    if not operation.HasField("transact") or len(operation.transact.conditions) != 1:
        return False
    transaction = operation.transact
    (condition,) = transaction.conditions
    is_own = condition.is_of_creation and changed_keys(transaction) == [condition.key]
    return is_own and all(
        put.ttl_seconds and len(put.value) <= LOCK_VALUE_BYTES_MAX for put in transaction.puts
    )


def _size(record: KeyRecord) -> int:
    return len(record.key.encode()) + len(record.value)


def _stored_size(record: KeyRecord | None) -> int:
    return 0 if record is None else _RECORD_OVERHEAD + _size(record)


def check_condition(condition: TransactKeys.Condition, record: KeyRecord | None) -> None:
    """Raise ConditionFailed unless a key's record, or its absence, meets a condition."""
    field = "create_revision" if condition.is_of_creation else "mod_revision"
    found = getattr(record, field) if record else 0
    if found != condition.revision:
        is_now = f"has {field} {found}" if found else "does not exist"
        wanted = f"{field} {condition.revision}" if condition.revision else "no such key"
        raise ConditionFailed(
            f"key {condition.key} {is_now}, the condition wants {wanted}: nothing was changed"
        )
