"""The origins of all series. They are a column of the series stats; names/origin_sets.py has the rules.

Invariant: an origin for which `has` is true changes nothing, so a write may bring it or not. Loop thread only.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import islice
from typing import Final, NamedTuple

import numpy as np

from appliance.names.origin_sets import OriginSet, is_plain, unpack, with_origin
from appliance.names.origins import FieldType
from appliance.tsdb.encoding.kinds import DELETED, TEXT_KIND
from appliance.tsdb.encoding.series_keys import NO_SERIES, SeriesKey
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import KIND
from appliance.tsdb.series.table import SeriesTable

REPLACED_REMEMBERED_MAX: Final = 10_000

_STRING: Final = bytes([FieldType.STRING])


class Noticed(NamedTuple):
    """How often something has happened since the state was loaded, and the series to which it happened last."""

    times: int = 0
    key: SeriesKey = NO_SERIES


class OriginTable:
    """Changes the origins. Its own attributes are not state: a restart derives them again, or begins anew."""

    def __init__(self, series: SeriesTable) -> None:
        self._series = series
        self.shared = series.origin_bytes
        self.is_used = False
        """Whether any series has had an origin since the state was loaded."""

        self.replaced_count = 0
        """The number of times that a newer origin has replaced another."""

        self._replaced: deque[int] = deque(maxlen=REPLACED_REMEMBERED_MAX)
        self.last_changing = Noticed()
        """The last change in a series with a tag that keeps changing."""

        self.last_left_out = Noticed()
        self._left_out: dict[int, int] = {}
        self._left_out_count = 0
        self._generation = series.generation

    def load(self, origins: list[bytes]) -> None:
        """Take over the packed origins of a checkpoint, whose series were just loaded."""
        self._series.stats.origins = origins
        self.is_used = any(origins)
        self.shared.add(map(len, origins))
        for row, packed in enumerate(origins):
            if not is_plain(packed):
                self._count_left_out(row, unpack(packed))

    def has(self, ref: int, origin: bytes) -> bool:
        """Return whether a write need not bring this encoded origin of a series, because it would change nothing."""
        stats = self._series.stats
        row = stats.row_of(ref)
        if row is None:
            return False
        packed = stats.origins[row]
        return packed == origin or not self._suits(row, origin) or self._with(packed, origin)[0] == packed

    def has_space_for(self, origin: bytes) -> bool:
        """Return whether a new series would keep this encoded origin, as far as the total size decides."""
        return self.shared.fits((0, len(origin)))

    def replaced_since(self, count: int) -> list[int] | None:
        """Return the refs of series that have lost an origin since `replaced_count` had this value.

        None means that they are too many, so any series may have.
        """
        wanted = self.replaced_count - count
        return list(islice(reversed(self._replaced), wanted)) if 0 <= wanted <= len(self._replaced) else None

    def note(self, origins: Iterable[tuple[int, bytes]]) -> None:
        """Take the origins of a batch, each with the row of its series, in the order of arrival. It never raises."""
        stats = self._series.stats
        for row, origin in origins:
            before = stats.origins[row]
            if before == origin or not self._suits(row, origin):
                continue
            packed, has_replaced = self._with(before, origin)
            if packed == before:
                continue
            stats.before_change(row)
            stats.origins[row] = packed
            self.shared.resize(len(before), len(packed))
            stats.retag(row)
            self.is_used = True
            self._series.renamed.add(row)
            if not is_plain(packed):
                self._observe(row, unpack(packed), has_replaced=has_replaced)
            if has_replaced:
                self.replaced_count += 1
                self._replaced.append(stats.ref[row])

    @property
    def left_out_count(self) -> int:
        """The number of origins that the present series have left out."""
        if self._generation is not self._series.generation:
            self._generation = self._series.generation
            stats = self._series.stats
            refs = np.fromiter(self._left_out, np.int64, len(self._left_out))
            rows, is_known = stats.rows_of(refs)
            for ref in refs[~is_known | (stats.array[KIND][rows] == DELETED)].tolist():
                self._left_out_count -= self._left_out.pop(ref)
        return self._left_out_count

    def series_of(self, noticed: Noticed) -> Series | None:
        """Return the series, unless it was deleted."""
        return self._series.by_key(noticed.key)

    def _with(self, before: bytes, origin: bytes) -> tuple[bytes, bool]:
        """Return the result of `with_origin`, or the origins unchanged if all together would be too large."""
        packed, has_replaced = with_origin(before, origin)
        fits = self.shared.fits((len(before), len(packed)))
        return (packed, has_replaced) if fits else (before, False)

    def _suits(self, row: int, origin: bytes) -> bool:
        return origin.startswith(_STRING) == (self._series.stats.kind[row] == TEXT_KIND)

    def _observe(self, row: int, origins: OriginSet, *, has_replaced: bool) -> None:
        key = self._series.stats.keys[row]
        if self._count_left_out(row, origins):
            self.last_left_out = Noticed(self.last_left_out.times + 1, key)
        if has_replaced and origins.changing_tags:
            self.last_changing = Noticed(self.last_changing.times + 1, key)

    def _count_left_out(self, row: int, origins: OriginSet) -> bool:
        """Return whether a series has left out more origins than were counted."""
        ref = self._series.stats.ref[row]
        added = len(origins.left_out) - self._left_out.get(ref, 0)
        if added:
            self._left_out_count += added
            self._left_out[ref] = len(origins.left_out)
        return added > 0
