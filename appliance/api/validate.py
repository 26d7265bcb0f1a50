"""Validation of clients' input: one function per field. Each raises InvalidArgument with the field and the remedy.

Invariant: every value that passes here is inside the bounds of limits.py. Pure functions, no I/O.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.model import MemberId
from appliance.names.globs import check_ranges
from appliance.state.descriptions.layer import CONTROL, check_text
from appliance.times.calendar_windows import CalendarWindows, find_zone, parse_step
from appliance.util.addresses import read_address
from raftberry.v1 import reading_pb2

TTL_SECONDS_MAX: Final = 100 * 366 * 86_400
"""A hundred years. This keeps the sum of ttl and elapsed time far inside 63 bits of nanoseconds."""

NAMED_BYTES_MAX: Final = 60
"""The part of an invalid step that the error message repeats."""

_ID: Final = re.compile(r"[0-9a-fA-F]{16}")
_GLOB: Final = re.compile(r"[*?\[]")


@lru_cache(maxsize=2_048)
def _name_of(raw: bytes) -> tuple[str, str]:
    """Validate the bytes of a name, and return (name, "") or ("", what is wrong).

    It is cached, because a sensor sends the same two names with every reading.
    """
    try:
        text = raw.decode("utf-8")
    except UnicodeDecodeError:
        return "", "not UTF-8"
    complaint = _name_complaint(text)
    return ("", complaint) if complaint else (text, "")


def _name_complaint(text: str) -> str:
    if not text:
        return f"empty; give a name of 1 to {limits.NAME_BYTES_MAX} bytes"
    if control := CONTROL.search(text):
        return f"control character U+{ord(control[0]):04X} at {control.start()}; names hold none"
    if glob := _GLOB.search(text):
        return f"{glob[0]!r} at {glob.start()}; names hold none of * ? [ because reads take them as patterns"
    return ""


def name_bytes(field: str, raw: bytes) -> str:
    """Validate and decode the name of a sensor, metric, key or producer. Raises InvalidArgument for `field`."""
    # A longer name is neither cached nor decoded: as text, it can take four times its size.
    if len(raw) > limits.NAME_BYTES_MAX:
        raise InvalidArgument(
            field, f"{len(raw)} bytes long; a name has at most {limits.NAME_BYTES_MAX} bytes of UTF-8"
        )
    text, complaint = _name_of(raw)
    if complaint:
        raise InvalidArgument(field, complaint)
    return text


def name(field: str, text: str) -> str:
    """Check a name: 1 to 200 bytes of UTF-8, no control characters, none of * ? [."""
    return name_bytes(field, text.encode("utf-8"))


def text_complaint(text: bytes) -> str:
    """Return why these bytes are not a valid text reading, or an empty string if they are."""
    if len(text) > limits.TEXT_BYTES_MAX:
        return f"{len(text)} bytes long; a text has at most {limits.TEXT_BYTES_MAX} bytes of UTF-8"
    try:
        text.decode()
    except UnicodeDecodeError:
        return "not UTF-8"
    return ""


def pattern(field: str, text: str) -> str:
    """Validate a glob of * ? [abc], and return it. An empty one is returned as *."""
    return _pattern(field, text, limits.NAME_BYTES_MAX) or "*"


def scope(field: str, text: str) -> str:
    """Check a token's glob, over SENSOR/METRIC or keys. It is never empty."""
    if not text:
        raise InvalidArgument(field, "empty; write * for everything")
    return _pattern(field, text, limits.SCOPE_BYTES_MAX)


def _pattern(field: str, text: str, bytes_max: int) -> str:
    size_bytes = len(text.encode("utf-8"))
    if size_bytes > bytes_max:
        raise InvalidArgument(field, f"{size_bytes} bytes long; a pattern has at most {bytes_max} bytes")
    if control := CONTROL.search(text):
        raise InvalidArgument(field, f"control character U+{ord(control[0]):04X}; no name holds one")
    opened = text.rfind("[")
    if opened >= 0 and "]" not in text[opened + 2 :]:
        raise InvalidArgument(field, f"'[' at {opened} is never closed; write [abc], names hold no '['")
    check_ranges(field, text)
    return text


def required_pattern(field: str, text: str) -> str:
    """Check a glob that must not be empty, so that a client can't delete everything by leaving a field out."""
    if not text:
        raise InvalidArgument(field, "empty; give a name or a pattern, * for all")
    return pattern(field, text)


def prefix(field: str, text: str) -> str:
    """Check a prefix of keys. It may be empty."""
    return name(field, text) if text else ""


def producer(producer_id: bytes | str, sequence: int) -> str:
    """Validate a write's producer id, and return it as text. It is required if there is a sequence number.

    A producer without a sequence is legal, and means that writes are not exactly-once.
    """
    if not producer_id:
        if sequence:
            raise InvalidArgument(
                "producer_id",
                f"empty with sequence {sequence}; a sequence counts only together with a producer_id",
            )
        return ""
    raw = producer_id.encode("utf-8") if isinstance(producer_id, str) else producer_id
    return name_bytes("producer_id", raw)


def consistency(value: int) -> int:
    """Validate a request's consistency, and return it. Unspecified becomes CONSISTENCY_LINEARIZABLE."""
    if value == reading_pb2.CONSISTENCY_UNSPECIFIED:
        return int(reading_pb2.CONSISTENCY_LINEARIZABLE)
    if value not in reading_pb2.Consistency.values():
        raise InvalidArgument(
            "consistency", f"{value} is not known; use CONSISTENCY_LINEARIZABLE (1) or CONSISTENCY_LOCAL (2)"
        )
    return value


def aggregations(values: Sequence[int], *, quantile: float, step_nano: int) -> tuple[int, ...]:
    """Check the aggregations of a query, and the quantile and step that they need."""
    for position, value in enumerate(values):
        field = f"aggregations[{position}]"
        if value == reading_pb2.AGGREGATION_UNSPECIFIED or value not in reading_pb2.Aggregation.values():
            raise InvalidArgument(field, f"{value} is not known; leave the list empty for raw readings")
        if value in values[:position]:
            raise InvalidArgument(field, f"{reading_pb2.Aggregation.Name(value)} is named twice")
    if step_nano < 0:
        raise InvalidArgument("step_nano", f"{step_nano} is negative; 0 is one window over the whole range")
    if step_nano and not values:
        raise InvalidArgument(
            "step_nano", "set without an aggregation; name one, or leave it 0 for raw readings"
        )
    percentile = reading_pb2.AGGREGATION_PERCENTILE in values
    if percentile and not (math.isfinite(quantile) and 0.0 <= quantile <= 1.0):
        raise InvalidArgument("quantile", f"{quantile} is not between 0 and 1")
    return tuple(values)


def step(
    text: str, time_zone: str, *, step_nano: int = 0, has_aggregations: bool = True
) -> CalendarWindows | None:
    """Parse a calendar step like `1d` and a time zone (default: UTC) into windows. None if both are empty.

    `step_nano` and `has_aggregations` describe the rest of the query, and are only checked for conflicts.
    """
    if not text:
        if time_zone:
            raise InvalidArgument("time_zone", "set without step; give the width of windows, as in 1d")
        return None
    if step_nano:
        raise InvalidArgument("step_nano", "set beside step; give one of them")
    if not has_aggregations:
        raise InvalidArgument("step", "set without an aggregation; name one, or omit it for raw readings")
    try:
        width = parse_step(text[:NAMED_BYTES_MAX])
    except ValueError as error:
        raise InvalidArgument("step", str(error)) from error
    try:
        return CalendarWindows(width, find_zone(time_zone or "UTC"))
    except ValueError as error:
        raise InvalidArgument("time_zone", str(error)) from error


def time_range(start: int | None, end: int | None) -> None:
    """Check a half-open time range. An empty range is legal and contains nothing."""
    if start is not None and end is not None and end < start:
        raise InvalidArgument(
            "end_time_unix_nano",
            f"{end} lies before start_time_unix_nano {start}; the range is start <= time < end",
        )


def member_id(field: str, text: str) -> MemberId:
    """Parse a member id from 16 hexadecimal digits, which must not all be 0."""
    if not _ID.fullmatch(text) or not int(text, 16):
        raise InvalidArgument(
            field,
            f"{text!r} is no member id: 16 hexadecimal digits that the new node's data directory has drawn",
        )
    return MemberId(int(text, 16))


def address(field: str, text: str) -> str:
    """Check an address: HOST:PORT, or [IPV6]:PORT."""
    try:
        _, port = read_address(text)
    except ValueError:
        port = 0
    if not port or len(text) > limits.NAME_BYTES_MAX or CONTROL.search(text):
        raise InvalidArgument(field, f"{text!r} is not HOST:PORT, as in pi-4.local:7441")
    return text


def value(field: str, content: bytes) -> bytes:
    if len(content) > limits.VALUE_BYTES_MAX:
        raise InvalidArgument(
            field,
            f"{len(content)} bytes; a value has at most {limits.VALUE_BYTES_MAX}: keys hold settings, not files",
        )
    return content


def ttl_seconds(seconds: int) -> int:
    if seconds > TTL_SECONDS_MAX:
        raise InvalidArgument(
            "ttl_seconds", f"{seconds} is above {TTL_SECONDS_MAX} (100 years); 0 is: never expires"
        )
    return seconds


def attributes(unit: str, labels: Mapping[str, str]) -> None:
    """Check the unit and labels of a series."""
    check_text("unit", unit, limits.UNIT_BYTES_MAX)
    if len(labels) > limits.LABELS_MAX:
        raise InvalidArgument("labels", f"{len(labels)} labels; a series has at most {limits.LABELS_MAX}")
    for label in sorted(labels):
        if not label:
            raise InvalidArgument("labels", "a label has an empty name")
        check_text(f"labels[{label[:40]!r}]", label, limits.LABEL_BYTES_MAX)
        check_text(f"labels[{label[:40]!r}]", labels[label], limits.LABEL_BYTES_MAX)
