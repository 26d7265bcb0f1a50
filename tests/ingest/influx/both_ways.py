"""Reads line protocol line by line and as columns, and compares the two."""

from __future__ import annotations

from mmap import mmap
from typing import NamedTuple
from unittest.mock import patch

from appliance.ingest.influx import reader as module
from appliance.ingest.influx.reader import LineReader
from appliance.ingest.influx.vocabulary import Vocabulary
from appliance.ingest.readings import Series, Value


class Result(NamedTuple):
    rows: list[tuple[Series, int, Value]]
    origins: list[bytes]
    text_count: int
    unreadable_count: int
    first_unreadable: tuple[bytes, str] | None
    rest: bytes

    @property
    def sensors(self) -> list[str]:
        return [sensor for (sensor, _), _, _ in self.rows]


def read_both_ways(
    body: bytes | str, unit_ns: int = 1, *, slice_bytes: int = 1 << 16, goes_on: bool = False
) -> Result:
    """Read a body line by line, and as columns from a memory map, as a large one is. Both ways must agree."""
    raw = body.encode() if isinstance(body, str) else body
    results = []
    for source, slice_bytes_min in ((raw, len(raw) + 1), (raw and _mapped(raw), 1)):
        with patch.multiple(module, SLICE_BYTES_MIN=slice_bytes_min, SLICE_BYTES=slice_bytes):
            reader = LineReader(source, unit_ns, Vocabulary(), goes_on=goes_on)
            list(reader.read())
        found = reader.take()
        origins = [found.describe(field).origin for field in found.fields.tolist()]
        left_out = reader.text_count, reader.unreadable_count, reader.first_unreadable
        results.append(Result(list(found.rows()), origins, *left_out, reader.rest))
    # Unlike equality, repr tells 1 from 1.0 and 0.0 from -0.0.
    assert repr(results[0]) == repr(results[1]), raw
    return results[0]


def _mapped(content: bytes) -> mmap:
    mapped = mmap(-1, len(content))
    mapped[:] = content
    return mapped
