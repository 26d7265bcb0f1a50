"""Reads a slice of many lines by operations on whole columns, at the same cost for any shape of the lines.

The quoted texts are taken out first. The spaces, commas, equals signs and newlines that remain are *separators*. They
cut the slice into words, and the two around a word show what it is.

Invariant: a line gives the readings that reader.py gives when it reads the line alone, or it is marked as irregular.
This holds for each line that begins where the reader would begin one. Loop thread only.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import repeat
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from appliance.ingest.influx.value_columns import (
    TEXT_MARK,
    Bytes,
    Mask,
    joined,
    texts_of,
    times_at,
    values_at,
)
from appliance.ingest.influx.values import FIELDS_MAX, LineError
from appliance.ingest.influx.vocabulary import WORD_BYTES, Vocabulary
from appliance.ingest.readings import STRING, Column
from appliance.times.time_slice import Steps

NEW_BYTES_PER_STEP: Final = 24 << 10
"""The size of the new heads and names that one step checks, with WORD_BYTES for each."""

WIDE_LINE_FIELDS: Final = 4
"""The mean number of fields from which a look-up for each line is faster than one for each field."""

_TEXT: Final = re.compile(rb'="([^"]*+)"')
_ESCAPED_TEXT: Final = re.compile(rb'="([^"\\]*+(?:\\.[^"\\]*+)*)"', re.DOTALL)

_NEWLINE, _FIRST_SPACE, _SPACE, _COMMA, _EQUALS = range(5)
_SEPARATOR_COUNT: Final = 5
_SEPARATORS: Final = np.zeros(256, np.uint8)
_SEPARATORS[list(b" ,=")] = _SPACE, _COMMA, _EQUALS

_IRREGULAR, _HEAD, _NAME, _VALUE, _TIME = range(5)
_ROLES: Final = np.full((_SEPARATOR_COUNT, _SEPARATOR_COUNT), _IRREGULAR, np.uint8)
"""The role of a word, by the separators before and after it."""

_ROLES[_NEWLINE, _FIRST_SPACE] = _HEAD
_ROLES[[_FIRST_SPACE, _COMMA], _EQUALS] = _NAME
_ROLES[_EQUALS, [_COMMA, _SPACE, _NEWLINE]] = _VALUE
_ROLES[_SPACE, _NEWLINE] = _TIME


class LineSlice:
    """Whole lines. After `read`, the columns have the readings of all lines, and those of irregular lines are void."""

    def __init__(self, lines: bytes) -> None:
        """Take the quoted texts out of `lines`, which must end with a newline."""
        self._quoted: list[bytes] = []
        if b'"' in lines:
            parts = (_ESCAPED_TEXT if b"\\" in lines else _TEXT).split(lines)
            self._quoted = parts[1::2]
            outside = parts[0::2]
            if TEXT_MARK in lines:
                outside = [part.replace(TEXT_MARK, b"\xfe") for part in outside]
            lines = (b"=" + TEXT_MARK).join(outside)
        else:
            lines = lines.replace(TEXT_MARK, b"\xfe")
        self._lines = lines
        self.texts: list[bytes] = []
        self.fields = self.times = self.bits = self.line_numbers = np.empty(0, np.int64)
        """`line_numbers` has the line of each reading. A time of 0 is NO_TIME."""

        self.is_irregular = np.empty(0, np.bool_)
        """Whether each line must be read alone."""

    def line_starts(self) -> Column:
        """Return the offset of each line in the original bytes, followed by the offset of their end."""
        data = np.frombuffer(self._lines, np.uint8)
        starts = np.append(0, (data == ord("\n")).nonzero()[0] + 1)
        # A text and its two quotes have given way to one byte.
        removed = np.append(0, (np.fromiter(map(len, self._quoted), np.int64) + 1).cumsum())
        starts += removed[(data == ord(TEXT_MARK)).nonzero()[0].searchsorted(starts)]
        return starts

    def read(self, unit_ns: int, vocabulary: Vocabulary, heads: dict[bytes, int]) -> Steps[None]:
        """Parse the lines into the columns, and set `is_irregular` for those that need the line-by-line parser.

        Works in steps.
        """
        data, begins, ends, roles, lines = _words(self._lines)
        line_count = int(lines[-1]) + 1
        is_irregular = self.is_irregular = np.zeros(line_count, np.bool_)
        if b"#" in self._lines:
            roles[(roles == _HEAD) & (data.take(begins) == ord("#"))] = _IRREGULAR
        if np.count_nonzero(roles) < len(roles):
            is_irregular[lines[roles == _IRREGULAR]] = True
            roles[is_irregular[lines]] = _IRREGULAR
            is_irregular &= ~self._is_empty()
        at = (roles == _VALUE).nonzero()[0]
        if not len(at):
            return
        yield
        numbers = self.line_numbers = lines[at]
        if len(numbers) > FIELDS_MAX:
            is_irregular |= np.bincount(numbers, minlength=line_count) > FIELDS_MAX
        types, self.bits, is_irregular_value = values_at(data, begins[at], ends[at])
        if self._quoted:
            self.texts, irregular_texts = texts_of(self._quoted)
            if irregular_texts:
                is_irregular_value |= (types == STRING) & np.isin(self.bits, irregular_texts)
        yield
        at -= 1
        name_numbers = yield from _name_numbers(data, begins.take(at), ends.take(at), numbers, vocabulary)
        at = (roles == _HEAD).nonzero()[0]
        head_numbers = np.zeros(line_count, np.int64)
        add_head = partial(vocabulary.add_head, heads)
        head_numbers[lines[at]] = yield from _numbers(joined(data, begins[at], ends[at]), heads, add_head)
        head_numbers = head_numbers[numbers]
        self.fields = head_numbers + name_numbers + types
        is_irregular[numbers[is_irregular_value | (head_numbers == 0) | (name_numbers == 0)]] = True
        times = np.zeros(line_count, np.int64)
        if len(at := (roles == _TIME).nonzero()[0]):
            times[lines[at]], is_irregular_time = times_at(data, begins[at], ends[at], unit_ns)
            is_irregular[lines[at[is_irregular_time]]] = True
        self.times = times[numbers]

    def _is_empty(self) -> Mask:
        """Return a mask of the lines that are empty or comments.

        One with a quoted text is neither: it may end in that text.
        """
        data = np.frombuffer(self._lines, np.uint8)
        ends = (data == ord("\n")).nonzero()[0]
        starts = np.append(0, ends[:-1] + 1)
        firsts = data.take(starts)
        is_empty: Mask = (starts + (firsts == ord("\r")) == ends) | (firsts == ord("#"))
        is_empty[ends.searchsorted((data == ord(TEXT_MARK)).nonzero()[0])] = False
        return is_empty


def _words(lines: bytes) -> tuple[Bytes, Column, Column, Bytes, Column]:
    """Tokenize lines.

    Return the bytes with a newline after each word, and each word's start, end, role and line number.
    """
    data = _without_before_newline(np.frombuffer(lines, np.uint8), b"\r")
    data = _without_before_newline(data, b" ").copy()
    is_separator = (data == ord(" ")) | (data == ord(",")) | (data == ord("="))
    if b"\\" in lines:
        is_separator[1:] &= data[:-1] != ord("\\")
    ends = (is_separator | (data == ord("\n"))).nonzero()[0]
    separators = _SEPARATORS.take(data.take(ends))
    # Commas and equals signs belong to the head until the first space of their line.
    gaps = (separators <= _SPACE).nonzero()[0]
    is_space = separators.take(gaps) == _SPACE
    is_after_head = _before(is_space, False)
    separators[gaps[is_space > is_after_head]] = _FIRST_SPACE
    is_kept = is_after_head.repeat(gaps - _before(gaps, -1))
    is_kept[gaps] = True
    kept = is_kept.nonzero()[0]
    ends, separators = ends.take(kept), separators.take(kept)
    data[ends] = ord("\n")
    before = _before(separators, _NEWLINE)
    roles = _ROLES.take(before * _SEPARATOR_COUNT + separators)
    return data, _before(ends, -1) + 1, ends, roles, (before == _NEWLINE).cumsum() - 1


def _without_before_newline(data: Bytes, byte: bytes) -> Bytes:
    """Return the data without `byte` wherever that directly precedes a newline."""
    is_dropped = data == ord(byte)
    is_dropped[:-1] &= data[1:] == ord("\n")
    return data[~is_dropped] if np.count_nonzero(is_dropped) else data


def _before(column: NDArray[Any], first: int) -> NDArray[Any]:
    """Return the column shifted by one position: each item's predecessor, and `first` for the first."""
    shifted = np.empty_like(column)
    shifted[0] = first
    shifted[1:] = column[:-1]
    return shifted


