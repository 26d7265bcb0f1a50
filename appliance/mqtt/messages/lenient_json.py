"""JSON as devices write it: also with a bare `nan`, a missing value or a comma too many. Pure functions.

Invariant: the cost is linear in the length of the text, and a repair never changes a valid value.
"""

from __future__ import annotations

import json
import re
from typing import Final

from appliance.times.time_slice import ITEMS_PER_STEP, Steps

Members = tuple[tuple[str, object], ...]
"""An object, as its keys and values. Unlike a dict, it shows a key that is there twice."""

MEMBERS_MAX: Final = 2_000
"""The most members of an object that are examined in one step. A larger object is past the limits on values anyway."""

EXACT_DIGITS_MAX: Final = 15
"""The most digits that a float always holds exactly. A longer string of digits is an identifier."""

_TOKEN: Final = re.compile(r""""[^"]*+"?|([^\s"'\\{}\[\],:]++)|\S""")
"""A string, a bare word (the group), or any other character."""

_LITERAL: Final = re.compile(r"true|false|null|-?(?:0|[1-9]\d*+)(?:\.\d++)?(?:[eE][+-]?\d++)?", re.ASCII)


class LongInteger(float):
    """An integer that keeps its digits, since two long serial numbers may round to one float."""

    __slots__ = ("digits",)

    def __init__(self, digits: str) -> None:
        self.digits = digits


class _Integers(dict[str, float]):
    """The value of each integer, by its digits."""

    def __missing__(self, digits: str) -> float:
        return float(digits) if len(digits) <= EXACT_DIGITS_MAX else LongInteger(digits)


_INTEGERS: Final = _Integers({digits: float(digits) for digits in ("-0", *map(str, range(-99, 1000)))})
"""A text is decoded in one step, which is longest if it is full of short integers. So those need no call in Python."""

_DECODER: Final = json.JSONDecoder(parse_int=_INTEGERS.__getitem__, object_pairs_hook=tuple, strict=False)


def parse(text: str) -> Steps[object]:
    """Parse JSON in steps, repairing the usual faults of devices if it is invalid.

    Objects are `Members`, numbers are floats, and other bare words are text. Raises ValueError, and RecursionError if
    the text is nested too deeply.
    """
    try:
        return _DECODER.decode(text)
    except ValueError:
        yield
    # Without escaped quotes, _TOKEN needs no repeated group, which would take memory for each escape.
    text = text.replace("\\\\", r"\u005c").replace('\\"', r"\u0022")
    tokens = [""]
    for count, match in enumerate(_TOKEN.finditer(text), start=1):
        token = match[0]
        if match[1] and not _LITERAL.fullmatch(token):
            token = f'"{token}"'
        elif token in (",", "}") and tokens[-1] == ":":
            tokens.append("null")
        elif token in ("}", "]") and tokens[-1] == ",":
            tokens.pop()
        tokens.append(token)
        if count % ITEMS_PER_STEP == 0:
            yield
    return _DECODER.decode(" ".join(tokens).lstrip())
