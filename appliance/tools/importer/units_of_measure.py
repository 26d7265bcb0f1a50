"""Recognises units of measure after numbers and in column names. Pure functions."""

from __future__ import annotations

import re
import unicodedata
from collections import defaultdict
from collections.abc import Sequence
from typing import Final

_UNITS_TEXT: Final = """
    °C °F K ° deg %RH %rH %rh % ‰ hPa Pa kPa MPa mbar bar mb inHg mmHg psi torr m/s km/h kmh kph mph kn kt
    kts ft/s mm cm m km in ft mi mm/h mm/hr in/h in/hr l/m² l/m2 W kW MW Wh kWh MWh VA kVA var kvar V mV kV
    A mA µA uA Hz kHz MHz W/m² W/m2 w/m² w/m2 J kJ MJ lx lux klx ppm ppb µg/m³ ug/m3 µg/m3 mg/m³ mg/m3 dB
    dBm dB(A) dBA s ms min h d l L ml mL m³ m3 l/h L/h l/min L/min m³/h m3/h gal cfm g kg t lb pH µS/cm
    uS/cm mS/cm B kB KB MB GB KiB MiB GiB bit/s Mbit/s B/s kB/s MB/s rpm U/min °dH NTU UV uv €
"""
_UNITS: Final = frozenset(_UNITS_TEXT.split())

_IN_BRACKETS: Final = re.compile(r"(.+?)\s*[(\[\uff08]\s*([^()\[\]]{1,10}(?:\(A\))?)\s*[)\]\uff09]")
_BEHIND_COMMA: Final = re.compile(r"(.+?),\s*([^\s,()]{1,10})(?:\s*\(.*\))?")
"""The column names of HOBO loggers: `Temp, °C (LGR S/N: 1, SEN S/N: 1)`."""

_AFTER_IN: Final = re.compile(r"[ (\[]in ([^\s()\[\]]{1,10})[)\]]?$")
_IN_SQUARE_BRACKETS: Final = re.compile(r"(.+?)\s*\[\s*([^\[\]]{1,24}?)\s*\]")
_SIGNS_OF_UNITS: Final = re.compile(r"[/^*°%²³·µ]|[a-zA-Z]-[123]\b")
_FOLDED_UNITS: Final = frozenset(unit.casefold() for unit in _UNITS if len(unit) > 1)
_SPELLED_TEXT: Final = """
    celsius fahrenheit kelvin degree degc degf c f percent pct volt millivolt amp ampere watt kilowatt metre meter
    millimetre millimeter mile knot litre liter second sec minute hour per pascal hertz unitless
"""
_UNIT_WORDS: Final = frozenset((*_SPELLED_TEXT.split(), *map(str.casefold, _UNITS)))
_BETWEEN_UNITS: Final = re.compile(r"[\s/*·_()\[\]]+|\^-?\d")
_POWERS: Final = re.compile(r"(?:\^|\*\*)([23])")

_LETTER_AT_END: Final = re.compile(r"(.+?)(?:\s*[(\[\uff08]([A-Z])[)\]\uff09]|,\s*([A-Z]))")
_NO_CURRENT: Final = re.compile(
    r"(?:voltage|spannung|(?:active|apparent) power|.leistung|energy|energie|factor|frequency|temperature"
    r"|(?<![a-z])(?:kw|k?(?:wh|va|varh?)|pf|(?-i:dB))\)?)$",
    re.IGNORECASE,
)
"""The end of a name whose column holds neither amperes nor bytes."""

_LOOSELY_CURRENT: Final = frozenset(("power", "leistung"))
"""Names that people also give to amperes. Their letter A is a phase only beside another phase, or beside a current."""

_STATISTIC: Final = re.compile(r"(.+?)(?:\s*[(\[]|,\s*)(min|max|avg|mean)[)\]]?")
_NEVER_MINUTES: Final = frozenset(
    ("temp", "temperature", "temperatur", "humidity", "pressure", "voltage", "power")
)

NAME_CHARACTERS_MAX: Final = 400
"""A longer column name is not searched for a unit."""


