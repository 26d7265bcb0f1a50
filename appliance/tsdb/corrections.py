"""Corrections, and the intervals of time into which they cut a series.

Invariant: stored readings never change. Corrections apply in the order strike, range, convert (the oldest first),
continue, new-meter. So a strike, a range or a convert concerns only the readings that its own series stores. All values
here are immutable, so any thread may hold them.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from itertools import pairwise
from operator import attrgetter
from typing import Any, Final, NamedTuple, TypeVar

import numpy as np
from msgspec import Struct
from msgspec.structs import asdict
from numpy.typing import NDArray

from appliance import limits
from appliance.errors import ConditionFailed, InvalidArgument, limit_reached
from appliance.names.globs import check_name
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.chunks import Span
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, key_of, text_key
from appliance.util.cached_property import cached_property

Numbers = TypeVar("Numbers", float, NDArray[np.float64])


class CorrectionKind(IntEnum):
    """The numbers of raftberry.v1.Correction.Kind. Durable."""

    STRIKE = 1
    RANGE = 2
    CONVERT = 3
    NEW_METER = 4
    CONTINUE = 5

    @property
    def word(self) -> str:
        """The kind as the command line spells it, such as `new-meter`."""
        return self.name.lower().replace("_", "-")


_SPAN: Final = ("start_time_unix_nano", "end_time_unix_nano")
_PRIVATE: Final = ("change_id", "change_step", "request_id")
_FIELDS: Final = {
    CorrectionKind.STRIKE: (_SPAN, ()),
    CorrectionKind.RANGE: ((), (*_SPAN, "min", "max")),
    CorrectionKind.CONVERT: (("factor", "offset"), _SPAN),
    CorrectionKind.NEW_METER: (("at_time_unix_nano",), ()),
    CorrectionKind.CONTINUE: (("at_time_unix_nano", "old_sensor", "old_metric"), ("new_meter",)),
}
"""The fields that each kind needs, and those that it may have."""


class Correction(Struct, frozen=True):
    """One correction, with the fields of raftberry.v1.Correction. A field that is not set is None.

    change_id, change_step: the step of the device change that added it. request_id: the request that added it. These
    three are stored, but not public.
    """

    sensor: str
    metric: str
    kind: CorrectionKind
    id: int = 0
    start_time_unix_nano: int | None = None
    end_time_unix_nano: int | None = None
    min: float | None = None
    max: float | None = None
    factor: float | None = None
    offset: float | None = None
    at_time_unix_nano: int | None = None
    old_sensor: str | None = None
    old_metric: str | None = None
    new_meter: bool | None = None
    change_id: int = 0
    change_step: int = 0
    request_id: int = 0

    @classmethod
    def of(cls, message: Any) -> Correction:
        """Convert a public or stored protobuf message.

        Raises InvalidArgument for an unknown kind; `check` does the rest.
        """
        if message.kind not in _FIELDS:
            raise InvalidArgument("kind", f"is none of {', '.join(kind.word for kind in CorrectionKind)}")
        given = {field.name: value for field, value in message.ListFields()}
        return cls(**{"sensor": "", "metric": "", **given, "kind": CorrectionKind(message.kind)})

    def message_fields(self) -> dict[str, Any]:
        """Return the fields as keyword arguments for raftberry.v1.Correction, without the private ones."""
        return {name: value for name, value in asdict(self).items() if name not in _PRIVATE}

    @property
    def names(self) -> Names:
        return self.sensor, self.metric

    @property
    def old_names(self) -> Names:
        return self.old_sensor or "", self.old_metric or ""

    @property
    def span(self) -> Span:
        """The times of the series' own readings that the correction affects. For a `continue`, all before its time."""
        start, end, at = self.start_time_unix_nano, self.end_time_unix_nano, self.at_time_unix_nano
        if at is not None:
            return Span(TIME_MIN, at - 1) if self.kind is CorrectionKind.CONTINUE else Span(at, at)
        return Span(TIME_MIN if start is None else start, TIME_MAX if end is None else end - 1)

    def is_sent_again(self, *, is_deleted: bool) -> bool:
        """Return whether a forwarding sends its span again when it is added or deleted."""
        return self.kind is CorrectionKind.CONVERT or (is_deleted and self.kind is CorrectionKind.RANGE)

    def check(self) -> None:
        """Raise InvalidArgument unless the correction has exactly the fields that its kind takes, with valid values."""
        needed, optional = _FIELDS[self.kind]
        for name, value in self.message_fields().items():
            if value is None and name in needed:
                raise InvalidArgument(name, f"a {self.kind.word} needs it")
            if value is not None and name not in ("sensor", "metric", "kind", "id", *needed, *optional):
                raise InvalidArgument(name, f"a {self.kind.word} has none")
            if isinstance(value, str):
                check_name(name, value)
            if isinstance(value, float) and not math.isfinite(value):
                raise InvalidArgument(name, f"{value} is not a finite number")
        if self.span.first > self.span.last:
            raise InvalidArgument("end_time_unix_nano", "the end must lie after the start")
        if self.kind is CorrectionKind.RANGE and self.min is None and self.max is None:
            raise InvalidArgument("min", "a range needs min, max or both")
        if self.min is not None and self.max is not None and self.min > self.max:
            raise InvalidArgument("max", f"{self.max:.15g} is below min, {self.min:.15g}")
        if self.factor == 0:
            raise InvalidArgument("factor", "0 would make all values the same; a strike hides them")


