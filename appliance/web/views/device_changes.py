"""The changes of devices, for their tiles and their dialogs."""

from __future__ import annotations

from collections import defaultdict
from functools import cache, partial

from msgspec import Struct
from msgspec.structs import replace

from appliance.devices.changes.alarms import watched_by_rule, with_new_unit
from appliance.devices.changes.shown import Progress, shown_changes
from appliance.state import StateMachine
from appliance.times.nanoseconds import MILLISECOND_NS


class ConvertedLimit(Struct):
    alarm: str
    old: float
    new: float


class DeviceChangeRow(Struct):
    id: int
    kind: str
    state: str
    device: str
    old_device: str
    time_ms: float
    text: str
    can_apply: bool
    limits: list[ConvertedLimit]
    """The alarms that a hint offers to convert."""

    is_left_behind: bool = False
    """It is the hint of a rename, as the old device shows it."""


def changes_by_device(state: StateMachine, *, with_done: bool) -> dict[str, list[DeviceChangeRow]]:
    """Return the rows for replacements, renames and unit changes by device id, oldest first.

    A change is also listed under its old device. `with_done` includes finished ones.
    """
    found = defaultdict(list)
    watched = cache(partial(watched_by_rule, state))
    for change in shown_changes(state, with_done=with_done):
        is_hint = change.progress is Progress.HINT
        conversion = change.conversion
        is_offer = is_hint and change.series
        rules = with_new_unit(state, watched(), change.series, conversion) if is_offer and conversion else ()
        row = DeviceChangeRow(
            id=change.record.id,
            kind=change.kind,
            state=change.progress,
            device=change.device,
            old_device=change.old_device,
            time_ms=change.record.time_unix_nano / MILLISECOND_NS,
            text=change.text,
            can_apply=change.can_apply,
            limits=[ConvertedLimit(rule.name, rule.limit, new.limit) for rule, new, _ in rules if new],
        )
        found[change.device].append(row)
        if change.old_device:
            found[change.old_device].append(replace(row, is_left_behind=is_hint))
    return found
