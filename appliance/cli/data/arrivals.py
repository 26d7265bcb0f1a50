"""arrivals: who last wrote to the cluster, and who was refused."""

from __future__ import annotations

from typing import Final

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.output import Row, emit
from appliance.rpc.methods import LIST_ARRIVALS
from appliance.times.text import Instant
from raftberry.v1 import cluster_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("time", "node", "way", "name", "client", "address", "count", "result", "colour", "detail")
WEAR_COLUMNS: Final = ("node", "way", "name", "client", "address", "last_hour_bytes")


@click.command()
@click.option("--refused", "is_refused_only", is_flag=True, help="Show only the refusals.")
@click.option("--wear", "is_by_wear", is_flag=True, help="Show the senders that wear the SD cards most.")
@pass_connection
@output_option
def arrivals(connection: Connection, is_refused_only: bool, is_by_wear: bool, output: str) -> None:
    """Show who last wrote to each node, and who was refused and why. The newest comes last.

    A refusal is red for ten minutes, and until its sender stores again or is revoked. Then it is grey. Each
    node keeps this list in memory, until it restarts.

    \b
    Example: raftberry arrivals --refused
    """
    if is_refused_only and is_by_wear:
        raise click.UsageError("give only one of --refused and --wear")
    response = connection.call(LIST_ARRIVALS, cluster_pb2.ListArrivalsRequest())
    if is_by_wear:
        emit(_wear_rows(response), WEAR_COLUMNS, output)
        note("the bytes are estimates for a card with ext4 or XFS")
    else:
        emit(_arrival_rows(response, is_refused_only=is_refused_only), COLUMNS, output)
    if response.silent_peers:
        note(f"warning: no answer from {', '.join(response.silent_peers)}")


def _wear_rows(response: cluster_pb2.ListArrivalsResponse) -> list[Row]:
    """Return rows for the senders that caused the most disk writes in the last hour, largest first."""
    found = [(report.node, each) for report in response.nodes for each in report.heaviest]
    found.sort(key=lambda pair: -pair[1].last_hour_bytes)
    return [
        {"node": node, **_sender_fields(each.sender), "last_hour_bytes": each.last_hour_bytes}
        for node, each in found
    ]


def _arrival_rows(response: cluster_pb2.ListArrivalsResponse, *, is_refused_only: bool) -> list[Row]:
    rows = []
    for report in response.nodes:
        rows += [_row(report.node, each, each.reason, each.detail) for each in report.refusals]
        for each in () if is_refused_only else report.arrivals:
            series = ", ".join(f"{one.sensor}/{one.metric}" for one in each.series)
            rows.append(
                _row(
                    report.node,
                    each,
                    "wrote" if each.count else "connected",
                    series,
                    each.last_write_unix_nano,
                )
            )
    return [row for _, row in sorted(rows, key=lambda timed: timed[0])]


def _sender_fields(sender: cluster_pb2.Sender) -> Row:
    return {"way": sender.way, "name": sender.name, "client": sender.client, "address": sender.address}


def _row(
    node: str,
    entry: cluster_pb2.Arrival | cluster_pb2.RefusedSender,
    result: str,
    detail: str,
    time_ns: int = 0,
) -> tuple[int, Row]:
    """Return (time for sorting, table row) for a sender's last write, contact or refusal. time_ns: that of a write."""
    time_ns = time_ns or entry.last_unix_nano
    return time_ns, {
        "time": Instant(time_ns),
        "node": node,
        **_sender_fields(entry.sender),
        "count": entry.count,
        "result": result,
        "colour": entry.colour,
        "detail": detail,
    }
