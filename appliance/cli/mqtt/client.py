"""mqtt client: the connections and the persistent sessions of the cluster's MQTT broker."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Final

import click

from appliance.cli.common import DurationType, note, output_option, whole_seconds
from appliance.cli.connecting import pass_connection
from appliance.cli.output import Row, emit, emit_one
from appliance.cli.questions import confirm
from appliance.errors import NotFound
from appliance.rpc.methods import DELETE_MQTT_CLIENTS, LIST_MQTT_CLIENTS
from appliance.times.text import Instant
from appliance.util.units import Duration
from raftberry.v1 import mqtt_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = (
    "client_id", "user", "address", "connected", "persistent", "away_since", "subscriptions", "queued", "size_bytes",
)  # fmt: skip


@click.group()
def client() -> None:
    """Show the clients of the cluster's broker, and delete the sessions that they have left behind.

    \b
    Example: sudo raftberry mqtt client list
    """


def _selection_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for decorate in (
        click.option("--user", metavar="NAME", help="Only clients of this user. '' means without a login."),
        click.option("--away", type=DurationType(), help="Only clients that have been away this long."),
        click.option(
            "--search", default="", metavar="TEXT", help="Only if id, user or address has this text."
        ),
        click.argument("client_id", default="", metavar="[ID]"),
    ):
        command = decorate(command)
    return command


@client.command(name="list")
@_selection_options
@pass_connection
@output_option
def list_clients(connection: Connection, output: str, **selected: Any) -> None:
    """List the clients that are connected, and those that are away and have a persistent session.

    \b
    Examples:
      sudo raftberry mqtt client list
      sudo raftberry mqtt client list --away 7d
    """
    emit(_rows(connection, _selection(**selected)), COLUMNS, output)


@client.command()
@_selection_options
@click.option("--yes", "-y", is_flag=True, help="Do not ask.")
@pass_connection
@output_option
def delete(connection: Connection, yes: bool, output: str, **selected: Any) -> None:
    """Delete sessions, with their subscriptions and queued messages.

    A connected client is deleted only by its ID, and loses its connection. The command asks first, unless the ID
    names just one session.

    \b
    Examples:
      sudo raftberry mqtt client delete old-display
      sudo raftberry mqtt client delete --search script_ --away 1d
    """
    selection = _selection(**selected)
    if not selection.ListFields():
        raise click.UsageError("Give an ID, --search, --user or --away. `--away 0s` means all that are away.")
    if not yes:
        _confirm_delete(connection, selection)
    request = mqtt_pb2.DeleteMqttClientsRequest(selection=selection)
    deleted_count = connection.call(DELETE_MQTT_CLIENTS, request, is_repeatable=False).deleted_count
    emit_one({"deleted_count": deleted_count}, output)
    if not deleted_count and selection.client_id:
        raise NotFound(f"no client {selection.client_id!r} matches; --search takes a part of an id")
    if not deleted_count:
        note("no absent client matches; a connected one is deleted only by its ID")


def _confirm_delete(connection: Connection, selection: mqtt_pb2.MqttClientSelection) -> None:
    found = connection.call(
        LIST_MQTT_CLIENTS, mqtt_pb2.ListMqttClientsRequest(selection=selection, page_size=1)
    )
    if selection.client_id and found.matched_count > 1:
        confirm(
            f"{found.matched_count:,} users have this client id; --user picks one. Delete all their sessions?"
        )
    elif not selection.client_id and found.away_count:
        confirm(f"Delete the sessions of absent clients ({found.away_count:,}), with their queued messages?")


def _selection(
    client_id: str, search: str, away: Duration | None, user: str | None
) -> mqtt_pb2.MqttClientSelection:
    away_seconds = None if away is None else whole_seconds("--away", away) if away else 0
    return mqtt_pb2.MqttClientSelection(
        client_id=client_id, search=search, away_seconds=away_seconds, user=user
    )


def _rows(connection: Connection, selection: mqtt_pb2.MqttClientSelection) -> Iterator[Row]:
    request = mqtt_pb2.ListMqttClientsRequest(selection=selection)
    while True:
        page = connection.call(LIST_MQTT_CLIENTS, request)
        for each in page.clients:
            yield {
                "client_id": each.client_id,
                "user": each.user,
                "address": each.address,
                "connected": each.connected,
                "persistent": each.persistent,
                "away_since": None if each.connected else Instant(each.away_since_unix_nano),
                "subscriptions": each.subscription_count,
                "queued": each.queued_count,
                "size_bytes": each.queued_bytes,
            }
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token
