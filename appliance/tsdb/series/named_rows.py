"""The names of many series as columns, so that a search of the whole table runs no Python for each series.

Pure functions and immutable values.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.names.globs import matcher
from appliance.names.suffixes import SEPARATOR
from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.head import Rows

Mask = NDArray[np.bool_]

_WILDCARDS: Final = re.compile(rb"\[.*\]|[*?[]", re.DOTALL)
"""Splits a glob into texts that each matching name has. All from the first to the last bracket is one wildcard."""

SEARCHED_BYTES_MAX: Final = 12
"""The most bytes from the middle of a glob that are searched for. Each is a pass over all names."""


class NameColumn(NamedTuple):
    """Names as ranges of one text in UTF-8. To decode them costs more than all else, so most tests do without."""

    data: bytes
    begins: Rows
    ends: Rows

    def at(self, selected: Mask | Rows) -> NameColumn:
        return NameColumn(self.data, self.begins[selected], self.ends[selected])

    def decoded(self) -> list[str]:
        data = self.data
        ranges = zip(self.begins.tolist(), self.ends.tolist(), strict=True)
        return [data[begin:end].decode() for begin, end in ranges]

    def matching(self, glob: str) -> Mask:
        """Return a mask of the names that a glob matches."""
        pattern = (glob or "*").encode(errors="surrogatepass")
        prefix, *middle = _WILDCARDS.split(pattern)
        sizes = self.ends - self.begins
        if not middle:
            return self._have_at(self.begins, prefix, sizes == len(prefix))
        suffix = middle.pop()
        may_match = self._have_at(self.begins, prefix, sizes >= len(prefix) + len(suffix))
        may_match = self._have_at(self.ends - len(suffix), suffix, may_match)
        if pattern == prefix + b"*" + suffix:
            return may_match
        bytes_left = SEARCHED_BYTES_MAX
        for literal in middle:
            if searched := literal[:bytes_left]:
                may_match &= self.containing(searched)
                bytes_left -= len(searched)
        return self.passing(matcher(glob), among=may_match)

    def _have_at(self, offsets: Rows, literal: bytes, among: Mask) -> Mask:
        """Return which of the names in the mask `among` have a literal at their offset in `data`."""
        codes = np.frombuffer(self.data, np.uint8)
        for number, code in enumerate(literal):
            among = among & (codes.take(offsets + number, mode="clip") == code)
        return among

    def containing(self, literal: bytes) -> Mask:
        if literal not in self.data:
            return np.zeros(len(self.begins), np.bool_)
        codes = np.frombuffer(self.data, np.uint8)
        is_start = np.ones(len(codes) - len(literal) + 1, np.bool_)
        for number, code in enumerate(literal):
            is_start &= codes[number : number + len(is_start)] == code
        starts = np.append(np.flatnonzero(is_start), len(codes))
        is_inside: Mask = starts[starts.searchsorted(self.begins)] + len(literal) <= self.ends
        return is_inside

    def having_suffix(self) -> Mask:
        return self.containing(SEPARATOR.encode())

    def passing(self, test: Callable[[str], object], *, among: Mask) -> Mask:
        """Return which of the names in the mask `among` pass a test."""
        passed = among.copy()
        if among.any():
            tested = self.at(among)
            is_first = tested.begins_run()
            results = np.fromiter(map(bool, map(test, tested.at(is_first).decoded())), np.bool_)
            passed[among] = results[is_first.cumsum() - 1]
        return passed

    def begins_run(self) -> Mask:
        """Return which names differ from the one before. The series of one sensor are mostly neighbours."""
        codes = np.frombuffer(self.data, np.uint8)
        sizes = self.ends - self.begins
        differs: Mask = np.diff(sizes, prepend=-1) != 0
        lasts = self.ends - 1
        for number in range(sizes.max(initial=0)):
            column = codes[np.minimum(self.begins + number, lasts)]
            differs[1:] |= column[1:] != column[:-1]
        return differs


class NamedRows(NamedTuple):
    """Rows of the series table, with the two names of each."""

    rows: Rows
    sensors: NameColumn
    metrics: NameColumn

    def where(self, is_kept: Mask) -> NamedRows:
        if is_kept.all():
            return self
        return NamedRows(self.rows[is_kept], self.sensors.at(is_kept), self.metrics.at(is_kept))


def named_rows(all_keys: Sequence[SeriesKey], rows: Rows) -> NamedRows:
    """Find the names in the keys of these rows, as `names_of` does."""
    keys = [all_keys[row] for row in rows.tolist()]
    data = b"".join(keys)
    key_sizes = np.fromiter(map(len, keys), np.intp, len(keys))
    sensors = _names_after(data, key_sizes.cumsum() - key_sizes)
    return NamedRows(rows, sensors, _names_after(data, sensors.ends))


def _names_after(data: bytes, tags: Rows) -> NameColumn:
    # A name has fewer than 256 bytes, so the first byte of its varint equals its size.
    sizes = np.frombuffer(data, np.uint8)[tags + 1]
    begins = tags + np.where(sizes < 128, 2, 3)
    return NameColumn(data, begins, begins + sizes)
