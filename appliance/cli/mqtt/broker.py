"""mqtt broker: switches the cluster's MQTT broker on and off, and shows its state."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Final

import click

from appliance.cli.common import given, note, output_option
from appliance.cli.connecting import ConnectedGroup, pass_connection
from appliance.cli.editing import ALL, edits, is_reset
from appliance.cli.mqtt.filters import refuse_foreign_wildcards
from appliance.cli.mqtt.losses import ALL_TOPICS, confirm_topics, filters_in_use, yes_option
from appliance.cli.output import Row, changed_field, emit_one
from appliance.rpc.methods import GET_BROKER, SET_BROKER
from appliance.util.addresses import is_loopback, split_address
from appliance.util.options import Options
from raftberry.v1 import mqtt_pb2
from raftberry_grpc.connection import Connection

START_TIMEOUT_S: Final = 5.0
"""How long `on` waits for a node to serve."""

POLL_INTERVAL_S: Final = 0.05
"""Short, so that `on` returns right after the broker has started."""


@click.group(cls=ConnectedGroup, invoke_without_command=True, subcommand_metavar="[COMMAND [ARGS]...]")
@pass_connection
@output_option
def broker(connection: Connection, output: str) -> None:
    """Show the cluster's MQTT broker: whether it is on, which node serves, and what it holds.

    \b
    Example: raftberry mqtt broker
    """
    if click.get_current_context().invoked_subcommand:
        return
    _show(connection.call(GET_BROKER, mqtt_pb2.GetBrokerRequest()), output)


def broker_options(state: mqtt_pb2.GetBrokerResponse) -> Options:
    """Describe the options that an edit keeps, which --anonymous is not."""
    return {
        "--topic": list(state.settings.topics),
        "--add-topic": list(state.settings.added_topics),
        "--acknowledge-alone": state.settings.acknowledge_alone,
    }


def _read_broker(connection: Connection, _: Mapping[str, Any]) -> mqtt_pb2.GetBrokerResponse:
    return connection.call(GET_BROKER, mqtt_pb2.GetBrokerRequest())


@broker.command()
@click.option(
    "--anonymous/--no-anonymous",
    default=None,
    help="Let clients in without a login, to all topics. Each `on` must repeat this option.",
)
@click.option(
    "--topic",
    "topics",
    multiple=True,
    metavar="FILTER",
    help="Store only these topics, in place of those of an earlier --topic; repeatable.",
)
@click.option("--all-topics", is_flag=True, help="Store all topics but commands and metadata, as at first.")
@click.option(
    "--add-topic",
    "added",
    multiple=True,
    metavar="FILTER",
    help="Also store these topics, with their text; repeatable.",
)
@click.option(
    "--remove-topic", "removed", multiple=True, metavar="FILTER", help="Undo an --add-topic; repeatable."
)
@click.option(
    "--acknowledge-alone/--no-acknowledge-alone",
    default=None,
    help="Keep lights working with one node left: without a majority, acknowledge messages when they are on that "
    "node's disk. They are lost if this disk fails before the others return. At first this is off.",
)
@yes_option
@pass_connection
@output_option
@edits(mqtt_pb2.GetBrokerResponse, _read_broker, broker_options, replaces={"--all-topics": ["--topic"]})
def on(
    connection: Connection,
    stored: mqtt_pb2.GetBrokerResponse,
    anonymous: bool | None,
    topics: tuple[str, ...],
    all_topics: bool,
    added: tuple[str, ...],
    removed: tuple[str, ...],
    acknowledge_alone: bool | None,
    yes: bool,
    output: str,
) -> None:
    """Enable the broker, at port 1883, and 8883 with TLS. Options that you do not give stay, except --anonymous.

    \b
    Examples:
      sudo raftberry mqtt broker on
      sudo raftberry mqtt broker on --add-topic ups/status
      sudo raftberry mqtt broker on --topic 'tele/+/SENSOR' --topic 'zigbee2mqtt/#'
    """
    if topics and all_topics:
        raise click.UsageError("--all-topics goes without --topic.")
    if given("--topic"):
        refuse_foreign_wildcards(topics)
    earlier = stored.settings
    # As its name says, --add-topic adds to its list.
    if not (is_reset("add-topic") or is_reset(ALL)):
        added = (*earlier.added_topics, *added)
    if kept := [each for each in removed if each in earlier.topics]:
        raise click.UsageError(f"{kept[0]!r} is a --topic. To remove it, give the others with --topic.")
    settings = mqtt_pb2.BrokerSettings(
        on=True,
        anonymous=bool(anonymous),
        topics=topics,
        added_topics=[each for each in dict.fromkeys(added) if each not in removed],
        acknowledge_alone=acknowledge_alone,
    )
    confirm_topics(connection, _stored_topics(earlier), _stored_topics(settings), yes=yes)
    if earlier.anonymous and anonymous is None:
        note("this ends --anonymous, which each `mqtt broker on` must repeat")
        if not _is_local(stored.status):
            question = "Lock out the devices without a login?"
            confirm_topics(connection, filters_in_use(connection, ""), (), yes=yes, question=question)
    result = changed_field(connection.call(SET_BROKER, mqtt_pb2.SetBrokerRequest(settings=settings)))
    state = _await_serving(connection)
    _show(state, output, **result)
    status = state.status
    if not status.serving:
        note("no node serves yet; `raftberry mqtt broker` and `raftberry status` show its progress")
    elif status.login_required and not state.user_count:
        note("devices need a login: `sudo raftberry mqtt user add NAME` makes one")
    if _is_local(status):
        note("only this machine reaches the broker; `sudo raftberry invite` opens a node to the network")


@broker.command()
@yes_option
@pass_connection
@output_option
def off(connection: Connection, yes: bool, output: str) -> None:
    """Disable the broker, and close its ports. Users, retained messages and sessions stay.

    The options of `on` stay too, except --anonymous.

    \b
    Example: sudo raftberry mqtt broker off
    """
    settings = connection.call(GET_BROKER, mqtt_pb2.GetBrokerRequest()).settings
    confirm_topics(connection, _stored_topics(settings), (), yes=yes)
    settings.on = settings.anonymous = False
    response = connection.call(SET_BROKER, mqtt_pb2.SetBrokerRequest(settings=settings))
    _show(connection.call(GET_BROKER, mqtt_pb2.GetBrokerRequest()), output, **changed_field(response))


def _stored_topics(settings: mqtt_pb2.BrokerSettings) -> list[str]:
    return [*(settings.topics or ALL_TOPICS), *settings.added_topics] if settings.on else []


def _is_local(status: mqtt_pb2.BrokerStatus) -> bool:
    """Return whether only the serving node's own machine reaches the broker."""
    addresses = [each for each in (status.address, status.tls_address) if each]
    return bool(addresses) and all(is_loopback(split_address(each, what="address")[0]) for each in addresses)


