"""The marks that a forwarder has listed and not yet sent: spans of time for each series.

Invariant: adding never uncovers a time. Spans may grow over readings that were sent, which only repeats those.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, KeysView, Sequence
from typing import Final, NamedTuple

SPANS_MAX: Final = 8
"""The most spans of one series: a few more than the cluster keeps."""

JOIN_NS: Final = 60 * 10**9
"""Small spans that are this close become one, since a query costs more than the few readings between them."""

SMALL_READINGS_MAX: Final = 30_000
"""The readings that take a few requests. Up to so many of a series share a query, and are sent in the order of time: a
receiver's alarms skip readings that come after newer ones."""

_SPAN: Final = struct.Struct("<qqQ")

SeriesKey = tuple[str, str, bool]
"""The sensor, the metric, and whether the series holds text."""


class Span(NamedTuple):
    """The times from `first` to `last`, both included, since TIME_MAX is a valid time. `size` counts their readings."""

    first: int
    last: int
    size: int


class Marks:
    """Sorted, disjoint spans for each series. They are packed, because there may be 100,000 series."""

    def __init__(self) -> None:
        self._spans: dict[SeriesKey, bytes] = {}
        self.reading_count = 0

    def __len__(self) -> int:
        return len(self._spans)

    def __contains__(self, key: SeriesKey) -> bool:
        return key in self._spans

    def series(self) -> KeysView[SeriesKey]:
        return self._spans.keys()

    def spans(self, key: SeriesKey) -> list[Span]:
        return list(map(Span._make, _SPAN.iter_unpack(self._spans.get(key, b""))))

    def count_of(self, key: SeriesKey) -> int:
        return sum(size for _, _, size in _SPAN.iter_unpack(self._spans.get(key, b"")))

    def items(self) -> Iterator[tuple[SeriesKey, list[Span]]]:
        return ((key, self.spans(key)) for key in self._spans)

    def add(self, key: SeriesKey, span: Span) -> None:
        """Add a span whose readings are not yet counted here."""
        if key not in self._spans:
            self._spans[key] = _SPAN.pack(*span)
            self.reading_count += span.size
            return
        merged: list[Span] = []
        for following in sorted([*self.spans(key), span]):
            if merged and _belong_together(merged[-1], following):
                merged[-1] = _joined(merged[-1], following)
            else:
                merged.append(following)
        if len(merged) > SPANS_MAX:
            closest = min(range(SPANS_MAX), key=lambda at: merged[at + 1].first - merged[at].last)
            merged[closest : closest + 2] = [_joined(merged[closest], merged[closest + 1])]
        self.replace(key, merged)

    def update(self, other: Marks) -> None:
        for key, packed in other._spans.items():
            if key in self._spans:
                for span in other.spans(key):
                    self.add(key, span)
            else:
                self._spans[key] = packed
                self.reading_count += other.count_of(key)

    def replace(self, key: SeriesKey, spans: Sequence[Span]) -> None:
        """Set the spans of a series, which must be sorted and disjoint."""
        self.reading_count += sum(span.size for span in spans) - self.count_of(key)
        if spans:
            self._spans[key] = b"".join(_SPAN.pack(*span) for span in spans)
        else:
            self._spans.pop(key, None)

    def clear(self) -> None:
        self._spans.clear()
        self.reading_count = 0


def _belong_together(earlier: Span, later: Span) -> bool:
    """Return whether two spans overlap, or are close and small. New readings must not join a long history."""
    is_small = earlier.size + later.size <= SMALL_READINGS_MAX
    return later.first - earlier.last <= (JOIN_NS if is_small else 0)


def _joined(earlier: Span, later: Span) -> Span:
    return Span(earlier.first, max(earlier.last, later.last), earlier.size + later.size)
