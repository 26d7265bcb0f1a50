"""The spans in which an answer is incomplete or uncertain, each with its reason.

A caveat's *doubt* is the most by which it may make the total wrong. Those with little doubt are *details*, and the
others are warnings.

Invariant: memory is bounded. Beyond `count_max` caveats of one reason, the last one grows to cover the others.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from copy import copy
from enum import IntEnum
from typing import Final, NamedTuple

import numpy as np

from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MAX
from appliance.tsdb.encoding.columns import Times, Values

DETAIL_SHARE: Final = 0.02
"""The details of one reason together are at most this part of the total. A whole day of a month is more."""


class Reason(IntEnum):
    """The numbers of raftberry.v1.Caveat.Reason."""

    DROPPED = 1
    ESTIMATED = 2
    SILENCE = 3
    HELD = 4
    RESTART = 5
    SKIPPED = 6
    FALL = 7
    JUMP = 8
    SPREAD = 9


_TEXTS: Final = {
    Reason.DROPPED: "Readings were dropped, and are missing from this result.",
    Reason.ESTIMATED: "The readings are gone, so this is an estimate from their roll-ups.",
    Reason.SILENCE: "It leaves out {hours} in which the sensor was silent.",
    Reason.HELD: "It counts the last value through {hours} in which the sensor was silent.",
    Reason.RESTART: "The meter fell{times}, which was taken for a restart.",
    Reason.SKIPPED: "Readings that do not fit the meter were skipped{times}.",
    Reason.FALL: "The meter fell{times}, which counts as no use.",
    Reason.JUMP: "The meter rose{times} by far more than it usually counts, which was taken for use.",
    Reason.SPREAD: "The meter was silent for {hours}, over which its rise is spread evenly.",
}


class Doubts(NamedTuple):
    """For each of some spans, the amount that may be wrong, and the amount that is right but has no exact time."""

    amounts: Values | float
    undated: Values | float = 0.0


UNBOUNDED: Final = Doubts(math.inf)
MOVED_EDGE: Final = Doubts(0.0)
"""The doubts about an ESTIMATED window that an edge of the query cuts (rolled/cuts.py). It is always a detail."""


class Caveat(NamedTuple):
    """One span [start, end), or `span_count` spans within it that last `duration_ns` together."""

    reason: Reason
    start: int
    end: int
    span_count: int
    duration_ns: int
    doubt: float = math.inf
    is_detail: bool = False
    is_rolled: bool = False

    @property
    def hours(self) -> float:
        return self.duration_ns / HOUR_NS

    @property
    def is_moved_edge(self) -> bool:
        return self.reason is Reason.ESTIMATED and not self.doubt

    @property
    def text(self) -> str:
        """The sentence that explains the caveat to the user."""
        if self.is_moved_edge:
            return "Only roll-ups are left, so this is an estimate where an edge cuts one of their windows."
        if self.is_rolled and self.reason is Reason.RESTART:
            return "The meter restarted, fell or jumped. Its roll-ups do not tell which."
        number, unit = (
            (self.hours, "hour") if self.hours >= 0.1 else (math.ceil(self.duration_ns / SECOND_NS), "second")
        )
        length = f"{number:,.1f}".removesuffix(".0")
        return _TEXTS[self.reason].format(
            hours=f"1 {unit}" if length == "1" else f"{length} {unit}s",
            times=f" {self.span_count:,} times" if self.span_count > 1 else "",
        )

    def with_other(self, other: Caveat) -> Caveat:
        """Return one caveat that covers both, with the sums of their span counts, durations and doubts."""
        return Caveat(
            self.reason,
            min(self.start, other.start),
            max(self.end, other.end),
            self.span_count + other.span_count,
            self.duration_ns + other.duration_ns,
            self.doubt + other.doubt,
        )


class Caveats:
    """Collects the caveats of one series within first <= time <= last, at most `count_max` for each reason."""

    def __init__(self, first: int, last: int, count_max: int) -> None:
        self._first = first
        self._end = min(last + 1, TIME_MAX)
        self._count_max = count_max
        self._by_reason: dict[Reason, list[Caveat]] = {}
        self._only: Reason | None = None

    def only(self, reason: Reason) -> Caveats:
        """Return a collector that adds to this one, and ignores spans with other reasons."""
        narrowed = copy(self)
        narrowed._only = reason
        return narrowed

    def __iter__(self) -> Iterator[Caveat]:
        return (one for reason in sorted(self._by_reason) for one in self._by_reason[reason])

    def add_span(self, reason: Reason, start: int, end: int) -> None:
        self.add(reason, np.array([start]), np.array([min(end, TIME_MAX)]))

    def add_within(
        self, reason: Reason, starts: Times, ends: Times, first: int, last: int, doubts: Doubts = UNBOUNDED
    ) -> None:
        """Record the ascending spans [start, end) as caveats, clipped to first <= time <= last."""
        if len(starts):
            self.add(reason, np.maximum(starts, first), np.minimum(ends - 1, last) + 1, doubts)

    def add(self, reason: Reason, starts: Times, ends: Times, doubts: Doubts = UNBOUNDED) -> None:
        """Record the ascending spans [start, end), clipped to the collector's range. Spans that touch count as one."""
        starts, ends = np.maximum(starts, self._first), np.minimum(ends, self._end)
        if self._only not in (None, reason) or not (is_within := starts < ends).any():
            return
        starts, ends = starts[is_within], ends[is_within]
        is_apart = starts[1:] > ends[:-1]
        starts, ends = starts[np.append(True, is_apart)], ends[np.append(is_apart, True)]
        runs = np.append(0, is_apart.cumsum())
        amounts, undated = (
            np.bincount(runs, np.abs(each * np.ones(len(is_within)))[is_within]) for each in doubts
        )
        # The difference of two times fits 64 bits without a sign.
        durations = (ends - starts).view(np.uint64)
        # The time of an amount matters only at an end of the range, or if whole days are in doubt.
        is_inside = (starts > self._first) & (ends < self._end) & (durations < DAY_NS)
        amounts = np.where(is_inside, amounts, np.maximum(amounts, undated))
        # Spans get a caveat each while there is room. The remaining ones are summed up in one.
        single_count = min(self._count_max - len(self._by_reason.get(reason, ())), len(starts))
        for at in range(single_count):
            self.put(Caveat(reason, starts.item(at), ends.item(at), 1, durations.item(at), amounts.item(at)))
        if rest_count := len(starts) - single_count:
            duration_ns, doubt = int(durations[single_count:].sum()), sum(amounts[single_count:].tolist())
            self.put(Caveat(reason, starts.item(single_count), ends.item(-1), rest_count, duration_ns, doubt))

    def finish(self, total: float, rolled_until: int) -> None:
        """Mark the least doubtful caveats of each reason as details, up to DETAIL_SHARE of the range's total.

        rolled_until: the time before which caveats come from the flags of roll-ups.
        """
        for known in self._by_reason.values():
            allowed = DETAIL_SHARE * abs(total)
            for at, caveat in sorted(enumerate(known), key=lambda pair: pair[1].doubt):
                allowed -= caveat.doubt
                known[at] = caveat._replace(is_detail=allowed >= 0, is_rolled=caveat.start < rolled_until)

    def put(self, caveat: Caveat) -> None:
        """Append a caveat. Merge it into the previous one of its reason if they touch, or if the list is full."""
        known = self._by_reason.setdefault(caveat.reason, [])
        if known and known[-1].end == caveat.start:
            known[-1] = known[-1].with_other(caveat._replace(span_count=caveat.span_count - 1))
        elif len(known) < self._count_max:
            known.append(caveat)
        elif known:
            known[-1] = known[-1].with_other(caveat)
