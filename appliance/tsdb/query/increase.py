"""The amount that a meter counted at each of its readings, without its glitches.

The first reading of a series is accepted. From an accepted reading, the *total*, the meter goes on with the lowest of
the next four readings that lies at the total or up to a tenth above; of equal ones, with the first. The readings that
it passes are out of order, and count 0. If none of the four fits, the next reading is accepted as it is. So it is after
a total of 0, to which a daily counter returns by right.

An accepted reading counts its rise. After a fall of more than a tenth it counts its own value, because the meter
restarted at 0. After a smaller fall it counts 0.

Invariant: what a reading counts is never negative, and depends on the series alone: not on the pieces, the windows or
the span of a query. Vectorized and linear: no Python loop per reading or per glitch.

Invariant: `apply` counts by these rules and their two constants from features.METER_ALARMS on, and stores the results.
So `counted_so_far` must keep them until a new feature level, also if the aggregate gets better ones.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.tsdb.encoding.columns import Columns, Values, concatenate

GLITCH_READINGS_MAX: Final = 3
RESTART_BELOW: Final = 0.9
"""A meter restarted at 0 if it shows less than this part of its total. Some meters fall by a little."""

Mask = NDArray[np.bool_]
Moves = NDArray[np.uint8]
"""A table for each reading, from the readings still to skip before it to those still to skip after it.

