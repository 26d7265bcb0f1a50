"""Pairs the series of an old device with those of a new one. Pure functions.

Invariant: two series are paired only if no other one of either device looks the same. Nothing is guessed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from itertools import islice
from operator import attrgetter
from typing import Final

from msgspec import Struct, structs
from msgspec.structs import replace

from appliance.devices.changes.conversions import SAME, Conversion, conversion_between, quantity_of
from appliance.devices.description import Description, Kind
from appliance.model import MeterKind
from appliance.tsdb.encoding.series_keys import Names
from appliance.util.cached_property import cached_property

NAMED_MAX: Final = 3
"""The number of candidates that a reason names."""


class Member(Struct, frozen=True, dict=True):
    """A series of a device. automatic: its description without the owner's fields.

    discovered_unit: the unit that a discovery message gives or gave it. is_unit_guessed: only its name tells its unit.
    """

    shown: Description
    automatic: Description
    has_numbers: bool
    has_text: bool
    first_time: int
    discovered_unit: str
    is_unit_guessed: bool

    @property
    def names(self) -> Names:
        return self.shown.sensor, self.shown.metric

    @property
    def path(self) -> str:
        return "/".join(self.names)

    def with_unit(self, unit: str) -> Member:
        return replace(self, shown=structs.replace(self.shown, unit=unit))

    @cached_property
    def quantity(self) -> str:
        return _quantity_of(self.shown)


def _quantity_of(series: Description) -> str:
    """Return the base unit, or the class where the unit says too little."""
    return series.device_class if series.unit in ("", "%") else quantity_of(series.unit)


def likenesses(series: Description) -> set[Hashable]:
    """Return the metric of a series, and its quantity with its kind. Two series that share one may be a pair."""
    quantity = _quantity_of(series)
    return {series.metric, (quantity, series.kind)} if quantity else {series.metric}


class Pair(Struct, frozen=True):
    """An old series with its successor, or with the reason why it has none."""

    old: Member
    new: Member | None = None
    reason: str = ""
    conversion: Conversion = SAME

    @property
    def is_meter(self) -> bool:
        """Whether the series are running totals, so that the jump from the old to the new one must not count as use."""
        shown = [member.shown for member in (self.old, self.new) if member]
        has_meter = any(description.kind is Kind.METER for description in shown)
        return has_meter and not any(map(_holds_amounts, shown))


def _holds_amounts(description: Description) -> bool:
    return description.meter_kind is MeterKind.AMOUNT


def _stored_name(member: Member) -> Hashable:
    """Return a matching key: the levels of the sensor without the device's name, and the metric."""
    device = member.automatic.device
    own_level = device.rpartition("/")[2]
    levels = member.shown.sensor.removeprefix(device).split("/")
    return *(level for level in levels if level not in ("", own_level)), member.shown.metric


def _last_levels(member: Member) -> Hashable:
    return member.shown.sensor.rpartition("/")[2], member.shown.metric


def _metric(member: Member) -> Hashable:
    return member.shown.metric


def _display_name(member: Member) -> Hashable:
    return member.quantity and (member.automatic.name.casefold(), member.quantity, member.shown.kind)


def _quantity(member: Member) -> Hashable:
    """Return a matching key of quantity and kind. It is false for a diagnostic: an uptime is no countdown."""
    return member.quantity and not member.automatic.diagnostic and (member.quantity, member.shown.kind)


def _grouped(members: Sequence[Member], key_of: Callable[[Member], Hashable]) -> dict[Hashable, list[Member]]:
    groups = defaultdict(list)
    for member in members:
        if key := key_of(member):
            groups[key].append(member)
    return groups


def _have_one_role(old: Member, new: Member) -> bool:
    """Return whether two series agree in device class and rank, or one has no class.

    The rank distinguishes a measured temperature from a setpoint.
    """
    roles = {
        (member.shown.device_class, member.shown.rank) for member in (old, new) if member.shown.device_class
    }
    return len(roles) < 2


