"""The records that order the merges of spools: the version of each retained topic, and a cursor for each spool.

A *stamp* is such a version: the epoch and sequence of the topic's last change. The higher one wins.

Invariant: a topic's stamp never understates its last change, also if that deleted its message. Both kinds of record
are bounded. Loop thread only.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from appliance.state.broker import records
from appliance.state.broker.record_set import BoundedRecords, RecordSet
from raftberry.internal.v1.broker_pb2 import BrokerChange, BrokerStamp

TOMBSTONES_MAX: Final = 2_000
"""The stamps beyond the number of retained messages. Above it, the older half becomes one shared stamp.

It decides the result of `apply`, so a change needs a feature level."""

SPOOL_WRITERS_MAX: Final = 1_000
"""The number of cursors. A change needs a feature level too."""

LAST_ORDERED: Final = 0
"""In place of a writer: the cursor whose number is the index of the last merge with a `seen_index`."""

END_OF_EPOCH: Final = 2**64 - 1
"""In a spool, in place of a sequence: the record is later than all operations of its epoch."""


class Stamp(NamedTuple):
    """A point in the order of the broker's operations."""

    epoch: int = 0
    sequence: int = 0

    @classmethod
    def of(cls, message: BrokerStamp) -> Stamp:
        return cls(message.epoch, message.sequence)

    def message(self) -> BrokerStamp:
        return BrokerStamp(epoch=self.epoch, sequence=self.sequence)


def retained_topic(change: BrokerChange) -> str | None:
    """Return the topic whose retained message a change sets or deletes, or None for another kind of change."""
    match change.WhichOneof("kind"):
        case "set_retained":
            return change.set_retained.topic
        case "delete_retained":
            return change.delete_retained
    return None


class RetainedStamps:
    def __init__(self, record_set: RecordSet, retained: BoundedRecords) -> None:
        self._records = record_set
        self._retained = retained
        self._keys: set[bytes] = set()
        """The keys of the retained messages that have a stamp, deleted ones included."""

    def of(self, key: bytes) -> Stamp:
        """Return the version of a retained topic's last change. A deleted or unknown one may get the shared stamp."""
        if key in self._keys:
            return self._read(records.stamp_key(key))
        return Stamp() if key in self._retained.sizes else self._read(records.SHARED_STAMP)

    def put(self, key: bytes, stamp: Stamp) -> None:
        self._keys.add(key)
        self._records.put(records.stamp_key(key), records.encode_pair(*stamp))

    def trim(self) -> None:
        """Collapse the older tombstones of deleted retained messages into one shared stamp, if there are too many.

        That one also counts for topics that never had a message. While it is old, it refuses no recent spool.
        """
        if len(self._keys) <= len(self._retained) + TOMBSTONES_MAX:
            return
        deleted = sorted((self.of(key), key) for key in self._keys - self._retained.sizes.keys())
        older = deleted[: len(deleted) - TOMBSTONES_MAX // 2]
        latest = max(self._read(records.SHARED_STAMP), older[-1][0])
        self._records.put(records.SHARED_STAMP, records.encode_pair(*latest))
        for _, key in older:
            self._keys.remove(key)
            self._records.delete(records.stamp_key(key))

    def load(self, key: bytes, record: bytes) -> None:
        """Load a record. Raises CorruptData."""
        records.decode_pair(key, record)
        self._records.put(key, record)
        if key != records.SHARED_STAMP:
            self._keys.add(key.removesuffix(records.STAMP_SUFFIX))

    def _read(self, key: bytes) -> Stamp:
        record = self._records.values.get(key)
        return Stamp() if record is None else Stamp(*records.decode_pair(key, record))


class SpoolCursors:
    """The number of the last record that was merged, for the writers that merged most recently."""

    def __init__(self, record_set: RecordSet) -> None:
        self._records = record_set
        self._cursors: dict[int, tuple[int, int]] = {}
        """The index of the log and the number of the record, by writer."""

    def of(self, writer: int) -> int:
        return self._cursors.get(writer, (0, 0))[1]

    def put(self, writer: int, index: int, number: int) -> None:
        self._cursors[writer] = index, number
        self._records.put(records.cursor_key(writer), records.encode_pair(index, number))
        if len(self._cursors) > SPOOL_WRITERS_MAX:
            oldest = min(self._cursors, key=lambda each: (self._cursors[each], each))
            del self._cursors[oldest]
            self._records.delete(records.cursor_key(oldest))

    def load(self, key: bytes, record: bytes) -> None:
        """Load a record. Raises CorruptData."""
        self.put(records.number_of(key), *records.decode_pair(key, record))
