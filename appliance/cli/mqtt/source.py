"""mqtt source: the user's own broker as a setting of the cluster. Its password is never shown."""

from __future__ import annotations

import re
from pathlib import Path
from urllib.parse import quote

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import ConnectedGroup, pass_connection
from appliance.cli.output import Row, changed_field, emit_one
from appliance.cli.questions import ask_password, ask_secret_url, is_at_terminal
from appliance.cli.resets import warn_of_resets
from appliance.rpc.methods import DELETE_MQTT_SOURCE, GET_MQTT_SOURCE, SET_MQTT_SOURCE, TAKE_MQTT_SESSION
from raftberry.v1 import mqtt_pb2
from raftberry_grpc.connection import Connection


@click.group(cls=ConnectedGroup, invoke_without_command=True, subcommand_metavar="[COMMAND [ARGS]...]")
@pass_connection
@output_option
def source(connection: Connection, output: str) -> None:
    """Show which outside broker the cluster reads, such as your Mosquitto.

    \b
    Example: raftberry mqtt source
    """
    if click.get_current_context().invoked_subcommand:
        return
    _show(connection, output)


@source.command(name="set")
@click.argument("url")
@click.option("--topic", "topics", multiple=True, metavar="FILTER", help="Read these topics; repeatable.")
@click.option(
    "--broker-ca",
    "ca_pem",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="The certificates that are trusted for mqtts://.  [default: those of the system]",
)
@pass_connection
@output_option
def set_source(
    connection: Connection, url: str, topics: tuple[str, ...], ca_pem: Path | None, output: str
) -> None:
    """Let the cluster read the broker at URL. This overrides [mqtt] in the configuration, and needs no restart.

    If the URL names a user, the command asks for the password, because sudo logs its command line. A script gives - as
    the URL, and pipes in the whole of it, as mqtt://USER:PASSWORD@HOST.

    \b
    Example: sudo raftberry mqtt source set mqtt://USER@homeassistant.local --topic 'zigbee2mqtt/#'
    """
    request = mqtt_pb2.SetMqttSourceRequest(
        url=ask_secret_url() if url == "-" else _with_password(url),
        topics=topics,
        ca_pem=ca_pem.read_text("ascii", "ignore") if ca_pem else "",
    )
    earlier = connection.call(GET_MQTT_SOURCE, mqtt_pb2.GetMqttSourceRequest())
    response = connection.call(SET_MQTT_SOURCE, request)
    stored = _show(connection, output, **changed_field(response))
    if earlier.user and not stored.user:
        note(f"warning: this drops the login of {earlier.user!r}, because the URL has no USER:PASSWORD@")
    warn_of_resets(
        {"--topic": list(earlier.topics), "--broker-ca": bool(earlier.ca_pem)}, {"--topic": list(topics)}
    )
    if not topics:
        note("no --topic was given: nothing is read, and only alarms are published there")


@source.command()
@pass_connection
@output_option
def take(connection: Connection, output: str) -> None:
    """Take the old cluster's session at the outside broker after a restore, and store what is queued there.

    Stop the old cluster first. If it still reads the broker, this one goes back to its own session, and reports that.
    The messages since the restore come again, and those that name no time are stored twice.

    \b
    Example: sudo raftberry mqtt source take
    """
    response = connection.call(TAKE_MQTT_SESSION, mqtt_pb2.TakeMqttSessionRequest())
    emit_one({"client_id": response.client_id, **changed_field(response)}, output)
    if former := response.former_client_id:
        note(
            f"the broker still queues messages for {former}, which this cluster no longer reads. To end that, type "
            f"`mosquitto_sub -i {former} -t unused -E` with the broker's host and login"
        )


@source.command()
@pass_connection
@output_option
def delete(connection: Connection, output: str) -> None:
    """Stop reading the outside broker. Its readings stay, and [mqtt] in the configuration applies again.

    \b
    Example: sudo raftberry mqtt source delete
    """
    response = connection.call(DELETE_MQTT_SOURCE, mqtt_pb2.DeleteMqttSourceRequest(), is_repeatable=False)
    emit_one({"deleted": "source", "index": response.index, "term": response.term}, output)


def _with_password(url: str) -> str:
    """Ask at a terminal for the password of a URL that has a user and none, and return the URL with it."""
    login = re.fullmatch(r"(\w+://[^:/]+)(@[^@]*)", url)
    password = ask_password("Password") if login and is_at_terminal() else b""
    return f"{login[1]}:{quote(password, safe='')}{login[2]}" if login and password else url


def _show(connection: Connection, output: str, **result: object) -> mqtt_pb2.GetMqttSourceResponse:
    found = connection.call(GET_MQTT_SOURCE, mqtt_pb2.GetMqttSourceRequest())
    row: Row = {"url": found.url, "user": found.user, "topics": list(found.topics)}
    emit_one(row | ({"broker_ca": True} if found.ca_pem else {}) | result, output)
    if not found.url:
        note("the cluster has no such setting; a node reads what [mqtt] in its configuration names")
    return found