def _name_numbers(
    data: Bytes, begins: Column, ends: Column, lines: Column, vocabulary: Vocabulary
) -> Steps[Column]:
    """Return the vocabulary's number for each field name. Wide lines that have the same names are looked up once."""
    names = joined(data, begins, ends)
    if len(lines) < WIDE_LINE_FIELDS * (lines.item(-1) + 1):
        return (yield from _numbers(names, vocabulary.names, vocabulary.add_name))
    line_ends = (ends + 1 - begins).cumsum()[:-1][lines[1:] != lines[:-1]].tolist()
    of_lines = list(map(names.__getitem__, map(slice, [0, *line_ends], [*line_ends, None])))
    found = dict.fromkeys(of_lines, b"")
    numbers = (yield from _numbers(b"".join(found), vocabulary.names, vocabulary.add_name)).tobytes()
    done = 0
    for of_line in found:
        end = done + 8 * of_line.count(b"\n")
        found[of_line] = numbers[done:end]
        done = end
    return np.frombuffer(b"".join(map(found.__getitem__, of_lines)), np.int64)


def _numbers(lines: bytes, known: dict[bytes, int], add: Callable[[bytes], int]) -> Steps[Column]:
    """Return the vocabulary's number for each newline-terminated word, adding new words. An invalid word gets 0."""
    first = lines[: lines.index(b"\n") + 1]
    count = len(lines) // len(first)
    if lines == first * count and (number := known.get(first[:-1])):
        return np.full(count, number)
    words = lines.split(b"\n")[:-1]
    numbers = np.fromiter(map(known.get, words, repeat(0)), np.int64, len(words))
    new_bytes = 0
    for at in (numbers == 0).nonzero()[0].tolist():
        word = words[at]
        with suppress(LineError):
            numbers[at] = known.get(word) or add(word)
        new_bytes += len(word) + WORD_BYTES
        if new_bytes > NEW_BYTES_PER_STEP:
            new_bytes = 0
            yield
    return numbers
