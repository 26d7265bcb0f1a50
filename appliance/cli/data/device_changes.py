"""device replace, changes, apply, dismiss and undo: commands that keep history across a replaced or renamed device."""

from __future__ import annotations

from typing import Final

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.output import Row, emit, emit_one
from appliance.cli.time_options import TimeType, zone_option
from appliance.rpc.methods import (
    APPLY_DEVICE_CHANGE,
    LIST_DEVICE_CHANGES,
    PREVIEW_REPLACEMENT,
    REPLACE_DEVICE,
    UNDO_DEVICE_CHANGE,
)
from appliance.times.text import Instant
from raftberry.v1 import device_change_pb2 as messages
from raftberry_grpc.connection import Connection

PAIR_COLUMNS: Final = ("old", "new", "detail")
CHANGE_COLUMNS: Final = ("id", "time", "kind", "state", "device", "text")

_id_argument: Final = click.argument("change_id", metavar="ID", type=click.IntRange(0, 2**64 - 1))
_yes_option: Final = click.option("--yes", is_flag=True, hidden=True, expose_value=False)
"""These commands ask nothing, but scripts pass the option."""


@click.command()
@click.argument("old")
@click.argument("new")
@click.option(
    "--pair",
    "pairs",
    nargs=2,
    multiple=True,
    metavar="OLD_SERIES NEW_SERIES",
    help="Also pair these two, each named by its metric or as SENSOR/METRIC. May be repeated.",
)
@click.option(
    "--same-meter/--new-meter",
    default=None,
    help="Whether the step between two meters counts.  [default: only after a rename that discovery has shown]",
)
@click.option(
    "--at", type=TimeType(), help="The time of the change.  [default: each new series' first reading]"
)
@click.option("--dry-run", is_flag=True, help="Only show the pairs.")
@_yes_option
@zone_option("Time zone of --at, such as Europe/Rome.  [default: that of this machine]")
@pass_connection
@output_option
def replace(
    connection: Connection,
    old: str,
    new: str,
    pairs: tuple[tuple[str, str], ...],
    same_meter: bool | None,
    at: int | None,
    dry_run: bool,
    zone: object,
    output: str,
) -> None:
    """Let the device NEW continue the history of OLD. Each is an id, or a name that only one device has.

    It pairs their series by name, kind and unit, converts units, and shows the pairs. An unclear pair is skipped.
    Name, room, pins, alarms, views, prices and retention follow. OLD is hidden, and keeps its readings. It is safe to
    repeat.

    \b
    Example: raftberry device replace Freezer 0x00158d0004a1b2c3
    """
    wanted = messages.Replacement(old_device=old, new_device=new, same_meter=same_meter, at_time_unix_nano=at)
    for old_series, new_series in pairs:
        wanted.pairs.add(old_series=old_series, new_series=new_series)
    change_id = 0
    plan = connection.call(PREVIEW_REPLACEMENT, messages.PreviewReplacementRequest(replacement=wanted)).plan
    emit(map(_pair_row, plan.pairs), PAIR_COLUMNS, output)
    if not dry_run:
        change_id = connection.call(REPLACE_DEVICE, messages.ReplaceDeviceRequest(replacement=wanted)).id
    for text in plan.notes:
        note(text)
    if plan.unpaired and any(one.reason for one in plan.pairs):
        note(f"new series without a pair, for --pair: {', '.join(one.series for one in plan.unpaired)}")
    note("nothing was changed" if dry_run else f"to undo it: raftberry device undo {change_id}")


@click.command()
@pass_connection
@output_option
def changes(connection: Connection, output: str) -> None:
    """List the hints of renames, new units and new identifiers, and the changes that can be undone."""
    found = connection.call(LIST_DEVICE_CHANGES, messages.ListDeviceChangesRequest()).changes
    emit(map(_change_row, found), CHANGE_COLUMNS, output)


@click.command()
@_id_argument
@click.option("--alarms", is_flag=True, help="Also convert the limits of alarms to the new unit.")
@_yes_option
@pass_connection
@output_option
def apply(connection: Connection, change_id: int, alarms: bool, output: str) -> None:
    """Apply a hint: join a renamed device, or convert readings to a new unit. It also finishes an unfinished change.

    \b
    Example: raftberry device apply 3 --alarms
    """
    request = messages.ApplyDeviceChangeRequest(id=change_id, convert_alarms=alarms)
    response = connection.call(APPLY_DEVICE_CHANGE, request)
    emit_one({"applied": change_id}, output)
    for text in (*response.notes, f"to undo it: raftberry device undo {change_id}"):
        note(text)


@click.command()
@_id_argument
@pass_connection
@output_option
def dismiss(connection: Connection, change_id: int, output: str) -> None:
    """End a hint, and leave the readings as they are."""
    request = messages.UndoDeviceChangeRequest(id=change_id, only_hint=True)
    connection.call(UNDO_DEVICE_CHANGE, request, is_repeatable=False)
    emit_one({"dismissed": change_id}, output)


@click.command()
@_id_argument
@pass_connection
@output_option
def undo(connection: Connection, change_id: int, output: str) -> None:
    """Take back a replacement or an applied hint. What you have edited since stays as it is."""
    response = connection.call(
        UNDO_DEVICE_CHANGE, messages.UndoDeviceChangeRequest(id=change_id), is_repeatable=False
    )
    if response.was_hint:
        emit_one({"dismissed": change_id}, output)
        note(
            f"{change_id} was a hint that had not been applied: it is gone, and the readings are as they were"
        )
    else:
        emit_one({"undone": change_id}, output)
        note(f"change {change_id} is gone, and does not come back as a hint")
    for text in response.notes:
        note(text)
    note("to join two devices again: raftberry device replace OLD NEW, with --same-meter after a rename")
    note(
        "to convert a unit again: "
        "raftberry correction convert SENSOR METRIC --factor FACTOR [--offset OFFSET] --end TIME"
    )


COMMANDS: Final = (replace, changes, apply, dismiss, undo)


def _pair_row(pair: messages.ReplacementPlan.Pair) -> Row:
    details = [
        f"skipped: {pair.reason}" if pair.reason else "",
        f"{pair.old_series.unit} converted to {pair.new_series.unit}" if pair.converts else "",
        "new meter" if pair.new_meter else "",
    ]
    detail = ", ".join(filter(None, details))
    return {"old": pair.old_series.series, "new": pair.new_series.series, "detail": detail}


def _change_row(one: messages.DeviceChange) -> Row:
    return {
        "id": one.id,
        "time": Instant(one.time_unix_nano),
        "kind": one.kind,
        "state": one.state,
        "device": one.device,
        "old_device": one.old_device,
        "text": one.text,
    }
