"""Finds the time zone that a file states above its readings, or abbreviates in the heading of its times.

Pure functions on stripped cells.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from appliance.tools.importer.refusal import quoted
from appliance.tools.importer.table.blocks import Row
from appliance.tools.importer.table.zones import Zone, offset_text, parse_zone

PLACE: Final = re.compile(
    r"\b(?:Africa|America|Asia|Atlantic|Australia|Europe|Indian|Pacific)(?:/[A-Za-z_-]+){1,2}"
)
_OFFSET: Final = r"(?:UTC|GMT) ?[-+]\d{1,2}(?::?\d\d)?"
_LABEL: Final = re.compile(
    r"[# ]*(?:time[ _]?zone|tz|zeitzone|fuseau horaire|utc[ _]offset) *(?:[:=](.*))?", re.IGNORECASE
)
_SENTENCE: Final = re.compile(rf"\btime(?:stamp)?s (?:are |in )+({_OFFSET}|{PLACE.pattern})", re.IGNORECASE)
_SECONDS: Final = re.compile(r"-?\d{1,5}", re.ASCII)

CELL_CHARACTERS_MAX: Final = 200
"""A longer cell is not searched."""

_OFFSETS: Final = {
    "HST": "-10", "HDT": "-09", "AKST": "-09", "AKDT": "-08", "PDT": "-07", "MST": "-07", "MDT": "-06", "EST": "-05",
    "EDT": "-04", "ADT": "-03", "BRT": "-03", "NDT": "-02:30", "WET": "+00", "WEST": "+01", "CET": "+01", "MEZ": "+01",
    "WAT": "+01", "CEST": "+02", "MESZ": "+02", "EET": "+02", "CAT": "+02", "SAST": "+02", "EEST": "+03", "EAT": "+03",
    "IDT": "+03", "MSK": "+03", "PKT": "+05", "NPT": "+05:45", "ICT": "+07", "WIB": "+07", "AWST": "+08", "HKT": "+08",
    "MYT": "+08", "PHT": "+08", "SGT": "+08", "WITA": "+08", "JST": "+09", "KST": "+09", "ACST": "+09:30",
    "AEST": "+10", "ACDT": "+10:30", "AEDT": "+11", "NZST": "+12", "NZDT": "+13",
}  # fmt: skip
"""The abbreviations with one meaning. The zone database lacks most local ones, and changes with its releases."""

_WINTER_TIMES: Final = frozenset(("AKST", "MST", "EST", "WET", "CET", "MEZ", "EET", "ACST", "AEST", "NZST"))
"""People also write these for a clock that changes to summer time."""

_AMBIGUOUS: Final = frozenset(("AST", "BST", "CDT", "CST", "GST", "IST", "NST", "PST", "SST"))
"""Each is used in several parts of the world, such as PST in California and in the Philippines."""

_ALSO_WORDS: Final = frozenset(("CAT", "EAT", "EST", "WAT", "WEST", "WET"))
"""These name a zone only in capitals: `Time (est)` may be an estimate."""

_WORD: Final = re.compile(r"[^\W\d_]+")
_LIKE_A_ZONE: Final = re.compile(
    r"[(\[]\s*([A-Z]{1,4}T|[A-Z][\w. ]{1,40} (?:Standard|Daylight|Summer) Time)\s*[)\]]"
)
_BARE_OFFSET: Final = re.compile(r"[(\[]([-+](?:0\d|1[0-4])(?::?[0-5]\d)?)[)\]]", re.ASCII)
"""The zone database abbreviates most places so, such as São Paulo as `-03`."""


class StatedZone(NamedTuple):
    """A line that states a zone. `zone` is None if the text names no known one, or if another line differs."""

    line: int
    text: str
    zone: Zone | None


def find_stated_zone(above: Sequence[Row], units: Sequence[Row]) -> StatedZone | None:
    """Find a time zone that is stated in the rows above the header, or in the unit rows below it. None without one."""
    found = [
        StatedZone(line, cell, _zone(cell))
        for line, cells in units
        for cell in cells
        if re.fullmatch(f"{_OFFSET}|UTC|GMT", cell, re.IGNORECASE)
        or PLACE.match(cell)
        or _is_abbreviation(cell, cells)
    ]
    for index, (line, cells) in enumerate(above):
        below = above[index + 1][1] if index + 1 < len(above) else []
        # Open-Meteo shifts all times by this offset, also across a change of the clocks in the zone that it names.
        seconds = dict(zip(cells, below, strict=False)).get("utc_offset_seconds", "")
        if _SECONDS.fullmatch(seconds):
            return StatedZone(above[index + 1][0], seconds, _zone(offset_text(int(seconds))))
        found += _statements(line, cells, below)
    known = [one for one in found if one.zone]
    if len({one.zone.rule for one in known if one.zone}) > 1:
        return known[-1]._replace(zone=None)
    return next(iter(known or found), None)


def _is_abbreviation(cell: str, row: Sequence[str]) -> bool:
    return cell == row[0] and (cell in _OFFSETS or cell in _AMBIGUOUS)


def _statements(line: int, cells: Sequence[str], below: Sequence[str]) -> Iterator[StatedZone]:
    """Yield the time zones that a row states: next to or below a label such as `timezone`, or in a sentence."""
    for index, cell in enumerate(cells):
        if len(cell) > CELL_CHARACTERS_MAX:
            continue
        if label := _LABEL.fullmatch(cell):
            own = (label[1] or "").strip()
            texts = [own] if own else [*cells[index + 1 : index + 2], *below[index : index + 1]]
            yield from (StatedZone(line, text, _zone(text)) for text in texts if text)
        elif sentence := _SENTENCE.search(cell):
            yield StatedZone(line, sentence[1], _zone(sentence[1]))


def _zone(text: str) -> Zone | None:
    index = PLACE.search(text[:CELL_CHARACTERS_MAX])
    name = index[0] if index else text
    # CET and EST may mean the time with or without its summer.
    if index or not name.isalpha() or name.upper() in ("UTC", "GMT", "Z"):
        with suppress(ValueError):
            return parse_zone(name)
    return None


class Abbreviation(NamedTuple):
    """What a heading says of its zone. `zone` is None if that is ambiguous or unknown."""

    column: str
    text: str
    zone: Zone | None

    @property
    def warning(self) -> str:
        """The doubt that remains without --timezone, or an empty text."""
        if self.zone is None:
            return (
                f"warning: {self.text} in column {quoted(self.column)} names no single time zone that is known, so "
                "the times count as UTC; give the zone with --timezone, as in Europe/Rome or +01:00"
            )
        if self.zone.name in _WINTER_TIMES:
            return (
                f"warning: {self.zone.name} counts as UTC{_OFFSETS[self.zone.name]} all year; if the clock changed to "
                "summer time, give the place with --timezone, as in Europe/Rome"
            )
        return ""


def find_abbreviation(names: Sequence[str]) -> Abbreviation | None:
    """Return the abbreviation in the headings of a date and a time. Several, as in `EST/EDT`, are ambiguous."""
    found: dict[str, str] = {}
    for name in names:
        if offset := _BARE_OFFSET.search(name):
            return Abbreviation(name, offset[1], parse_zone(offset[1]))
        known = (
            word for word in _WORD.findall(name) if word.upper() in _OFFSETS or word.upper() in _AMBIGUOUS
        )
        for word in (*known, *_LIKE_A_ZONE.findall(name)):
            found.setdefault(word, name)
    if not found:
        return None
    word, column = next(iter(found.items()))
    upper = word.upper()
    if len(found) > 1 or upper not in _OFFSETS or (upper in _ALSO_WORDS and word != upper):
        return Abbreviation(column, "/".join(found), None)
    return Abbreviation(column, word, Zone(upper, parse_zone(_OFFSETS[upper]).rule))