class Interval(NamedTuple):
    """A span in which all readings come from one stored series, and are corrected alike. Both ends are included.

    low, high: the limits of stored numbers. conversions: pairs of factor and offset, in their order.
    """

    first: int
    last: int
    source: Names
    low: float = -math.inf
    high: float = math.inf
    conversions: tuple[tuple[float, float], ...] = ()

    @property
    def has_limits(self) -> bool:
        return self.low > -math.inf or self.high < math.inf

    def hides(self, values: Any) -> Any:
        """Return whether a stored number is outside the limits, or a mask of that for an array. NaN is not outside."""
        return (values < self.low) | (values > self.high)

    def converted(self, values: Numbers) -> Numbers:
        """Apply the unit conversions to a stored number or an array. Every machine gets the same bits."""
        with np.errstate(all="ignore"):
            for factor, offset in self.conversions:
                # 5100 / 1000 is 5.1, and 5100 * 0.001 is 5.1000000000000005.
                divisor = round(1 / factor, 0)
                is_quotient = divisor != 0 and 1 / divisor == factor
                values = (values / divisor if is_quotient else values * factor) + offset
        return values


def interval_at(intervals: tuple[Interval, ...], time: int) -> Interval | None:
    """Return the interval that contains a time, or None if readings at that time are hidden."""
    index = bisect_right(intervals, time, key=attrgetter("first")) - 1
    return intervals[index] if index >= 0 and time <= intervals[index].last else None


def intervals_within(intervals: tuple[Interval, ...], first: int, last: int) -> Iterator[Interval]:
    """Yield the intervals that overlap first <= time <= last, clipped to it."""
    for index in range(bisect_right(intervals, first - 1, key=attrgetter("last")), len(intervals)):
        interval = intervals[index]
        if max(interval.first, first) > last:
            return
        yield interval._replace(first=max(interval.first, first), last=min(interval.last, last))


class SeriesCorrections:
    """The corrections of one name, the oldest first. They concern its numbers and its text."""

    def __init__(self, names: Names, corrections: tuple[Correction, ...]) -> None:
        self.names = names
        self.corrections = corrections
        self.continuation = next(
            (correction for correction in corrections if correction.kind is CorrectionKind.CONTINUE), None
        )
        self.converts = any(correction.kind is CorrectionKind.CONVERT for correction in corrections)
        self.new_meters = sorted(
            correction.at_time_unix_nano or 0
            for correction in corrections
            if correction.kind is CorrectionKind.NEW_METER or correction.new_meter
        )

    @cached_property
    def intervals(self) -> tuple[Interval, ...]:
        """The intervals of the series' own readings, in order of time. Struck spans lie between them."""
        spans = [
            (correction.span, correction)
            for correction in self.corrections
            if correction.kind is not CorrectionKind.NEW_METER
        ]
        edges = {TIME_MIN, TIME_MAX + 1, *(edge for span, _ in spans for edge in (span.first, span.last + 1))}
        found = []
        for first, end in pairwise(sorted(edges)):
            # No span begins or ends between two edges, so the same corrections apply throughout.
            met = [correction for span, correction in spans if span.first <= first <= span.last]
            if not any(
                correction.kind in (CorrectionKind.STRIKE, CorrectionKind.CONTINUE) for correction in met
            ):
                low = max(
                    (correction.min for correction in met if correction.min is not None), default=-math.inf
                )
                high = min(
                    (correction.max for correction in met if correction.max is not None), default=math.inf
                )
                conversions = tuple(
                    (correction.factor, correction.offset or 0.0) for correction in met if correction.factor
                )
                found.append(Interval(first, end - 1, self.names, low, high, conversions))
        return tuple(found)

    @cached_property
    def alone(self) -> Corrections:
        """The series' corrections without its `continue`."""
        return Corrections.of(
            correction for correction in self.corrections if correction is not self.continuation
        )

    def shown(self, time: int, value: float | int, *, is_text: bool = False) -> float | int | None:
        """Return a stored reading's value after the corrections, or None if they hide it."""
        interval = interval_at(self.intervals, time)
        if interval is None or (not is_text and interval.hides(float(value))):
            return None
        return interval.converted(float(value)) if self.converts and not is_text else value


class Link(NamedTuple):
    """One series of a chain of `continue` corrections, and the span [start, end) that it supplies, perhaps empty."""

    series: SeriesCorrections
    start: int
    end: int


