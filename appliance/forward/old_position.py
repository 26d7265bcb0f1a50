"""Continues a position that 0.8.0 has stored, by finding which of all stored readings its receiver lacks.

DESIGN.md has its layout. Invariant: a reading counts as sent only if the position shows that.
"""

from __future__ import annotations

import struct
import time
import zlib
from collections import defaultdict
from collections.abc import Callable, Mapping
from hashlib import blake2b
from itertools import pairwise
from typing import Final, Literal

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from appliance import errors
from appliance.forward.marks import JOIN_NS, Marks, SeriesKey, Span
from appliance.forward.source import Source, key_of
from appliance.forwarding import ForwardStatus
from appliance.names.roll_ups import rolled_from
from appliance.names.twins import without_device
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN

_COUNT: Final = struct.Struct("<Qqq")
"""The digest of a series' names, its last time, and the number of readings that were written up to that."""


class _Parts(Struct, frozen=True):
    """A log index, and the names of the records that hold each large value."""

    version: Literal[1]
    after_index: int
    backlog: tuple[str, ...]
    fallback: tuple[str, ...]
    census: tuple[str, ...]
    totals: ForwardStatus


class OldHead(Struct, frozen=True):
    """The key `forward/NAME`. Releases before 0.8.0 have no `parts`, and `sensor` while a history is unfinished."""

    cluster_id: str
    after_index: int
    sensor: str | None = None
    start_ns: int | None = None
    settled: OldHead | None = None
    parts: _Parts | None = None


def continue_position(
    head: OldHead,
    parts: Mapping[str, bytes],
    source: Source,
    history: Marks,
    index: int,
    *,
    has_text: bool,
    check_stop: Callable[[], None],
) -> tuple[Marks, ForwardStatus]:
    """Return the part of `history` that is unsent, and the totals. `history` marks all readings, as of `index`."""
    unsent, endless, counts, named = Marks(), Marks(), b"", head.parts
    heads = [head, head.settled] if head.settled and not named else [head]
    starts = [TIME_MIN if one.start_ns is None else one.start_ns for one in heads if one.sensor is not None]
    if named and all(
        _name_of(parts.get(name, b"")) == name for name in named.backlog + named.fallback + named.census
    ):
        for names in (named.backlog, named.fallback):
            _add_backlog(unsent, endless, b"".join(parts[name] for name in names))
        counts = b"".join(parts[name] for name in named.census)
    elif named:
        starts = [TIME_MIN]
    after_index = named.after_index if named else min(one.after_index for one in heads)
    logged = (
        _logged(source, after_index, index, check_stop)
        if heads[-1].cluster_id == source.cluster_id()
        else None
    )
    unsent.update(_uncounted(source, counts, has_text, check_stop) if logged is None else logged)

    marks = Marks()
    lost_count = sum(_dropped_count(spans, history.spans(key)) for key, spans in unsent.items())
    for key, stored in history.items():
        source_key = key if source.selection.has(key[1]) else (key[0], rolled_from(key[1])[0], False)
        spans = [
            *unsent.spans(source_key),
            *endless.spans(source_key),
            *(Span(start, TIME_MAX, 0) for start in starts),
        ]
        # Such a position knows no twins of devices.
        if (key[2] and not has_text) or without_device(key[0]) != key[0]:
            spans = stored
        for span in spans:
            first, last = max(span.first, stored[0].first), min(span.last, stored[-1].last)
            if first <= last:
                marks.add(key, Span(first, last, span.size or _count_in(stored, first, last)))
    totals = named.totals if named else ForwardStatus()
    if lost_count:
        totals = replace(
            totals, lost_count=totals.lost_count + lost_count, last_lost_unix_nano=time.time_ns()
        )
    return marks, totals


def _name_of(part: bytes) -> str:
    return blake2b(part, digest_size=8).hexdigest()


def _add_backlog(unsent: Marks, endless: Marks, content: bytes) -> None:
    """Add stored spans. Those without an end have no count, and must not join one that has."""
    decoder = msgspec.json.Decoder(tuple[str, str, bool, list[Span]])
    for line in zlib.decompress(content).splitlines() if content else ():
        sensor, metric, is_text, spans = decoder.decode(line)
        for span in spans:
            (endless if span.last == TIME_MAX else unsent).add((sensor, metric, is_text), span)


def _logged(source: Source, after_index: int, index: int, check_stop: Callable[[], None]) -> Marks | None:
    """Return marks for the readings of a part of the log, or None if that is gone."""
    marks = Marks()
    try:
        for readings in source.logged(after_index, index, check_stop):
            times = sorted(readings.time_unix_nano)
            gaps = [later - earlier for earlier, later in pairwise(times)]
            # A late reading must not cover all the time since.
            widest = max(gaps, default=0)
            cut = gaps.index(widest) + 1 if widest > JOIN_NS and 2 * widest > sum(gaps) else 0
            for part in filter(None, (times[:cut], times[cut:])):
                marks.add(key_of(readings), Span(part[0], part[-1], len(part)))
    except (errors.HistoryGone, errors.IndexNotReached):
        return None
    return marks


def _uncounted(source: Source, counts: bytes, has_text: bool, check_stop: Callable[[], None]) -> Marks:
    """Mark each series after its counted readings, or whole if it has got other than newer ones since."""
    known = {digest: (last, count) for digest, last, count in _COUNT.iter_unpack(counts)}
    by_digest: dict[int, dict[SeriesKey, Span]] = defaultdict(dict)
    for key, stored in source.stored_spans():
        if has_text or not key[2]:
            digest = blake2b(f"{key[0]}\0{key[1]}".encode(), digest_size=8).digest()
            by_digest[int.from_bytes(digest, "little")][key] = stored
    marks = Marks()
    for number, series in by_digest.items():
        check_stop()
        last, count = known.get(number, (TIME_MAX, -1))
        newer = {
            key: source.count(key, last + 1, span.last) for key, span in series.items() if span.last > last
        }
        missing_count = sum(span.size for span in series.values()) - sum(newer.values()) - count
        for key, span in series.items():
            if missing_count and count >= 0 and span.first > last + 1:
                # All counted readings are gone, and so are some of those that came after them.
                marks.add(key, Span(last + 1, span.first - 1, max(missing_count, 0)))
            if missing_count:
                marks.add(key, span)
            elif key in newer:
                marks.add(key, Span(max(last + 1, span.first), span.last, newer[key]))
    return marks


def _dropped_count(unsent: list[Span], stored: list[Span]) -> int:
    """Estimate the unsent readings that lie before the stored ones."""
    return _count_in(unsent, TIME_MIN, (stored[0].first if stored else TIME_MAX) - 1)


def _count_in(spans: list[Span], first: int, last: int) -> int:
    """Estimate the readings between two times, as if those of each span were evenly spaced."""
    overlaps = ((span, min(last, span.last) + 1 - max(first, span.first)) for span in spans)
    return sum(
        -(-span.size * length // (span.last + 1 - span.first)) for span, length in overlaps if length > 0
    )
