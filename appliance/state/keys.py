"""The key-value map with revisions, conditions and ttl.

Invariant: every change of a key takes the next revision; a refused operation takes none.
size_bytes is the sum over keys and values. Time is the commands' elapsed time only.
Loop thread only.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import islice
from operator import attrgetter
from typing import Final

from appliance import limits
from appliance.errors import ConditionFailed, InvalidArgument, Overloaded
from appliance.names.globs import check_name
from appliance.state.results import KeyRecord, StateOptions
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.capture import CAPTURED_PER_STEP, drain
from raftberry.internal.v1 import command_pb2

ELAPSED_MAX: Final = (1 << 63) - 1
"""The greatest elapsed time and deadline (292 years), whatever a command claims."""


_RECORD_OVERHEAD: Final = 60
"""The estimated stored size of a key's revisions and envelope, besides key and value."""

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

    def put(self, put: command_pb2.PutKey, *, elapsed_ns: int) -> KeyRecord:
        """Put a key. Raises NotApplied, with nothing changed."""
        old = self.records.get(put.key)
        self._check_put(put, old)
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
        )
        self._store(record)
        self._note_change(put.key, record)
        return record

    def delete(self, key: str, *, if_mod_revision: int | None) -> int | None:
        """Delete a key. Return the delete's revision, or None if there was no such key. Raises ConditionFailed."""
        old = self.records.get(key)
        if if_mod_revision is not None:
            _check_condition(key, old, if_mod_revision)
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
        return self.delete(key, if_mod_revision=None)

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

    def _check_put(self, put: command_pb2.PutKey, old: KeyRecord | None) -> None:
        check_name("key", put.key)
        if len(put.value) > limits.VALUE_BYTES_MAX:
            raise InvalidArgument(
                "value", f"{len(put.value)} bytes; a value has at most {limits.VALUE_BYTES_MAX}"
            )
        if put.HasField("if_mod_revision"):
            _check_condition(put.key, old, put.if_mod_revision)
        if old is None and len(self.records) >= self._options.keys_max:
            raise Overloaded(
                f"there are {len(self.records)} keys, the limit: nothing was put; delete keys first"
            )
        size = self.size_bytes - (_size(old) if old else 0) + len(put.key.encode()) + len(put.value)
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


def _size(record: KeyRecord) -> int:
    return len(record.key.encode()) + len(record.value)


def _stored_size(record: KeyRecord | None) -> int:
    return 0 if record is None else _RECORD_OVERHEAD + _size(record)


def _check_condition(key: str, record: KeyRecord | None, if_mod_revision: int) -> None:
    found = record.mod_revision if record else 0
    if found != if_mod_revision:
        is_now = f"has mod_revision {found}" if found else "does not exist"
        wanted = f"mod_revision {if_mod_revision}" if if_mod_revision else "no such key"
        raise ConditionFailed(f"key {key} {is_now}, the condition wants {wanted}: nothing was changed")
