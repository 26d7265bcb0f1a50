"""mqtt user: the logins of the cluster's MQTT broker."""

from __future__ import annotations

import secrets
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, BinaryIO, Final

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.mqtt.filters import refuse_foreign_wildcards
from appliance.cli.mqtt.losses import confirm_topics, filters_in_use, yes_option
from appliance.cli.mqtt.password_file import read_password_file
from appliance.cli.output import Row, changed_field, emit, emit_one
from appliance.cli.questions import ask_password, confirm
from appliance.errors import ConditionFailed, NotFound
from appliance.rpc.methods import DELETE_MQTT_USER, LIST_MQTT_USERS, SET_MQTT_USERS
from raftberry.v1 import mqtt_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("name", "all_topics", "publish", "subscribe")

PASSWORD_CHARACTERS: Final = "abcdefghijkmnpqrstuvwxyz23456789"
PASSWORD_LENGTH: Final = 20
"""100 bits. It fits the 32 characters that devices have at least, and needs no quoting in a URL or in YAML."""


@click.group()
def user() -> None:
    """Manage the users of the cluster's broker. A user without filters may use all topics.

    \b
    Example: sudo raftberry mqtt user add tasmota
    """


def _filter_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for name in ("subscribe", "publish"):
        text = f"May {name} to these topics; repeatable."
        command = click.option(f"--{name}", multiple=True, metavar="FILTER", help=text)(command)
    return command


@user.command()
@click.argument("name")
@_filter_options
@pass_connection
@output_option
def add(
    connection: Connection, name: str, publish: tuple[str, ...], subscribe: tuple[str, ...], output: str
) -> None:
    """Add a user. It asks for a password, or reads it from standard input. If that is empty, it makes one.

    A user with any filter may do only what its filters allow. A script can repeat the command with the same password
    and filters.

    \b
    Examples:
      sudo raftberry mqtt user add tasmota
      sudo raftberry mqtt user add wall --publish 'wall/#' --subscribe 'zigbee2mqtt/#'
    """
    refuse_foreign_wildcards([*publish, *subscribe])
    added = mqtt_pb2.MqttUser(name=name, publish=publish, subscribe=subscribe)
    earlier = _users(connection).get(name)
    if earlier is None:
        _store(connection, added, output, has_new_password=True)
    elif _is_repeat(connection, earlier, added):
        emit_one(_row(added) | {"changed": False}, output)
    else:
        raise ConditionFailed(
            f"the MQTT user {name} exists, and was not changed; `raftberry mqtt user set` changes it"
        )


def _is_repeat(connection: Connection, earlier: mqtt_pb2.MqttUser, added: mqtt_pb2.MqttUser) -> bool:
    """Return whether a user has the added one's filters, and the password that a script gives on standard input."""
    has_filters = ({*earlier.publish}, {*earlier.subscribe}) == ({*added.publish}, {*added.subscribe})
    if has_filters and sys.stdin and not sys.stdin.isatty() and (password := _asked_password()):
        with suppress(ConditionFailed):
            _set(connection, [mqtt_pb2.NewMqttUser(user=earlier, expected_password=password)])
            return True
    return False


@user.command(name="set")
@click.argument("name")
@_filter_options
@click.option("--all-topics", is_flag=True, help="Remove the filters.")
@click.option("--password", "has_new_password", is_flag=True, help="Ask for a new password, or make one.")
@yes_option
@pass_connection
@output_option
def set_user(
    connection: Connection,
    name: str,
    publish: tuple[str, ...],
    subscribe: tuple[str, ...],
    all_topics: bool,
    has_new_password: bool,
    yes: bool,
    output: str,
) -> None:
    """Change a user's password, or replace its filters. After a change, its devices must connect again.

    \b
    Examples:
      sudo raftberry mqtt user set wall --publish 'wall/#' --subscribe 'zigbee2mqtt/#'
      sudo raftberry mqtt user set tasmota --password
    """
    has_filters = bool(publish or subscribe)
    if all_topics and has_filters:
        raise click.UsageError("--all-topics goes without --publish and --subscribe.")
    if not (all_topics or has_filters or has_new_password):
        raise click.UsageError("Give --publish, --subscribe, --all-topics or --password.")
    refuse_foreign_wildcards([*publish, *subscribe])
    earlier = _users(connection).get(name)
    if earlier is None:
        raise NotFound(f"there is no MQTT user {name}; `raftberry mqtt user list` shows them all")
    changed = earlier
    if all_topics or has_filters:
        changed = mqtt_pb2.MqttUser(name=name, publish=publish, subscribe=subscribe)
    if has_filters:
        _confirm_filters(connection, earlier, changed, yes=yes)
    _store(connection, changed, output, has_new_password=has_new_password)


