"""Counts and lists in messages for people."""

from __future__ import annotations

from collections.abc import Sequence


def counted(count: int, singular: str = "reading", plural: str = "readings", *, spec: str = "") -> str:
    """Return the count with the words that agree with it, such as `1 reading is` or `2 readings are`.

    `spec` is the format of the number, such as "," for groups of digits.
    """
    return f"{count:{spec}} {singular if count == 1 else plural}"


def first_named(names: Sequence[object], count_max: int, *, count: int | None = None) -> str:
    """Return the first names and the number of the others, such as `a, b and 3 more`.

    `count` is the number of all, if `names` has only some of them.
    """
    shown = names[:count_max]
    more = (len(names) if count is None else count) - len(shown)
    return ", ".join(map(str, shown)) + (f" and {more:,} more" if more else "")
