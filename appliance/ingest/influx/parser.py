"""InfluxDB's line protocol: from the bytes of a body to readings by series.

    measurement[,tag=value]... field=value[,field=value]... [time]

Invariant: a line is taken whole or set aside whole; text is counted and never becomes a number.
Loop thread only. One step of `read` holds the loop for some milliseconds at most, whatever the body is.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Generator
from typing import Final

from appliance.ingest.builder import Columns
from appliance.ingest.influx.series_cache import HEAD_BYTES_MAX, Head, LineError, SeriesCache
from appliance.ingest.influx.taken_series import TakenSeries
from appliance.ingest.series import Series
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX

PRECISIONS: Final = {
    "": 1,
    "ns": 1,
    "n": 1,
    "us": 1_000,
    "u": 1_000,
    "ms": 1_000_000,
    "s": SECOND_NS,
    "m": 60 * SECOND_NS,
    "h": 3_600 * SECOND_NS,
}
"""Nanoseconds in one unit of a line's time."""

AUTO: Final = 0
"""In place of a unit: the size of each time decides its unit, as in InfluxDB 3."""

PRECISIONS_V3: Final = PRECISIONS | {
    "": AUTO,
    "auto": AUTO,
    "nanosecond": 1,
    "microsecond": 1_000,
    "millisecond": 1_000_000,
    "second": SECOND_NS,
}

_AUTO_END_NS: Final = 5_000_000_000 * SECOND_NS
"""The year 2128. AUTO takes the largest unit that gives an earlier time."""

SLICE_BYTES: Final = 8 << 10
"""The bytes that are read in one turn of the loop. The turn then goes on to the end of the line."""

FIELDS_MAX: Final = 4_096
"""The number of fields in one line. They are taken in one turn."""

VALUE_BYTES_MAX: Final = 1_024
"""The length of a number's text."""

SEARCH_BYTES: Final = 128 << 10
"""The bytes that one turn searches for a quote or for the line ends of Windows."""

SERIES_BYTES: Final = 800
READING_BYTES: Final = 80
"""The memory that a series and a reading take in `columns`, at most."""

_NUMBER_SIGN: Final = ord("#")
YEAR_1970_NS: Final = 365 * 86_400 * SECOND_NS
_TIME_DIGITS_MAX: Final = 19
_INTEGER_DIGITS_MAX: Final = 20
_INFINITY: Final = float("inf")
_NUMERIC: Final = b"0123456789.-+eE"

_BOOLEANS: Final = {
    **dict.fromkeys((b"t", b"T", b"true", b"True", b"TRUE"), 1.0),
    **dict.fromkeys((b"f", b"F", b"false", b"False", b"FALSE"), 0.0),
}

_SPACES: Final = re.compile(rb" *")
_HEAD_END: Final = re.compile(rb"(?<!\\) |\n")
_KEY_END: Final = re.compile(rb"(?<!\\)[=, ]|\n")
_VALUE_END: Final = re.compile(rb"[, \n]")
_IN_TEXT: Final = re.compile(rb'["\\]')

Steps = Generator[None, None, None]


class _TextGoesOn(Exception):
    """A quoted text is still open at the end of this part of the input."""


Found = list[tuple[Series, float]]


