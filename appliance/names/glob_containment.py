"""Tells whether one glob matches all the names that another matches.

Invariant: a yes is always right. The exact question is coNP-hard, so the globs are compared position by position, and
a few contrived pairs get a wrong no. `apply` depends on the answers, so a change needs a feature level. Pure functions.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from appliance.names.globs import matcher

LISTED_MAX: Final = 256
"""The most characters of a range such as `a-z` that are tried one by one."""

_POSITION: Final = re.compile(r"\[!?+\]?+[^\]]*\]|.", re.DOTALL)
_MEMBERS: Final = re.compile(r"(.)(?:-(.))?", re.DOTALL)

Positions = tuple[str, ...]
"""One item for each character of a name: a literal, `?` or a set in brackets. `*` stands for any number of them."""


def contains(outer: str, inner: str) -> bool:
    """Return whether the glob `outer` matches every name that `inner` matches."""
    positions = _positions(inner)
    head, *others = _segments(outer)
    if not others:
        return len(head) == len(positions) and _covers(head, positions, 0)
    *middles, tail = others
    begin, end = len(head), len(positions) - len(tail)
    if begin > end or not (_covers(head, positions, 0) and _covers(tail, positions, end)):
        return False
    for middle in middles:
        # The leftmost place leaves the most to the later segments.
        places = (at for at in range(begin, end - len(middle) + 1) if _covers(middle, positions, at))
        if (place := next(places, None)) is None:
            return False
        begin = place + len(middle)
    return True


def plainly(glob: str) -> str:
    """Return a glob without its brackets around single characters, for a search by literals."""
    return "".join(_positions(glob))


@lru_cache(maxsize=4_096)
def _positions(glob: str) -> Positions:
    positions: list[str] = []
    for position in _POSITION.findall(glob):
        if len(position) == 3 and position[1] not in "*?":
            positions.append(position[1])
        elif position in ("*", "?") and positions[-1:] == ["*"]:
            # `**` equals `*`, and `*?` equals `?*`.
            positions[-1:] = ["?", "*"] if position == "?" else ["*"]
        else:
            positions.append(position)
    return tuple(positions)


@lru_cache(maxsize=4_096)
def _segments(glob: str) -> tuple[Positions, ...]:
    """Split a glob's positions at its stars."""
    segments: list[list[str]] = [[]]
    for position in _positions(glob):
        if position == "*":
            segments.append([])
        else:
            segments[-1].append(position)
    return tuple(map(tuple, segments))


def _covers(segment: Positions, positions: Positions, at: int) -> bool:
    return all(map(_covers_one, segment, positions[at : at + len(segment)]))


@lru_cache(maxsize=4_096)
def _covers_one(outer: str, inner: str) -> bool:
    if inner == "*":
        return False
    if outer in ("?", inner):
        return True
    if len(outer) == 1 or inner == "?" or inner.startswith("[!"):
        return False
    members = _MEMBERS.findall(inner[1:-1] if len(inner) > 1 else inner)
    ranges = [range(ord(first), ord(last or first) + 1) for first, last in members]
    # An empty range changes how fnmatch reads its neighbours.
    if not all(ranges) or sum(map(len, ranges)) > LISTED_MAX:
        return False
    is_member = matcher(outer)
    return all(is_member(chr(code)) for codes in ranges for code in codes)
