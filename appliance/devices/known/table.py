"""Reads table.toml, the table of well-known names."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from typing import Final

import msgspec
from msgspec import Struct, field

from appliance.devices.description import Kind
from appliance.model import MeterKind
from appliance.util.cached_property import cached_property

RANK_DIAGNOSTIC: Final = 92
"""The rank of a diagnostic whose class is none."""


class Row(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The fields of a key or a class. A `name` of None takes that of the class, an empty one that of the key."""

    name: str | None = None
    device_class: str | None = field(default=None, name="class")
    state: str | None = None
    unit: str | None = None
    unit_from: str = ""
    kind: Kind | None = None
    meter_kind: MeterKind | None = None
    words: tuple[str, str] | None = None
    number_words: tuple[tuple[float, str], ...] | None = None
    rank: int | None = None
    diagnostic: bool | None = None
    needs: tuple[str, ...] = field(default=(), name="with")
    within: tuple[float, float] | None = None
    texts: tuple[str, ...] = ()


class NameForm(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One form of a program's names. The texts are templates, which the groups of `match` fill."""

    match: str
    device: str = "{device}"
    name: str = "{name}"
    key: str = "{key}"
    label: str = "{label}"
    name_from: tuple[str, str] | None = None
    """The sensor and the metric of a series whose text is the name of the device, if it has one."""

    title: str = ""
    """The words for the display name, if the key has more than these."""

    diagnostic: bool = False
    discovered: bool = False
    """Whether the form holds only for a sensor that is the id of a discovered device."""

    repeats: tuple[str, str] | None = None
    """The sensor and the metric of a series with the same values. Where that exists, this one is a diagnostic."""

    needs: tuple[str, ...] = field(default=(), name="with")


_Rows = dict[str, Row | list[Row]]


class _Program(Struct, forbid_unknown_fields=True):
    program: str
    series: list[NameForm]
    keys: _Rows
    tidy: bool = False
    was_split: bool = False
    texts: str = ""


class _HomeAssistant(Struct, forbid_unknown_fields=True):
    domains: dict[str, Row]
    attributes: _Rows
    endings: str


class _Any(Struct, forbid_unknown_fields=True):
    units: dict[str, str]
    ambiguous: list[str]
    parts_of_units: frozenset[str]
    letters: dict[str, str]
    keys: _Rows


class _File(Struct, forbid_unknown_fields=True):
    classes: dict[str, Row]
    states: dict[str, Row]
    units: dict[str, list[str]]
    programs: list[_Program]
    home_assistant: _HomeAssistant
    any: _Any


class Keys:
    """Rows by a pattern of keys. One regular expression tries all patterns, in their order."""

    def __init__(self, rows: Mapping[str, list[Row]]) -> None:
        self._rows = rows

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        # Compiled at its first use, within about one slice of the loop. A house has few of the table's programs.
        return re.compile("|".join(f"(?P<row{at}>{pattern})" for at, pattern in enumerate(self._rows)))

    @cached_property
    def _by_group(self) -> dict[int, tuple[list[Row], range]]:
        """The rows and the inner groups of each pattern, by the number of the group around it."""
        starts = [*self._pattern.groupindex.values(), self._pattern.groups + 1]
        return {
            start: (rows, range(start + 1, end))
            for rows, start, end in zip(self._rows.values(), starts, starts[1:], strict=False)
        }

    def find(self, key: str) -> tuple[list[Row], list[str]]:
        """Return the rows of the first pattern that matches a key, and the non-empty texts that its groups captured."""
        match = self._pattern.fullmatch(key)
        if match is None or match.lastindex is None:
            return [], []
        rows, groups = self._by_group[match.lastindex]
        return rows, [match[group] for group in groups if match[group]]


class Program(Struct, frozen=True):
    """A program. `tidy` says that its names of devices are ids, such as `tasmota_A1B2C3`.

    `was_split` says that an earlier version had a device for each of its sensors, on which the owner may have fields.
    """

    forms: list[tuple[re.Pattern[str], NameForm]]
    keys: Keys
    tidy: bool
    was_split: bool


class Table:
    """The table, with the fields of each row's class filled in."""

    def __init__(self, text: str) -> None:
        content = msgspec.convert(tomllib.loads(text), _File)
        self._classes = content.classes
        self._states = content.states
        self.class_of_unit = {unit: name for name, units in content.units.items() for unit in units}
        self.programs = [
            Program(
                [(re.compile(form.match), form) for form in program.series],
                self._keys(program.keys),
                program.tidy,
                program.was_split,
            )
            for program in content.programs
        ]
        self.texts = re.compile("|".join(program.texts for program in content.programs if program.texts))
        self.domains = content.home_assistant.domains
        self.attributes = self._keys(content.home_assistant.attributes)
        self.ending = re.compile(rf"(.+?)_(?:{content.home_assistant.endings})", re.VERBOSE)
        self.unit_endings = content.any.units
        self.unit_metrics = self.class_of_unit.keys() - content.any.ambiguous
        self.parts_of_units = content.any.parts_of_units
        self.unit_letters = content.any.letters
        self.any_keys = self._keys(content.any.keys)

    def has_state(self, name: str) -> bool:
        """Return whether the table has labels for this device class of a binary sensor."""
        return name in self._states

    def completed(self, row: Row) -> Row:
        """Return a row with its unset fields filled in from the defaults of its device class or state."""
        base = self._states.get(row.state) if row.state else self._classes.get(row.device_class or "")
        base = base or Row()
        is_lowered = row.diagnostic and not base.diagnostic
        return Row(
            name=base.name if row.name is None else row.name,
            device_class=row.device_class or row.state,
            unit=row.unit,
            unit_from=row.unit_from,
            kind=row.kind or (Kind.STATE if row.state else base.kind),
            meter_kind=row.meter_kind,
            words=row.words or base.words,
            number_words=row.number_words,
            rank=row.rank or (RANK_DIAGNOSTIC if is_lowered else base.rank),
            diagnostic=base.diagnostic if row.diagnostic is None else row.diagnostic,
            needs=row.needs,
            within=row.within,
            texts=row.texts,
        )

    def _keys(self, rows: _Rows) -> Keys:
        return Keys(
            {
                pattern: [
                    self.completed(row) for row in (declared if isinstance(declared, list) else [declared])
                ]
                for pattern, declared in rows.items()
            }
        )


@cache
def table() -> Table:
    return Table(files(__package__).joinpath("table.toml").read_text("utf-8"))
