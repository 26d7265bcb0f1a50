"""The format of times that a user states in the codes of strftime, and formats to suggest for a cell. Pure functions.

A format becomes a pattern for the shapes of cells, so its times are read as fast as those of the known forms.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from itertools import accumulate, product, starmap
from typing import Any, Final

from appliance.times.text import format_time
from appliance.tools.importer.cells import shapes_of
from appliance.tools.importer.refusal import Remedy, quoted
from appliance.tools.importer.table.written_times import (
    DAY_FIRST,
    MONTH,
    WEEKDAY,
    TimeShape,
    read_times,
    shape_of_match,
)

CHARACTERS_MAX: Final = 100
"""The greatest length of a format, and of a cell that is read by one."""

FORMAT_HINT: Final = (
    "--time-format states the form of the times in the codes of strftime, such as '%d.%m.%Y %H:%M'. Months have "
    "numbers or English names, and --time A+B+C joins columns"
)

_WIDTHS: Final = {"Y": 4, "y": 2, "m": 2, "d": 2, "j": 3, "H": 2, "I": 2, "M": 2, "S": 2, "f": 9}
"""The codes of numbers, and their most digits."""

_WORDS: Final = {
    "b": MONTH,
    "a": WEEKDAY,
    "p": r"(?P<half>[AaPp])\.?[Mm]\.?",
    "z": r"(?P<zone>Z|(?P<sign>[-+])(?P<h>00)(?::?(?P<n>00))?)",
    # Other abbreviations are not unique: CST is in America and in China. --timezone says which zone is meant.
    "Z": r"(?:(?P<utc>UTC|GMT)|(?P<word>[A-Za-z]{2,5}))",
}

_SYNONYMS: Final = {
    "e": "%d", "k": "%H", "l": "%I", "N": "%f", "B": "%b", "h": "%b", "A": "%a", "P": "%p",
    "F": "%Y-%m-%d", "D": "%m/%d/%y", "T": "%H:%M:%S", "R": "%H:%M",
}  # fmt: skip

_SAME_PART: Final = str.maketrans("yIb", "YHm")
_CODE: Final = re.compile(r"%[-_0:]?(.?)")
"""A code, with a flag of `date` for its padding. Any padding is read."""

_DATES: Final = (("Ymd", "dmY", "mdY"), ("ymd", "dmy", "mdy"))
"""The orders in dates. Years of two digits are suggested only if none of four fits."""

_CLOCKS: Final = ("", "H", "HM", "HMS", "HMSf")
_TOKEN: Final = re.compile(r"\d+|[A-Za-z]+|.", re.ASCII)
_OFFSET: Final = re.compile(r"[-+]\d\d:?\d\d$", re.ASCII)
_UNUSUAL: Final = re.compile(
    r"""
    %[HIM](?:[ /]|[^%]+[-–][^%]+)%[MS]  # slashes belong to dates, and a dash between spaces to a period
    | :%M-%S | %S[^.,:]+%f | \+% | %[dmYy]%z  # a period or an offset, taken for something else
    | %[HIMSf]%[dmYy] | [-/.]%[dmYy]%[HI]  # a year, taken for a day and an hour
    | (?<!%[dmYy])%[dmYy]%[dmYy](?!%[dmYy]) | [^\W\d_]{3}.*%  # a date whose month has a name in another language
    """,
    re.VERBOSE,
)
"""Formats that a cell may fit, but that nobody writes."""


@lru_cache(maxsize=256)
def compile_format(time_format: str) -> re.Pattern[str]:
    """Compile a strftime format to a regex that matches cell shapes (digits as 0).

    Raises ValueError for a bad format.
    """
    if len(time_format) > CHARACTERS_MAX:
        raise ValueError(f"it has more than {CHARACTERS_MAX} characters")
    pieces = _CODE.split(_CODE.sub(lambda code: _SYNONYMS.get(code[1], code[0]), time_format.strip()))
    texts, codes = pieces[::2], pieces[1::2]
    if any(map(str.isdigit, "".join(texts))):
        raise ValueError("it has a digit: write the code of each number, such as %M for minutes")
    pattern = _literal(texts[0])
    parts = ""
    for before, between, code, after in zip(["", *codes], texts, codes, texts[1:], strict=False):
        piece = _pattern(code, follows_number=before in _WIDTHS and not between)
        part = code.translate(_SAME_PART)
        pattern += (re.sub(r"\?P<\w+>", "?:", piece) if part in parts else piece) + _literal(after)
        parts += part.strip("%")
    # The end of a period repeats the codes of its beginning. Any other repetition is a slip, such as %m for %M.
    once = re.sub(r"(.+)\1", r"\1", parts)
    if len(set(once)) < len(once):
        raise ValueError("it has a part of the time twice: %m is the month, and %M the minute")
    if "Y" not in parts or not {"m", "j"} & set(parts):
        raise ValueError("it lacks the year (%Y, %y) or the month (%m, %b); --time DATE+TIME joins columns")
    if "I" in codes and "p" not in codes:
        raise ValueError("%I needs %p for AM and PM; %H is the hour from 0 to 24")
    return re.compile(pattern)


def _literal(text: str) -> str:
    return r"\s+".join(map(re.escape, re.split(r"\s+", text)))


def _pattern(code: str, *, follows_number: bool) -> str:
    if code in _WIDTHS:
        # A number may lack its leading zeros only where it is clear at which digit it begins.
        least = _WIDTHS[code] if code in "Yy" or (follows_number and code != "f") else 1
        return f"(?P<{code.translate(_SAME_PART)}>0{{{least},{_WIDTHS[code]}}})"
    if code not in (*_WORDS, "%"):
        known = " ".join(f"%{one}" for one in sorted((*_WIDTHS, *_WORDS, *_SYNONYMS), key=str.casefold))
        raise ValueError(f"%{code} is none of the codes {known}; --time-unit reads times since 1970")
    return _WORDS.get(code, code)


def formatted_shape(shape: str, time_format: str) -> TimeShape | None:
    """Match a cell's shape (digits as 0) against a strftime format. Return the positions of its parts, or None."""
    match = compile_format(time_format).fullmatch(shape) if len(shape) <= CHARACTERS_MAX else None
    return shape_of_match(match) if match else None


