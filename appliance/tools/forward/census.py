"""The last time and the number of readings of each series at one log index. It bridges a gap in the log.

A gap arises only if no process ran until the log was trimmed, or if the cluster was restored. Readings that arrived in
it are either newer than their series' last time, or have raised the count up to that time.

Invariant: a census is used only with a position that has reached its index.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from hashlib import blake2b
from itertools import groupby
from typing import Final, NamedTuple

from appliance.times.nanoseconds import HOUR_NS, TIME_MIN
from appliance.tools.forward.backlog import SeriesKey, Span
from appliance.tools.forward.source import Listing, Source

OVERLAP_NS: Final = 24 * HOUR_NS
"""How far before its last time a series is sent again. A count does not show a value that was overwritten."""

UNCOUNTED: Final = -1

_MARK: Final = struct.Struct("<Qqq")
"""A series: the digest of its names, its last time, and its count. Numbers and text of one name count together."""

HOUR_ENTRY: Final = struct.Struct("<Qi")
"""What 0.7.0 and earlier keep in place of a mark: the digest, and the hour of the last reading that was sent."""

_HOUR_MAX: Final = 2**31 - 1


class Mark(NamedTuple):
    """A series had `size` readings up to the time `last`."""

    last: int
    size: int


class Gap(NamedTuple):
    """The time from which each series must be sent again, and how many series are special."""

    starts: dict[SeriesKey, int]
    late_count: int
    doubtful_count: int
    """These may have got older readings too."""

    overtaken_count: int
    """These have lost all readings that the census knew, and so perhaps later ones."""


def take_census(source: Source, listing: Listing, now_ns: int) -> bytes:
    """Return the marks of a listing, sorted by their digests."""

    def mark_of(key: SeriesKey) -> Mark:
        span = listing.series[key]
        if span.last <= now_ns + OVERLAP_NS:
            return Mark(span.last, span.size)
        # A reading of the far future must not make all later ones look late.
        return Mark(now_ns, span.size - source.count(key, now_ns + 1, span.last))

    census = bytearray()
    for digest, keys in groupby(sorted(listing.series, key=_digest), _digest):
        marks = list(map(mark_of, keys))
        census += _MARK.pack(digest, max(mark.last for mark in marks), sum(mark.size for mark in marks))
    return bytes(census)


def bridge_gap(source: Source, listing: Listing, census: bytes, check_duty: Callable[[], None]) -> Gap:
    """Find what may have arrived since a census. A series that is new, or has got late readings, is sent whole."""
    marks = {digest: Mark(last, size) for digest, last, size in _MARK.iter_unpack(census)}
    starts: dict[SeriesKey, int] = {}
    late_count = doubtful_count = 0
    overtaken = set(marks)
    for key in listing.series:
        check_duty()
        digest = _digest(key)
        mark = marks.get(digest)
        if mark is None:
            starts[key] = TIME_MIN
            continue
        starts[key] = mark.last // HOUR_NS * HOUR_NS - OVERLAP_NS
        # 0.7.0 has kept only the hour of the last time.
        if listing.series[key].first <= mark.last + (HOUR_NS if mark.size == UNCOUNTED else 0):
            overtaken.discard(digest)
        if mark.size == UNCOUNTED:
            doubtful_count += 1
            continue
        twins = [twin for twin in ((*key[:2], False), (*key[:2], True)) if twin in listing.series]
        size = sum(_count_up_to(source, twin, listing.series[twin], mark.last) for twin in twins)
        if size > mark.size:
            starts[key] = TIME_MIN
            late_count += 1
        elif size < mark.size:
            # Retention or the owner has removed readings, which may hide as many late ones.
            doubtful_count += 1
    return Gap(starts, late_count, doubtful_count, len(overtaken))


def last_time(census: bytes, key: SeriesKey) -> int:
    """Return the last time of a series, or TIME_MIN if it is unknown."""
    digest = _digest(key)
    offsets = range(0, len(census), _MARK.size)
    place = bisect_left(offsets, digest, key=lambda offset: _MARK.unpack_from(census, offset)[0])
    found, last, _ = _MARK.unpack_from(census, offsets[place]) if place < len(offsets) else (None, 0, 0)
    return last if found == digest else TIME_MIN


def lacks_counts(census: bytes) -> bool:
    """Return whether a census was converted from the entries of 0.7.0, and so cannot show late readings."""
    return bool(census) and _MARK.unpack_from(census)[2] == UNCOUNTED


def hours_of(census: bytes, now_ns: int) -> Iterator[bytes]:
    """Yield the entries that 0.7.0 keeps in place of a census."""
    for digest, last, _ in _MARK.iter_unpack(census):
        yield HOUR_ENTRY.pack(digest, min(last, now_ns) // HOUR_NS)


def unknown_hours(census: bytes, keys: Iterable[SeriesKey]) -> Iterator[bytes]:
    """Yield entries by which 0.7.0 sends these series and those of the census whole, whenever it goes by time.

    It distrusts an hour of the far future, and keeps the later of two. A missing entry would not do, since the
    readings of its `--from` would make one.
    """
    digests = {*map(_digest, keys), *(digest for digest, _, _ in _MARK.iter_unpack(census))}
    return (HOUR_ENTRY.pack(digest, _HOUR_MAX) for digest in sorted(digests))


def census_of_hours(content: bytes, now_ns: int) -> bytes:
    """Convert the entries of 0.7.0. One that lies far in the future says nothing."""
    hours = sorted(HOUR_ENTRY.iter_unpack(content))
    return b"".join(
        _MARK.pack(digest, max(hour * HOUR_NS, TIME_MIN), UNCOUNTED)
        for digest, hour in hours
        if hour * HOUR_NS <= now_ns + OVERLAP_NS
    )


def _count_up_to(source: Source, key: SeriesKey, stored: Span, last: int) -> int:
    if stored.last <= last:
        return stored.size
    # The listing counts NaN, and a query does not. Counting the newer readings errs on the side of sending.
    return stored.size - source.count(key, last + 1, stored.last)


def _digest(key: SeriesKey) -> int:
    return int.from_bytes(blake2b(f"{key[0]}\0{key[1]}".encode(), digest_size=8).digest(), "little")
