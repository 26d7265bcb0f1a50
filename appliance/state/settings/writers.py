"""Which writer holds each series, so that two databases never mix their readings or replace each other's.

The first writer of a series holds it, with any history whose writer is unknown. Another one may take it over
(handovers.py), unless it is a site with a name. If a former holder returns before that is settled, the two are
different sources. A write that is refused here changes nothing, and its node resolves the conflict
(ingest/conflicts.py).

    key           value, after the format byte 1
    w CHUNK       the holders of 256 refs
    x REF         Handovers
    y WRITER      WriterRecord

Invariant: no database changes the readings before a handover, and no site while it is open. While a writer moves to its
twin, no writer changes the series at all. A write without a writer is never refused here. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.errors import ConditionFailed, InvalidArgument
from appliance.names.twins import (
    UNNAMED_SITE,
    is_named_site,
    is_site,
    may_be_unnamed_site,
    split_twin,
    twin_of,
    without_site,
)
from appliance.state.broker.record_set import RecordSet
from appliance.state.record_format import FORMAT, record_of
from appliance.state.settings.handovers import is_database, mark_of, open_handovers, share_of
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.kinds import NO_KIND
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, key_of, names_of, text_key
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.table import SeriesTable
from raftberry.internal.v1.command_pb2 import AddOrigins, ChangeHandovers, Handover, Handovers, WriterRecord

_HOLDERS: Final = b"w"
_HANDOVERS: Final = b"x"
_WRITER: Final = b"y"
WRITER_KINDS: Final = (_HOLDERS, _HANDOVERS, _WRITER)

HANDOVERS_MAX: Final = 8
"""The most handovers that a series remembers. While all are open, a further writer gets a twin at once."""

_NO_HOLDER: Final = 0
_MOVER: Final = "move:"
_CHUNK_REFS: Final = 256
_MARK: Final = np.dtype("<u4")

Column = NDArray[np.int64]


class RefusalReason(Enum):
    """The reason why a writer may not write to a series."""

    MOVING = auto()
    """Some writer has not finished its move to its twin."""

    HAS_TWIN = auto()
    FOREIGN = auto()
    """It is a site with a name, and another writer holds the series."""

    OVERLAPS = auto()
    """It brings readings among those of another writer."""

    CROWDED = auto()
    """The series has too many open handovers."""

    RETURNS = auto()
    """It held the series before, and a successor has not settled yet."""


class WriterAssignment(NamedTuple):
    """A series that a writer holds from now on, and its new handovers if they change."""

    ref: int
    record: Handovers | None = None


class WriterTable:
    """The holders of all series by their refs, twelve bytes each, and their handovers, which stay encoded."""

    def __init__(self, records: RecordSet) -> None:
        self._records = records
        self.guards_settled = False
        """Whether the rule of features.V0_10 holds, by which a settled handover protects the readings before it."""

        self._holders = np.zeros(1, _MARK)
        """The mark of each ref's holder, or 0. The last item is always 0, and stands for all later refs."""

        self._guards = np.full(1, TIME_MIN)
        """For each ref, the time after which its holder's readings need no closer look."""

        self._twin_owners: set[str] = set()
        """The writers that have ever had a twin."""

    # Reads

    @property
    def has_twins(self) -> bool:
        return bool(self._twin_owners)

    def holds_one(self, writer: str, ref: int, time: int) -> bool:
        """Return whether `doubtful` would find nothing for this one reading."""
        return self.is_holder(writer, ref) and time > self._guards.item(ref)

    def doubtful(self, writer: str, refs: Column, times: Column) -> list[tuple[int, int]]:
        """Return the series of a write that need a closer look, each with the earliest time that the write gives it.

        Most writes have none. A ref of 0 stands for a new series.
        """
        is_doubtful = self._holders.take(refs, mode="clip") != mark_of(writer)
        is_doubtful |= times <= self._guards.take(refs, mode="clip")
        if not np.count_nonzero(is_doubtful):
            return []
        refs, times = refs[is_doubtful], times[is_doubtful]
        by_time = times.argsort(kind="stable")
        distinct, firsts = np.unique(refs[by_time], return_index=True)
        return list(zip(distinct.tolist(), times[by_time[firsts]].tolist(), strict=True))

    def is_holder(self, writer: str, ref: int) -> bool:
        return self._holder_of(ref) == mark_of(writer)

    def is_free(self, series: Series) -> bool:
        return self._holder_of(series.series_ref) == _NO_HOLDER

    def has_held(self, writer: str, ref: int) -> bool:
        """Return whether a writer holds a series, or held it before a handover. Any thread."""
        return mark_of(writer) in self._marks_of(ref)

    def may_have_held(self, writer: str, refs: Column) -> NDArray[np.bool_]:
        """Return a mask that has all refs for which `has_held` is true. Any thread."""
        has_handovers = self._guards.take(refs, mode="clip") != TIME_MIN
        is_candidate: NDArray[np.bool_] = has_handovers | (
            self._holders.take(refs, mode="clip") == mark_of(writer)
        )
        return is_candidate

    def is_only_others(self, writer: str, ref: int) -> bool:
        """Return whether a series has holders, and all of them are or were other databases. Any thread."""
        if self.is_holder(writer, ref):
            return False
        marks = self._marks_of(ref)
        return mark_of(writer) not in marks and all(map(is_database, marks))

    def is_foreign(self, writer: str, series: Series) -> bool:
        """Return whether a writer is a site with a name, and the series is another's. It may be an emptied one."""
        own = _NO_HOLDER, mark_of(writer), mark_of(without_site(writer)), mark_of(UNNAMED_SITE)
        if not is_named_site(writer) or self._holder_of(series.series_ref) in own:
            return False
        opened = open_handovers(self.handovers_of(series.series_ref).handovers, series)
        return all(handover.former != mark_of(writer) for handover in opened)

    def handovers_of(self, ref: int) -> Handovers:
        """Return a copy of the handovers of a series."""
        return Handovers.FromString(self._records.values.get(_HANDOVERS + ref.to_bytes(8), FORMAT)[1:])

    def share(self, series: Series, writer: str) -> list[Span]:
        """Return the spans of the readings that a writer must go on reading, if it gets a twin."""
        return share_of(self.handovers_of(series.series_ref).handovers, series, mark_of(writer))

    def refusal_reason(
        self, table: SeriesTable, series: Series, writer: str, first_time: int
    ) -> RefusalReason | None:
        """Return why a writer may not write readings from `first_time` on to a series, or None if it may."""
        record = self.handovers_of(series.series_ref)
        if record.leaver:
            return RefusalReason.MOVING
        opened = open_handovers(record.handovers, series)
        if self.is_holder(writer, series.series_ref):
            guarding = record.handovers if self.guards_settled and not is_site(writer) else opened
            is_among_others = guarding and first_time <= record.handovers[-1].since_unix_nano
            return RefusalReason.OVERLAPS if is_among_others else None
        if has_twin(table, *series.names, writer):
            return RefusalReason.HAS_TWIN
        if self.is_foreign(writer, series):
            return RefusalReason.FOREIGN
        if self.is_free(series) or self._is_same_source(table, series, writer):
            return None
        if any(handover.former == mark_of(writer) for handover in opened):
            return RefusalReason.RETURNS
        if len(opened) == HANDOVERS_MAX:
            return RefusalReason.CROWDED
        return RefusalReason.OVERLAPS if first_time <= series.last_time else None

    def check_move(self, series: Series | None, writer: str) -> None:
        """Raise ConditionFailed unless this writer is moving from the series to its twin."""
        if series is None or self.handovers_of(series.series_ref).leaver != writer:
            raise ConditionFailed("these readings were moved already: nothing was changed")

    def holds_original(self, table: SeriesTable, writer: str, key: SeriesKey) -> bool:
        """Return whether a series would be a writer's twin of one that it holds. It would hide readings from it."""
        sensor, metric = names_of(key)
        original, owner = split_twin(sensor)
        if owner != writer:
            return False
        series = table.find(original, metric, is_text=key != key_of(sensor, metric))
        return series is not None and self.is_holder(writer, series.series_ref)

    def assignments(
        self, table: SeriesTable, writer: str, refs: Column, times: Column
    ) -> list[WriterAssignment]:
        """Return what a write changes here, for `take`. Raises ConditionFailed if a series refuses the writer."""
        assignments: list[WriterAssignment] = []
        for ref, first_time in self.doubtful(writer, refs, times):
            if (series := series_by_ref(table, ref)) is None:
                continue
            if self.refusal_reason(table, series, writer, first_time):
                raise ConditionFailed(f"another database writes series {series.name}: nothing was written")
            if self.is_free(series):
                assignments.append(WriterAssignment(ref))
                continue
            if self._is_same_source(table, series, writer):
                # The name stays, or else the next site could take the series from the unnamed one.
                if writer != UNNAMED_SITE:
                    assignments.append(WriterAssignment(ref))
                continue
            record = self._handed_to(series, writer)
            if record.handovers and not record.handovers[-1].HasField("first_unix_nano"):
                record.handovers[-1].first_unix_nano = first_time
                assignments.append(WriterAssignment(ref, record))
        return assignments

    # Changes

    def take(self, table: SeriesTable, writer: str, assignments: list[WriterAssignment]) -> None:
        """Make a writer the holder of series."""
        self._hold([assignment.ref for assignment in assignments], mark_of(writer))
        for ref, record in assignments:
            if record is not None:
                self._put(ref, record)
            elif (series := series_by_ref(table, ref)) and split_twin(series.sensor)[1] == writer:
                self._note_twin(writer)

    def take_emptied(self, table: SeriesTable, writer: str, sources: Iterable[Names]) -> None:
        """Give a writer the free series of which there are only the roll-ups imported from it."""
        for names in sources:
            if (series := table.find(*names)) and series.is_emptied and self.is_free(series):
                self._hold([series.series_ref], mark_of(writer))

    def take_imported(self, table: SeriesTable, origins: Iterable[AddOrigins.Added]) -> None:
        """Give the series that an import has begun to the writers that it names. Call it before they get origins."""
        for added in origins:
            for is_text in (False, True):
                series = table.find(added.sensor, added.metric, is_text=is_text)
                if added.writer and series is not None and not series.packed_origins and self.is_free(series):
                    self._hold([series.series_ref], mark_of(added.writer))

    def change(self, table: SeriesTable, writer: str, change: ChangeHandovers) -> None:
        """Apply a step of a conflict's resolution. Raises ConditionFailed if another request has overtaken it."""
        found = table.find(change.sensor, change.metric, is_text=change.is_text)
        series = found and series_by_ref(table, found.series_ref)
        if series is None or not writer:
            raise ConditionFailed("the series is gone: nothing was changed")
        if change.step in (ChangeHandovers.END, ChangeHandovers.CANCEL):
            self._end_move(table, series, writer, is_complete=change.step == ChangeHandovers.END)
            return
        reason = self.refusal_reason(table, series, writer, TIME_MIN)
        if change.step == ChangeHandovers.REPEAT and reason is RefusalReason.OVERLAPS:
            record = self._handed_to(series, writer)
            handover, sent = record.handovers[-1], change.repeated
            before = handover.repeated if handover.HasField("repeated") else sent
            handover.repeated.first_unix_nano = min(before.first_unix_nano, sent.first_unix_nano)
            handover.repeated.last_unix_nano = max(before.last_unix_nano, sent.last_unix_nano)
            self.take(table, writer, [WriterAssignment(series.series_ref, record)])
        elif change.step != ChangeHandovers.REPEAT and reason in (
            RefusalReason.OVERLAPS,
            RefusalReason.CROWDED,
        ):
            self._begin_move(series, writer, change.step)
        else:
            raise ConditionFailed(f"the writers of series {series.name} have changed: nothing was changed")

    def load(self, key: bytes, content: bytes) -> None:
        """Load a record of a checkpoint. Raises DecodeError or InvalidArgument."""
        kind, name = key[:1], key[1:]
        if kind == _WRITER:
            if WriterRecord.FromString(content).has_twins:
                self._twin_owners.add(name.decode(errors="replace"))
        elif len(name) != 8 or any(name[:4]):
            raise InvalidArgument("holders", "the record has a wrong number")
        elif kind == _HANDOVERS:
            self._guard(int.from_bytes(name), Handovers.FromString(content))
        elif name[4] or len(content) != _CHUNK_REFS * _MARK.itemsize:
            raise InvalidArgument("holders", "the record has a wrong size or number")
        else:
            self._reserve(int.from_bytes(name) * _CHUNK_REFS)
            self._chunk(int.from_bytes(name))[:] = np.frombuffer(content, _MARK)

    def _begin_move(self, series: Series, writer: str, step: int) -> None:
        record = self.handovers_of(series.series_ref)
        spans = self.share(series, writer)
        if self.is_holder(writer, series.series_ref) and step != ChangeHandovers.LEAVE:
            is_all = step == ChangeHandovers.LEAVE_WITH_ALL
            first = TIME_MIN if is_all else record.handovers[-1].since_unix_nano + 1
            spans = [Span(first, series.last_time)] if first <= TIME_MAX else []
        record.leaver = writer
        for span in spans:
            record.taken.add(first_unix_nano=span.first, last_unix_nano=span.last)
        self._put(series.series_ref, record)
        self._note_twin(writer)

    def _end_move(self, table: SeriesTable, series: Series, writer: str, *, is_complete: bool) -> None:
        self.check_move(series, writer)
        if not is_complete and has_twin(table, *series.names, writer):
            raise ConditionFailed("the twin exists already: nothing was changed")
        ref = series.series_ref
        handovers = list(self.handovers_of(ref).handovers)
        if is_complete and self.is_holder(writer, ref):
            self._hold([ref], handovers.pop().former)
        self._put(ref, Handovers(handovers=handovers))

    def _is_same_source(self, table: SeriesTable, series: Series, writer: str) -> bool:
        """Return whether a writer and the holder of a series count as its only site, with and without a name."""
        holder = self._holder_of(series.series_ref)
        if writer == UNNAMED_SITE:
            is_pair = holder % 2 == 0
        else:
            is_pair = holder == mark_of(UNNAMED_SITE) and may_be_unnamed_site(writer)
        if not is_pair or self.handovers_of(series.series_ref).handovers:
            return False
        return not any(has_twin(table, *series.names, owner) for owner in self._twin_owners if is_site(owner))

    def _handed_to(self, series: Series, writer: str) -> Handovers:
        """Return the handovers of a series, with one more unless this writer holds it."""
        record = self.handovers_of(series.series_ref)
        if not self.is_holder(writer, series.series_ref):
            if len(record.handovers) == HANDOVERS_MAX:
                del record.handovers[: HANDOVERS_MAX - len(open_handovers(record.handovers, series))]
            record.handovers.append(
                Handover(
                    writer=writer,
                    former=self._holder_of(series.series_ref),
                    since_unix_nano=series.last_time,
                    reading_count=series.reading_count,
                )
            )
        return record

    def _put(self, ref: int, record: Handovers) -> None:
        if record.ByteSize():
            self._records.put(_HANDOVERS + ref.to_bytes(8), record_of(record))
        else:
            self._records.delete(_HANDOVERS + ref.to_bytes(8))
        self._guard(ref, record)

    def _guard(self, ref: int, record: Handovers) -> None:
        self._reserve(ref)
        last = record.handovers[-1] if record.handovers else None
        if record.leaver or (last is not None and not last.HasField("first_unix_nano")):
            self._guards[ref] = TIME_MAX
        else:
            self._guards[ref] = TIME_MIN if last is None else last.since_unix_nano

    def _hold(self, refs: list[int], mark: int) -> None:
        self._reserve(max(refs))
        self._holders[refs] = mark
        for chunk in {ref // _CHUNK_REFS for ref in refs}:
            self._records.put(_HOLDERS + chunk.to_bytes(8), FORMAT + self._chunk(chunk).tobytes())

    def _note_twin(self, writer: str) -> None:
        self._twin_owners.add(writer)
        self._records.put(_WRITER + writer.encode(), record_of(WriterRecord(has_twins=True)))

    def _marks_of(self, ref: int) -> list[int]:
        """Return the marks of the present and the former holders of a series."""
        return [self._holder_of(ref), *(handover.former for handover in self.handovers_of(ref).handovers)]

    def _holder_of(self, ref: int) -> int:
        return int(self._holders.item(ref)) if ref < len(self._holders) else _NO_HOLDER

    def _chunk(self, number: int) -> NDArray[np.uint32]:
        return self._holders[number * _CHUNK_REFS : (number + 1) * _CHUNK_REFS]

    def _reserve(self, ref: int) -> None:
        """Let the holders and guards cover the whole chunk of a ref."""
        missing = (ref // _CHUNK_REFS + 1) * _CHUNK_REFS + 1 - len(self._holders)
        if missing > 0:
            missing = max(missing, len(self._holders) // 4)
            self._holders = np.append(self._holders, np.zeros(missing, _MARK))
            self._guards = np.append(self._guards, np.full(missing, TIME_MIN))


def mover_name(ref: int, leaver: str) -> str:
    """Return the writer of the copies from a series to a leaver's twin. It may write only during that move."""
    return f"{_MOVER}{ref}:{leaver}"


def split_mover(writer: str) -> tuple[int, str] | None:
    """Return the ref and the leaver in a name of `mover_name`, or None for any other writer."""
    ref, _, leaver = writer.removeprefix(_MOVER).partition(":")
    return (int(ref), leaver) if writer.startswith(_MOVER) and ref.isdecimal() else None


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