def known_unit(text: str) -> str:
    """Return the text in its standard spelling if it is a known unit of measure, else ""."""
    unit = unicodedata.normalize("NFKC", text.strip()) if "℃" in text or "℉" in text else text.strip()
    return unit.replace("\u03bc", "µ") if unit.replace("\u03bc", "µ") in _UNITS else ""


def spells_unit(text: str) -> bool:
    """Return whether a text consists of units in any letter case, also spelled out: `KWH`, `Deg C`, `Metres/Second`."""
    words = list(filter(None, _BETWEEN_UNITS.split(text.casefold())))
    return bool(words) and all(word in _UNIT_WORDS or word.removesuffix("s") in _UNIT_WORDS for word in words)


def is_same_unit(first: str, second: str) -> bool:
    """Return whether two texts spell one unit, as m3 and m³ or KWH and kWh do. mW and MW do not."""
    folded = {unicodedata.normalize("NFKC", one).casefold() for one in (first, second)}
    return len(folded) == 1 and {first[0], second[0]} != {"m", "M"}


def split_unit(name: str) -> tuple[str, str]:
    """Split a column name into the name without the unit, and the unit. The unit is empty if there is none."""
    name = name.strip()
    if len(name) > NAME_CHARACTERS_MAX:
        return name, ""
    for pattern in (_IN_BRACKETS, _BEHIND_COMMA):
        match = pattern.fullmatch(name)
        if match and (unit := known_unit(match[2])):
            return match[1], unit
    # Square brackets are the custom for units, so the unit need not be a known one.
    match = _IN_SQUARE_BRACKETS.fullmatch(name)
    if match and (_SIGNS_OF_UNITS.search(match[2]) or match[2].casefold() in _FOLDED_UNITS):
        unit = _POWERS.sub(lambda power: "²" if power[1] == "2" else "³", match[2])
        return match[1], unit.replace("\u03bc", "µ")
    return name, ""


def unit_after_in(name: str) -> str:
    """Return the unit of a name such as `Use in kWh`, or "". It stays in the name, which existing series have."""
    match = _AFTER_IN.search(name)
    return known_unit(match[1]) if match else ""


def split_units(names: Sequence[str]) -> list[tuple[str, str]]:
    """Split each column name of a header into (name, unit).

    A suffix that only looks like a unit, such as phase `A` or `min` for minimum, stays in the name.
    """
    matches = [
        _LETTER_AT_END.fullmatch(name.strip()) if len(name) <= NAME_CHARACTERS_MAX else None for name in names
    ]
    letters: defaultdict[str, set[str]] = defaultdict(set)
    for match in filter(None, matches):
        letters[match[1]].add(match[2] or match[3])

    def is_phase(match: re.Match[str]) -> bool:
        found = letters[match[1]]
        letter = match[2] or match[3]
        if letter in "AB" and (found >= {"A", "B"} or _NO_CURRENT.search(match[1])):
            return True
        if letter == "B" and ("C" in found or match[1].casefold() in {"current", *_LOOSELY_CURRENT}):
            return True
        return letter in "VW" and found >= {"U", "V"}

    phases = {match.string for match in matches if match and is_phase(match)}
    if phases or any("A" in found for name, found in letters.items() if name.casefold() == "current"):
        phases |= {
            match.string
            for match in matches
            if match and match[1].casefold() in _LOOSELY_CURRENT and "A" in (match[2], match[3])
        }
    whole = phases | _minima(names)
    return [(name.strip(), "") if name.strip() in whole else split_unit(name) for name in names]


def _minima(names: Sequence[str]) -> set[str]:
    """Return the names in which `min` is a minimum, as that of `Wind (min)` is beside `Wind (max)`."""
    short = (name.strip() for name in names if len(name) <= NAME_CHARACTERS_MAX)
    statistics = {name: match for name in short if (match := _STATISTIC.fullmatch(name.casefold()))}
    stems = _NEVER_MINUTES | {match[1] for match in statistics.values() if match[2] != "min"}
    return {name for name, match in statistics.items() if match[1] in stems}


def without_square_brackets(name: str) -> str:
    """Return a column name with round brackets for square ones, which a metric cannot have."""
    return name.replace("[", "(").replace("]", ")") if "[" in name else name