def matched(
    olds: Sequence[Member], news: Sequence[Member], chosen: Mapping[Names, Member], *, is_rename: bool
) -> Iterator[tuple[Member, Member | Pair]]:
    """Match the series of an old device to those of a new one, by stored name, display name or quantity.

    Yield each old series with its successor, or with a Pair that says why it has none. chosen: the matches that are
    already fixed.
    """
    found = dict(chosen)
    by_quantity = _grouped(news, attrgetter("quantity"))
    candidates = {old.names: by_quantity.get(old.quantity, []) for old in olds}
    # A rename keeps the metrics. Between other devices, `state` or `value` says too little.
    kept_names = (_last_levels, _metric) if is_rename else ()
    for key_of in _stored_name, *kept_names, _display_name, _quantity:
        taken = {new.names for new in found.values()}
        new_groups = _grouped(news, key_of)
        for key, alike in _grouped(olds, key_of).items():
            others = new_groups.get(key, [])
            is_clear = len(alike) == len(others) == 1 and others[0].names not in taken
            if is_clear and (key_of is not _quantity or _have_one_role(alike[0], others[0])):
                found.setdefault(alike[0].names, others[0])
    taken = {new.names for new in found.values()}
    for old in olds:
        free = (new for new in candidates[old.names] if new.names not in taken)
        yield old, found.get(old.names) or _unpaired(old, list(islice(free, NAMED_MAX + 1)))


def _unpaired(old: Member, candidates: Sequence[Member]) -> Pair:
    if not candidates:
        return Pair(old, reason="the new device has nothing like it")
    names = " or ".join(candidate.shown.name for candidate in candidates[:NAMED_MAX])
    return Pair(old, reason=f"unclear: it may be {names}{' or another' * (len(candidates) > NAMED_MAX)}")


def renamed_pair(old: Member, new: Member, first_unit: str) -> Pair:
    """Pair the old and the new name of a renamed series, with the conversion between their units.

    first_unit: the new series' unit at the rename. The old one had it too, unless discovery has said otherwise.
    """
    is_known = old.discovered_unit and new.discovered_unit and old.shown.unit == old.discovered_unit
    unit = old.shown.unit if is_known else first_unit
    as_new = replace(old.with_unit(unit), automatic=new.automatic)
    return replace(checked_pair(as_new, new, is_certain=True), old=old)


def checked_pair(old: Member, new: Member, *, is_certain: bool) -> Pair:
    """Pair two series with their unit conversion. If they are incompatible, the Pair has a reason and no successor.

    is_certain: assume that a series without a unit has that of the other, and that both are of one kind.
    """
    name = new.shown.name
    if not (old.has_numbers and new.has_numbers):
        is_text = old.has_text and new.has_text
        return Pair(old, new) if is_text else Pair(old, reason=f"of this and {name}, only one holds text")
    are_meters = old.shown.kind is new.shown.kind is Kind.METER
    if are_meters and _holds_amounts(old.shown) != _holds_amounts(new.shown) and not is_certain:
        return Pair(old, reason=f"of this and {name}, one holds amounts and the other a total")
    units = old.shown.unit, new.shown.unit
    if any(units) and not all(units):
        reason = f"of this and {name}, only one has a unit: pair them yourself if it is that of both"
        return Pair(old, new) if is_certain else Pair(old, reason=reason)
    if (conversion := conversion_between(*units)) is None:
        return Pair(old, reason=f"{units[0]} cannot be converted to {units[1]}, the unit of {name}")
    numbers = {word.casefold(): number for number, word in old.automatic.all_words.items()}
    new_words = new.automatic.all_words
    if any(numbers.get(word.casefold(), number) != number for number, word in new_words.items()):
        return Pair(old, reason=f"{name} has other numbers for the same states")
    return Pair(old, new, conversion=conversion)