Both are 0 to 3, so a table has four entries of two bits: one byte.
"""

_COUNT_DOWN: Final = 0b10_01_00_00
"""The entries of a move for a reading that is skipped: 3 to 2, 2 to 1, 1 to 0."""


def only_finite(piece: Columns) -> Columns:
    """Return the readings that a meter can show: neither NaN nor infinite."""
    if piece.values.dtype != np.float64:
        return piece
    is_finite = np.isfinite(piece.values)
    return piece if is_finite.all() else Columns(piece.times[is_finite], piece.values[is_finite])


def increments(pieces: Iterator[Columns]) -> Iterator[Columns]:
    """Yield what each reading but the first counted. The first must be an accepted one.

    Integers count as uint64. Each piece that is yielded ends with an accepted reading.
    """
    waiting: Columns | None = None
    for piece in pieces:
        waiting = piece if waiting is None else concatenate([waiting, piece])
        # Whether a reading is accepted may depend on the three after it.
        decided_count = len(waiting.times) - GLITCH_READINGS_MAX
        if decided_count < 2:
            continue
        accepted = _accepted(waiting.values)[:decided_count]
        last = decided_count - 1 - int(accepted[::-1].argmax())
        if last:
            counted = _counted(waiting.values[: last + 1], accepted[: last + 1])
            yield Columns(waiting.times[1 : last + 1], counted)
            waiting = Columns(waiting.times[last:], waiting.values[last:])
    if waiting is not None and len(waiting.times) > 1:
        yield Columns(waiting.times[1:], _counted(waiting.values, _accepted(waiting.values)))


def counted_so_far(values: NDArray[np.float64]) -> tuple[NDArray[np.float64], Mask, int]:
    """Return what each reading but the first counted if the series ends here, the accepted ones, and the final count.

    That count says how many of the amounts are final. The first reading must be an accepted one, and so is the last
    with a final amount.
    """
    accepted = _accepted(values)
    decided = np.flatnonzero(accepted[:-GLITCH_READINGS_MAX])
    return _counted(values, accepted).astype(np.float64), accepted, decided.item(-1) if len(decided) else 0


def surely_accepted(values: Values) -> int | None:
    """Return the index of a reading that is accepted whatever came before and comes after these. None if there is none.

    One of the first four readings is accepted, so a reading is if it is reached from each of them.
    """
    decided_count = len(values) - GLITCH_READINGS_MAX
    if decided_count <= GLITCH_READINGS_MAX:
        return None
    if not _falls(values):
        return decided_count - 1
    moves = _moves(values)[:decided_count]
    is_reached = [_skips_before(moves, skip) == 0 for skip in range(GLITCH_READINGS_MAX + 1)]
    found = np.flatnonzero(np.logical_and.reduce(is_reached))
    return int(found[-1]) if len(found) else None


def _falls(values: Values) -> bool:
    return bool((values[1:] < values[:-1]).any())


def _accepted(values: Values) -> Mask:
    """Return which readings are accepted, if the first is and the series ends with the last."""
    if not _falls(values):
        return np.ones(len(values), np.bool_)
    accepted: Mask = _skips_before(_moves(values), 0) == 0
    return accepted


def _moves(values: Values) -> Moves:
    """Return the move of each reading. Its entry for 0 says how many readings are skipped if this one is accepted."""
    skips = np.zeros(len(values), np.uint8)
    ceiling = _tenth_above(values)
    # The nearest reading comes last, so that it wins among equal ones.
    for skip in reversed(range(min(GLITCH_READINGS_MAX + 1, len(values) - 1))):
        later = values[skip + 1 :]
        count = len(later)
        fits = (later >= values[:count]) & (later <= ceiling[:count])
        ceiling[:count] = np.where(fits, later, ceiling[:count])
        skips[:count] = np.where(fits, np.uint8(skip), skips[:count])
    skips[values == 0] = 0
    return skips | np.uint8(_COUNT_DOWN)


def _tenth_above(values: Values) -> Values:
    if values.dtype == np.float64:
        with np.errstate(over="ignore"):
            return values + np.abs(values) / 10
    tenths = (np.abs(values).view(np.uint64) // np.uint64(10)).view(np.int64)
    above: Values = np.minimum(values, np.iinfo(np.int64).max - tenths) + tenths
    return above


def _skips_before(moves: Moves, first_skip: int) -> NDArray[np.uint8]:
    """Return the readings still to skip before each reading.

    Each number depends on the one before. A prefix scan (Blelloch) joins neighbouring moves, solves the half as long
    problem, and fills in the rest.
    """
    skips = np.full(len(moves), first_skip, np.uint8)
    if len(moves) > 1:
        even = moves[0::2]
        odd = moves[1::2]
        joined = even.copy()
        joined[: len(odd)] = _JOINED[even[: len(odd)], odd]
        skips[0::2] = _skips_before(joined, first_skip)
        skips[1::2] = _moved(even, skips[0::2])[: len(odd)]
    return skips


def _moved(moves: Moves, skips: NDArray[np.uint8]) -> NDArray[np.uint8]:
    return ((moves >> (2 * skips)) & 3).astype(np.uint8, copy=False)


def _joined_moves() -> Moves:
    """Return, for each move and each next move, the one move that does both."""
    moves = np.arange(256, dtype=np.uint8)
    joined = np.zeros((256, 256), np.uint8)
    for skip in range(GLITCH_READINGS_MAX + 1):
        between = _moved(moves, np.full(256, skip, np.uint8))
        joined |= _moved(moves[np.newaxis, :], between[:, np.newaxis]) << (2 * skip)
    return joined


_JOINED: Final = _joined_moves()


def _counted(values: Values, accepted: Mask) -> Values:
    """Return what each reading but the first counted."""
    is_clean = bool(accepted.all())
    totals = values if is_clean else values[accepted]
    before = totals[:-1]
    after = totals[1:]
    with np.errstate(over="ignore"):
        rises = after - before
    falls = np.flatnonzero(after < before)
    is_restart = after[falls] < before[falls] * RESTART_BELOW
    rises[falls] = np.where(is_restart, np.maximum(after[falls], 0), 0)
    if rises.dtype != np.float64:
        # The rise from one int64 to another fits uint64 even where it overflows int64.
        rises = rises.view(np.uint64)
    if is_clean:
        return rises
    counted = np.zeros(len(values) - 1, rises.dtype)
    counted[accepted[1:]] = rises
    return counted
