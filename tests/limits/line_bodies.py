"""Bodies of line protocol: long, wide, repeated and nearly valid. The size is in bytes unless a case counts series."""

from __future__ import annotations

import gzip
from collections.abc import Callable
from typing import Final

from appliance.ingest.http.bodies import BODY_BYTES_MAX
from tests.limits.case import Case, unique

BYTES: Final = BODY_BYTES_MAX - 1_000


def repeated(piece: bytes, size: int) -> bytes:
    return piece * (size // len(piece))


def numbered(piece: bytes, size: int) -> bytes:
    """Return pieces with commas between them, each with a number of its own in place of %06d."""
    return b",".join(piece % number for number in range(size // len(piece % 0 + b",")))


def body(name: str, make: Callable[[int], bytes], outcomes: str, size: int = BYTES, **more: bool) -> Case:
    return Case(name, lambda target, size: target.http("POST", "/write", make(size)), size, outcomes, **more)


def long_tag_and_many_fields(count: int) -> bytes:
    return b"m,room=%d%s %s" % (unique(), b"\xc3\xa4?" * 1_300, numbered(b"f%06d=1", count * 10))


def new_series(count: int) -> bytes:
    house = unique()
    return b"".join(b"m,sensor=%d-%d value=1\n" % (house, number) for number in range(count))


def changing_tags(size: int) -> bytes:
    return b"".join(b"W,area=%07d,domain=sensor,entity_id=plug value=1\n" % n for n in range(size // 52))


CASES: Final = [
    body("short lines", lambda size: repeated(b"m v=1\n", size), "204 400", 1_200_000),
    body("empty lines", lambda size: b"\n" * size + b"m v=1", "204"),
    body("comments", lambda size: repeated(b"#\n", size) + b"m v=1", "204"),
    body("unreadable lines", lambda size: repeated(b"m v=\n", size), "400", 1_000_000),
    body("one long name", lambda size: b"m" * size + b" v=1", "204 400"),
    body("escapes", lambda size: b"m,t=" + repeated(b"\\,", size) + b" v=1", "204 400"),
    body("a long text", lambda size: b'm v=1,t="' + repeated(b'\\"', size) + b'"', "204 400"),
    body("a text without an end", lambda size: b'm t="' + repeated(b"a\n", size), "400", 1_000_000),
    body(
        "short texts", lambda size: b"".join(b'm t="%07d"\n' % n for n in range(size // 14)), "204", 1_200_000
    ),
    body("long texts", lambda size: b"".join(b'm t="%01024d"\n' % n for n in range(size // 1_031)), "204"),
    body("stray quotes", lambda size: repeated(b'm,t="a v=1\n', size), "204", 500_000),
    body("tags that keep changing", changing_tags, "204", 500_000),
    body("spaces", lambda size: b" " * size + b"m v=1", "204"),
    body("spaces at the end", lambda size: b"m v=1" + b" " * size, "400"),
    body("quotes", lambda size: b"m t=" + b'"' * size, "400"),
    body("digits that end in a letter", lambda size: b"m v=" + b"1" * size + b"x", "400"),
    body("a long integer", lambda size: b"m v=" + b"1" * size + b"i", "400"),
    body("a long time", lambda size: b"m v=1 " + b"1" * size, "400"),
    body("many tags", lambda size: b"m," + numbered(b"t%07d=1", size) + b" v=1", "204 400"),
    body("one field again and again", lambda size: b"m " + repeated(b"v=1,", size) + b"v=1", "204 400"),
    body("a long tag and many fields", long_tag_and_many_fields, "204", 4_000, makes_series=True),
    body("new series", new_series, "204", 90_000, makes_series=True),
    Case(
        "gzip that unpacks past the limit",
        lambda target, size: target.http(
            "POST", "/api/v2/write", gzip.compress(bytes(size), 1), {"Content-Encoding": "gzip"}
        ),
        100_000_000,
        "413",
    ),
    Case(
        "InfluxDB 3's route",
        lambda target, size: target.http(
            "POST", "/api/v3/write_lp?db=x", repeated(b"m v=1 1767225600\n", size)
        ),
        BYTES,
        "204",
    ),
]