def _confirm_filters(
    connection: Connection, earlier: mqtt_pb2.MqttUser, changed: mqtt_pb2.MqttUser, *, yes: bool
) -> None:
    """Ask before a user loses all filters of the kind that was not given, or topics that it is using."""
    for kind in ("publish", "subscribe"):
        if getattr(earlier, kind) and not getattr(changed, kind) and not yes:
            confirm(f"Without --{kind}, {changed.name} may no longer {kind} to any topic. Continue?")
            return
    is_limited = earlier.publish or earlier.subscribe
    before = earlier.publish if is_limited else filters_in_use(connection, earlier.name)
    confirm_topics(connection, before, changed.publish, yes=yes)


@user.command(name="list")
@pass_connection
@output_option
def list_users(connection: Connection, output: str) -> None:
    """List the users with their filters.

    \b
    Example: sudo raftberry mqtt user list
    """
    emit(map(_row, _users(connection).values()), COLUMNS, output)


@user.command()
@click.argument("name")
@pass_connection
@output_option
def delete(connection: Connection, name: str, output: str) -> None:
    """Delete a user, and end its connections.

    \b
    Example: sudo raftberry mqtt user delete tasmota
    """
    request = mqtt_pb2.DeleteMqttUserRequest(name=name)
    response = connection.call(DELETE_MQTT_USER, request, is_repeatable=False)
    emit_one({"deleted": name, "index": response.index, "term": response.term}, output)


@user.command(name="import")
@click.argument("file", type=click.File("rb"))
@pass_connection
@output_option
def import_users(connection: Connection, file: BinaryIO, output: str) -> None:
    """Add the users of Mosquitto's password file, with their passwords. A user that exists keeps its filters.

    The file /etc/mosquitto/pw of Home Assistant's add-on is taken too.

    \b
    Example: sudo raftberry mqtt user import /etc/mosquitto/passwd
    """
    hashes = read_password_file(file)
    known = _users(connection)
    users = [known.get(name, mqtt_pb2.MqttUser(name=name)) for name in hashes]
    response = _set(
        connection, [mqtt_pb2.NewMqttUser(user=each, password_hash=hashes[each.name]) for each in users]
    )
    rows = [_row(each) | {"changed": each.name in response.changed_users} for each in users]
    emit(rows, (*COLUMNS, "changed"), output)
    if replaced := [name for name in hashes if name in known]:
        note(f"these users existed, and have the file's password now: {', '.join(replaced)}")
    if {"homeassistant", "addons"} <= hashes.keys():
        note("logins of Home Assistant's own users are not in this file; `raftberry mqtt user add` adds one")
    if len(replaced) < len(users):
        note("new users may use all topics; `raftberry mqtt user set NAME --publish FILTER` limits one")


def _users(connection: Connection) -> dict[str, mqtt_pb2.MqttUser]:
    return {
        each.name: each for each in connection.call(LIST_MQTT_USERS, mqtt_pb2.ListMqttUsersRequest()).users
    }


def _set(connection: Connection, users: Sequence[mqtt_pb2.NewMqttUser]) -> mqtt_pb2.SetMqttUsersResponse:
    return connection.call(SET_MQTT_USERS, mqtt_pb2.SetMqttUsersRequest(users=users))


def _store(connection: Connection, stored: mqtt_pb2.MqttUser, output: str, *, has_new_password: bool) -> None:
    new = mqtt_pb2.NewMqttUser(user=stored)
    made = ""
    if has_new_password:
        new.password = _asked_password()
        if not new.password:
            made = "".join(secrets.choice(PASSWORD_CHARACTERS) for _ in range(PASSWORD_LENGTH))
            new.password = made.encode()
    response = _set(connection, [new])
    emit_one(_row(stored) | ({"password": made} if made else {}) | changed_field(response), output)
    if made:
        note("the password is shown this once")
    if bool(stored.publish) != bool(stored.subscribe):
        missing = "subscribe" if stored.publish else "publish"
        note(f"without --{missing}, {stored.name} may {missing} to no topic")


def _asked_password() -> bytes:
    password = ask_password("Password (empty: make one)")
    if password and sys.stdin.isatty() and password != ask_password("The same again"):
        raise click.UsageError("The two passwords differ. Nothing was changed.")
    return password


def _row(shown: mqtt_pb2.MqttUser) -> Row:
    return {
        "name": shown.name,
        "all_topics": not (shown.publish or shown.subscribe),
        "publish": list(shown.publish),
        "subscribe": list(shown.subscribe),
    }
