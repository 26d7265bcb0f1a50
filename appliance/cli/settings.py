"""settings: prints all that the owner has set, as a shell script of the commands that would set it.

Invariant: the script holds no secret, and each command is one line, whatever its texts hold.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final
from urllib.parse import quote

import click
from msgspec import Struct

from appliance.api.alarms.options import alarm_options
from appliance.cli.cluster.auto_backup import backup_options
from appliance.cli.connecting import pass_connection
from appliance.cli.data.alarm_target import target_options
from appliance.cli.data.auto_forward import receiver_options
from appliance.cli.data.correction import correction_options, kind_of
from appliance.cli.data.database import database_options
from appliance.cli.data.device import device_options
from appliance.cli.data.price import price_options
from appliance.cli.data.series_descriptions import series_options
from appliance.cli.data.view import view_options
from appliance.cli.editing import ALL
from appliance.cli.mqtt.broker import broker_options
from appliance.cli.mqtt.keys import declarations, keys_options
from appliance.cli.mqtt.source import source_options
from appliance.names.globs import join_globs
from appliance.names.policy_options import policy_options
from appliance.names.roll_ups import is_roll_up
from appliance.node.access.token_options import token_options
from appliance.rpc import methods
from appliance.rpc.methods import Method, Request, Response
from appliance.util.options import Options, option_words
from raftberry.v1 import alarm_pb2, device_pb2, mqtt_pb2
from raftberry_grpc.connection import Connection

_NEWLINE: Final = '"${IFS#??}"'
"""The last of the shell's three default separators. `$(printf)` would drop a newline at its end."""


class Line(Struct, frozen=True):
    """A command of the script. remark: what a person who types it must know."""

    command: str
    arguments: tuple[str, ...] = ()
    options: Options = {}
    remark: str = ""

    def text(self, *, is_comment: bool) -> str:
        options = option_words(self.options)
        has_dash = any(one.startswith("-") and one != "-" for one in self.arguments)
        words = (*options, "--", *self.arguments) if has_dash else (*self.arguments, *options)
        text = " ".join(("raftberry", self.command, *map(_quoted, words)))
        if self.remark:
            text += f"  # {_quoted(self.remark)}"
        # No shell can pass this character, which only gRPC can have stored.
        return f"# {text}" if is_comment or "\0" in "".join(words) else text


@click.command()
@pass_connection
def settings(connection: Connection) -> None:
    """Print all that the owner has set, as a script that sets it here or on another site.

    The script holds no secret, and deletes nothing that it does not name. The commands that need a secret, and those
    that fit only this site, are comments.

    Example: raftberry settings > lake.sh

    Example: raftberry settings | diff lake.sh -
    """
    click.echo(settings_script(connection), nl=False)


def settings_script(connection: Connection) -> str:
    """Return the whole script, so that a failure leaves no part that looks whole."""
    alarms = _fetch(connection, methods.LIST_ALARMS)
    broker = _fetch(connection, methods.GET_BROKER)
    lines = [
        "#!/bin/sh",
        "# The settings of a Raftberry cluster. Run this file as root on a node.",
        "set -e",
        *_comments(
            "These need a secret. On a new site, type them first, with sudo.",
            _with_secrets(connection, alarms),
        ),
        *_comments(
            "These fit only this site. If an alarm below names one, type it first, with the new site's topic.",
            (
                Line("alarm target set", (one.name, one.address), _whole(target_options(one)))
                for one in alarms.targets
                if one.kind == "mqtt"
            ),
        ),
        *_commands(_inputs(connection, broker)),
        *_commands(_descriptions(connection)),
        *_commands(_policies(connection)),
        *_commands(_prices_and_views(connection)),
        *_commands(
            Line("alarm set", (rule.name, join_globs(rule.sensor, rule.metric)), _whole(alarm_options(rule)))
            for rule in (one.alarm for one in alarms.alarms)
        ),
        # The backups come last, because a new site may lack their disk.
        *_commands(_backups(connection)),
        *_comments("These fit only this site.", _of_this_site(connection, broker)),
    ]
    return "\n".join([*lines, ""])


def _with_secrets(connection: Connection, alarms: alarm_pb2.ListAlarmsResponse) -> Iterator[Line]:
    for target in alarms.targets:
        if target.kind != "mqtt":
            yield Line("alarm target set", (target.name, "-"), _whole(target_options(target)))
    for user in _fetch(connection, methods.LIST_MQTT_USERS).users:
        filters = {"--publish": list(user.publish), "--subscribe": list(user.subscribe)}
        yield Line("mqtt user add", (user.name,), filters)
    for token in _fetch(connection, methods.LIST_TOKENS).tokens:
        yield Line("token create", (token.name,), token_options(token.rights))


