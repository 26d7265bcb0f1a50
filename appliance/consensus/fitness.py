"""Compares nodes as leaders by one measure: how long each delays work (H56; replication/upkeep/work_delay.py)."""

from __future__ import annotations

from typing import Final

from appliance.times.nanoseconds import MILLISECOND_NS

FELT_DELAY_NS: Final = 500 * MILLISECOND_NS
"""The delay from which a node is slow. A healthy SD card stays far below it, and so does not yield to an SSD."""

GAIN: Final = 4
"""How many times quicker a node must be to replace a slow one. Equal machines differ from one moment to the next."""

UNFIT_MS: Final = 2**32 - 1
"""The largest delay that a frame can state. A node that has given way for its link states it, so none prefers it."""


def is_far_quicker(delay_ns: int, *, than_ns: int) -> bool:
    """Return whether a node with `delay_ns` should lead in place of one with `than_ns`."""
    return than_ns >= FELT_DELAY_NS and GAIN * delay_ns <= than_ns
