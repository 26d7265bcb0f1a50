"""Parses MQTT messages into sensors, metrics, values and their time. Pure functions.

Invariant: the same topic and payload give the same names in every version. `series_names.py` makes them.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC
from typing import Final

from appliance.intake.series_cache import Series
from appliance.iso_times import lacks_zone, parse_iso_time
from appliance.series_names import metric_name, sensor_name, switch_value

VALUES_MAX: Final = 200
PAYLOAD_BYTES_MAX: Final = 64 << 10

TIME_KEYS: Final = ("last_seen", "received_at")
EARLIEST_NS: Final = 1_735_689_600_000_000_000
"""2025-01-01T00:00:00Z. The clock of a device that sends an earlier time was never set."""

AHEAD_NS_MAX: Final = 300_000_000_000
VALUE: Final = "value"
"""The metric of a value whose topic names none."""

_NUMBER: Final = re.compile(r"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?", re.ASCII)
_COLLECTD: Final = re.compile(r"(\d{10})(?:\.(\d{1,9}))?((?::[^:\s]+)+)", re.ASCII)
"""The format of collectd: TIME:VALUE. Further values follow, each after a colon."""


class MessageRefused(ValueError):
    """A message that cannot be stored. The text says why."""


@dataclass(slots=True)
class Found:
    """The values of a message. `time_ns` is the time that it names, or None if it names no usable one."""

    values: list[tuple[Series, float]] = field(default_factory=list)
    time_ns: int | None = None
    text_count: int = 0
    first_text: str = ""


def read_message(topic: str, payload: bytes, now_ns: int) -> Found:
    """Parse a message. Raise MessageRefused if it cannot be stored."""
    if not topic:
        raise MessageRefused("its topic is not UTF-8")
    if len(payload) > PAYLOAD_BYTES_MAX:
        raise MessageRefused(f"{topic}: the message has more than {PAYLOAD_BYTES_MAX} bytes")
    text = _decoded(payload)
    found = Found()
    sensor, metric = _split(topic)
    content = _parsed(text)
    if isinstance(content, dict):
        sensor = topic
        metric = ""
        found.time_ns = _take_time(content, now_ns)
    elif match := _COLLECTD.fullmatch(text):
        time_ns = int(match[1]) * 1_000_000_000 + int((match[2] or "0").ljust(9, "0"))
        if _is_usable(time_ns, now_ns):
            found.time_ns = time_ns
            parts = match[3][1:].split(":")
            content = parts[0] if len(parts) == 1 else [_number(part) for part in parts]
    name = sensor_name(sensor)
    try:
        values = list(_flat(metric, content))
    except RecursionError:
        raise MessageRefused(f"{topic}: its values are nested too deeply") from None
    for path, value in values:
        number = _number(value)
        if number is not None:
            found.values.append(((name, metric_name(path or VALUE)), number))
            if len(found.values) > VALUES_MAX:
                raise MessageRefused(f"{topic}: the message has more than {VALUES_MAX} values")
        elif value is not None and value != "":
            found.text_count += 1
            found.first_text = found.first_text or f"{topic} {path}: {value}"
    return found


def _decoded(payload: bytes) -> str:
    """Return the text without white space and zero bytes around it. Devices programmed in C may send a final zero."""
    try:
        text = payload.decode("utf-8-sig")
    except UnicodeDecodeError:
        text = payload.decode("latin-1")
    return text.strip(" \t\r\n\0")


def _split(topic: str) -> tuple[str, str]:
    """Return the sensor and the metric of a topic whose message is a single value."""
    sensor, _, metric = topic.rpartition("/")
    return (sensor, metric) if sensor and metric else (topic, VALUE)


def _parsed(text: str) -> object:
    """Return the parsed content if the text is JSON, else the text."""
    if not text.startswith(("{", "[", '"')):
        return text
    try:
        return json.loads(text, parse_int=float)
    except (ValueError, RecursionError):
        return text


def _take_time(content: dict[str, object], now_ns: int) -> int | None:
    """Return the time that the message names, and remove it from `content`."""
    for key in TIME_KEYS:
        time_ns = _time(content.get(key))
        if time_ns is not None:
            del content[key]
            if _is_usable(time_ns, now_ns):
                return time_ns
    return None


def _time(value: object) -> int | None:
    if isinstance(value, float) and math.isfinite(value):
        return int(value) * 1_000_000
    if not isinstance(value, str) or lacks_zone(value):
        return None
    try:
        return parse_iso_time(value.strip(), UTC)
    except ValueError:
        return None


def _is_usable(time_ns: int, now_ns: int) -> bool:
    return EARLIEST_NS <= time_ns <= now_ns + AHEAD_NS_MAX


def _flat(path: str, value: object) -> Iterator[tuple[str, object]]:
    """Yield each value with its path, the keys that lead to it. Skip lists that hold more than numbers."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from _flat(f"{path}.{key}" if path else key, inner)
    elif isinstance(value, list):
        if all(isinstance(inner, float) or inner is None for inner in value):
            for place, inner in enumerate(value):
                yield f"{path}.{place}" if path else str(place), inner
    else:
        yield path, value


def _number(value: object) -> float | None:
    """Return the value as a number. None if it is text, or no finite number."""
    if isinstance(value, bool):
        return float(value)
    if isinstance(value, str):
        text = value.strip()
        if not _NUMBER.fullmatch(text):
            return switch_value(text)
        value = float(text)
    return value if isinstance(value, float) and math.isfinite(value) else None
