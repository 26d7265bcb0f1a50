"""Converts local times to UTC, also in the hours when clocks change.

Invariant: an hour that the clock repeats in autumn is resolved by the order of the rows, separately for each source.
The rows may run through the hour twice, or be sorted by local time and have each of its times twice.
Rows that begin in that hour get their pass from the rows after them, in a second reading of the file.
A reading at a time that the clock skips in spring is refused, because the file cannot be in that zone.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct, field
from numpy.typing import NDArray

from appliance.times.calendar_windows import find_zone
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS
from appliance.tools.importer.refusal import Remedy

GRID_NS: Final = 15 * 60 * SECOND_NS
"""Clocks change only at multiples of a quarter of an hour."""

ANY_ZONE: Final = "ZONE"
"""The word that advice shows in place of a zone, because only the user knows the place."""

_STAND_INS: Final = (
    "Europe/Rome", "Europe/London", "Europe/Helsinki", "America/New_York", "Australia/Sydney", "Pacific/Auckland",
    "America/Santiago",
)  # fmt: skip
"""One zone for each widespread rule of summer time. A dry run uses it in place of the user's."""

_EPOCH: Final = datetime(1970, 1, 1)
_OFFSET: Final = re.compile(r"(?:UTC|GMT)?\s*([+-])(\d{1,2})(?::?(\d{2}))?", re.ASCII | re.IGNORECASE)


class Zone(Struct, frozen=True):
    """A zone as the user or the file names it."""

    name: str
    rule: tzinfo

    @property
    def fixed_ns(self) -> int | None:
        """The offset from UTC if it never changes, else None."""
        offset = self.rule.utcoffset(None)
        return None if offset is None else int(offset.total_seconds()) * SECOND_NS


UTC_ZONE: Final = Zone("UTC", UTC)


def parse_zone(text: str) -> Zone:
    """Parse a zone such as `UTC`, `+01:00`, `UTC+1` or `Europe/Rome`. Raise ValueError if there is none."""
    word = text.strip()
    if word.upper() in ("UTC", "GMT", "Z"):
        return UTC_ZONE
    if match := _OFFSET.fullmatch(word):
        offset = timedelta(hours=int(match[2]), minutes=int(match[3] or 0))
        if offset >= timedelta(hours=24):
            raise ValueError(f"{text!r} is no offset: a day has 24 hours")
        return Zone(word, timezone(-offset if match[1] == "-" else offset))
    zone = find_zone(word)
    return Zone(zone.key, zone)


def zone_remedies(wall: NDArray[np.int64]) -> list[Remedy]:
    """Return a --timezone suggestion if the end of summer time in some common zone explains these duplicate local
    times.
    """
    for name in _STAND_INS:
        zone = Zone(ANY_ZONE, find_zone(name))
        if WallClock(zone).repeated(wall).any():
            effect = f"for {ANY_ZONE}, type your place's zone, if its clocks change as in {name}. That one was tried"
            return [Remedy(effect, zone=zone)]
    return []


