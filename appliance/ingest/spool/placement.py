"""Gives spooled readings their place in their series, where the clock of their node would give a wrong one.

Invariant: a reading keeps its time, unless that would put it after a successor's latest reading, or before a reading
that its node knew. The readings of a series keep the order of the spool. Loop thread only.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from appliance.ingest.readings import Row, Series
from appliance.ingest.spool.records import row_of
from appliance.node.retention.clocks import AGREEMENT_NS
from appliance.state import StateMachine
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from raftberry.internal.v1.spool_pb2 import SpoolRecord

LEAD_NS: Final = 10 * MILLISECOND_NS
"""The distance before a successor's reading at which moved ones begin. It has a nanosecond for each of a full spool."""

ARRIVAL_OFFSETS_NS: Final = range(-10 * SECOND_NS, AGREEMENT_NS + 1)
"""The distance of a time of arrival from its node's clock. Other times are the device's own, and stay."""

MOVABLE_OFFSETS_NS: Final = range(-300 * SECOND_NS, AGREEMENT_NS + 1)
"""The same for a reading that may have waited in the committer before its record began."""

SeriesAndKind = tuple[Series, bool]
"""A series, and whether it holds text."""


@dataclass(slots=True)
class _Merged:
    """The readings that the spool has given to one series."""

    count: int = 0
    latest_ns: int = 0


def series_of(row: Row) -> SeriesAndKind:
    return row[0], isinstance(row[2], bytes)


def latest_stored_ns(state: StateMachine, series: SeriesAndKind) -> int:
    """Return the time of a series' latest reading, or 0."""
    found = state.find_series(*series[0], is_text=series[1])
    return found.last_time if found is not None and found.reading_count else 0


class ReadingPlacement:
    """Places the records of one spool, from its first on."""

    def __init__(self) -> None:
        self._merged: dict[SeriesAndKind, _Merged] = {}
        self._placed: dict[SeriesAndKind, _Merged] = {}
        self._taken_ns = 0
        """The part of LEAD_NS that earlier merges have used. They may have met the same successor's reading."""

        self.moved_count = 0
        """The number of readings that the last `place` has put before a successor's."""

    def place(self, records: list[SpoolRecord], state: StateMachine, now_ns: int) -> list[Row]:
        """Return the readings of the next records. state: has all that the cluster has stored."""
        spooled = [
            (record, row, reading.latest_unix_nano)
            for record in records
            for reading in record.readings
            if (row := row_of(reading)) is not None
        ]
        # The node's own committer may have stored some of them.
        own_times = {(series_of(row), row[1]) for _, row, _ in spooled}
        self._placed = {}
        self.moved_count = 0
        rows: list[Row] = []
        for record, row, known_ns in spooled:
            series, time_ns = series_of(row), row[1]
            merged = self._merged.get(series) or _Merged()
            own = self._placed.setdefault(series, replace(merged))
            latest_ns = latest_stored_ns(state, series)
            is_unknown = latest_ns > max(known_ns, 0) and latest_ns != merged.latest_ns
            is_successors = is_unknown and (series, latest_ns) not in own_times
            if (
                record.source == SpoolRecord.STAND_IN
                and time_ns - record.time_unix_nano in ARRIVAL_OFFSETS_NS
            ):
                # A board without a battery starts with a clock that is behind.
                before = [each for each in (known_ns, own.latest_ns) if each <= now_ns + AGREEMENT_NS]
                time_ns = max([time_ns, *(each + 1 for each in before)])
            if is_successors and time_ns > latest_ns and _may_be_older(record, time_ns, latest_ns, now_ns):
                time_ns = latest_ns - LEAD_NS + self._taken_ns + own.count
                self.moved_count += 1
            else:
                own.latest_ns = max(own.latest_ns, time_ns)
            own.count += 1
            rows.append((row[0], time_ns, row[2]))
        return rows

    def note_merged(self) -> None:
        """Note that the cluster has the records that were placed last."""
        self._merged |= self._placed

    def note_empty(self) -> None:
        """Note that the cluster has all records. The next one begins a new merge."""
        used_ns = max((each.count for each in self._merged.values()), default=0)
        self._taken_ns = (self._taken_ns + used_ns) % (LEAD_NS // 2)
        self._merged = {}


def _may_be_older(record: SpoolRecord, time_ns: int, latest_ns: int, now_ns: int) -> bool:
    """Return whether a reading may be older than one that its node did not know, although its time is later."""
    if time_ns - record.time_unix_nano not in MOVABLE_OFFSETS_NS:
        return False
    if record.source == SpoolRecord.STAND_IN:
        # The other reading may be from weeks in which this node was off. The times are the only evidence.
        return time_ns - latest_ns <= AGREEMENT_NS or time_ns > now_ns
    return record.source == SpoolRecord.NAMED
