"""Finds the time zone that a file states above its readings, or abbreviates in the heading of its times.

Invariant: local times whose zone stays open, or that --timezone reads otherwise than the file states, are noticed, so
that the command can ask.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.times.nanoseconds import SECOND_NS
from appliance.tools.importer.refusal import quoted
from appliance.tools.importer.table.blocks import Row
from appliance.tools.importer.table.zones import WallClock, Zone, offset_text, parse_zone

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

_SEASONS: Final = {
    "America/Adak": "HDT", "America/Anchorage": "AKST AKDT", "America/Los_Angeles": "PDT",
    "America/Denver": "MST MDT", "America/New_York": "EST EDT", "America/Halifax": "ADT", "America/St_Johns": "NDT",
    "Europe/Lisbon": "WET WEST", "Europe/Berlin": "CET MEZ CEST MESZ", "Europe/Athens": "EET EEST",
    "Asia/Jerusalem": "IDT", "Australia/Adelaide": "ACST ACDT", "Australia/Sydney": "AEST AEDT",
    "Pacific/Auckland": "NZST NZDT",
}  # fmt: skip
"""The abbreviations that hold for part of the year, by a place that has them. People also write them all year."""

_AMBIGUOUS: Final = {
    "AST": "America/Halifax -04 +03", "BST": "Europe/London +01 +06", "CDT": "America/Chicago -05",
    "CST": "America/Chicago -06 +08", "GST": "+04 -02", "IST": "+05:30 Europe/Dublin +01 Asia/Jerusalem +02",
    "NST": "America/St_Johns -03:30 +05:45", "PST": "America/Los_Angeles -08 +08 +05", "SST": "-11 +08",
}  # fmt: skip
"""Each is used in several parts of the world, such as PST in California and in the Philippines. These are the usual."""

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
    def place(self) -> Zone | None:
        """A place whose clocks show this abbreviation for part of the year. None if it holds all year."""
        places = (place for place, words in _SEASONS.items() if self.text.upper() in words.split())
        return next(map(parse_zone, places), None)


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


class ZoneClaim(NamedTuple):
    """What a file says of its zone, where it says so, and the zones that this may mean."""

    text: str
    source: str
    zones: tuple[Zone, ...]


def claim_of(abbreviations: str, source: str) -> ZoneClaim | None:
    """Return the meanings of an abbreviation, or of several as in `EST/EDT`. None if none is known."""
    names: list[str] = []
    for word in abbreviations.upper().split("/"):
        names += [place for place, words in _SEASONS.items() if word in words.split()]
        names += (_OFFSETS.get(word) or _AMBIGUOUS.get(word, "")).split()
    return ZoneClaim(abbreviations, source, tuple(map(parse_zone, dict.fromkeys(names)))) if names else None


class ClaimCheck:
    """Finds a row to which --timezone gives another time than the file's own zone does."""

    def __init__(self) -> None:
        self.warning = ""
        self._clocks: dict[Zone, WallClock] = {}

    def add(self, claim: ZoneClaim, wall: NDArray[np.int64], utc: NDArray[np.int64]) -> None:
        """Take local times, and what they were converted to."""
        if self.warning:
            return
        clocks = [self._clocks.setdefault(zone, WallClock(zone)) for zone in claim.zones]
        unfit = wall[~np.any([clock.has_offset(wall, wall - utc) for clock in clocks], axis=0)]
        if len(unfit):
            self.warning = (
                f"warning: --timezone contradicts the {claim.text} of {claim.source} at {wall_text(int(unfit[0]))}, "
                f"and would win. If the file is right, give --timezone {' or '.join(z.name for z in claim.zones)}"
            )


def wall_text(wall_ns: int) -> str:
    """Format a local time as `2026-01-31 12:00`."""
    return str(np.datetime64(wall_ns, "ns").astype("datetime64[m]")).replace("T", " ")


class ZoneDoubt(NamedTuple):
    """Why the zone of a file's times is open."""

    reason: str
    is_unnamed: bool = False
    """Whether the file says nothing of a zone. On a machine in UTC, that leaves no doubt."""

    choices: tuple[str, ...] = ()
    """The likely values of --timezone, if the file suggests any."""


class ZoneCheck:
    """Compares the local times of a table with what is known of their zone, block by block."""

    def __init__(self, abbreviation: Abbreviation | None, *, assumes_utc: bool) -> None:
        self.doubt: ZoneDoubt | None = None
        self._abbreviation = abbreviation
        self._assumes_utc = assumes_utc
        place = abbreviation.place if abbreviation else None
        self._seasons = WallClock(place) if place else None

    def add(self, wall: NDArray[np.int64]) -> None:
        """Take the times of a block that name no zone."""
        if self.doubt is None and len(wall):
            self.doubt = self._doubt_of(wall)

    def _doubt_of(self, wall: NDArray[np.int64]) -> ZoneDoubt | None:
        found = self._abbreviation
        if found is None:
            return ZoneDoubt("its times name no time zone", is_unnamed=True) if self._assumes_utc else None
        heading = f"{found.text} in column {quoted(found.column)}"
        if found.zone is None:
            return ZoneDoubt(f"{heading} names no single time zone that is known")
        offset_ns = found.zone.fixed_ns
        if self._seasons is None or offset_ns is None:
            return None
        unfit = wall[~self._seasons.has_offset(wall, offset_ns)]
        if not len(unfit):
            return None
        day = np.datetime64(int(unfit[0]), "ns").astype("datetime64[D]")
        return ZoneDoubt(
            f"{heading} does not fit {day}, unless the clock never changes",
            choices=(self._seasons.zone.name, offset_text(offset_ns // SECOND_NS)),
        )
