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
from appliance.tsdb.encoding.kinds import DELETED, NO_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import NO_SERIES, SeriesKey, text_key
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import KIND
from appliance.tsdb.series.table import SeriesTable

REPLACED_REMEMBERED_MAX: Final = 10_000
"""The replacements that `replaced_since` can list. A caller that is further behind must drop its whole cache."""

_STRING: Final = bytes([FieldType.STRING])


class Noticed(NamedTuple):
    """How often an event has occurred since the state was loaded, and in which series it occurred last."""

    times: int = 0
    key: SeriesKey = NO_SERIES


class OriginTable:
    """Records the origins that writes bring. Its own attributes are not state: a restart derives or resets them."""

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
        """Load the packed origins of a checkpoint, one item for each row. Its series must be loaded already."""
        self._series.stats.origins = origins
        self.is_used = any(origins)
        self.shared.add(map(len, origins))
        for row, packed in enumerate(origins):
            if not is_plain(packed):
                self._count_left_out(row, unpack(packed))

    def has(self, ref: int, origin: bytes) -> bool:
        """Return whether writing this encoded origin to a series would change nothing, so that a write can omit it."""
        stats = self._series.stats
        row = stats.row_of(ref)
        if row is None:
            return False
        packed = stats.origins[row]
        return packed == origin or not self._suits(row, origin) or self._with(packed, origin)[0] == packed

    def has_space_for(self, origin: bytes) -> bool:
        """Return whether this encoded origin of a new series fits within the bound on the size of all origins."""
        return self.shared.fits((0, len(origin)))

    def replaced_since(self, count: int) -> list[int] | None:
        """Return the refs of the series that have had an origin replaced since `replaced_count` was `count`.

        Return None if that is longer ago than is remembered, so any series may have.
        """
        wanted = self.replaced_count - count
        return list(islice(reversed(self._replaced), wanted)) if 0 <= wanted <= len(self._replaced) else None

    def note(self, origins: Iterable[tuple[int, bytes]], *, is_earlier: bool = False) -> None:
        """Add a batch's origins to their series.

        origins: pairs of row and encoded origin, in order. It never raises.
        """
        stats = self._series.stats
        for row, origin in origins:
            before = stats.origins[row]
            if before == origin or not self._suits(row, origin):
                continue
            packed, has_replaced = self._with(before, origin, is_earlier=is_earlier)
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

    def note_imported(self, origins: Iterable[tuple[SeriesKey, bytes, int]]) -> None:
        """Add origins, each with the key of its names and the time of its last line, to the series that have readings.

        One from before a series' last reading replaces none. So history leaves the tags of newer lines alone, and
        importing it twice does not count as a tag that keeps changing.
        """
        stats = self._series.stats
        for key, origin, last_ns in origins:
            row = self._series.rows.get(text_key(key) if origin.startswith(_STRING) else key)
            if row is not None and stats.kind[row] > NO_KIND:
                self.note([(row, origin)], is_earlier=last_ns < stats.last_time[row])

    def name_of(self, ref: int) -> str:
        """Return the name of a series for a message, or "" if it was deleted."""
        row = self._series.stats.row_of(ref)
        return "" if row is None else Series(self._series.stats, row).name

    @property
    def left_out_count(self) -> int:
        """The number of origins that the existing series could not keep."""
        if self._generation is not self._series.generation:
            self._generation = self._series.generation
            stats = self._series.stats
            refs = np.fromiter(self._left_out, np.int64, len(self._left_out))
            rows, is_known = stats.rows_of(refs)
            for ref in refs[~is_known | (stats.array[KIND][rows] == DELETED)].tolist():
                self._left_out_count -= self._left_out.pop(ref)
        return self._left_out_count

    def series_of(self, noticed: Noticed) -> Series | None:
        """Return the series in which an event occurred last, or None if it was deleted."""
        return self._series.by_key(noticed.key)

    def _with(self, before: bytes, origin: bytes, *, is_earlier: bool = False) -> tuple[bytes, bool]:
        """Return a series' packed origins with one more, and whether that replaced another.

        Unchanged if it does not fit.
        """
        packed, has_replaced = with_origin(before, origin, is_earlier=is_earlier)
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
        """Update the count of the origins that a series could not keep. Return whether it has risen."""
        ref = self._series.stats.ref[row]
        added = len(origins.left_out) - self._left_out.get(ref, 0)
        if added:
            self._left_out_count += added
            self._left_out[ref] = len(origins.left_out)
        return added > 0
