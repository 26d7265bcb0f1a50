"""Text with a byte-order mark, as Notepad and PowerShell's `>` save it."""

from __future__ import annotations

from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from typing import BinaryIO, Final

_UTF16_MARKS: Final = (BOM_UTF16_LE, BOM_UTF16_BE)


def unmarked(content: bytes) -> bytes:
    """Return marked text as UTF-8 without its mark, and any other bytes as they are."""
    if content.startswith(_UTF16_MARKS):
        return content.decode("utf-16", "replace").encode()
    return content.removeprefix(BOM_UTF8)


def first_line(file: BinaryIO, bytes_max: int) -> bytes:
    """Read a line, and return it without mark and line end."""
    line = file.readline(bytes_max)
    if line.startswith(_UTF16_MARKS):
        # The byte of a line feed may be half of another character.
        line += file.read(bytes_max)
    return unmarked(line).partition(b"\n")[0].rstrip(b"\r")