def _inputs(connection: Connection, broker: mqtt_pb2.GetBrokerResponse) -> Iterator[Line]:
    """Yield what decides which series are stored. The broker comes last, so that these hold for its first message."""
    for database in _fetch(connection, methods.LIST_DATABASES).databases:
        options = {"--policy": database.policy or None, **database_options(database)}
        yield Line("database separate", (database.name,), _whole(options))
    if prefix := _fetch(connection, methods.GET_DISCOVERY_PREFIX).prefix:
        yield Line("mqtt discovery", (), {"--prefix": prefix})
    for rule in _fetch(connection, methods.LIST_IGNORE_RULES).rules:
        yield Line("mqtt ignore add", (rule.filter,), {"--except": list(rule.exceptions)})
    for keys in declarations(connection):
        yield Line("mqtt keys set", (keys.filter,), _whole(keys_options(keys)))
    if broker.settings.on:
        options = {**broker_options(broker), "--anonymous": broker.settings.anonymous}
        yield Line("mqtt broker on", (), _whole(options))


def _descriptions(connection: Connection) -> Iterator[Line]:
    owned = _fetch(connection, methods.LIST_OWNER_FIELDS)
    described = {(one.sensor, one.metric): one for one in owned.series}
    # A unit or labels alone are stored with the series.
    for response in connection.collect(methods.LIST_SERIES, methods.LIST_SERIES.request()):
        for series in response.series:
            if (series.unit or series.labels) and not is_roll_up(series.metric):
                fields = described.setdefault(
                    (series.sensor, series.metric), device_pb2.SetDescriptionRequest()
                )
                fields.labels.update(series.labels)
                if series.unit:
                    fields.unit = series.unit
    for names in sorted(described):
        yield Line("series set", names, _whole(series_options(described[names])))
    for device in owned.devices:
        yield Line("device set", (device.device,), _whole({"--id": True, **device_options(device)}))


def _policies(connection: Connection) -> Iterator[Line]:
    # Those that keep the most go first, so that no reading is dropped between two commands.
    policies = _fetch(connection, methods.LIST_POLICIES).policies
    for policy in sorted(policies, key=lambda one: (bool(one.keep_nano), -one.keep_nano)):
        options = policy_options(policy, is_for_any_site=True)
        yield Line("policy set", (join_globs(policy.sensor, policy.metric),), _whole(options))


def _prices_and_views(connection: Connection) -> Iterator[Line]:
    for meter in _fetch(connection, methods.LIST_PRICES).meters:
        for price in meter.prices:
            options = {"--from": price.from_date, **price_options(meter, price)}
            yield Line("price set", (meter.sensor, meter.metric), _whole(options))
    for view in _fetch(connection, methods.LIST_VIEWS).views:
        yield Line("view set", (view.name,), _whole(view_options(view)))


def _backups(connection: Connection) -> Iterator[Line]:
    backups = _fetch(connection, methods.GET_BACKUPS)
    if not backups.reminds:
        yield Line("auto-backup reminder off")
    if backups.node and not backups.is_configured:
        yield Line("auto-backup on", (backups.folder,), _whole(backup_options(backups)))


def _of_this_site(connection: Connection, broker: mqtt_pb2.GetBrokerResponse) -> Iterator[Line]:
    if name := _fetch(connection, methods.GET_CLUSTER_NAME).name:
        yield Line("name", (name,))
    if address := _fetch(connection, methods.GET_ADDRESS).address:
        yield Line("address set", (address,))
    if not broker.settings.on and option_words(broker_options(broker)):
        yield Line("mqtt broker on", (), _whole(broker_options(broker)))
        yield Line("mqtt broker off")
    source = _fetch(connection, methods.GET_MQTT_SOURCE)
    if source.url:
        login = f"{quote(source.user, safe='')}@" if source.user else ""
        yield Line(
            "mqtt source set", (source.url.replace("://", f"://{login}", 1),), _whole(source_options(source))
        )
    for receiver in _fetch(connection, methods.GET_AUTO_FORWARD).receivers:
        options = {"--name": receiver.name, **receiver_options(receiver)}
        yield Line("auto-forward on", ("-",), _whole(options), remark=receiver.public_url)
    for one in _fetch(connection, methods.LIST_CORRECTIONS).corrections:
        yield Line(f"correction {kind_of(one)}", (one.sensor, one.metric), correction_options(one))


def _fetch(connection: Connection, method: Method[Request, Response]) -> Response:
    """Call a method with an empty request, and return its whole answer."""
    if not method.descriptor.server_streaming:
        return connection.call(method, method.request())
    whole = method.response()
    for part in connection.collect(method, method.request()):
        whole.MergeFrom(part)
    return whole


def _whole(options: Options) -> Options:
    return {"--reset": ALL, **options}


def _commands(lines: Iterable[Line]) -> list[str]:
    texts = [line.text(is_comment=False) for line in lines]
    return ["", *texts] if texts else []


def _comments(title: str, lines: Iterable[Line]) -> list[str]:
    texts = [line.text(is_comment=True) for line in lines]
    return ["", f"# {title}", *texts] if texts else []


def _quoted(word: str) -> str:
    """Quote a word on one line, for any POSIX shell. Debian's `sh` lacks the `$'…'` of `shell_word`."""
    parts = []
    for is_printable, characters in groupby(word, str.isprintable):
        if is_printable:
            parts.append(shlex.quote("".join(characters)))
        else:
            parts += map(_printed, characters)
    return "".join(parts) or "''"


def _printed(character: str) -> str:
    escapes = "".join(f"\\{byte:03o}" for byte in character.encode())
    return _NEWLINE if character == "\n" else f"\"$(printf '{escapes}')\""