class Corrections:
    """The corrections of all series. A change makes a new object."""

    def __init__(self, by_names: Mapping[Names, SeriesCorrections]) -> None:
        self.by_names = by_names

    @classmethod
    def of(cls, corrections: Iterable[Correction]) -> Corrections:
        """Group corrections by series. They must be valid, and come the oldest first."""
        found: defaultdict[Names, list[Correction]] = defaultdict(list)
        for correction in corrections:
            found[correction.names].append(correction)
        return cls({names: SeriesCorrections(names, tuple(of_series)) for names, of_series in found.items()})

    def __bool__(self) -> bool:
        return bool(self.by_names)

    @cached_property
    def sensors(self) -> frozenset[str]:
        return frozenset(sensor for sensor, _ in self.by_names)

    @cached_property
    def keys(self) -> Mapping[SeriesKey, int]:
        """The keys of the corrected series of numbers and of text, each with the index of its name in `by_names`."""
        keys = {key_of(*names): index for index, names in enumerate(self.by_names)}
        return keys | {text_key(key): index for key, index in keys.items()}

    @cached_property
    def of_values(self) -> Corrections:
        """The converts and ranges, which watches and forwardings apply."""
        return Corrections.of(
            correction
            for own in self.by_names.values()
            for correction in own.corrections
            if correction.kind in (CorrectionKind.CONVERT, CorrectionKind.RANGE)
        )

    def of_series(self, names: Names) -> SeriesCorrections:
        return self.by_names.get(names) or SeriesCorrections(names, ())

    def chain(self, names: Names) -> list[SeriesCorrections]:
        """Return the corrections of a series and of those that it continues, from the newest series to the oldest."""
        chain = [self.of_series(names)]
        while continuation := chain[-1].continuation:
            chain.append(self.of_series(continuation.old_names))
        return chain

    def intervals(self, names: Names) -> tuple[Interval, ...]:
        """Split a series' history, with the older series that it continues, into spans in the order of time.

        Each span names the stored series to read, and the limits and conversions that apply to it.
        """
        return tuple(
            interval
            for link in reversed(list(self.links(names)))
            for interval in intervals_within(link.series.intervals, TIME_MIN, link.end - 1)
        )

    def new_meters(self, names: Names) -> tuple[int, ...]:
        """Return the times at which the meter of a series, or of one that it continues, was replaced, ascending."""
        found: set[int] = set()
        for link in self.links(names):
            found.update(time for time in link.series.new_meters if time < link.end)
        return tuple(sorted(found))

    def links(self, names: Names, start: int = TIME_MIN, end: int = TIME_MAX + 1) -> Iterator[Link]:
        """Yield a series and those that it continues, newest first, each with its part of [start, end)."""
        for series in self.chain(names):
            begin = min(max(series.continuation.span.last + 1, start), end) if series.continuation else start
            yield Link(series, begin, end)
            end = begin

    def with_added(self, correction: Correction) -> Corrections:
        """Validate a correction, and return a copy with it added.

        Raises InvalidArgument, ConditionFailed, Overloaded.
        """
        correction.check()
        names = correction.names
        own = self.of_series(names)
        if len(own.corrections) >= limits.CORRECTIONS_PER_SERIES_MAX:
            raise limit_reached(
                f"series {'/'.join(names)} has {limits.CORRECTIONS_PER_SERIES_MAX} corrections, the limit: nothing "
                "was changed; delete some, one range often replaces many strikes"
            )
        if correction.kind is CorrectionKind.CONTINUE:
            self._check_chain(own, correction.old_names)
        return Corrections({**self.by_names, names: SeriesCorrections(names, (*own.corrections, correction))})

    def without(self, deleted: Iterable[Correction]) -> Corrections:
        """Return a copy without the `deleted` corrections, which must exist."""
        by_names = dict(self.by_names)
        for gone in deleted:
            if left := tuple(
                correction for correction in by_names.pop(gone.names).corrections if correction.id != gone.id
            ):
                by_names[gone.names] = SeriesCorrections(gone.names, left)
        return Corrections(by_names)

    def _check_chain(self, own: SeriesCorrections, old_names: Names) -> None:
        name = "/".join(own.names)
        if own.continuation:
            raise ConditionFailed(
                f"series {name} continues {'/'.join(own.continuation.old_names)} already: nothing was changed; "
                f"delete correction {own.continuation.id}, or let that series continue the older one"
            )
        earlier = [link.names for link in self.chain(old_names)]
        if own.names in earlier:
            raise ConditionFailed(f"series {name} would continue itself, in a circle: nothing was changed")
        olds = {
            names: of_series.continuation.old_names
            for names, of_series in self.by_names.items()
            if of_series.continuation
        }
        # The new chain is the older series' chain, this series, and the longest line of those that continue it.
        length = len(earlier)
        later = {own.names}
        while later:
            length += 1
            later = {names for names, old in olds.items() if old in later}
        if length > limits.CONTINUED_SERIES_MAX:
            raise limit_reached(
                f"a chain would have {length} series, the limit is {limits.CONTINUED_SERIES_MAX}: nothing was changed"
            )


NO_CORRECTIONS: Final = Corrections({})
