"""The values and times of many lines at once, as columns.

Invariant: a result is that of values.py, or it is marked as irregular. The line of an irregular value is read alone.
Pure functions.
"""

from __future__ import annotations

import struct
from itertools import repeat
from math import nan
from typing import Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from appliance.ingest.influx import values
from appliance.ingest.readings import BOOLEAN, FLOAT, INTEGER, STRING, UNSIGNED, Column
from appliance.limits import TEXT_BYTES_MAX
from appliance.times.nanoseconds import TIME_MAX

Bytes = NDArray[np.uint8]
Mask = NDArray[np.bool_]

TEXT_MARK: Final = b"\xff"
"""The byte that replaces a quoted text. It is not UTF-8, so a name with it is never valid."""

_DIGITS_MAX: Final = 19
_WIDTH_MAX: Final = 24
"""The bytes that are read for one number: its 19 digits, rounded up to whole words of 8 bytes."""

_IS_DIGIT: Final = np.ascontiguousarray(np.tri(_WIDTH_MAX + 1, _WIDTH_MAX, -1, np.uint8)[:, ::-1])
"""Row n has ones in its last n positions."""

_JOINS: Final = [
    (np.uint64(10**count << 8 * count | 1), np.uint64(8 * count), np.uint64(mask))
    for count, mask in ((1, 0x00FF_00FF_00FF_00FF), (2, 0x0000_FFFF_0000_FFFF), (4, 0xFFFF_FFFF))
]
"""Factor, shift and mask of the three steps that join the eight digits of a word: in pairs, in fours, and all."""

_TYPE_BY_FIRST: Final = np.zeros(256, np.int64)
_TYPE_BY_FIRST[list(b"tTfF")] = BOOLEAN
_TYPE_BY_FIRST[list(TEXT_MARK)] = STRING
_TYPE_BY_LAST: Final = np.full(256, FLOAT)
_TYPE_BY_LAST[list(b"iu")] = INTEGER, UNSIGNED

_IN_FLOATS: Final = values.NUMERIC + b"\n"
_AS_FLOATS: Final = bytes(byte if byte in _IN_FLOATS else ord("x") for byte in range(256))
"""A table that spoils what Python takes for a float and InfluxDB does not, such as `1_0` and `nan`."""

_BAD_FLOATS_MAX: Final = 500
"""Each bad word costs an exception. The lines after these are read alone, in short steps."""

_JSON_FLOATS: Final = msgspec.json.Decoder(list[float])
_AUTO_UNITS_NS: Final = np.array(values.AUTO_UNITS_NS)
_AUTO_ENDS: Final = values.AUTO_END_NS // _AUTO_UNITS_NS[:-1]


def joined(data: Bytes, begins: Column, ends: Column) -> bytes:
    """Concatenate the words from `begins` to `ends` of the data, each with the newline that follows it there."""
    lengths = ends + 1 - begins
    joined_ends = lengths.cumsum()
    positions = (ends + 1 - joined_ends).repeat(lengths)
    positions += np.arange(len(positions))
    return bytes(data.take(positions).data)


def values_at(data: Bytes, begins: Column, ends: Column) -> tuple[Column, Column, Mask]:
    """Parse the field values from `begins` to `ends`. Return their types, their bits, and a mask of the irregular ones.

    The bits of a text are its index among the texts.
    """
    firsts = data.take(begins)
    types = np.maximum(_TYPE_BY_FIRST.take(firsts), _TYPE_BY_LAST.take(data.take(ends - 1)))
    bits = np.empty(len(begins), np.int64)
    is_irregular = ends - begins >= values.VALUE_BYTES_MAX
    present = np.bincount(types).nonzero()[0].tolist()
    for field_type in present:
        at = (types == field_type).nonzero()[0] if len(present) > 1 else slice(None)
        bits[at], is_bad = _READERS[field_type](data, begins[at], ends[at])
        is_irregular[at] |= is_bad
    return types, bits, is_irregular


def _floats(data: Bytes, begins: Column, ends: Column) -> tuple[Column, Mask]:
    text = joined(data, begins, ends).translate(_AS_FLOATS)
    try:
        # JSON's numbers are the usual ones, and its parser is several times as fast as `float`.
        found = _JSON_FLOATS.decode(b"[%b]" % text[:-1].replace(b"\n", b","))
    except msgspec.DecodeError:
        found = []
    if len(found) != len(begins):
        found = _any_floats(text.split(b"\n")[:-1])
    floats = np.frombuffer(struct.pack(f"{len(found)}d", *found))
    if b"-" in text:
        # JSON reads -0 as 0.
        floats = np.copysign(floats, np.where(data.take(begins) == ord("-"), -1.0, 1.0))
    return floats.view(np.int64), ~np.isfinite(floats)


