"""mqtt keys: the keys of JSON that name the messages of a topic, and that hold their time."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.editing import edits
from appliance.cli.output import Row, changed_field, emit, emit_one
from appliance.cli.questions import confirm, is_at_terminal
from appliance.cli.warnings import fetch_warnings, show_warnings
from appliance.rpc.methods import DELETE_TOPIC_KEYS, LIST_TOPIC_KEYS, SET_TOPIC_KEYS
from appliance.util.options import Options
from raftberry.v1 import mqtt_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("filter", "names", "time")

_RENAMING_WARNING: Final = (
    "warning: the series of these topics may get new names, and the old series then end. Move their alarms and "
    "panels to the new names, which `raftberry series list` shows after the next messages. An alarm may keep "
    "firing for an old series until you delete that series"
)


@click.group()
def keys() -> None:
    """Declare which keys of JSON tell the devices or the items of a topic apart.

    \b
    Example: sudo raftberry mqtt keys set 'gateway/#' --name obis --name slave --time createdAt
    """


def keys_options(declared: mqtt_pb2.TopicKeys) -> Options:
    return {"--name": list(declared.names), "--time": declared.time or None}


def _read_keys(connection: Connection, typed: Mapping[str, Any]) -> mqtt_pb2.TopicKeys:
    found = (each for each in declarations(connection) if each.filter == typed["topic_filter"])
    return next(found, mqtt_pb2.TopicKeys())


@keys.command(name="set")
@click.argument("topic_filter", metavar="FILTER")
@click.option(
    "--name",
    "names",
    multiple=True,
    metavar="KEY",
    help="A key whose value is a part of the name; repeatable.",
)
@click.option("--time", metavar="KEY", help="The key that holds the time.  [default: the usual keys]")
@click.option(
    "--yes",
    "-y",
    is_flag=True,
    help="Do not ask, even if series are mixed or no longer watched.",
)
@click.option("--dry-run", is_flag=True, help="Only show the result.")
@pass_connection
@output_option
@edits(mqtt_pb2.TopicKeys, _read_keys, keys_options)
def set_keys(
    connection: Connection,
    stored: mqtt_pb2.TopicKeys,
    topic_filter: str,
    names: tuple[str, ...],
    time: str | None,
    yes: bool,
    dry_run: bool,
    output: str,
) -> None:
    """Declare the keys of the topics that match FILTER. That replaces all guesses there.

    If the declaration has no --name, no key names anything. An option that you do not give stays as it is. Series that
    get another name begin again, so move their alarms and panels. `mqtt preview` shows the names. The command asks
    first if devices or items would share a series, or if an alarm or a forwarding would lose its series.

    \b
    Examples:
      sudo raftberry mqtt keys set 'gateway/#' --name obis --name slave --time createdAt
      sudo raftberry mqtt keys set 'logger/rows'
    """
    wanted = mqtt_pb2.TopicKeys(filter=topic_filter, names=dict.fromkeys(names), time=time)
    may_rename = not stored.filter or stored.names != wanted.names
    if may_rename:
        warnings = fetch_warnings(connection, set_topic_keys=wanted)
        show_warnings(warnings or ())
        if warnings != [] and not (yes or dry_run):
            if not is_at_terminal():
                raise click.UsageError("Nothing was changed. To declare these keys all the same, give --yes.")
            confirm("Declare these keys all the same?")
    response = connection.call(SET_TOPIC_KEYS, mqtt_pb2.SetTopicKeysRequest(keys=wanted, dry_run=dry_run))
    emit_one(_row(wanted) | changed_field(response), output)
    if may_rename:
        note(_RENAMING_WARNING)
    if dry_run:
        note("nothing was changed")


@keys.command(name="list")
@pass_connection
@output_option
def list_keys(connection: Connection, output: str) -> None:
    """List the declarations.

    \b
    Example: sudo raftberry mqtt keys list
    """
    emit(map(_row, declarations(connection)), COLUMNS, output)


@keys.command()
@click.argument("topic_filter", metavar="FILTER")
@pass_connection
@output_option
def delete(connection: Connection, topic_filter: str, output: str) -> None:
    """Delete the declaration of FILTER, so that the usual rules name its series again.

    \b
    Example: sudo raftberry mqtt keys delete 'gateway/#'
    """
    request = mqtt_pb2.DeleteTopicKeysRequest(filter=topic_filter)
    response = connection.call(DELETE_TOPIC_KEYS, request, is_repeatable=False)
    emit_one({"deleted": topic_filter, "index": response.index, "term": response.term}, output)
    note(_RENAMING_WARNING)


def declarations(connection: Connection) -> list[mqtt_pb2.TopicKeys]:
    return list(connection.call(LIST_TOPIC_KEYS, mqtt_pb2.ListTopicKeysRequest()).keys)


def _row(declared: mqtt_pb2.TopicKeys) -> Row:
    return {"filter": declared.filter, "names": list(declared.names), "time": declared.time}
