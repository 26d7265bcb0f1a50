"""mqtt retained: the retained messages of the cluster's MQTT broker."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.mqtt.filters import note_foreign_wildcards
from appliance.cli.output import Row, emit, emit_one
from appliance.cli.questions import confirm
from appliance.cli.tables import readable
from appliance.cli.warnings import fetch_warnings, show_warnings
from appliance.errors import NotFound
from appliance.rpc.methods import DELETE_RETAINED, LIST_RETAINED
from raftberry.v1 import mqtt_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("topic", "qos", "payload_bytes", "payload_start")
SUMMARY_FROM: Final = 100
"""From this many rows on, the table is followed by the topic filters that cover most of them."""

_search_option: Final = click.option(
    "--search", default="", metavar="TEXT", help="Only topics that have this text."
)


@click.group()
def retained() -> None:
    """Show and delete the retained messages of the cluster's broker.

    \b
    Example: sudo raftberry mqtt retained list
    """


@retained.command(name="list")
@click.argument("topic_filter", default="", metavar="[FILTER]")
@_search_option
@pass_connection
@output_option
def list_retained(connection: Connection, topic_filter: str, search: str, output: str) -> None:
    """List the retained messages, or those whose topics match FILTER, with the first 200 bytes of each.

    \b
    Example: sudo raftberry mqtt retained list 'homeassistant/#'
    """
    request = mqtt_pb2.ListRetainedRequest(
        selection=mqtt_pb2.RetainedSelection(filter=topic_filter, search=search)
    )
    first = connection.call(LIST_RETAINED, request)
    emit(_rows(connection, request, first), COLUMNS, output)
    if not first.matched_count:
        note_foreign_wildcards([topic_filter])
    if output == "table" and first.matched_count >= SUMMARY_FROM and first.branches:
        largest = ", ".join(f"{readable('', each.filter)} ({each.count:,})" for each in first.branches)
        note(f"most of these {first.matched_count:,} are in {largest}")


@retained.command()
@click.argument("topic_filter", metavar="FILTER")
@_search_option
@click.option("--yes", "-y", is_flag=True, help="Do not ask.")
@pass_connection
@output_option
def delete(connection: Connection, topic_filter: str, search: str, yes: bool, output: str) -> None:
    """Delete the retained messages whose topics match FILTER.

    The command asks first if FILTER has + or #, or matches a discovery message that describes series.

    Subscribers get an empty message at each topic, as when a client deletes it. Deleting a discovery message also
    deletes the names, units and rooms that it gave to series. Stored readings stay.

    \b
    Examples:
      sudo raftberry mqtt retained delete cmnd/heater/POWER
      sudo raftberry mqtt retained delete 'home/+/BTtoMQTT/#'
    """
    if not topic_filter:
        raise click.UsageError("FILTER is empty. '#' means all topics.")
    selection = mqtt_pb2.RetainedSelection(filter=topic_filter, search=search)
    warnings = fetch_warnings(connection, delete_retained=selection)
    show_warnings(warnings or ())
    deleted_count = 0
    if not yes and (warnings or "+" in topic_filter or "#" in topic_filter):
        listing = mqtt_pb2.ListRetainedRequest(selection=selection, page_size=1)
        if count := connection.call(LIST_RETAINED, listing).matched_count:
            confirm(f"Delete the retained messages that match ({count:,})?")
    while True:
        request = mqtt_pb2.DeleteRetainedRequest(selection=selection)
        response = connection.call(DELETE_RETAINED, request, is_repeatable=False)
        deleted_count += response.deleted_count
        if not response.remaining_count:
            break
    emit_one({"deleted_count": deleted_count}, output)
    if not deleted_count:
        raise NotFound(f"no retained message matches {topic_filter!r}")


def _rows(
    connection: Connection, request: mqtt_pb2.ListRetainedRequest, page: mqtt_pb2.ListRetainedResponse
) -> Iterator[Row]:
    while True:
        for each in page.messages:
            yield {column: getattr(each, column) for column in COLUMNS}
        if not page.next_page_token:
            return
        request.page_token = page.next_page_token
        page = connection.call(LIST_RETAINED, request)
