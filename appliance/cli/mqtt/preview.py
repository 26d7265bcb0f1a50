"""mqtt preview: shows messages of the user's broker as the readings that they would become. Writes nothing."""

from __future__ import annotations

import asyncio
import os
import secrets
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import click
from msgspec.structs import replace

from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.mqtt.keys import declarations
from appliance.cli.output import Row, emit_forever
from appliance.cli.questions import ask_password
from appliance.config.load import load
from appliance.errors import ConfigurationError, NotApplied, RaftberryError
from appliance.ingest.readings import Series
from appliance.mqtt.message import Publication
from appliance.mqtt.messages.parsed import MessageRefused
from appliance.mqtt.messages.reader import read_message
from appliance.mqtt.messages.topics import Filters
from appliance.mqtt.source.connection import SourceConnection
from appliance.names.twins import device_twin
from appliance.rpc.methods import GET_MQTT_SOURCE
from appliance.state.descriptions.assignments import NO_ASSIGNMENT
from appliance.state.settings.topic_keys import TopicKeys, keys_for
from appliance.times.text import Instant
from appliance.util.mqtt_address import BrokerAddress, check_topics, parse_broker
from raftberry.v1 import mqtt_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("topic", "sensor", "metric", "value", "remark", "time", "time_from")
RETAINED: Final = "an old value that the broker keeps: not stored"
NO_BROKER: Final = (
    "no broker is named: set mqtt.url, or use `raftberry mqtt source set`. For any other broker, also the cluster's "
    "own, set RAFTBERRY_MQTT__URL=mqtt://USER:PASSWORD@HOST"
)


@click.command()
@click.argument("topics", nargs=-1, metavar="[TOPIC]...")
@click.option(
    "--config",
    "config_file",
    type=click.Path(path_type=Path),
    help="Read only this configuration file.  [default: the configuration of this machine's node]",
)
@pass_connection
@output_option
def preview(connection: Connection, topics: tuple[str, ...], config_file: Path | None, output: str) -> None:
    """Show messages as they come, with the readings that they would become. Nothing is written.

    The command connects to the broker of mqtt.url. If that is not set, it connects to the broker of `mqtt source`, and
    asks for its password. Without TOPIC, it shows the topics that the cluster reads. In a topic, + stands for one level
    and # for all further ones. The keys of `mqtt keys set` count as they are when the command begins.

    \b
    Examples:
      sudo raftberry mqtt preview
      sudo raftberry mqtt preview 'tele/+/SENSOR'
      RAFTBERRY_MQTT__URL=mqtt://homeassistant.local raftberry mqtt preview '#'
    """
    options = load(path=config_file, environment=os.environ, flags={}).mqtt
    try:
        check_topics(topics)
    except ValueError as error:
        raise ConfigurationError(f"mqtt.topics: {error}") from None
    if options.url:
        broker, topics = parse_broker(options.url, options.ca), topics or options.topics
    else:
        broker, source_topics = _source_of_cluster(connection)
        topics = topics or source_topics
    if not topics:
        raise ConfigurationError(
            "mqtt.topics: none is configured; name a topic, as in `raftberry mqtt preview '#'`"
        )
    declared = _declared_keys(connection)
    note(f"listening at {broker.address}; Ctrl-C ends it")
    emit_forever(rows_from(broker, topics, declared), COLUMNS, output)


def _source_of_cluster(connection: Connection) -> tuple[BrokerAddress, tuple[str, ...]]:
    """Fetch the external broker and topics that the cluster is set to read, and prompt for its password.

    Raises ConfigurationError if none is set.
    """
    try:
        source = connection.call(GET_MQTT_SOURCE, mqtt_pb2.GetMqttSourceRequest())
    except RaftberryError as error:
        raise ConfigurationError(f"{NO_BROKER}\nThe cluster was not asked for its source: {error}") from error
    if not source.url:
        raise ConfigurationError(NO_BROKER)
    broker = parse_broker(source.url, ca_pem=source.ca_pem)
    if source.user:
        password = ask_password(f"Password of {source.user} at {broker.address}")
        broker = replace(broker, user=source.user, password=password.decode(errors="replace"))
    return broker, tuple(source.topics)


def _declared_keys(connection: Connection) -> list[TopicKeys]:
    """Fetch the declarations of `mqtt keys`. A broker can also be previewed without a cluster."""
    try:
        return [TopicKeys(each.filter, tuple(each.names), each.time) for each in declarations(connection)]
    except RaftberryError as error:
        note(f"the declarations of `mqtt keys` are not used, since the cluster did not give them: {error}")
        return []


def rows_from(
    broker: BrokerAddress, topics: Sequence[str], declared: Sequence[TopicKeys] = ()
) -> Iterator[Row]:
    """Subscribe to topics at a broker, and yield preview rows for its messages. Raises NotApplied on disconnect."""
    filters = Filters(topics)
    first_devices: dict[Series, str] = {}
    with asyncio.Runner() as runner:
        connection = runner.run(_connection(broker, topics))
        try:
            while messages := runner.run(connection.take()):
                connection.acknowledge(messages)
                for message in messages:
                    keys = keys_for(declared, message.topic)
                    yield from rows_of(message, time.time_ns(), filters, keys, first_devices)
        finally:
            connection.close()
        raise NotApplied(f"{broker.address}: {connection.ended.result()}")


async def _connection(broker: BrokerAddress, topics: Sequence[str]) -> SourceConnection:
    return SourceConnection(broker, f"raftberry-preview-{secrets.token_hex(2)}", topics, is_remembered=False)


def rows_of(
    message: Publication,
    now_ns: int,
    filters: Filters,
    keys: TopicKeys | None,
    first_devices: dict[Series, str],
) -> Iterator[Row]:
    """Yield a row for each value of a message, and for each part that would not be stored.

    first_devices: the identifier that first came with each series. New ones are added.
    """
    empty: Row = {**dict.fromkeys(COLUMNS, ""), "topic": message.topic}
    try:
        found = read_message(message.topic, message.payload, now_ns, filters, keys)
    except MessageRefused as error:
        yield empty | {"remark": f"not stored: {error}"}
        return
    remark = RETAINED if message.retain else ""
    for (sensor, metric), value, own_ns in found.values:
        device = found.assignments.get((sensor, metric), NO_ASSIGNMENT).device
        is_second = device and first_devices.setdefault((sensor, metric), device) != device
        yield empty | {
            "sensor": device_twin(sensor, device) if is_second else sensor,
            "metric": metric,
            "value": value,
            "remark": remark,
            "time": Instant(now_ns if own_ns is None else own_ns),
            "time_from": "arrival" if own_ns is None else "message",
        }
    for omission in found.omissions:
        part = f"{omission.path} = {omission.text}" if omission.path else omission.text
        more = f", and {omission.part_count - 1} more" if omission.part_count > 1 else ""
        yield empty | {"remark": f"{omission.remark}: {part}{more}"}
    if unlisted := found.counts.total() - sum(omission.part_count for omission in found.omissions):
        yield empty | {"remark": f"not stored: {unlisted} more parts"}
    if not found.values and not found.omissions:
        yield empty | {"remark": "not stored: it has no value"}
