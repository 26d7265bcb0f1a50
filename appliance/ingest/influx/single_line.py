"""Reads a body that is one short line of numbers in known words, as most boards send it.

Invariant: the result is that of reader.py, which takes several times as long to begin. Loop thread only.
"""

from __future__ import annotations

import re
from mmap import mmap
from typing import Final

from appliance.ingest.influx.values import LineError, number_of, time_of
from appliance.ingest.influx.vocabulary import Vocabulary
from appliance.ingest.readings import NO_TIME

_LINE: Final = re.compile(
    rb"(?:\xef\xbb\xbf)?+([^ ]{1,1000}+) ([^ \r\n]{1,1000}+)(?: (\d{1,19}+))?(?:\r?\n)?"
)


def read_single_line(
    body: bytes | mmap, unit_ns: int, vocabulary: Vocabulary, writer: object
) -> tuple[list[tuple[int, int]], int] | None:
    """Parse a body that is one line of numbers whose head and names are in the vocabulary. Return None for any other.

    The result is the field and the bits of each value, and the line's time or NO_TIME.
    """
    line = _LINE.fullmatch(body)
    if line is None or (head := vocabulary.heads_of(writer).get(line[1])) is None:
        return None
    found = []
    try:
        for field in line[2].split(b","):
            key, _, text = field.partition(b"=")
            field_type, bits = number_of(text)
            found.append((head + vocabulary.names[key] + field_type, bits))
        return found, time_of(line[3], unit_ns) if line[3] else NO_TIME
    except (KeyError, LineError):
        return None
