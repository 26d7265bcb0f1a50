"""Keeps account of each listed mark until its readings are on the receiver's disk.

A mark waits, is read into a batch, and then has a receipt. Whatever goes wrong lets it wait again.

Invariant: each listed reading is on the receiver's disk, was given up as refused, or is in `lacked`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from msgspec import Struct

from appliance.forward.marks import Marks, SeriesKey
from appliance.forward.reader import MarkReader
from appliance.forward.receipts import Receipts
from appliance.forward.source import Source, key_of, span_of
from raftberry.v1 import reading_pb2


class Batch(Struct, eq=False):
    """The readings of one request."""

    readings: list[reading_pb2.Readings]
    marks: Marks


class Outbox:
    def __init__(self, source: Source, is_ready: Callable[[SeriesKey], bool]) -> None:
        self.waiting = Marks()
        self.postponed = Marks()
        """The marks that a single run leaves to the next, because they were made after its start."""

        self.reader = MarkReader(source, self.waiting, is_ready)
        self.batches: list[Batch] = []
        self.receipts = Receipts()

    def take_batch(self, limit: int) -> Batch | None:
        if not (readings := self.reader.read(limit)):
            return None
        marks = Marks()
        for one in readings:
            marks.add(key_of(one), span_of(one))
        self.batches.append(Batch(readings, marks))
        return self.batches[-1]

    def put_back(self) -> None:
        """Undo all batches, and end the running query."""
        self.reader.close()
        while self.batches:
            self.waiting.update(self.batches.pop().marks)

    def undo(self, batch: Batch) -> None:
        self.accept(batch, list(batch.marks.series()), 0.0, is_durable=True)

    def accept(self, batch: Batch, left: Collection[SeriesKey], now_s: float, *, is_durable: bool) -> None:
        """Record that the receiver has taken a batch, but for the series in `left`, which wait again."""
        self.batches.remove(batch)
        if left:
            self.reader.close()
        for key in left:
            for span in batch.marks.spans(key):
                self.waiting.add(key, span)
            batch.marks.replace(key, [])
        if batch.marks and not is_durable:
            self.receipts.add(batch.marks, now_s)

    def is_sending(self) -> bool:
        return bool(self.reader.taken or self.batches)

    def waiting_count(self) -> int:
        # A mark that is not counted has at least one reading.
        count = max(self.waiting.reading_count, len(self.waiting))
        count += sum(span.size for span in self.reader.taken.values())
        return count + sum(batch.marks.reading_count for batch in self.batches)

    def unread_count(self, key: SeriesKey) -> int:
        """Return the readings of a series that wait, or that a query has just looked for in vain."""
        taken = self.reader.taken.get(key)
        count = self.waiting.count_of(key) + self.postponed.count_of(key) + self.reader.missed[key]
        return count + (taken.size if taken else 0)

    def sent_count(self, key: SeriesKey) -> int:
        """Return the readings of a series that were read, and may yet have to be read again."""
        return sum(marks.count_of(key) for marks in self._sent())

    def lacked(self) -> Marks:
        """Return all marks that are not known to be on the receiver's disk."""
        lacked = Marks()
        for marks in (self.waiting, self.postponed, *self._sent()):
            lacked.update(marks)
        for key, span in self.reader.taken.items():
            lacked.add(key, span)
        return lacked

    def _sent(self) -> list[Marks]:
        return [*(batch.marks for batch in self.batches), *(group.marks for group in self.receipts.groups)]