class LineReader:
    """Reads one body. `columns`, `text_count` and `unreadable_count` are what it found.

    Between two steps the caller may take the columns away, so that a large body is never in memory as a whole.
    """

    def __init__(
        self,
        body: bytes,
        unit_ns: int,
        cache: SeriesCache,
        now_ns: Callable[[], int],
        *,
        goes_on: bool = False,
    ) -> None:
        """Take the body of a request, whose times have the unit unit_ns, one of PRECISIONS or AUTO.

        `now_ns` gives the time for lines without one, and is called at most once. `goes_on` says that more lines
        follow the body; a last line with an unclosed quote is then left in `rest`.
        """
        self._body = body
        self._cursor = 0
        self._step_end = 0
        """The index in the body after which the current step ends at the next opportunity."""

        self._unit_ns = unit_ns
        self._cache = cache
        self._now_ns = now_ns
        self._arrived_ns: int | None = None
        self._goes_on = goes_on
        self.rest = b""
        self._stamp = b""
        self._time_ns = 0
        self.columns: Columns = {}
        self._reading_count = 0
        self._taken: TakenSeries | None = None
        self.text_count = 0
        self.first_text = b""
        self.unreadable_count = 0
        self.first_unreadable: tuple[bytes, str] | None = None
        """The line and what is wrong with it."""

    @property
    def size_bytes(self) -> int:
        """The estimated memory of `columns`."""
        return SERIES_BYTES * len(self.columns) + READING_BYTES * self._reading_count

    def take_columns(self) -> Columns:
        """Return the readings found since the last call. Lines without a time follow those of earlier calls."""
        columns = self.columns
        self.columns = {}
        self._reading_count = 0
        if self._arrived_ns is not None and (self._taken or self._cursor < len(self._body)):
            self._taken = self._taken or TakenSeries(self._arrived_ns)
            self._taken.add(columns)
        return columns

    def read(self) -> Steps:
        """Parse the body, one slice per step. Errors of `now_ns` are passed on."""
        if b"\r" in self._body:
            yield from self._replace_windows_line_ends()
        body = self._body
        while self._cursor < len(body):
            self._cache.bound()
            start = self._cursor
            self._step_end = start + SLICE_BYTES
            end = len(body)
            if end - start > SLICE_BYTES:
                end = body.rfind(b"\n", start, start + SLICE_BYTES) + 1
            piece = body[start:end]
            if not piece:
                yield from self._read_one()
            elif b'"' in piece or b"\\" in piece:
                yield from self._read_some(end)
            else:
                self._read_plain(piece)
                self._cursor = end
            yield

    def _replace_windows_line_ends(self) -> Steps:
        pieces: list[bytes] = []
        start = 0
        while start < len(self._body):
            if pieces:
                yield
            end = start + SEARCH_BYTES
            end += self._body[end : end + 1] == b"\n"
            pieces.append(self._body[start:end].replace(b"\r\n", b"\n"))
            start = end
        self._body = b"".join(pieces)

    def _is_step_over(self, index: int) -> bool:
        """Return whether the current step has read its slice. If so, begin the next one at the index."""
        if index < self._step_end:
            return False
        self._step_end = index + SLICE_BYTES
        return True

    def _read_plain(self, piece: bytes) -> None:
        """Read lines without text and escapes."""
        for line in piece.split(b"\n"):
            if line and line[0] != _NUMBER_SIGN:
                try:
                    self._read_line(line)
                except LineError as error:
                    self._set_aside(line, error)

    def _read_some(self, end: int) -> Steps:
        """Read lines of any kind up to `end`. A quoted text that crosses `end` is read to its close."""
        body = self._body
        while (start := self._cursor) < end:
            line_end = body.find(b"\n", start)
            line = body[start : line_end if line_end >= 0 else len(body)]
            if b'"' in line or b"\\" in line:
                yield from self._read_one()
            else:
                self._read_plain(line)
                self._cursor = start + len(line) + 1

    def _read_line(self, line: bytes) -> None:
        """Take a line without text and escapes. Raise LineError with nothing taken."""
        parts = line.split(b" ")
        if b"" in parts:
            parts = [part for part in parts if part]
            if not parts or parts[0][0] == _NUMBER_SIGN:
                return
        if len(parts) == 3:
            raw_head, fields, stamp = parts
        elif len(parts) == 2:
            (raw_head, fields) = parts
            stamp = b""
        else:
            raise LineError("it is not MEASUREMENT,TAG=VALUE FIELD=VALUE TIME")
        head = self._cache.heads.get(raw_head) or self._cache.head(raw_head)
        found = []
        for field in fields.split(b","):
            key, _, text = field.partition(b"=")
            found.append((head[key], number(text)))
        self._take(found, stamp)

    def _read_one(self) -> Steps:
        """Read the line at the cursor, whatever it holds."""
        start = self._cursor = _end_of(_SPACES.match(self._body, self._cursor))
        try:
            if self._body[start : start + 1] not in (b"", b"\n", b"#"):
                found: Found = []
                text_count = yield from self._scan_fields(self._scan_head(), found)
                stamp_start = self._cursor
                self._cursor = self._line_end()
                self._take(found, self._body[stamp_start : self._cursor].strip(b" "))
                self.text_count += text_count
                if text_count and not self.first_text:
                    self.first_text = self._body[start : start + VALUE_BYTES_MAX]
        except _TextGoesOn:
            self.rest = self._body[start:]
            self._cursor = len(self._body)
        except LineError as error:
            self._set_aside(self._body[start : self._line_end()], error)
        self._cursor = self._line_end() + 1

    def _line_end(self) -> int:
        end = self._body.find(b"\n", self._cursor)
        return end if end >= 0 else len(self._body)

    def _scan_head(self) -> Head:
        """Read measurement and tags. The cursor is at the first field then."""
        start = self._cursor
        end = _HEAD_END.search(self._body, start, start + HEAD_BYTES_MAX + 1)
        if end is None or end[0] != b" ":
            raise LineError(f"it has no field, or measurement and tags have more than {HEAD_BYTES_MAX} bytes")
        head = self._cache.head(self._body[start : end.start()])
        self._cursor = _end_of(_SPACES.match(self._body, end.end()))
        return head

    def _scan_fields(self, head: Head, found: Found) -> Generator[None, None, int]:
        """Read the fields into `found`. Return how many more are text. The cursor is after them then."""
        body = self._body
        text_count = 0
        while True:
            start = self._cursor
            key_end = _KEY_END.search(body, start, start + HEAD_BYTES_MAX + 1)
            if key_end is None or key_end[0] != b"=":
                raise LineError("a field is not NAME=VALUE")
            series = head[body[start : key_end.start()]]
            self._cursor = key_end.end()
            if body[self._cursor : self._cursor + 1] == b'"':
                yield from self._scan_text()
                text_count += 1
            else:
                found.append((series, self._scan_number()))
            next_byte = body[self._cursor : self._cursor + 1]
            if next_byte != b",":
                if next_byte in (b"", b" ", b"\n"):
                    return text_count
                raise LineError("something follows a text")
            self._cursor += 1
            if len(found) + text_count >= FIELDS_MAX:
                raise LineError(f"it has more than {FIELDS_MAX} fields")
            if self._is_step_over(self._cursor):
                yield

    def _scan_number(self) -> float:
        start = self._cursor
        end = _VALUE_END.search(self._body, start, start + VALUE_BYTES_MAX)
        self._cursor = min(start + VALUE_BYTES_MAX, len(self._body)) if end is None else end.start()
        return number(self._body[start : self._cursor])

    def _scan_text(self) -> Steps:
        """Move the cursor past the closing quote of the current text. If there is none, the cursor stays."""
        position = self._cursor + 1
        while position < len(self._body):
            found = _IN_TEXT.search(self._body, position, position + SEARCH_BYTES)
            if found is None:
                position += SEARCH_BYTES
            elif found[0] == b'"':
                self._cursor = found.end()
                return
            else:
                position = found.end() + 1
            if self._is_step_over(position):
                yield
        if self._goes_on:
            raise _TextGoesOn
        raise LineError("a text is not closed")

    def _set_aside(self, line: bytes, error: LineError) -> None:
        self.unreadable_count += 1
        if self.first_unreadable is None:
            self.first_unreadable = line[:VALUE_BYTES_MAX], str(error)

    def _take(self, found: Found, stamp: bytes) -> None:
        columns = self.columns
        if stamp:
            if stamp != self._stamp:
                self._time_ns = time_of(stamp, self._unit_ns)
                self._stamp = stamp
            time_ns = self._time_ns
            for series, value in found:
                column = columns.get(series)
                if column is None:
                    columns[series] = ([time_ns], [value])
                else:
                    column[0].append(time_ns)
                    column[1].append(value)
        else:
            if self._arrived_ns is None:
                self._arrived_ns = self._now_ns()
            for series, value in found:
                times, values = columns.setdefault(series, ([], []))
                times.append(self._arrived_ns + len(times))
                values.append(value)
        self._reading_count += len(found)


