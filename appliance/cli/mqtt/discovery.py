"""mqtt discovery: shows and sets the prefixes of the topics at which devices describe themselves."""

from __future__ import annotations

import click

from appliance.cli.common import output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.output import Row, changed_field, emit_one
from appliance.cli.questions import confirm
from appliance.names.topic_filters import FIXED_DISCOVERY_PREFIXES
from appliance.rpc.methods import GET_DISCOVERY_PREFIX, SET_DISCOVERY_PREFIX
from raftberry.v1 import mqtt_pb2
from raftberry_grpc.connection import Connection


@click.command()
@click.option(
    "--prefix",
    help="Also read discovery messages under this prefix. It replaces an earlier one, whose descriptions are "
    "removed. '' is none.",
)
@click.option("--yes", "-y", is_flag=True, help="Do not ask before descriptions are removed.")
@pass_connection
@output_option
def discovery(connection: Connection, prefix: str | None, yes: bool, output: str) -> None:
    """Show or set where devices announce their names and units. homeassistant and tasmota/discovery always count.

    \b
    Example: sudo raftberry mqtt discovery --prefix ha
    """
    stored = connection.call(GET_DISCOVERY_PREFIX, mqtt_pb2.GetDiscoveryPrefixRequest())
    result: Row = {}
    if prefix is not None:
        if stored.prefix not in ("", prefix.strip().removesuffix("/")) and not yes:
            confirm(
                f"Stop reading the prefix {stored.prefix!r}, and remove the names and units that it gave?"
            )
        result = changed_field(
            connection.call(SET_DISCOVERY_PREFIX, mqtt_pb2.SetDiscoveryPrefixRequest(prefix=prefix))
        )
        stored = connection.call(GET_DISCOVERY_PREFIX, mqtt_pb2.GetDiscoveryPrefixRequest())
    emit_one({"prefix": stored.prefix, "always_read": list(FIXED_DISCOVERY_PREFIXES), **result}, output)
