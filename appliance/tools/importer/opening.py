"""Opens a file as text: compressed or not, and without the zero bytes that a power cut leaves.

Invariant: a file that changes while it is read is refused.
"""

from __future__ import annotations

import codecs
import gzip
import io
import json
import os
import re
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Final, cast

from msgspec import Struct

from appliance.tools.importer.refusal import FileRefused

HEAD_BYTES: Final = 4096
"""How much of a file's start is read to detect its format."""


LINE_CHARACTERS_MAX: Final = 1 << 22
"""The greatest length of a line. A longer one is not a row of a table, and would fill the memory."""

ENCODING_ADVICE: Final = (
    "give its encoding, such as --encoding cp1252 for Western Europe, cp1250 for Central Europe, or cp1251 for "
    "Cyrillic"
)

_MARKED_ENCODINGS: Final = ("utf-8-sig", "utf-16", "utf-32")
"""The answers of `json.detect_encoding` for a byte-order mark. Its other answers are guesses."""

SQLITE_MAGIC: Final = b"SQLite format 3\0"

_UNSUPPORTED_MAGIC: Final = (
    (SQLITE_MAGIC, "a packed database: unpack it first"),
    (
        b"\xd0\xcf\x11\xe0",
        "an .xls workbook, or one with a password: save it as .xlsx or CSV, without a password",
    ),
    (b"BZh", "packed with bzip2: unpack it first"),
    (b"\xfd7zXZ", "packed with xz: unpack it first"),
    (b"(\xb5/\xfd", "packed with zstd: unpack it first"),
    (b"7z\xbc\xaf", "packed with 7-Zip: unpack it first"),
    (b"%PDF", "a PDF: save the table as CSV"),
)

ZIP_MAGIC: Final = b"PK\x03\x04"
_WORKBOOKS: Final = (".xlsx", ".xlsm")

BYTE_ORDER_MARK: Final = "\ufeff"

_LEADING_MARKS: Final = re.compile('^(?:\ufeff|ï»¿)+|(?<=^")(?:\ufeff|ï»¿)', re.MULTILINE)
"""Byte-order marks at the start of a line, also as Windows-1252 shows them. Joined files have one for each part."""

_SPACED_BY_ZEROS: Final = re.compile("\0?(?:[^\0]\0){3}")
"""UTF-16 without a byte-order mark is valid UTF-8. Dropping its zero bytes would garble names."""

_ZERO_RUN: Final = re.compile("\0+")
ZERO_RUN_MIN: Final = 4
"""Fewer zero bytes in a row are no sign of a power cut."""

_CUT_BY_ZEROS: Final = re.compile(r'^(.*[^\n\0])\0+(?=[\w"])', re.MULTILINE)
"""The beginning of a line in which a logger was cut off. Behind the zero bytes it went on with a new row."""

_CUT_CHARACTER: Final = "raftberry-cut-character"
"""The name of the handler for errors of decoding."""


def _replace_cut_character(error: UnicodeError) -> tuple[str, int]:
    """Decode a character that EOF or NUL bytes truncated as U+FFFD. Raise all other decoding errors."""
    if isinstance(error, UnicodeDecodeError):
        is_before_zeros = error.encoding == "utf-8" and error.object[error.end : error.end + 1] == b"\0"
        if is_before_zeros or error.reason in ("unexpected end of data", "truncated data"):
            return "\ufffd", error.end
    raise error


codecs.register_error(_CUT_CHARACTER, _replace_cut_character)


