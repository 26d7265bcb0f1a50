"""mqtt broker: switches the cluster's MQTT broker on and off, and shows its state."""

from __future__ import annotations

import time
from typing import Final

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import ConnectedGroup, pass_connection
from appliance.cli.output import Row, changed_field, emit_one
from appliance.cli.resets import Options, warn_of_resets
from appliance.cli.warnings import warn_of
from appliance.rpc.methods import GET_BROKER, SET_BROKER
from appliance.util.addresses import is_loopback, split_address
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


@broker.command()
@click.option("--anonymous", is_flag=True, help="Let clients in without a login, to all topics.")
@click.option(
    "--topic",
    "topics",
    multiple=True,
    metavar="FILTER",
    help="Store only these topics as readings; repeatable.  [default: all but commands and metadata]",
)
@click.option(
    "--acknowledge-alone/--no-acknowledge-alone",
    help="Keep lights working with one node left: without a majority, acknowledge messages when they are on that "
    "node's disk. They are lost if this disk fails before the others return.  [default: no]",
)
@pass_connection
@output_option
def on(
    connection: Connection, anonymous: bool, topics: tuple[str, ...], acknowledge_alone: bool, output: str
) -> None:
    """Switch the broker on, at port 1883, and 8883 with TLS. The options replace those of an earlier `on`.

    \b
    Examples:
      sudo raftberry mqtt broker on
      sudo raftberry mqtt broker on --acknowledge-alone
      sudo raftberry mqtt broker on --topic 'tele/+/SENSOR' --topic 'zigbee2mqtt/#'
    """
    settings = mqtt_pb2.BrokerSettings(
        on=True, anonymous=anonymous, topics=topics, acknowledge_alone=acknowledge_alone
    )
    result = _replace(connection, settings)
    state = _await_serving(connection)
    _show(state, output, **result)
    status = state.status
    if not status.serving:
        note("no node serves yet; `raftberry mqtt broker` and `raftberry status` show how it goes on")
    elif status.login_required and not state.user_count:
        note("devices need a login: `sudo raftberry mqtt user add NAME` makes one")
    addresses = [each for each in (status.address, status.tls_address) if each]
    if addresses and all(is_loopback(split_address(each, what="address")[0]) for each in addresses):
        note("only this machine reaches the broker; `sudo raftberry invite` opens a node to the network")


@broker.command()
@pass_connection
@output_option
def off(connection: Connection, output: str) -> None:
    """Switch the broker off, and close its ports. Users, retained messages and sessions stay.

    The options of `on` are reset.

    \b
    Example: sudo raftberry mqtt broker off
    """
    warn_of(connection, stop_broker=True)
    response = connection.call(SET_BROKER, mqtt_pb2.SetBrokerRequest(settings={"on": False}))
    _show(connection.call(GET_BROKER, mqtt_pb2.GetBrokerRequest()), output, **changed_field(response))


def _replace(connection: Connection, settings: mqtt_pb2.BrokerSettings) -> Row:
    earlier = connection.call(GET_BROKER, mqtt_pb2.GetBrokerRequest()).settings
    response = connection.call(SET_BROKER, mqtt_pb2.SetBrokerRequest(settings=settings))
    warn_of_resets(_options(earlier), _options(settings))
    return changed_field(response)


def _options(settings: mqtt_pb2.BrokerSettings) -> Options:
    return {
        "--anonymous": settings.anonymous,
        "--topic": list(settings.topics),
        "--acknowledge-alone": settings.acknowledge_alone,
    }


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
    emit_one(row | result, output)
    for problem in status.problems:
        note(f"{state.node}: {problem}")