def _any_floats(words: list[bytes]) -> list[float]:
    """Parse words as floats, with NaN for each invalid word, and for all words after too many of those."""
    found: list[float] = []
    rest = map(float, words)
    for _ in range(_BAD_FLOATS_MAX):
        try:
            found.extend(rest)
        except ValueError:
            found.append(nan)
        else:
            break
    return found + [nan] * (len(words) - len(found))


def _integers(data: Bytes, begins: Column, ends: Column) -> tuple[Column, Mask]:
    is_negative = data.take(begins) == ord("-")
    numbers, is_irregular = _digits(data, begins + is_negative, ends - 1)
    return np.where(is_negative, -numbers, numbers), is_irregular | (numbers < 0)


def _unsigned(data: Bytes, begins: Column, ends: Column) -> tuple[Column, Mask]:
    return _digits(data, begins, ends - 1)


def _booleans(data: Bytes, begins: Column, ends: Column) -> tuple[Column, Mask]:
    words = joined(data, begins, ends).split(b"\n")[:-1]
    bits = np.fromiter(map(values.BOOLEANS.get, words, repeat(-1)), np.int64, len(begins))
    return bits, bits < 0


def _texts(data: Bytes, begins: Column, ends: Column) -> tuple[Column, Mask]:
    return (data == ord(TEXT_MARK)).nonzero()[0].searchsorted(begins), ends - begins != 1


_READERS: Final = {
    FLOAT: _floats,
    INTEGER: _integers,
    UNSIGNED: _unsigned,
    BOOLEAN: _booleans,
    STRING: _texts,
}


def times_at(data: Bytes, begins: Column, ends: Column, unit_ns: int) -> tuple[Column, Mask]:
    """Parse the timestamps from `begins` to `ends`. Return them in Unix nanoseconds, and a mask of irregular ones."""
    counts, is_irregular = _digits(data, begins, ends)
    units_ns = unit_ns or _AUTO_UNITS_NS[_AUTO_ENDS.searchsorted(counts, "right")]
    times = counts * units_ns
    return times, is_irregular | (counts < 0) | (counts > TIME_MAX // units_ns) | (
        times < values.YEAR_1970_NS
    )


def _digits(data: Bytes, begins: Column, ends: Column) -> tuple[Column, Mask]:
    """Parse unsigned decimal numbers, eight digits at a time.

    Return their bits, and a mask of those not of 1 to 19 digits.
    """
    lengths = ends - begins
    width = min(max(-(-lengths.item(lengths.argmax()) // 8), 1) * 8, _WIDTH_MAX)
    # Window n has the `width` bytes before position n.
    windows: NDArray[np.void] = np.ndarray(len(data), f"V{width}", bytes(width) + data.data, strides=(1,))
    digits = windows[ends].view(np.uint8).reshape(-1, width) - np.uint8(ord("0"))
    digits *= _IS_DIGIT[:, -width:].take(lengths, axis=0, mode="clip")
    is_irregular = (lengths < 1) | (lengths > _DIGITS_MAX)
    is_irregular[(digits.ravel() > 9).nonzero()[0] // width] = True
    words = digits.view(np.uint64)
    for factor, shift, mask in _JOINS:
        words *= factor
        words >>= shift
        words &= mask
    numbers = words[:, 0].copy()
    for column in range(1, width // 8):
        numbers *= np.uint64(10**8)
        numbers += words[:, column]
    return numbers.view(np.int64), is_irregular


def texts_of(quoted: list[bytes]) -> tuple[list[bytes], list[int]]:
    """Unescape quoted texts. Return them, and the indexes of those that are too long or not UTF-8."""
    whole = b"\n".join(quoted)
    if max(map(len, quoted)) <= TEXT_BYTES_MAX and values.is_utf8(whole):
        return values.unescaped(b"\xfe".join(quoted)).split(b"\xfe") if b"\\" in whole else quoted, []
    texts = [
        text if len(text) <= TEXT_BYTES_MAX and text.isascii() and b"\\" not in text else values.text_of(text)
        for text in quoted
    ]
    return [text or b"" for text in texts], [at for at, text in enumerate(texts) if text is None]