class OpenText(Struct):
    """A text file that is read from its beginning."""

    lines: IO[str]
    raw: IO[bytes]
    zero_count: int = 0
    """The number of zero bytes that were left out."""
    line_count: int = 0
    """The number of lines that were read."""
    drops_unfinished: bool = False
    """Whether to leave out a last line that has no line end."""
    unfinished: str = ""
    """The last line of the file, if it was read and has no line end."""
    drops_cut: bool = False
    """Whether to leave out the beginning of a line that zero bytes part from the next row."""
    cut_count: int = 0
    first_cut: str = ""

    def read(self, characters: int) -> str:
        """Read whole lines, at least this many characters if the file has them. Return "" at the end of the file.

        Each line ends with a line feed, except perhaps the last one.
        """
        try:
            text = ""
            # Keep reading past zero bytes. Otherwise a run of them would give empty text, which means the end of the
            # file.
            while len(text) < characters and (more := self.lines.read(characters - len(text))):
                text += self._without_zeros(more)
            while not text.endswith("\n") and (more := self.lines.readline(LINE_CHARACTERS_MAX)):
                text += self._without_zeros(more)
                self._check_last_line(text)
        except (EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise FileRefused(f"the packed file is corrupt or cut off: {error}") from error
        if "\0" in text:
            text = _CUT_BY_ZEROS.sub(self._count_cut, text).replace("\0", "")
        if BYTE_ORDER_MARK in text or "ï»¿" in text:
            text = _LEADING_MARKS.sub("", text)
        if text and not text.endswith("\n"):
            self.unfinished = text[text.rfind("\n") + 1 :]
            if self.drops_unfinished:
                text = text.removesuffix(self.unfinished)
        self.line_count += text.count("\n") + (text != "" and not text.endswith("\n"))
        return text

    def read_line(self) -> str:
        """Return the next line. Empty at the end."""
        return self.read(1)

    def _count_cut(self, match: re.Match[str]) -> str:
        self.cut_count += 1
        self.first_cut = self.first_cut or match[1].replace("\0", "")
        return ""

    def _without_zeros(self, text: str) -> str:
        """Remove and count NUL bytes.

        With `drops_cut`, one is left of each long run, to mark where a line was cut off.
        """
        if "\0" not in text:
            return text
        if not self.line_count and not self.zero_count and _SPACED_BY_ZEROS.match(text):
            raise FileRefused(
                "line 1 has a zero byte after each letter: give --encoding utf-16-le or utf-16-be"
            )
        self.zero_count += text.count("\0")
        if not self.drops_cut:
            return text.replace("\0", "")
        return _ZERO_RUN.sub(lambda run: "\0" if len(run[0]) >= ZERO_RUN_MIN else "", text)

    def _check_last_line(self, text: str) -> None:
        if len(text) - text.rfind("\n", 0, -1) - 1 > LINE_CHARACTERS_MAX:
            line = self.line_count + text.count("\n", 0, -1) + 1
            raise FileRefused(f"line {line} has more than 4 MiB: this is no table of readings")


@contextmanager
def open_bytes(path: Path) -> Iterator[tuple[IO[bytes], IO[bytes]]]:
    """Open a file for reading. Yield its content, decompressed if it is a gzip file, and the file itself."""
    with path.open("rb") as raw:
        before = _size_and_mtime(raw)
        try:
            yield _decompressed(raw), raw
        except (EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise FileRefused(f"the packed file is corrupt or cut off: {error}") from error
        _check_unchanged(raw, before)


@contextmanager
def open_utf8(path: Path) -> Iterator[tuple[IO[bytes], IO[bytes]]]:
    """Open a file as `open_bytes` does. Content with a byte-order mark comes as UTF-8, without the mark."""
    encoding = encoding_of(path)
    with open_bytes(path) as (content, raw):
        if encoding:
            content = cast("IO[bytes]", codecs.EncodedFile(content, "utf-8", encoding, "surrogateescape"))
        try:
            yield content, raw
        except UnicodeError as error:
            raise wrong_encoding(path, encoding) from error


@contextmanager
def open_text(
    path: Path, encoding: str = "", *, drops_unfinished: bool = False, drops_cut: bool = False
) -> Iterator[OpenText]:
    """Open a file as text, by default as UTF-8. Raises FileRefused at bytes that are not in its encoding."""
    encoding = encoding_of(path, encoding)
    try:
        with path.open("rb") as raw:
            before = _size_and_mtime(raw)
            with io.TextIOWrapper(_decompressed(raw), encoding or "utf-8", _CUT_CHARACTER) as lines:
                yield OpenText(lines, raw, drops_unfinished=drops_unfinished, drops_cut=drops_cut)
                _check_unchanged(raw, before)
    except UnicodeError as error:
        raise wrong_encoding(path, encoding) from error


def encoding_of(path: Path, named: str = "") -> str:
    """Return the encoding that the byte-order mark of a file states. Without a mark, return `named`."""
    found = json.detect_encoding(head_of(path))
    return found if found in _MARKED_ENCODINGS else named


def wrong_encoding(path: Path, encoding: str) -> FileRefused:
    """Build the error for a file that cannot be decoded. The decoder works in blocks, so the line is searched for."""
    line = 1
    with (
        path.open("rb") as raw,
        io.TextIOWrapper(_decompressed(raw), encoding or "utf-8", "replace") as lines,
        suppress(UnicodeError, EOFError, gzip.BadGzipFile, zlib.error),
    ):
        while (text := lines.readline(LINE_CHARACTERS_MAX)) and "\ufffd" not in text:
            line += text.endswith("\n")
    advice = (
        "its byte-order mark states that encoding, so the line is corrupt"
        if encoding_of(path)
        else ENCODING_ADVICE
    )
    return FileRefused(f"line {line} is not {encoding_name(encoding)}: {advice}")


def head_of(path: Path) -> bytes:
    """Return the first bytes of a file, decompressed if it is a gzip file."""
    with path.open("rb") as raw:
        content = _decompressed(raw)
        try:
            return content.read(HEAD_BYTES)
        except (EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise FileRefused(f"the packed file is corrupt or cut off: {error}") from error


def check_is_text(path: Path) -> None:
    """Raise FileRefused if the magic bytes of a file show an archive, a document or another binary format."""
    head = head_of(path)
    for magic, what in _UNSUPPORTED_MAGIC:
        if head.startswith(magic):
            raise FileRefused(f"this is {what}")
    if head.startswith(ZIP_MAGIC):
        if _archive_names(path) & {"[Content_Types].xml", "content.xml"} or path.suffix.lower() == ".ods":
            raise FileRefused("this is a document that is no .xlsx workbook: save the table as .xlsx or CSV")
        raise FileRefused("this is a ZIP archive: unpack it first")


def is_workbook(path: Path) -> bool:
    """Return whether a file is an .xlsx workbook. If it is damaged, its name decides."""
    with path.open("rb") as raw:
        if raw.read(len(ZIP_MAGIC)) != ZIP_MAGIC:
            return False
    names = _archive_names(path)
    return "xl/workbook.xml" in names or (path.suffix.lower() in _WORKBOOKS and "content.xml" not in names)


def _archive_names(path: Path) -> set[str]:
    """Return the names in a ZIP archive. A damaged one has none."""
    try:
        with zipfile.ZipFile(path) as archive:
            return set(archive.namelist())
    except (zipfile.BadZipFile, OSError, ValueError, NotImplementedError):
        return set()


def encoding_name(encoding: str) -> str:
    """Return the name of an encoding for a message."""
    return encoding.upper().removesuffix("-SIG") or "UTF-8"


def _decompressed(raw: IO[bytes]) -> IO[bytes]:
    is_gzip = raw.read(2) == b"\x1f\x8b"
    raw.seek(0)
    return cast("IO[bytes]", gzip.GzipFile(fileobj=raw)) if is_gzip else raw


def _check_unchanged(raw: IO[bytes], before: tuple[int, int]) -> None:
    if _size_and_mtime(raw) != before:
        raise FileRefused("it was changed while it was read: nothing was written; try again")


def _size_and_mtime(raw: IO[bytes]) -> tuple[int, int]:
    found = os.fstat(raw.fileno())
    return found.st_size, found.st_mtime_ns
