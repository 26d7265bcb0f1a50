"""The positions of all forwardings, which `apply` marks with each write.

Invariant: the written readings are folded into the marks before anything reads or cuts those. When else that happens
changes no result. Loop thread only.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from hashlib import blake2b
from itertools import pairwise
from typing import Final

import numpy as np
from google.protobuf.message import DecodeError

from appliance import features
from appliance.errors import ConditionFailed, CorruptData, InvalidArgument, NotFound
from appliance.forwarding import ForwardStatus
from appliance.limits import FORWARD_COMMAND_POSITIONS_MAX, FORWARD_CONFIRMED_SERIES_MAX
from appliance.names.globs import check_pattern
from appliance.state.forward import marks, roll_ups
from appliance.state.forward.marks import NO_MARKS, Column, Spans
from appliance.state.forward.position import MarkedPosition
from appliance.state.forward.records import PositionCapture, decode_positions
from appliance.times.nanoseconds import TIME_MIN
from appliance.tsdb.corrections import Correction
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.head import DropReason
from appliance.tsdb.series.stats import REF
from appliance.tsdb.series.table import SeriesTable
from appliance.tsdb.series.written_times import WrittenTimes
from raftberry.internal.v1 import forwarding_pb2
from raftberry.internal.v1.forwarding_pb2 import StoredPosition
from raftberry.v1.forward_report_pb2 import ForwardConfirmation

FOLDED_READINGS: Final = 8_192
"""About so many written readings are folded at once. A fold's calls of numpy cost as much as a thousand readings."""

LISTENER_ENTRIES_MAX: Final = 100_000
"""The entries without a call after which a listener counts as abandoned. A running process asks every second."""


