"""Keeps account of each reading from the log until it is on the receiver's disk.

A reading waits in memory or in the backlog, goes into a batch, and is then unconfirmed for a while. Whatever goes wrong
puts it back.

Invariant: each selected reading up to `index` is durable, was given up as refused, or is in one of these places.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from itertools import chain
from typing import Final

from msgspec import Struct

from appliance.forwarding import Undelivered
from appliance.times.nanoseconds import TIME_MAX
from appliance.tools.forward.backlog import Backlog, SeriesKey, Span
from appliance.tools.forward.backlog_reader import BacklogReader
from appliance.tools.forward.new_readings import Message, NewReadings
from appliance.tools.forward.saving import Saving
from appliance.tools.forward.source import key_of
from appliance.tools.forward.unconfirmed import Accepted, Unconfirmed
from raftberry.v1 import reading_pb2

MEMORY_BYTES: Final = 8 << 20
"""The bound on the new readings that wait in the memory of one process."""


class Batch(Struct, eq=False):
    """The readings of one request. `messages` has them too if they are new, and is empty if they are of the backlog."""

    readings: list[reading_pb2.Readings]
    messages: list[Message]
    spans: Backlog

    @property
    def after_index(self) -> int | None:
        return self.messages[0].after_index if self.messages else None


class Unsent:
    """All readings that are not known to be on the receiver's disk."""

    def __init__(
        self, index: int, backlog: Backlog, reader: BacklogReader, saving: Saving, memory_bytes: int
    ) -> None:
        self.index = index
        self.backlog = backlog
        self.reader = reader
        self.new = NewReadings()
        self.batches: list[Batch] = []
        self.unconfirmed = Unconfirmed()
        self._saving = saving
        self._memory_bytes = memory_bytes
        self._replayed: set[SeriesKey] = set()
        """The series of the backlog of which `without_backlog` has returned readings."""

        self.growing: set[SeriesKey] = set()
        """The series whose new readings have gone to the backlog since it last shrank."""

    def add_entry(
        self, index: int, found: list[reading_pb2.Readings], refused: Container[SeriesKey], now_s: float
    ) -> None:
        """Add the readings of the log up to `index`. Those of refused series go to the backlog."""
        spans = Backlog()
        for readings in found:
            key = key_of(readings)
            # An older value of the same time may be on its way from the store, and would arrive after this one.
            if key in refused or self._is_being_read(key, readings):
                spans.add_times(key, readings.time_unix_nano)
            if key not in refused:
                self.new.append(Message.of(readings, self.index, now_s))
        if found:
            self._saving.note_readings(index, sum(len(readings.time_unix_nano) for readings in found))
        self.index = index
        self.add_spans(spans)
        if self.new.size_bytes > self._memory_bytes:
            self.add_spans(self.new.remove(self.new.largest_series(self._memory_bytes // 2)))

    def without_backlog(self, found: list[reading_pb2.Readings]) -> list[reading_pb2.Readings]:
        """Return those that the backlog does not cover. After a restart, the log repeats the end of open spans."""
        rest = []
        for readings in found:
            key = key_of(readings)
            # An older value that waits in memory may be sent after the backlog.
            if key in self.backlog and key not in self._replayed:
                spans = Backlog()
                spans.add_times(key, readings.time_unix_nano)
                if self.backlog.covers(spans):
                    self._saving.note_added(spans)
                    continue
                self._replayed.add(key)
            rest.append(readings)
        return rest

    def add_spans(self, spans: Backlog) -> None:
        self._saving.note_added(spans)
        self.backlog.update(spans)
        self.growing.update(spans.series())

    def leave_log(self, index: int) -> None:
        """Go on from another index. No reading can be found again by its old one."""
        self.add_spans(self.new.remove())
        for batch in self.batches:
            batch.messages = []
        for group in self.unconfirmed.groups:
            group.after_index = None
        self.index = index

    def queue_behind_backlog(self) -> None:
        """Move the new readings of each series with a small backlog behind that."""
        if self.backlog or self.reader.taken:
            keys = {message.key for message in self.new.messages}
            if behind := set(filter(self.reader.goes_first, keys)):
                self.add_spans(self.new.remove(behind))

    def batch_of_new(self, limit: int) -> Batch:
        messages = self.new.take(limit)
        # Lines of one series compress better side by side.
        readings = [message.readings() for message in sorted(messages, key=lambda message: message.key)]
        times: dict[SeriesKey, list[int]] = {}
        for one in readings:
            times.setdefault(key_of(one), []).extend(one.time_unix_nano)
        spans = Backlog()
        for key, series_times in times.items():
            spans.add_times(key, series_times)
        self.batches.append(Batch(readings, messages, spans))
        return self.batches[-1]

    def batch_of_backlog(self, limit: int) -> Batch | None:
        count = self.backlog.reading_count, len(self.backlog), len(self.reader.taken)
        readings = self.reader.read(limit)
        if not readings:
            if count != (self.backlog.reading_count, len(self.backlog), len(self.reader.taken)):
                self._saving.note_drained()
            return None
        spans = Backlog()
        for one in readings:
            times = one.time_unix_nano
            spans.add(key_of(one), Span(times[0], times[-1], len(times)))
        self.batches.append(Batch(readings, [], spans))
        return self.batches[-1]

    def is_crowded(self, limit: int) -> bool:
        """Return whether the new readings fill a request, or would soon overflow."""
        return self.new.reading_count >= limit or self.new.size_bytes > self._memory_bytes // 2

    def put_back(self, batch: Batch) -> None:
        """Undo the newest batch."""
        self.batches.remove(batch)
        if batch.messages:
            self.new.put_back(batch.messages)
        else:
            self.backlog.update(batch.spans)

    def put_back_all(self) -> None:
        """Undo all batches, and end the running query."""
        while self.batches:
            self.put_back(self.batches[-1])
        self.reader.close()

    def accept(self, batch: Batch, left: set[SeriesKey], now_s: float, *, is_durable: bool) -> None:
        """Record that the receiver has taken a batch, but for the series in `left`, which go to the backlog."""
        self.batches.remove(batch)
        if left:
            spans = Backlog()
            for key in left:
                spans.replace(key, batch.spans.spans(key))
                batch.spans.replace(key, [])
            self.reader.close()
            self.add_spans(spans)
        if not batch.spans:
            return
        if not is_durable:
            self.unconfirmed.add(batch.spans, batch.after_index, now_s)
        elif not batch.messages:
            self._note_drained()

    def confirm(self, alive_s: float) -> None:
        if any(group.after_index is None for group in self.unconfirmed.confirm(alive_s)):
            self._note_drained()

    def has_backlog(self) -> bool:
        """Return whether readings of the backlog have yet to be accepted."""
        return bool(self.backlog or self.reader.taken or any(not batch.messages for batch in self.batches))

    def waiting_count(self) -> int:
        # A span that is not counted has at least one reading.
        count = max(self.backlog.reading_count, len(self.backlog)) + self.new.reading_count
        count += sum(span.size for span in self.reader.taken.values())
        return count + sum(batch.spans.reading_count for batch in self.batches)

    def oldest_message(self) -> Message | None:
        """Return the first of the new readings that have yet to be accepted."""
        queues = (*(batch.messages for batch in self.batches), self.new.messages)
        return next((messages[0] for messages in queues if messages), None)

    def durable_index(self) -> int:
        """Return the index up to which each reading is durable, or in `stored_spans`."""
        indexes = [group.after_index for group in self.unconfirmed.groups if group.after_index is not None]
        oldest = self.oldest_message()
        return min(self.index, *indexes, oldest.after_index if oldest else self.index)

    def stored_spans(self) -> Backlog:
        """Return the backlog, with all that was taken out of it and is not yet durable."""
        spans = self.backlog.copy()
        for key, span in self.reader.taken.items():
            spans.add(key, span)
        for holder in self._holders():
            if holder.after_index is None:
                spans.update(holder.spans)
        return spans

    def undelivered(self) -> Callable[[], Undelivered]:
        """Take a quick snapshot, and return a function that evaluates it in any thread."""
        index, messages, taken = self.index, tuple(self.new.messages), dict(self.reader.taken)
        backlogs = [
            # The next process would take for lost what was sent and dropped since the last save.
            self._saving.stored_backlog,
            self.backlog.copy(),
            *(holder.spans.copy() for holder in self._holders()),
        ]

        def evaluate() -> Undelivered:
            firsts = chain(
                ((key, spans[0].first) for backlog in backlogs for key, spans in backlog.items()),
                ((key, span.first) for key, span in taken.items()),
                ((message.key, message.first_time) for message in messages),
            )
            series_ns: dict[tuple[str, str], int] = {}
            for (sensor, metric, _), first in firsts:
                series_ns[sensor, metric] = min(first, series_ns.get((sensor, metric), TIME_MAX))
            return Undelivered(index, TIME_MAX, series_ns)

        return evaluate

    def _holders(self) -> list[Batch | Accepted]:
        return [*self.batches, *self.unconfirmed.groups]

    def _is_being_read(self, key: SeriesKey, readings: reading_pb2.Readings) -> bool:
        spans = [self.reader.taken[key]] if key in self.reader.taken else []
        for batch in self.batches:
            if not batch.messages and key in batch.spans:
                spans += batch.spans.spans(key)
        times = readings.time_unix_nano
        return any(span.first <= max(times) and min(times) <= span.last for span in spans)

    def _note_drained(self) -> None:
        self._saving.note_drained()
        self.growing.clear()
