"""Which writer holds each series, so that two databases never mix their readings or replace each other's.

The first writer of a series holds it. Another one that only appends takes it over, since the database may have been
renamed. That begins a *handover*. If the former holder returns before the handover is settled, the two are different
sources. A write that is refused here changes nothing, and its node resolves the conflict (ingest/conflicts.py).

    key           value, after the format byte 1
    w CHUNK       the holders of 256 refs
    x REF         Handover
    y WRITER      WriterRecord

Invariant: while a handover is open, the holder's readings are exactly those after `since`. A write without a writer is
never refused here. Loop thread only.
"""

from __future__ import annotations

import zlib
from enum import Enum, auto
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.errors import ConditionFailed, InvalidArgument
from appliance.names.twins import split_twin, twin_of
from appliance.state.broker.record_set import RecordSet
from appliance.state.record_format import FORMAT, copy_of, record_of
from appliance.times.nanoseconds import DAY_NS, TIME_MIN
from appliance.tsdb.encoding.kinds import NO_KIND
from appliance.tsdb.encoding.series_keys import key_of, text_key
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable
from raftberry.internal.v1.command_pb2 import Handover, WriterRecord

_HOLDERS: Final = b"w"
_HANDOVER: Final = b"x"
_WRITER: Final = b"y"
WRITER_KINDS: Final = (_HOLDERS, _HANDOVER, _WRITER)

SETTLED_AFTER_NS: Final = 7 * DAY_NS
"""The span of readings after which a successor keeps a series. Even a weekly writer would have returned by then."""

SETTLED_AFTER_READINGS: Final = 10_000
"""The number of readings after which it does so too. It bounds what a return has to move."""

_CHUNK_REFS: Final = 256
_MARK: Final = np.dtype("<u4")
_NO_RECORD: Final = WriterRecord(since_max_unix_nano=TIME_MIN)

Column = NDArray[np.int64]


class Obstacle(Enum):
    """The reason why a writer may not write to a series."""

    HAS_TWIN = auto()
    OVERLAPS = auto()
    """It brings readings among those of another writer."""

    IS_THIRD = auto()
    """The series is being handed over between two others."""

    RETURNS = auto()
    """It held the series before, which now has readings of a successor."""


class Claim(NamedTuple):
    """What a write does to a series that its writer does not simply hold."""

    ref: int
    handover: Handover | None = None