def id_of_name(name: str) -> int:
    """Return the id of the position of a `forward` that runs by hand."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8, person=b"by hand").digest())


class MarkTable:
    def __init__(self, series: SeriesTable) -> None:
        self.series = series
        self._positions: dict[int, MarkedPosition] = {}
        self._dropped: dict[int, int] = {}
        """The last time that the running operation of retention has dropped, by row."""

        self._series_max = marks.USUAL_MARKS
        self._may_correct = False

    def set_feature_level(self, level: int) -> None:
        # What was written before must follow the old limit also on a node that has not yet folded it.
        self.fold()
        self._series_max = marks.MARKS_PER_SERIES_MAX if level >= features.V0_10 else marks.USUAL_MARKS
        self._may_correct = level >= features.V0_10
        for position in self._positions.values():
            position.allow_marks(self._series_max)

    def find(self, position_id: int) -> MarkedPosition | None:
        """Return a position with all its marks. It is valid until the next write."""
        self.fold()
        return self._positions.get(position_id)

    def fold(self) -> None:
        if (written := self.series.written) is None:
            return
        for position in self._positions.values():
            position.fit()
        if written.rows or written.singles:
            rows, times = written.take()
            for position in self._positions.values():
                position.add_readings(rows, times)

    def end_entry(self, index: int) -> None:
        """Bound the memory of what waits for a fold or for a listing."""
        written = self.series.written
        if written is None or len(written.rows) + len(written.singles) < FOLDED_READINGS:
            return
        for position in self._positions.values():
            if position.listener and index > position.listener.asked_index + LISTENER_ENTRIES_MAX:
                position.listener = None
        self.fold()

    def note_imported(self, rows: Column, times: Column) -> None:
        """Mark the windows of roll-ups among the readings that an import or a site has written."""
        if self._positions and (spans := roll_ups.written_spans(self.series, rows, times)):
            # These spans may close gaps, and so leave room for the extra marks of other series.
            self.fold()
            for position in self._positions.values():
                position.add_imported(spans)

    def before_removal(self, rows: Column, span: Span, reason: DropReason) -> None:
        if not self._positions:
            return
        if reason is DropReason.DELETE:
            rows = np.sort(rows)
            self._remove(rows, marks.spans_of(self.series.stats.array[REF, rows], span), is_deleted=True)
            return
        for row in rows.tolist():
            self._dropped[row] = max(span.last, self._dropped.get(row, TIME_MIN))

    def end_drops(self) -> None:
        """Cut the marks for all drops of an operation at once, because each cut copies the marks of each position."""
        if self._dropped:
            rows, lasts = np.array(sorted(self._dropped.items()), np.int64).T
            self._dropped.clear()
            spans = np.array([self.series.stats.array[REF, rows], np.full(len(rows), TIME_MIN), lasts])
            self._remove(rows, spans, is_deleted=False)

    def _remove(self, rows: Column, spans: Spans, *, is_deleted: bool) -> None:
        self.fold()
        for position in self._positions.values():
            position.remove(rows, spans, is_deleted=is_deleted)

    def pack_series(self) -> None:
        """Let the table of series renumber its rows."""
        self.fold()
        if (moved := self.series.pack()) is not None:
            for position in self._positions.values():
                position.follow_packing(moved)

    def add(self, change: forwarding_pb2.AddMarks, index: int, caller: str) -> None:
        """Mark stored readings. Raises NotApplied, with nothing changed."""
        start_ns = change.start_unix_nano if change.HasField("start_unix_nano") else TIME_MIN
        if not change.is_new:
            position = self._existing(change.position_id)
            if self._may_correct and change.HasField("is_corrected"):
                self._switch(position, is_corrected=change.is_corrected)
            else:
                position.add(position.stored_from(start_ns))
            return
        for glob in (*change.sensors, *change.metrics):
            check_pattern("position", glob)
        self.fold()
        header = StoredPosition(
            sensors=change.sensors,
            metrics=change.metrics,
            is_by_hand=change.is_by_hand,
            revision=index,
            caller=caller,
            is_corrected=self._may_correct and change.is_corrected,
        )
        position = MarkedPosition(self.series, header, self._series_max)
        position.closed = marks.joined(NO_MARKS, position.stored_from(start_ns), self._series_max)
        self._put(change.position_id, position)
        self._bound_commands()

    def _switch(self, position: MarkedPosition, *, is_corrected: bool) -> None:
        """Let a position change between raw and corrected readings, so that its receiver gets no mix of both."""
        if position.header.is_corrected == is_corrected:
            return
        position.header.is_corrected = is_corrected
        for own in self.series.corrected.corrections.of_values.by_names.values():
            for correction in own.corrections:
                if correction.is_sent_again(is_deleted=not is_corrected):
                    position.add_corrected(correction)

    def note_correction(self, correction: Correction, *, is_deleted: bool) -> None:
        """Mark the readings that a new or deleted correction changes, for the receivers that get them corrected."""
        positions = [position for position in self._positions.values() if position.header.is_corrected]
        if positions and correction.is_sent_again(is_deleted=is_deleted):
            self.fold()
            for position in positions:
                position.add_corrected(correction)

    def corrected_count(self, sensor: str, metric: str) -> int:
        """Return the number of positions that send a series corrected."""
        return sum(
            position.header.is_corrected and position.selects(sensor, metric)
            for position in self._positions.values()
        )

    def _bound_commands(self) -> None:
        """Delete the oldest position of the caller that has the most, so that no token can push out all others."""
        headers = {
            key: position.header for key, position in self._positions.items() if position.header.is_by_hand
        }
        if len(headers) > FORWARD_COMMAND_POSITIONS_MAX:
            counts = Counter(header.caller for header in headers.values())
            self.delete(
                min((-counts[header.caller], header.revision, key) for key, header in headers.items())[-1]
            )

    def confirm(self, change: forwarding_pb2.ConfirmMarks, index: int) -> None:
        """Apply a confirmation. Raises NotApplied, with nothing changed."""
        check_confirmation(change.confirmation)
        position = self._existing(change.position_id)
        if change.confirmation.revision != position.header.revision:
            raise ConditionFailed(
                "the position has changed since its marks were listed: nothing was confirmed"
            )
        position.confirm(change.confirmation, index)

    def adopt(self, name: str, position_id: int) -> None:
        """Copy the position of a `forward` for a receiver of `auto-forward`, if there is one."""
        self.delete(position_id)
        if position := self.find(id_of_name(name)):
            self._load(_capture_of(position_id, position)).header.is_by_hand = False

    def delete(self, position_id: int) -> None:
        self._positions.pop(position_id, None)
        if not self._positions:
            self.series.written = None

    def receivers_ids(self) -> set[int]:
        return {key for key, position in self._positions.items() if not position.header.is_by_hand}

    def _existing(self, position_id: int) -> MarkedPosition:
        if position := self.find(position_id):
            return position
        raise NotFound("the cluster has no such position of a forwarding")

    def _put(self, position_id: int, position: MarkedPosition) -> None:
        self._positions[position_id] = position
        self.series.written = self.series.written or WrittenTimes()

    def capture(self) -> list[PositionCapture]:
        self.fold()
        return [_capture_of(key, self._positions[key]) for key in sorted(self._positions)]

    def load(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Load the records of a checkpoint, after its series. Raises CorruptData, WrittenByNewer."""
        try:
            for stored in decode_positions(records):
                self._load(stored)
        except DecodeError as error:
            raise CorruptData("store settings", f"{error}; rebuild this node from its peers") from error

    def _load(self, stored: PositionCapture) -> MarkedPosition:
        position = MarkedPosition(self.series, StoredPosition.FromString(stored.header), self._series_max)
        position.closed, position.open.late = stored.closed, stored.late
        position.open.load_tails(stored.tails)
        self._put(stored.position_id, position)
        return position


def _capture_of(position_id: int, position: MarkedPosition) -> PositionCapture:
    header = position.header.SerializeToString(deterministic=True)
    tails = position.open.stored_tails(position.is_selected)
    return PositionCapture(position_id, header, position.closed, position.open.late, tails)


def check_confirmation(confirmation: ForwardConfirmation) -> None:
    """Raise InvalidArgument unless it has sorted series, with a time and a count for each, and no names."""
    totals = ForwardStatus.of(confirmation.totals)
    if totals.refused_series or totals.cause:
        raise InvalidArgument("totals", "they have only counts, times and the causes of refusals")
    count = len(confirmation.series)
    if (
        not count
        == len(confirmation.from_unix_nano)
        == len(confirmation.reading_counts)
        <= FORWARD_CONFIRMED_SERIES_MAX
    ):
        raise InvalidArgument(
            "series", f"at most {FORWARD_CONFIRMED_SERIES_MAX}, each with a time and a count"
        )
    is_sorted = all(earlier < later for earlier, later in pairwise(confirmation.series[:]))
    if not is_sorted or min(confirmation.reading_counts[:], default=0) < 0:
        raise InvalidArgument("series", "they must ascend, and no count is negative")
