"""Compares MQTT's topic filters with topics and with each other (MQTT 5, section 4.7). Pure functions.

Rights, feeds and ignore rules all use these, so that they agree on what a filter means.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import takewhile, zip_longest
from typing import Final

from appliance import limits

HOME_ASSISTANT_PREFIX: Final = "homeassistant"
TASMOTA_PREFIX: Final = "tasmota/discovery"
FIXED_DISCOVERY_PREFIXES: Final = (HOME_ASSISTANT_PREFIX, TASMOTA_PREFIX)
"""The prefixes of discovery topics that are read whatever the setting says."""

WILDCARDS: Final = ("+", "#")


def has_wildcard(topic_filter: str) -> bool:
    return "+" in topic_filter or "#" in topic_filter


def matches(topic_filter: str, topic: str) -> bool:
    """Return whether a filter matches a topic, or a name of a series. A + or # in that name is no wildcard."""
    if not topic.startswith(literal_prefix(topic_filter)) or _is_hidden(topic_filter, topic):
        return False
    wanted = topic_filter.split("/")
    levels = topic.split("/", len(wanted))
    if wanted[-1] == "#":
        wanted.pop()
        del levels[len(wanted) :]
    return len(wanted) == len(levels) and all(
        one in ("+", level) for one, level in zip(wanted, levels, strict=True)
    )


def covers(allowed: str, wanted: str) -> bool:
    """Return whether the filter `allowed` matches every topic that `wanted` matches. `wanted` may be a topic."""
    if _is_hidden(allowed, wanted):
        return False
    # No topic is empty, so these two have no parent level to match.
    if wanted in ("#", "/#"):
        wanted = wanted[:-1] + "+/#"
    outer, inner = allowed.split("/"), wanted.split("/")
    for one, other in zip(outer, inner, strict=False):
        if one == "#":
            return True
        if other == "#" or one not in ("+", other):
            return False
    return len(outer) == len(inner) or outer[len(inner) :] == ["#"]


def overlap(one: str, other: str) -> bool:
    """Return whether some topic matches both filters."""
    if _is_hidden(one, other) or _is_hidden(other, one):
        return False
    for level, twin in zip_longest(one.split("/"), other.split("/")):
        if "#" in (level, twin):
            return True
        if None in (level, twin) or (level != twin and "+" not in (level, twin)):
            return False
    return True


def common_filter(one: str, other: str) -> str:
    """Return a narrow MQTT filter that covers both topics or filters, cut with `#` to FEED_FILTER_BYTES_MAX."""
    first, second = one.split("/"), other.split("/")
    pairs = takewhile(lambda pair: "#" not in pair, zip(first, second, strict=False))
    levels = [level if level == twin else "+" for level, twin in pairs]
    is_open = len(levels) < max(len(first), len(second))
    joined = "/".join([*levels, "#"] if is_open else levels).encode()
    if len(joined) > limits.FEED_FILTER_BYTES_MAX:
        joined = joined[: joined.rfind(b"/", 0, limits.FEED_FILTER_BYTES_MAX - 1) + 1] + b"#"
    return joined.decode()


def filter_levels(name: str) -> list[str]:
    """Return the levels of a filter that matches a name. A level with + or # cannot be spelled, and becomes +."""
    return ["+" if "+" in level or "#" in level else level for level in name.split("/")]


@lru_cache(maxsize=1_024)
def literal_prefix(topic_filter: str) -> str:
    """Return the part of a filter before its first wildcard, which every matching topic begins with."""
    return topic_filter.partition("+")[0].partition("#")[0].removesuffix("/")


def _is_hidden(topic_filter: str, topic: str) -> bool:
    """Return whether a filter begins with a wildcard and the topic with `$`. MQTT forbids such a match."""
    return topic.startswith("$") and topic_filter.startswith(WILDCARDS)