class WriterTable:
    """The holders of all series by their refs, four bytes each, and the handovers."""

    def __init__(self, records: RecordSet) -> None:
        self._records = records
        self._holders = np.zeros(1, _MARK)
        """The mark of each ref's holder, or 0. The last item is always 0, and stands for all later refs."""

        self._handovers: dict[int, Handover] = {}
        self._writers: dict[str, WriterRecord] = {}
        self.has_twins = False
        """Whether any writer has ever had a twin."""

    # Reads

    def holds_one(self, writer: str, ref: int, time: int) -> bool:
        """Return whether `doubtful` would find nothing for this one reading."""
        if ref >= len(self._holders) or self._holders.item(ref) != _mark_of(writer):
            return False
        record = self._writers.get(writer, _NO_RECORD)
        return ref not in self._handovers or (time > record.since_max_unix_nano and not record.has_twins)

    def doubtful(self, writer: str, refs: Column, times: Column) -> list[tuple[int, int]]:
        """Return the series of a write that need a closer look, each with the earliest time that the write gives it.

        Most writes have none. A ref of 0 stands for a new series.
        """
        is_doubtful = self._holders.take(refs, mode="clip") != _mark_of(writer)
        if (record := self._writers.get(writer)) and self._handovers:
            early = refs if record.has_twins else refs[times <= record.since_max_unix_nano]
            if handed_over := self._handovers.keys() & early.tolist():
                is_doubtful |= np.isin(refs, list(handed_over))
        if not np.count_nonzero(is_doubtful):
            return []
        refs, times = refs[is_doubtful], times[is_doubtful]
        by_time = times.argsort(kind="stable")
        distinct, firsts = np.unique(refs[by_time], return_index=True)
        return list(zip(distinct.tolist(), times[by_time[firsts]].tolist(), strict=True))

    def is_holder(self, writer: str, ref: int) -> bool:
        return self._holder_of(ref) == _mark_of(writer)

    def open_handover(self, table: SeriesTable, series: Series) -> Handover | None:
        """Return the handover of a series, unless it is settled. One whose readings have begun to move never is."""
        handover = self._handovers.get(series.series_ref)
        if handover is None:
            return None
        is_settled = (
            series.last_time - handover.first_unix_nano > SETTLED_AFTER_NS
            or series.reading_count - handover.reading_count > SETTLED_AFTER_READINGS
        )
        return None if is_settled and not has_twin(table, *series.names, handover.writer) else handover

    def obstacle(self, table: SeriesTable, series: Series, writer: str, first_time: int) -> Obstacle | None:
        """Return why a writer may not write readings from `first_time` on to a series, or None if it may."""
        holder, mark = self._holder_of(series.series_ref), _mark_of(writer)
        handover = self.open_handover(table, series)
        if holder == mark and handover is None:
            return None
        if has_twin(table, *series.names, writer):
            return Obstacle.HAS_TWIN
        if not holder:
            return None
        if handover is not None:
            if holder == mark:
                return Obstacle.OVERLAPS if first_time <= handover.since_unix_nano else None
            if handover.former == mark:
                return Obstacle.RETURNS if series.last_time > handover.since_unix_nano else None
            return Obstacle.IS_THIRD
        return Obstacle.OVERLAPS if first_time <= series.last_time else None

    def check_move(self, series: Series | None, writer: str) -> None:
        """Raise ConditionFailed unless a series still has the readings of this successor, so that they may go."""
        handover = self._handovers.get(series.series_ref) if series else None
        if handover is None or handover.writer != writer:
            raise ConditionFailed("these readings were moved already: nothing was deleted")

    def claims(self, table: SeriesTable, writer: str, refs: Column, times: Column) -> list[Claim]:
        """Return what a write changes here, for `take`. Raises ConditionFailed if a series has an obstacle."""
        claims: list[Claim] = []
        for ref, first_time in self.doubtful(writer, refs, times):
            if (series := series_by_ref(table, ref)) is None:
                continue
            if self.obstacle(table, series, writer, first_time):
                raise ConditionFailed(f"another database writes series {series.name}: nothing was written")
            holder, is_open = self._holder_of(ref), self.open_handover(table, series) is not None
            if holder == _mark_of(writer):
                if not is_open:
                    claims.append(Claim(ref))
            elif is_open or not holder:
                claims.append(Claim(ref))
            else:
                handover = Handover(
                    writer=writer,
                    former=holder,
                    since_unix_nano=series.last_time,
                    first_unix_nano=first_time,
                    reading_count=series.reading_count,
                )
                claims.append(Claim(ref, handover))
        return claims

    # Changes

    def take(self, table: SeriesTable, writer: str, claims: list[Claim]) -> None:
        """Make a writer the holder of series, and begin or end their handovers."""
        before = self._writers.get(writer, _NO_RECORD)
        since_max, has_twins = before.since_max_unix_nano, before.has_twins
        for ref, handover in claims:
            key = _HANDOVER + ref.to_bytes(8)
            if handover is not None:
                self._handovers[ref] = handover
                self._records.put(key, record_of(handover))
                since_max = max(since_max, handover.since_unix_nano)
            elif self._handovers.pop(ref, None) is not None:
                self._records.delete(key)
            series = series_by_ref(table, ref)
            has_twins = has_twins or (series is not None and split_twin(series.sensor)[1] == writer)
        refs = [claim.ref for claim in claims]
        self._reserve(max(refs))
        self._holders[refs] = _mark_of(writer)
        for chunk in {ref // _CHUNK_REFS for ref in refs}:
            self._records.put(_HOLDERS + chunk.to_bytes(8), FORMAT + self._chunk(chunk).tobytes())
        after = WriterRecord(since_max_unix_nano=since_max, has_twins=has_twins)
        if after != before:
            self._note_writer(writer, after)
            self._records.put(_WRITER + writer.encode(), record_of(after))

    def load(self, key: bytes, content: bytes) -> None:
        """Load a record of a checkpoint. Raises DecodeError, UnicodeDecodeError or InvalidArgument."""
        kind, name = key[:1], key[1:]
        if kind == _WRITER:
            self._note_writer(name.decode(), copy_of(WriterRecord.FromString(content)))
        elif kind == _HANDOVER:
            self._handovers[int.from_bytes(name)] = copy_of(Handover.FromString(content))
        elif len(name) != 8 or any(name[:5]) or len(content) != _CHUNK_REFS * _MARK.itemsize:
            raise InvalidArgument("holders", "the record has a wrong size or number")
        else:
            self._reserve(int.from_bytes(name) * _CHUNK_REFS)
            self._chunk(int.from_bytes(name))[:] = np.frombuffer(content, _MARK)

    def _note_writer(self, writer: str, record: WriterRecord) -> None:
        self._writers[writer] = record
        self.has_twins |= record.has_twins

    def _holder_of(self, ref: int) -> int:
        return int(self._holders.item(ref)) if ref < len(self._holders) else 0

    def _chunk(self, number: int) -> NDArray[np.uint32]:
        return self._holders[number * _CHUNK_REFS : (number + 1) * _CHUNK_REFS]

    def _reserve(self, ref: int) -> None:
        """Let the holders cover the whole chunk of a ref."""
        missing = (ref // _CHUNK_REFS + 1) * _CHUNK_REFS + 1 - len(self._holders)
        if missing > 0:
            self._holders = np.append(self._holders, np.zeros(max(missing, len(self._holders) // 4), _MARK))


def has_twin(table: SeriesTable, sensor: str, metric: str, writer: str) -> bool:
    """Return whether a writer has a twin of these names, of numbers or of text."""
    return exists(table, twin_of(sensor, writer), metric)


def exists(table: SeriesTable, sensor: str, metric: str) -> bool:
    key = key_of(sensor, metric)
    return key in table.rows or text_key(key) in table.rows


def series_by_ref(table: SeriesTable, ref: int) -> Series | None:
    """Return the series of a ref, if it has readings."""
    row = table.stats.row_of(ref)
    return Series(table.stats, row) if row is not None and table.stats.kind[row] > NO_KIND else None


def _mark_of(writer: str) -> int:
    return zlib.crc32(writer.encode()) or 1