def time_of(stamp: bytes, unit_ns: int) -> int:
    """Return a line's time in nanoseconds since 1970. Raises LineError."""
    digits = stamp[1:] if stamp.startswith(b"-") else stamp
    if len(digits) > _TIME_DIGITS_MAX or not digits.isdigit():
        raise LineError("its time is not a whole number of 64 bits")
    time_ns = int(stamp) * (unit_ns or unit_by_size(stamp))
    if not -TIME_MAX <= time_ns <= TIME_MAX:
        raise LineError("its time is out of range: is precision right?")
    if 0 <= time_ns < YEAR_1970_NS:
        raise LineError("its time is in 1970: is precision right, is the device's clock set?")
    return time_ns


def unit_by_size(stamp: bytes) -> int:
    """Return the unit that AUTO gives a time of digits, in nanoseconds."""
    size = abs(int(stamp))
    for unit_ns in (SECOND_NS, 1_000_000, 1_000):
        if size * unit_ns < _AUTO_END_NS:
            return unit_ns
    return 1


def _end_of(found: re.Match[bytes] | None) -> int:
    """Return the end of a match of a pattern that always matches."""
    assert found is not None
    return found.end()


def is_plain_number(text: bytes) -> bool:
    """Return whether the text has only characters of a plain number. Also works for several joined texts."""
    return not text.strip(_NUMERIC)


def number(text: bytes) -> float:
    """Return the number that a field's value stands for. Whole numbers with an `i` stay exact."""
    if is_plain_number(text):
        try:
            value = float(text)
        except ValueError:
            raise LineError("a value is no number, boolean or quoted text") from None
        if value == _INFINITY or value == -_INFINITY:
            raise LineError("a number is too large")
        return value
    boolean = _BOOLEANS.get(text)
    if boolean is not None:
        return boolean
    return _integer(text)


def _integer(text: bytes) -> int:
    """Return the value of `1i` (signed) and `1u` (unsigned)."""
    kind = text[-1:]
    digits = text[:-1]
    if kind == b"i" and digits.startswith(b"-"):
        digits = digits[1:]
    if kind not in (b"i", b"u") or not digits.isdigit():
        raise LineError("a value is no number, boolean or quoted text")
    value = int(text[:-1]) if len(digits) <= _INTEGER_DIGITS_MAX else 1 << 64
    is_in_range = value < 1 << 64 if kind == b"u" else -(1 << 63) <= value < 1 << 63
    if not is_in_range:
        raise LineError("a whole number has more than 64 bits")
    return value
