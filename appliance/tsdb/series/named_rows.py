"""The names of many series as columns, so that a search of the whole table runs no Python for each series.

Pure functions and immutable values.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import compress
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.head import Rows

_SEPARATOR: Final = b"\xff"
"""A byte that UTF-8 never has."""


class NamedRows(NamedTuple):
    """Rows of the series table, with the two names of each."""

    rows: Rows
    sensors: list[str]
    metrics: list[str]

    def where(self, is_kept: NDArray[np.bool_]) -> NamedRows:
        if is_kept.all():
            return self
        flags = is_kept.tolist()
        return NamedRows(
            self.rows[is_kept], list(compress(self.sensors, flags)), list(compress(self.metrics, flags))
        )


def named_rows(all_keys: Sequence[SeriesKey], rows: Rows) -> NamedRows:
    """Decode the keys of these rows as `names_of` does, all in one text."""
    keys = list(map(all_keys.__getitem__, rows.tolist()))
    joined = np.frombuffer(bytearray().join(keys), np.uint8)
    key_sizes = np.fromiter(map(len, keys), np.intp, len(keys))
    is_kept = np.ones(len(joined), np.bool_)
    tags = key_sizes.cumsum() - key_sizes
    for _ in ("sensor", "metric"):
        # A name has fewer than 256 bytes, so the first byte of its varint equals its size.
        sizes = joined[tags + 1]
        begins = tags + np.where(sizes < 128, 2, 3)
        joined[tags] = ord(_SEPARATOR)
        is_kept[tags + 1] = is_kept[begins - 1] = False
        tags = begins + sizes
    text = joined[is_kept].tobytes().decode(errors="surrogateescape")
    names = text.split(_SEPARATOR.decode(errors="surrogateescape"))
    return NamedRows(rows, names[1::2], names[2::2])


def passing(names: list[str], test: Callable[[str], object]) -> NDArray[np.bool_]:
    """Return a mask of the names that pass a test, which is called once for each distinct name."""
    distinct = set(names)
    passed = set(filter(test, distinct))
    if len(passed) in (0, len(distinct)):
        return np.full(len(names), bool(passed))
    return np.fromiter(map(passed.__contains__, names), np.bool_, len(names))