def _await_serving(connection: Connection) -> mqtt_pb2.GetBrokerResponse:
    """Poll until a node runs the broker or the timeout passes, and return the broker's state.

    So the next command of a script finds the broker.
    """
    end_s = time.monotonic() + START_TIMEOUT_S
    while True:
        state = connection.call(GET_BROKER, mqtt_pb2.GetBrokerRequest())
        if state.status.serving or time.monotonic() >= end_s:
            return state
        time.sleep(POLL_INTERVAL_S)


def _show(state: mqtt_pb2.GetBrokerResponse, output: str, **result: object) -> None:
    settings = state.settings
    status = state.status
    row: Row = {"broker": "on" if settings.on else "off"}
    if settings.on:
        row |= {"node": state.node, "anonymous": settings.anonymous, "topics": list(settings.topics)}
    row["users"] = state.user_count
    if settings.on and state.HasField("status"):
        row |= {
            "address": status.address,
            "tls_address": status.tls_address,
            "login_required": status.login_required,
        }
    if settings.on and status.serving:
        row |= {
            "connections": status.connection_count,
            "persistent_sessions": status.persistent_session_count,
            "retained_messages": status.retained_count,
            "queued_messages": status.queued_count,
        }
    if settings.on:
        row["acknowledge_alone"] = settings.acknowledge_alone
        row["added_topics"] = list(settings.added_topics)
    emit_one(row | result, output)
    for problem in status.problems:
        note(f"{state.node}: {problem}")