def in_usual_form(cell: str, time_format: str) -> str:
    """Parse a cell by a strftime format, and return it as `2026-01-31 12:00:00`, with Z if it has a zone, or ""."""
    shape = formatted_shape(shapes_of([cell])[0], time_format)
    if shape is None or not (times := read_times([cell], shape, DAY_FIRST)).is_good[0]:
        return ""
    return format_time(int(times.nano[0]), separator=" ", suffix="Z" if shape.has_zone else "")


def format_remedies(cell: str, **changes: Any) -> list[Remedy]:
    """Guess the strftime formats that parse a cell, and return a --time-format suggestion for each.

    `changes` are further options that each suggestion needs.
    """
    if len(cell) > CHARACTERS_MAX:
        return []
    tokenings = [list(map(_code_of_word, _TOKEN.findall(cell)))]
    if offset := _OFFSET.search(cell):
        # `10:00-11:00` is a period, or a time with its offset from UTC.
        tokenings.append([*map(_code_of_word, _TOKEN.findall(cell[: offset.start()])), "%z"])
    for dates in _DATES:
        formats = dict.fromkeys(filter(None, starmap(_fit, product(tokenings, _orders(dates)))))
        remedies = [
            Remedy(f"reads {quoted(cell)} as {time}", **changes, time_format=one)
            for one in formats
            if len(one) <= CHARACTERS_MAX and not _UNUSUAL.search(one) and (time := _tried(cell, one))
        ]
        if remedies:
            return remedies
    return []


def _tried(cell: str, time_format: str) -> str:
    try:
        return in_usual_form(cell, time_format)
    except ValueError:
        return ""


def _orders(dates: tuple[str, ...]) -> Iterator[str]:
    """Yield the plausible sequences of strftime code letters for these date orders.

    A dash separates a period's ends.
    """
    for date, clock in product(dates, _CLOCKS):
        yield from (date + clock, clock + date, f"{date}{clock}-{date}{clock}")
        if clock:
            yield f"{date}{clock}-{clock}"
        if date == "mdY":
            # The output of `date`.
            yield f"md{clock}Y"


def _code_of_word(token: str) -> str:
    """Return the strftime code for a word such as a month name or AM, or else the token as a literal."""
    codes = "bapzZ" if token.isupper() else "bap"
    return next((f"%{code}" for code in codes if re.fullmatch(_WORDS[code], token)), token.replace("%", "%%"))


def _fit(tokens: list[str], order: str) -> str:
    """Build a strftime format by assigning the codes in `order` to a cell's numbers and month name. "" if they do not
    fit.
    """
    rest = order
    found = ""
    for token in tokens:
        if token.isdecimal():
            # Without separators, each of several numbers has all its digits.
            widths = list(accumulate(_WIDTHS[code] for code in rest.partition("-")[0]))
            if not widths:
                return ""
            count = widths.index(len(token)) + 1 if len(token) in widths else 1
            found += "".join(f"%{code}" for code in rest[:count])
            rest = rest[count:]
        elif token == "%b" and not rest.startswith("m"):
            return ""
        else:
            found += token
            rest = rest[1:] if token == "%b" else rest.removeprefix("-" if token in "-–" else "")
    return "" if rest else re.sub(r"\s+", " ", found.replace("%H", "%I") if "%p" in found else found)
