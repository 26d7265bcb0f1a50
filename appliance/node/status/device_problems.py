"""Problems with devices that have changed: hints, unfinished changes, and replaced ones that go on. Loop thread."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from appliance.devices.changes.alarms import watched_by_rule
from appliance.devices.changes.shown import (
    Progress,
    ShownChange,
    has_changing_identifier,
    shown_change,
    shown_changes,
)
from appliance.devices.changes.steps import corrections_in
from appliance.names.topic_filters import filter_levels
from appliance.names.twins import without_device
from appliance.replication.status import Problem
from appliance.state import StateMachine
from appliance.state.descriptions.device_changes import is_hint
from appliance.state.settings.topic_keys import keys_for
from appliance.times.nanoseconds import DAY_NS, SECOND_NS, TIME_MIN
from appliance.times.text import format_time
from appliance.tsdb.encoding.series_keys import Names
from appliance.util.shell import shell_command
from raftberry.internal.v1.device_changes_pb2 import DeviceChangeRecord

NAMED_MAX: Final = 5
"""The number of problems of each kind that the status names. The next ones follow when these have ended."""

EXAMINED_MAX: Final = 2
"""The number of main values of a replaced device that tell whether it sends."""

OUTLASTING_NS: Final = 3_600 * SECOND_NS
"""The time for which a replaced device may send after the last reading of the new one."""


def device_problems(state: StateMachine) -> Iterator[Problem]:
    yield from map(_of_change, islice(shown_changes(state, with_done=False), NAMED_MAX))
    yield from islice(_changing_identifiers(state), NAMED_MAX)
    yield from islice(outdated_alarms(state), NAMED_MAX)
    yield from islice(_still_sending(state), NAMED_MAX)


def _of_change(change: ShownChange) -> Problem:
    apply, dismiss, undo = (
        f"`{shell_command('raftberry device', verb, change.record.id)}`"
        for verb in ("apply", "dismiss", "undo")
    )
    if change.progress is Progress.UNFINISHED:
        return Problem(
            "device_change_unfinished",
            f"{change.text}, and that is unfinished: {apply}, or {undo}",
            subject=change.device,
        )
    if change.is_mixed:
        return Problem(
            "device_renamed",
            f"{change.text}: readings stay under the name that they came with, so these histories are mixed; "
            f"{dismiss} ends this hint",
        )
    if change.is_guess:
        command = shell_command("raftberry device replace", change.old_device, change.device)
        return Problem("device_renamed", f"{change.text}: `{command}` joins their history, or {dismiss}")
    if change.old_device:
        when = " once the new name has a reading" * change.is_waiting
        return Problem("device_renamed", f"{change.text}: {apply} joins their history{when}, or {dismiss}")
    names, at_ns = next(iter(change.series.items()))
    name = "/".join(names)
    # Without its end, a convert would spoil the readings in the new unit.
    convert = shell_command(
        "raftberry correction convert", *names, options=["--factor", "FACTOR", "--end", format_time(at_ns)]
    )
    remedy = f"{apply} converts them" if change.conversion else f"`{convert}` fixes that"
    return Problem(
        "unit_changed",
        f"{change.text}, so the earlier readings of {name} are shown wrongly: {remedy}, or {dismiss}",
    )


def _changing_identifiers(state: StateMachine) -> Iterator[Problem]:
    """Yield a problem for each topic without declared keys whose identifier is new each time."""
    topics: dict[str, None] = {}
    for record in state.descriptions.changes.by_id.values():
        if has_changing_identifier(state, record):
            sensor, metric = without_device(record.series[0].sensor), record.series[0].metric
            topics[state.descriptions.feeds.topics.get((sensor, metric)) or sensor] = None
    for topic in topics:
        if keys_for(state.settings.topic_keys.values(), topic) is None:
            command = shell_command(
                "raftberry mqtt keys set", "/".join(filter_levels(topic)), options=["--yes"]
            )
            yield Problem(
                "identifier_changes",
                f"{topic} gets new series with each new identifier, and none has returned. Is this one device? "
                f"Then `{command}` keeps its values together. For several devices, give --name and their key "
                "in place of --yes",
                subject=topic,
            )


def outdated_alarms(state: StateMachine) -> Iterator[Problem]:
    """Yield a problem for each alarm whose series has a new unit, or a new name that the rule does not match."""
    hints = list(filter(is_hint, state.descriptions.changes.by_id.values()))
    watched = watched_by_rule(state) if hints else {}
    for hint in hints:
        # The hint of a new identifier names its series once for each twin, and is about the first.
        new_names = {(one.sensor, one.metric): (one.new_sensor, one.metric) for one in reversed(hint.series)}
        old_names = set(new_names)
        for name, own in sorted(watched.items()):
            is_outdated = any(new_names[old] not in own for old in own & old_names)
            if is_outdated and (change := shown_change(state, hint)):
                text = (
                    f"alarm {name} may be blind, because {change.text}: apply that hint with its alarms, or check the "
                    "alarm and dismiss the hint"
                )
                yield Problem("alarm_outdated", text, subject=name)


def _still_sending(state: StateMachine) -> Iterator[Problem]:
    """Yield a problem for each replaced device that still sends readings."""
    table = state.descriptions.changes
    renames = [one for one in table.by_id.values() if is_hint(one) and one.kind == one.KIND_RENAME]
    for change in map(table.by_id.__getitem__, sorted(table.retired.by_change)):
        if _is_in_use(state, change, renames):
            command = shell_command("raftberry device set", change.old_device, options=["--no-hidden"])
            yield Problem(
                "replaced_device_sends",
                f"{change.old_device} was replaced, but still sends, and no alarm watches it: `{command}` ends "
                f"that. If the new device has taken its name, `raftberry device undo {change.id}` does",
                subject=change.old_device,
            )


def _is_in_use(state: StateMachine, change: DeviceChangeRecord, renames: list[DeviceChangeRecord]) -> bool:
    """Return whether a replaced device's series got a reading within the last day that is no mere straggler.

    That is so if it came a day after the replacement, if another device was renamed to the old name, or if it came an
    hour after both the replacement and the new device's last reading.
    """
    olds = [(one.sensor, one.metric) for one in change.series[:EXAMINED_MAX]]
    sent, replaced = _last_time(state, olds), change.time_unix_nano
    if sent <= max(replaced, state.times.last_ns - DAY_NS):
        return False
    sensors = {sensor for sensor, _ in olds}
    renamed = (one for hint in renames for one in hint.series)
    is_name_taken = any(one.new_sensor in sensors and one.at_unix_nano > replaced for one in renamed)
    if sent > replaced + DAY_NS or is_name_taken:
        return True
    if sent <= replaced + OUTLASTING_NS:
        return False
    successors = (one.names for one in corrections_in(change.steps) if one.old_sensor)
    return sent > _last_time(state, successors) + OUTLASTING_NS


def _last_time(state: StateMachine, series: Iterable[Names]) -> int:
    readings = (state.present_reading(state.find_series(*names)) for names in series)
    return max((one.time for one in readings if one), default=TIME_MIN)
