"""Names and globs: the rules for names, and the matching of patterns.

Patterns are those of fnmatch with case: `*`, `?`, `[abc]`, `[!abc]`. An empty pattern means `*`. Pure functions,
called on any thread.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from fnmatch import translate
from functools import lru_cache
from typing import Final

from appliance import limits
from appliance.errors import InvalidArgument

_WILDCARDS: Final = frozenset("*?[")

RANGES_WIDTH_MAX: Final = 70_000
"""The characters in all ranges of a client's pattern. Python compiles a range character by character, in 2 ms."""

METRIC_SLASHES_MAX: Final = 3
"""The most slashes that a metric is guessed to have. Each guess costs a search."""

METRIC_SLASH: Final = "[/]"
"""Stands for a slash in the metric of a SENSOR/METRIC, where a bare one would end the sensor."""

_RANGE: Final = re.compile(r"(?=(.)-(.))", re.DOTALL)


def is_pattern(text: str) -> bool:
    """Return whether a text is a pattern. Names hold no wildcard, so a text without one matches only itself."""
    return not text or not _WILDCARDS.isdisjoint(text)


def matcher(pattern: str) -> Callable[[str], object]:
    """Return a function that is true for the names that the pattern matches."""
    if pattern in ("", "*"):
        return _anything
    return _compiled(pattern).match


def literal_prefix(pattern: str) -> str:
    """Return the literal prefix that all matching names share."""
    return next((pattern[:index] for index, one in enumerate(pattern) if one in _WILDCARDS), pattern)


def join_globs(sensor: str, metric: str) -> str:
    """Return the SENSOR/METRIC that is split into these globs."""
    return f"{sensor}/{metric.replace('/', METRIC_SLASH)}"


def other_splits(sensor: str, metric: str) -> list[tuple[str, str]]:
    """Return the other ways to split `SENSOR/METRIC` at a slash into two globs, the shortest metric first."""
    parts = f"{sensor}/{metric}".rsplit("/", METRIC_SLASHES_MAX + 1)
    splits = [("/".join(parts[:index]), "/".join(parts[index:])) for index in range(len(parts) - 1, 0, -1)]
    return [split for split in splits if all(split) and split != (sensor, metric)]


def check_name(field: str, name: str) -> None:
    """Raise InvalidArgument if a name is empty, too long or has a wildcard.

    This is the cheap check for `apply`. Requests were validated in full where they entered.
    """
    size = len(name.encode())
    if not 0 < size <= limits.NAME_BYTES_MAX or not _WILDCARDS.isdisjoint(name):
        raise InvalidArgument(
            field, f"a name has 1 to {limits.NAME_BYTES_MAX} bytes and none of * ? [ (this one: {size} bytes)"
        )


def check_pattern(field: str, pattern: str) -> None:
    size = len(pattern.encode())
    if size > limits.NAME_BYTES_MAX:
        raise InvalidArgument(
            field, f"a pattern has at most {limits.NAME_BYTES_MAX} bytes (this one: {size} bytes)"
        )


def check_ranges(field: str, pattern: str) -> None:
    """Raise InvalidArgument if the `[a-z]` ranges of a glob span so many characters that compiling it is slow.

    It is for clients' patterns, after their length was checked. Patterns in the log are not checked.
    """
    ranges = _RANGE.findall(pattern, pattern.index("[")) if "[" in pattern else []
    if sum(max(0, min(ord(last), 0xFFFF) - ord(first)) for first, last in ranges) > RANGES_WIDTH_MAX:
        raise InvalidArgument(
            field, f"its ranges hold more than {RANGES_WIDTH_MAX} characters; write ? for any"
        )


def _anything(name: str) -> object:
    return True


@lru_cache(maxsize=256)
def _compiled(pattern: str) -> re.Pattern[str]:
    return re.compile(translate(pattern))
