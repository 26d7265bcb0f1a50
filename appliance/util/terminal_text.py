"""Escapes the characters of a text that would control a terminal, or turn the direction of what follows."""

from __future__ import annotations

import re
import unicodedata
from typing import Final

_DOUBTFUL: Final = re.compile(r"[^\n -~\w]")
_TURNING: Final = re.compile(r"[\u202a-\u202e\u2066-\u2069]")


def without_direction_controls(text: str) -> str:
    """Return a text with escapes for the characters that would turn the direction of what follows."""
    return _TURNING.sub(lambda found: escaped(found[0]), text)


def without_controls(text: str) -> str:
    """Return lines of text with escapes for all that does not print, but their line feeds."""
    return _DOUBTFUL.sub(lambda found: escaped(found[0]), text)


def escaped(character: str) -> str:
    """Return the character, or its escape if it could control the terminal."""
    if character.isprintable() or unicodedata.category(character) == "Zs":
        return character
    return character.encode("unicode_escape").decode()
