"""InfluxDB's line protocol: from the bytes of a body to readings.

    measurement[,tag=value]... field=value[,field=value]... [time]

This module reads a line alone, and so defines the grammar and the errors. slices.py reads many lines at once, and
leaves the irregular ones to it.

Invariant: a line is taken whole or set aside whole, but for a text that cannot be stored. Readings keep their order.
Loop thread only. One step of `read` holds the loop for some milliseconds at most, whatever the body is.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from mmap import mmap
from typing import Final

import numpy as np

from appliance.ingest.influx.slices import LineSlice
from appliance.ingest.influx.values import FIELDS_MAX, VALUE_BYTES_MAX, LineError, number_of, text_of, time_of
from appliance.ingest.influx.vocabulary import HEAD_BYTES_MAX, Vocabulary
from appliance.ingest.readings import (
    NO_TIME,
    READING_BYTES,
    STRING,
    TEXT_BYTES,
    TYPE_MASK,
    Column,
    Readings,
    columns_of,
)
from appliance.limits import KIB, MIB, TEXT_BYTES_MAX
from appliance.times.time_slice import Steps

SLICE_BYTES: Final = 128 * KIB
"""The most bytes that are read as columns at once."""

SLICE_BYTES_MIN: Final = 2 * KIB
"""Fewer bytes are read faster line by line."""

STEP_BYTES: Final = 4 * KIB
"""The bytes that one step reads line by line."""

PLAIN_LINE_BYTES_MAX: Final = 8 * KIB
"""A longer line is read field by field, in several steps."""

SEARCH_BYTES: Final = 128 * KIB
"""The bytes that one step searches for a quote."""

COPIED_BYTES_MAX: Final = 4 * MIB
"""The most of one line that a step copies."""

_NUMBER_SIGN: Final = ord("#")
_SPACES: Final = re.compile(rb" *")
_HEAD_END: Final = re.compile(rb"(?<!\\) |\n")
_KEY_END: Final = re.compile(rb"(?<!\\)[=, ]|\n")
_VALUE_END: Final = re.compile(rb"[, \n]|\r\n")
_IN_TEXT: Final = re.compile(rb'["\\]')


Found = list[tuple[int, int]]
"""The fields of a line, each with its bits."""


class _TextGoesOn(Exception):
    """A quoted text is still open at the end of this part of the input."""


class LineReader:
    """Reads a body, or a part of it. `take` returns the readings, and the counts say what was left out."""

    def __init__(
        self,
        body: bytes | mmap,
        unit_ns: int,
        vocabulary: Vocabulary,
        *,
        writer: object = None,
        start: int = 0,
        goes_on: bool = False,
    ) -> None:
        """Prepare to parse `body` from offset `start`, where a line begins.

        unit_ns: the unit of its timestamps, one of PRECISIONS or AUTO.
        goes_on: more lines follow the body. A last line with an unclosed quote is then left in `rest`.
        """
        self._body = body
        self._unit_ns = unit_ns
        self._vocabulary = vocabulary
        self._heads = vocabulary.heads_of(writer)
        self._goes_on = goes_on
        self.cursor = start
        self._timestamp = b""
        self._time_ns = NO_TIME
        self._unpaused_bytes = 0
        self._pieces: list[tuple[Column, ...]] = []
        self._cells: list[int] = []
        """The field, time and bits of each reading after those in `_pieces`."""

        self._texts: list[bytes] = []
        self._text_bytes = 0
        self.reading_count = 0
        self.rest = b""
        self.text_count = 0
        """The number of texts that cannot be stored. `first_text` is the line of the first."""

        self.first_text = b""
        self.unreadable_count = 0
        self.first_unreadable: tuple[bytes, str] | None = None
        """The line and what is wrong with it."""

    @property
    def size_bytes(self) -> int:
        """The memory of the readings that were not taken yet."""
        return READING_BYTES * self.reading_count + TEXT_BYTES * len(self._texts) + self._text_bytes

    def take(self) -> Readings:
        """Return the readings found since the last call. Do not call it between two steps of `read`."""
        if self._cells or not self._pieces:
            self._pieces.append(columns_of(self._cells))
        pieces = self._pieces
        fields, times, bits = (
            pieces[0] if len(pieces) == 1 else map(np.concatenate, zip(*pieces, strict=True))
        )
        readings = Readings(fields, times, bits, self._texts, self._vocabulary.describe)
        self._pieces, self._cells, self._texts = [], [], []
        self.reading_count = self._text_bytes = 0
        return readings

    def read(self, size_bytes_max: float = float("inf")) -> Steps[None]:
        """Parse lines in steps, until the body ends or the readings take more memory than `size_bytes_max`.

        It also stops when the vocabulary is overfull by twice that size: a wrong line adds words and no reading.
        """
        body = self._body
        while (
            self.cursor < len(body)
            and max(self.size_bytes, self._vocabulary.excess_bytes / 2) <= size_bytes_max
        ):
            end = body.rfind(b"\n", self.cursor, self.cursor + SLICE_BYTES) + 1
            if end - self.cursor >= SLICE_BYTES_MIN:
                yield from self._read_slice(end)
                yield
            else:
                yield from self._read_few(end)

    def _read_few(self, end: int) -> Steps[None]:
        """Read the lines up to `end` one by one, and at least one."""
        lines = self._body[self.cursor : end]
        if not 0 < len(lines) < PLAIN_LINE_BYTES_MAX or b'"' in lines or b"\\" in lines:
            yield from self._read_line()
            while self.cursor < end:
                yield from self._read_line()
            return
        self.cursor = end
        for line in lines.replace(b"\r\n", b"\n").split(b"\n")[:-1]:
            self._read_plain(line)
        if self._is_step_over(len(lines)):
            yield

    def _read_slice(self, end: int) -> Steps[None]:
        """Parse the lines up to offset `end` with column operations.

        A quoted text that crosses `end` is read to its close.
        """
        if self._cells:
            self._pieces.append(columns_of(self._cells))
            self._cells = []
        lines = LineSlice(self._body[self.cursor : end])
        yield from lines.read(self._unit_ns, self._vocabulary, self._heads)
        if lines.texts:
            lines.bits[lines.fields & TYPE_MASK == STRING] += len(self._texts)
            self._texts += lines.texts
            self._text_bytes += end - self.cursor
        columns: tuple[Column, ...] = lines.fields, lines.times, lines.bits
        if lines.is_irregular.any():
            numbers = yield from self._read_irregular_lines(lines)
            kept = (~lines.is_irregular[lines.line_numbers]).nonzero()[0]
            indexes = lines.line_numbers[kept].searchsorted(numbers)
            columns = tuple(
                np.insert(column[kept], indexes, more)
                for column, more in zip(columns, columns_of(self._cells), strict=True)
            )
            self._cells = []
            self.reading_count -= len(numbers)
        self._pieces.append(columns)
        self.reading_count += len(columns[0])
        self.cursor = max(self.cursor, end)

    def _read_irregular_lines(self, lines: LineSlice) -> Steps[list[int]]:
        """Parse one by one the lines of a slice that the column parser could not.

        Return the line number of each reading.

        After a stray quote, a line may end elsewhere than the slice has it. The next lines are then irregular too.
        """
        # Memoryviews, because lists would take 40 times the size of a slice of short lines.
        starts = (lines.line_starts() + self.cursor).data
        numbers: list[int] = []
        for number in lines.is_irregular.nonzero()[0].data:
            if starts[number] < self.cursor:
                continue
            self.cursor = starts[number]
            following = number
            while following == number or (following < len(starts) and starts[following] != self.cursor):
                yield from self._read_line()
                following = bisect_left(starts, self.cursor, following)
            lines.is_irregular[number:following] = True
            numbers += [number] * (len(self._cells) // 3 - len(numbers))
        return numbers

    def _read_line(self) -> Steps[None]:
        """Read the line at the cursor, and move the cursor to the next one."""
        start = self.cursor
        line = self._to_line_end(start)
        if len(line) >= PLAIN_LINE_BYTES_MAX or b'"' in line or b"\\" in line:
            self.cursor = start
            yield from self._scan_line()
        else:
            self._read_plain(line)
        if self._is_step_over(self.cursor - start + 8):
            yield

    def _to_line_end(self, start: int, size_max: int = PLAIN_LINE_BYTES_MAX + 1) -> bytes:
        """Move the cursor to the next line. Return the bytes from `start` up to the line end, at most `size_max`."""
        end = self._body.find(b"\n", self.cursor)
        if end < 0:
            self.cursor = len(self._body)
            return self._body[start : start + size_max]
        self.cursor = end + 1
        return self._body[start : min(end, start + size_max)].removesuffix(b"\r")

    def _is_step_over(self, read_bytes: int) -> bool:
        """Add to the bytes that were parsed line by line since the last yield. Return whether it is time to yield."""
        self._unpaused_bytes += read_bytes
        if self._unpaused_bytes < STEP_BYTES:
            return False
        self._unpaused_bytes = 0
        return True

    def _read_plain(self, line: bytes) -> None:
        """Parse a line that has no quotes or backslashes, by splitting it.

        Count it as unreadable if it is malformed.
        """
        parts = line.split(b" ")
        if b"" in parts:
            parts = [part for part in parts if part]
        if not parts or parts[0][0] == _NUMBER_SIGN:
            return
        try:
            if not 2 <= len(parts) <= 3:
                raise LineError("it is not MEASUREMENT,TAG=VALUE FIELD=VALUE TIME")
            head = self._head(parts[0])
            found = []
            for field in parts[1].split(b","):
                key, _, text = field.partition(b"=")
                name = self._name(key)
                field_type, bits = number_of(text)
                found.append((head + name + field_type, bits))
            self._take(found, parts[2] if len(parts) == 3 else b"")
        except LineError as error:
            self._set_aside(line, error)

    def _scan_line(self) -> Steps[None]:
        """Parse the line at the cursor field by field, with quotes and escapes.

        Count it as unreadable if it is malformed.
        """
        start = self._skip_spaces(self.cursor)
        if self._body[start : start + 2].startswith((b"\n", b"\r\n", b"#")) or start == len(self._body):
            self._to_line_end(start)
            return
        text_count = len(self._texts)
        try:
            found: Found = []
            left_out_count = yield from self._scan_fields(self._scan_head(), found)
            fields_end = self.cursor
            timestamp = self._to_line_end(fields_end, COPIED_BYTES_MAX).strip(b" ")
            line_end, self.cursor = self.cursor, fields_end
            if line_end - fields_end > COPIED_BYTES_MAX:
                raise LineError(f"more than {COPIED_BYTES_MAX} bytes follow its fields")
            self._take(found, timestamp)
            self.cursor = line_end
        except _TextGoesOn:
            self.rest = self._body[start:]
            self.cursor = len(self._body)
            del self._texts[text_count:]
        except LineError as error:
            self._set_aside(self._to_line_end(start), error)
            del self._texts[text_count:]
        else:
            self.text_count += left_out_count
            if left_out_count and not self.first_text:
                self.first_text = self._body[start : start + VALUE_BYTES_MAX]

    def _skip_spaces(self, position: int) -> int:
        spaces = _SPACES.match(self._body, position)
        assert spaces is not None
        self.cursor = spaces.end()
        return self.cursor

    def _scan_head(self) -> int:
        """Parse the measurement and tags at the cursor, and return their number in the vocabulary.

        Stop at the first field.
        """
        start = self.cursor
        end = _HEAD_END.search(self._body, start, start + HEAD_BYTES_MAX + 1)
        if end is None or end[0] != b" ":
            raise LineError(f"it has no field, or measurement and tags have more than {HEAD_BYTES_MAX} bytes")
        head = self._head(self._body[start : end.start()])
        self._skip_spaces(end.end())
        return head

    def _scan_fields(self, head: int, found: Found) -> Steps[int]:
        """Parse a line's fields at the cursor into `found`, and return how many texts were too long or invalid."""
        body = self._body
        left_out_count = 0
        while True:
            start = self.cursor
            key_end = _KEY_END.search(body, start, start + HEAD_BYTES_MAX + 1)
            if key_end is None or key_end[0] != b"=":
                raise LineError("a field is not NAME=VALUE")
            field = head + self._name(body[start : key_end.start()])
            self.cursor = key_end.end()
            if body[self.cursor : self.cursor + 1] != b'"':
                field_type, bits = self._scan_number()
                found.append((field + field_type, bits))
            elif (text := text_of((yield from self._scan_text()))) is None:
                left_out_count += 1
            else:
                found.append((field + STRING, len(self._texts)))
                self._texts.append(text)
                self._text_bytes += len(text)
            following = body[self.cursor : self.cursor + 2]
            if not following.startswith(b","):
                if not following or following.startswith((b" ", b"\n", b"\r\n")):
                    return left_out_count
                raise LineError("something follows a text")
            self.cursor += 1
            if len(found) + left_out_count >= FIELDS_MAX:
                raise LineError(f"it has more than {FIELDS_MAX} fields")
            if self._is_step_over(self.cursor - start):
                yield

    def _scan_number(self) -> tuple[int, int]:
        start = self.cursor
        end = _VALUE_END.search(self._body, start, start + VALUE_BYTES_MAX + 1)
        self.cursor = min(start + VALUE_BYTES_MAX, len(self._body)) if end is None else end.start()
        return number_of(self._body[start : self.cursor])

    def _scan_text(self) -> Steps[bytes]:
        """Return the raw bytes between the quotes at the cursor, and move the cursor past them.

        A text that is too long to be stored is cut, and stays too long. Raises if the quotes are not closed.
        """
        start = position = self.cursor + 1
        while position < len(self._body):
            found = _IN_TEXT.search(self._body, position, position + SEARCH_BYTES)
            if found is not None and found[0] == b'"':
                self.cursor = found.end()
                return self._body[start : min(found.start(), start + 2 * TEXT_BYTES_MAX + 1)]
            searched_from = position
            position = position + SEARCH_BYTES if found is None else found.end() + 1
            if self._is_step_over(position - searched_from):
                yield
        if self._goes_on:
            raise _TextGoesOn
        raise LineError("a text is not closed")

    def _head(self, raw: bytes) -> int:
        return self._heads.get(raw) or self._vocabulary.add_head(self._heads, raw)

    def _name(self, raw: bytes) -> int:
        return self._vocabulary.names.get(raw) or self._vocabulary.add_name(raw)

    def _set_aside(self, line: bytes, error: LineError) -> None:
        self.unreadable_count += 1
        if self.first_unreadable is None:
            self.first_unreadable = line[:VALUE_BYTES_MAX], str(error)

    def _take(self, found: Found, timestamp: bytes) -> None:
        if timestamp != self._timestamp:
            self._time_ns = time_of(timestamp, self._unit_ns) if timestamp else NO_TIME
            self._timestamp = timestamp
        time_ns = self._time_ns
        cells = self._cells
        for field, bits in found:
            cells += field, time_ns, bits
        self.reading_count += len(found)
