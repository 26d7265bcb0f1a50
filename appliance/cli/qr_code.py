"""Draws a QR code with the characters of a terminal."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from itertools import zip_longest
from typing import Final

import click

from appliance.util.qr_code import qr_rows

_WHITE: Final = 231
_BLACK: Final = 16
"""Two of the 256 colours that themes leave alone, so that dark and light terminals show the same code."""

_GAP: Final = "  "
_TEXT_COLUMNS_MIN: Final = 23
"""The width of eight bytes of a fingerprint."""

_LIGHT_HALVES: Final = {(0, 0): "█", (0, 1): "▀", (1, 0): "▄", (1, 1): " "}
"""The character for an upper and a lower module, of which 1 is dark."""


def qr_lines(text: str, encoding: str) -> list[str]:
    """Render text as a QR code, in coloured terminal lines. Without their colours they still suit a dark terminal."""
    rows = qr_rows(text)
    # The terminal's encoding has no half blocks, so each module takes two whole characters.
    if not "█▀▄".encode(encoding, "ignore"):
        return ["".join(_wide_module(is_dark=bool(module)) for module in row) for row in rows]
    lines = (
        "".join(_LIGHT_HALVES[pair] for pair in zip(upper, lower, strict=True))
        for upper, lower in zip_longest(rows[::2], rows[1::2], fillvalue=rows[0])
    )
    return [click.style(line, fg=_WHITE, bg=_BLACK) for line in lines]


def with_text_beside(code: Sequence[str], text: str, columns: int) -> list[str]:
    """Return a code's lines with the text at the lower right, which scrolls away last. Empty if it does not fit."""
    width = columns - len(click.unstyle(code[0]) + _GAP)
    if width < _TEXT_COLUMNS_MIN:
        return []
    lines = [
        line for one in text.split("\n") for line in textwrap.wrap(one, width, break_on_hyphens=False) or [""]
    ]
    if (free := len(code) - len(lines)) < 0:
        return []
    return [*code[:free], *map(_GAP.join, zip(code[free:], lines, strict=True))]


def _wide_module(*, is_dark: bool) -> str:
    return click.style("  ", bg=_BLACK) if is_dark else click.style("##", fg=_WHITE, bg=_WHITE)
