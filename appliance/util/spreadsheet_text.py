"""Text for CSV files that a spreadsheet shows unchanged and never computes. Pure functions.

A spreadsheet takes a cell that begins with `=`, `+`, `-`, `@`, a tab or a carriage return for a formula, and one that
begins with `'` for text. Invariant: from_spreadsheet(to_spreadsheet(text)) == text for every text.
"""

from __future__ import annotations

import re
from typing import Final

_FORMULA: Final = re.compile(r"'*[=+\-@\t\r＝＋－＠]")
"""The start of a formula, also in full width as Japanese spreadsheets accept it, and also after `'`."""


def to_spreadsheet(text: str) -> str:
    """Put a `'` in front of text that a spreadsheet would compute, or that looks as if it had one already."""
    return f"'{text}" if _FORMULA.match(text) else text


def from_spreadsheet(text: str) -> str:
    """Remove the `'` that to_spreadsheet added."""
    return text[1:] if text.startswith("'") and _FORMULA.match(text) else text
