"""Converts numbers to the value type of their series. Pure functions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.ingest.readings import BOOLEAN, FLOAT, INTEGER, TYPE_MASK, UNSIGNED, Column, float_bits
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK, SeriesIds
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND

Mask = NDArray[np.bool_]

FEW_MAX: Final = 24
"""The number of values up to which a loop is faster than operations on columns."""

_EXACT_MAX: Final = float(1 << 53)
"""A float holds every integer below this size."""

_SIGNED_END: Final = float(1 << 63)


def convert(fields: Column, ids: SeriesIds, bits: Column) -> tuple[Column, Mask | None]:
    """Convert values to the types of their series. Return their bits, and a mask of the inexact ones or None.

    A series of floats rounds such a value. A series of integers must refuse it.
    """
    if len(bits) <= FEW_MAX:
        few = list(map(convert_one, fields.tolist(), ids.tolist(), bits.tolist()))
        if None not in few:
            return np.array(few, np.int64), None
    cases = (fields & TYPE_MASK) << KIND_BITS | ids & KIND_MASK
    present = [case for case in np.bincount(cases).nonzero()[0].tolist() if case in _CONVERTERS]
    if not present:
        return bits, None
    bits = bits.copy()
    is_inexact = np.zeros(len(bits), np.bool_)
    for case in present:
        at = (cases == case).nonzero()[0]
        bits[at], is_inexact[at] = _CONVERTERS[case](bits[at])
    return bits, is_inexact if is_inexact.any() else None


def _to_floats(integers: NDArray[np.integer]) -> tuple[Column, Mask]:
    floats = integers.astype(np.float64)
    is_rounded = abs(floats) >= _EXACT_MAX
    if is_rounded.any():
        with np.errstate(invalid="ignore"):
            # The largest integer rounds to a float beyond its type, whose cast back depends on the processor.
            is_at_end = floats == np.iinfo(integers.dtype).max
            is_rounded = (floats.astype(integers.dtype) != integers) | is_at_end
    return floats.view(np.int64), is_rounded


def _to_integers(bits: Column) -> tuple[Column, Mask]:
    floats = bits.view(np.float64)
    is_whole = (floats == floats.round()) & (floats >= -_SIGNED_END) & (floats < _SIGNED_END)
    return np.where(is_whole, floats, 0).astype(np.int64), ~is_whole


_CONVERTERS: Final[dict[int, Callable[[Column], tuple[Column, Mask]]]] = {
    INTEGER << KIND_BITS | FLOAT_KIND: _to_floats,
    UNSIGNED << KIND_BITS | FLOAT_KIND: lambda bits: _to_floats(bits.view(np.uint64)),
    FLOAT << KIND_BITS | INTEGER_KIND: _to_integers,
    BOOLEAN << KIND_BITS | INTEGER_KIND: _to_integers,
    UNSIGNED << KIND_BITS | INTEGER_KIND: lambda bits: (bits, bits < 0),
}


def convert_one(field: int, series_id: int, bits: int) -> int | None:
    """Convert one number's bits to the type of its series. Return None if that may be inexact, and needs `convert`."""
    case = (field & TYPE_MASK) << KIND_BITS | series_id & KIND_MASK
    if case not in _CONVERTERS:
        return bits
    is_small_integer = case == INTEGER << KIND_BITS | FLOAT_KIND and abs(bits) < _EXACT_MAX
    return float_bits(bits) if is_small_integer else None
