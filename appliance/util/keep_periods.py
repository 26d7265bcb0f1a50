"""Compares the retention periods of two policies, where 0 means for ever.

Nodes and commands share these rules. They take plain numbers, so that a command need not load the state machine.
"""

from __future__ import annotations


def is_shorter(keep_ns: int, other_ns: int) -> bool:
    return bool(keep_ns) and (not other_ns or keep_ns < other_ns)


def drops_deviations(keep_ns: int, *, has_stddev: bool) -> bool:
    """Return whether a policy that keeps readings for `keep_ns` loses their standard deviations with them."""
    return bool(keep_ns) and not has_stddev