def offset_text(seconds: int) -> str:
    """Format a UTC offset as `+01:00`."""
    hours, minutes = divmod(abs(seconds) // 60, 60)
    return f"{'-' if seconds < 0 else '+'}{hours:02}:{minutes:02}"


class _LastRow(Struct):
    """The local time in the last row of a source."""

    wall_ns: int
    step_ns: int = 0
    """The difference from the last time that was different."""

    is_repeated: bool = False
    """Whether the clock shows this time twice."""

    is_second: bool = False
    """Whether this row is from the second of these times."""

    descends: bool = False
    """Whether the rows go from the newest to the oldest."""

    has_twins: bool = False
    """Whether the last time outside the repeated hour had several rows. Two such rows then prove nothing."""

    is_paired: bool = False
    """Whether this row is in the other pass only because it has the time of the row before it."""

    filled: frozenset[int] = frozenset()
    """The columns that the rows with this time fill, if the clock shows it twice."""


class FirstPass(NamedTuple):
    """How to read a source whose first row lies in the repeated hour."""

    is_second: bool = False
    descends: bool = False


class _Opening(Struct):
    """The rows with which a source begins in the repeated hour, and the two times after them."""

    first_ns: int
    shift_ns: int
    """The length of the repeated hour."""

    forward_count: int = 0
    backward_count: int = 0
    has_pairs: bool = False
    exit_ns: int = 0
    """The step of the clock to the first row outside the hour."""

    usual_ns: int = 0
    """The length of the step before that one, or else of the step after it."""

    @property
    def is_complete(self) -> bool:
        return bool(self.exit_ns and self.usual_ns)

    def add(self, row: _LastRow, step_ns: int) -> None:
        if self.exit_ns:
            self.usual_ns = self.usual_ns or abs(step_ns)
        elif not row.is_repeated or abs(step_ns) >= HOUR_NS:
            self.exit_ns = step_ns
        else:
            self.forward_count += step_ns > 0
            self.backward_count += step_ns < 0
            self.has_pairs |= row.is_paired
            self.usual_ns = abs(step_ns) or self.usual_ns

    @property
    def descends(self) -> bool:
        return (self.exit_ns or self.forward_count - self.backward_count) < 0

    def first_pass(self) -> FirstPass | None:
        """Return the pass of the first row, or None if the rows leave it open."""
        descends = self.descends
        turn_count = self.forward_count if descends else self.backward_count
        if turn_count or self.has_pairs:
            return FirstPass(descends, descends)
        # A clock may well set the steps of half a day or more, and then they show nothing.
        if self.is_complete and self.usual_ns < DAY_NS // 2:
            for skipped_ns, is_second in (0, not descends), (self.shift_ns, descends):
                if abs(abs(self.exit_ns) + skipped_ns - self.usual_ns) <= self.shift_ns // 4:
                    return FirstPass(is_second, descends)
        return None


class WallClock(Struct):
    """Converts local times to nanoseconds since the epoch, one block after another."""

    zone: Zone
    known_passes: Mapping[int, FirstPass] = field(default_factory=dict)
    """The `first_passes` of an earlier reading of the same rows."""

    has_paired: bool = False
    """Whether rows were sorted by local time, so that the order of two with one time was assumed."""

    _offsets: dict[int, tuple[int, int]] = field(default_factory=dict)
    _last: dict[int, _LastRow] = field(default_factory=dict)
    _openings: dict[int, _Opening] = field(default_factory=dict)

    def first_passes(self) -> dict[int, FirstPass]:
        """Return the sources whose first rows need another reading, because they are no rising first pass."""
        found = {
            source: opening.first_pass() or FirstPass(descends=opening.descends)
            for source, opening in self._openings.items()
        }
        return {source: first for source, first in found.items() if first != FirstPass()}

    def open_time_ns(self) -> int | None:
        """Return a local time at which a source begins in the repeated hour, if its rows do not show the pass."""
        return next((each.first_ns for each in self._openings.values() if each.first_pass() is None), None)

    def skipped(self, wall: NDArray[np.int64]) -> NDArray[np.bool_]:
        """Return a mask of the local times that do not exist, because summer time starts."""
        first, second = self._offsets_of(wall)
        return first < second

    def repeated(self, wall: NDArray[np.int64]) -> NDArray[np.bool_]:
        """Return a mask of the local times that occur twice, because summer time ends."""
        first, second = self._offsets_of(wall)
        return first > second

    def has_offset(self, wall: NDArray[np.int64], offset_ns: int | NDArray[np.int64]) -> NDArray[np.bool_]:
        """Return a mask of the local times at which the clock may have this offset from UTC."""
        first, second = self._offsets_of(wall)
        fits: NDArray[np.bool_] = (first == offset_ns) | (second == offset_ns)
        return fits

    def first_utc(self, wall: NDArray[np.int64]) -> NDArray[np.int64]:
        """Convert local times to Unix nanoseconds. A time that occurs twice gets its first occurrence."""
        return wall - self._offsets_of(wall)[0]

    def offset_before(self, wall_ns: int) -> str:
        """Return the offset that the zone had before it skipped or repeated this local time, such as `+01:00`."""
        return offset_text(self._offsets_at(wall_ns // GRID_NS)[0] // SECOND_NS)

    def to_utc(
        self, wall: NDArray[np.int64], sources: NDArray[np.intp], filled_in: Callable[[int], frozenset[int]]
    ) -> NDArray[np.int64]:
        """Convert local times to Unix nanoseconds, resolving the repeated autumn hour by row order, across calls.

        Rows with the same number in `sources` are in ascending or descending order of time. `filled_in` returns the
        non-empty columns of a row.
        """
        first, second = self._offsets_of(wall)
        is_repeated = first > second
        awaited = [source for source, opening in self._openings.items() if not opening.is_complete]
        if not is_repeated.any() and not (awaited and np.isin(sources, awaited).any()):
            if self.zone.fixed_ns is None and len(wall):
                self._keep_last(wall, sources)
            return wall - first
        unsorted = _unsorted_days(sources[is_repeated].tolist(), wall[is_repeated].tolist())
        filled = (filled_in(row) if is_repeated[row] else frozenset() for row in range(len(wall)))
        rows = zip(sources.tolist(), wall.tolist(), is_repeated.tolist(), filled, strict=True)
        is_second = np.fromiter((self._is_second_pass(*row, unsorted) for row in rows), np.bool_, len(wall))
        return wall - np.where(is_second, second, first)

    def _offsets_of(self, wall: NDArray[np.int64]) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
        """Return the offset from UTC at the first and at the second time that the clock shows each local time.

        The first offset is larger for times that the clock repeats in autumn, and smaller for those that it skips in
        spring. For all others both are equal.
        """
        if (fixed := self.zone.fixed_ns) is not None:
            offsets = np.full(len(wall), fixed, np.int64)
            return offsets, offsets
        quarters, indexes = np.unique(wall // GRID_NS, return_inverse=True)
        pairs = np.array([self._offsets_at(int(quarter)) for quarter in quarters], np.int64).reshape(-1, 2)[
            indexes
        ]
        return pairs[:, 0], pairs[:, 1]

    def _offsets_at(self, quarter: int) -> tuple[int, int]:
        if quarter not in self._offsets:
            timestamp = _EPOCH + timedelta(seconds=quarter * (GRID_NS // SECOND_NS))
            both = [self.zone.rule.utcoffset(timestamp.replace(fold=fold)) or timedelta(0) for fold in (0, 1)]
            first, second = (int(offset.total_seconds()) * SECOND_NS for offset in both)
            self._offsets[quarter] = first, second
        return self._offsets[quarter]

    def _keep_last(self, wall: NDArray[np.int64], sources: NDArray[np.intp]) -> None:
        """Remember the last local time of each source, because a repeated hour may begin with the next block."""
        found, indexes = np.unique(sources[::-1], return_index=True)
        for source, index in zip(found.tolist(), indexes.tolist(), strict=True):
            self._last[source] = _LastRow(int(wall[len(wall) - 1 - index]))

    def _is_second_pass(
        self,
        source: int,
        wall_ns: int,
        is_repeated: bool,
        filled: frozenset[int],
        unsorted: set[tuple[int, int]],
    ) -> bool:
        """Return whether a row is in the second pass of a repeated hour, and remember it for the source's next one."""
        last = self._last.get(source)
        if last is None:
            row = _LastRow(wall_ns, is_repeated=is_repeated, filled=filled)
            if is_repeated:
                row.is_second, row.descends = self.known_passes.get(source, FirstPass())
                first, second = self._offsets_at(wall_ns // GRID_NS)
                self._openings[source] = _Opening(wall_ns, first - second)
        else:
            row = _following(last, wall_ns, filled, is_repeated=is_repeated)
            if is_repeated:
                self._choose_pass(row, last, filled, is_sorted=(source, wall_ns // DAY_NS) not in unsorted)
            if opening := self._openings.get(source):
                opening.add(row, wall_ns - last.wall_ns)
        self._last[source] = row
        return row.is_second

    def _choose_pass(self, row: _LastRow, last: _LastRow, filled: frozenset[int], *, is_sorted: bool) -> None:
        """Set the pass of a row in the repeated hour, by the row before it."""
        step_ns = row.wall_ns - last.wall_ns
        enters_hour = not last.is_repeated or abs(step_ns) >= HOUR_NS
        if enters_hour:
            # If the previous row is later, the rows go from the newest to the oldest.
            row.descends = row.is_second = step_ns < 0
        elif step_ns == 0:
            self._choose_pass_at_same_time(row, last, filled, is_sorted=is_sorted)
        elif (step_ns < 0) == last.descends:
            row.is_second = _continued_pass(last)
        else:
            # The clock changed where the times go against their usual direction.
            row.is_second = _later_pass(last)

    def _choose_pass_at_same_time(
        self, row: _LastRow, last: _LastRow, filled: frozenset[int], *, is_sorted: bool
    ) -> None:
        """Tell a further row of one moment from the same local time an hour apart."""
        # A sparse file has several rows for one moment. Each fills a column that the others leave empty.
        is_sparse = bool(filled - last.filled and last.filled - filled)
        is_hourly = abs(last.step_ns) >= HOUR_NS
        begins_pair = is_sorted and not last.has_twins and last.is_second != _later_pass(last)
        if is_sparse and (last.has_twins or not is_hourly):
            row.is_second = _continued_pass(last)
        elif is_hourly and is_sorted:
            # With hourly readings, a repeated time means that the clock went back.
            row.is_second, row.is_paired = _later_pass(last), True
            self.has_paired |= is_sparse
        elif begins_pair or last.is_paired:
            row.is_second, row.is_paired = _later_pass(last), True
            self.has_paired = True
        else:
            row.is_second = last.is_second


def _following(last: _LastRow, wall_ns: int, filled: frozenset[int], *, is_repeated: bool) -> _LastRow:
    """Return the row after `last` with what it inherits, in the first pass."""
    is_same_time = wall_ns == last.wall_ns
    return _LastRow(
        wall_ns,
        step_ns=last.step_ns if is_same_time else wall_ns - last.wall_ns,
        is_repeated=is_repeated,
        descends=last.descends,
        has_twins=last.has_twins if is_repeated else is_same_time,
        filled=last.filled | filled if is_same_time else filled,
    )


def _later_pass(last: _LastRow) -> bool:
    """Return `is_second` for the pass that comes later in the file."""
    return not last.descends


def _continued_pass(last: _LastRow) -> bool:
    """Return `is_second` for a row that continues `last`. After a pair, the file returns to its earlier pass."""
    return not _later_pass(last) if last.is_paired else last.is_second


def _unsorted_days(sources: list[int], wall: list[int]) -> set[tuple[int, int]]:
    """Return each (source, day) whose rows in the repeated hour are not in pairs, sorted by local time."""
    times: defaultdict[tuple[int, int], list[int]] = defaultdict(list)
    for source, wall_ns in zip(sources, wall, strict=True):
        times[source, wall_ns // DAY_NS].append(wall_ns)
    # Most times must come twice. The ends of a block may split two pairs.
    return {
        key
        for key, found in times.items()
        if found not in (sorted(found), sorted(found, reverse=True))
        or 2 * len(set(found)) - len(found) > max(2, len(found) // 3)
    }
