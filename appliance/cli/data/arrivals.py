"""arrivals: who last wrote to the cluster, and who was refused."""

from __future__ import annotations

from typing import Final

import click

from appliance.cli.common import connect, connection_options, note, output_option
from appliance.cli.output import Row, emit
from appliance.rpc.methods import LIST_ARRIVALS
from appliance.times.text import Instant
from appliance.util.units import Duration
from raftberry.v1 import cluster_pb2

COLUMNS: Final = ("time", "node", "way", "name", "client", "address", "count", "result", "detail")


@click.command()
@click.option("--refused", "is_refused_only", is_flag=True, help="Show only the refusals.")
@connection_options
@output_option
def arrivals(is_refused_only: bool, endpoints: tuple[str, ...], timeout: Duration, output: str) -> None:
    """Show who last wrote to each node, and who was refused and why. The newest comes last.

    Each node keeps this list in memory, until it restarts.

    \b
    Example: raftberry arrivals --refused
    """
    with connect(endpoints, timeout) as connection:
        response = connection.call(LIST_ARRIVALS, cluster_pb2.ListArrivalsRequest())
    rows = []
    for report in response.nodes:
        rows += [_row(report.node, each, each.reason, each.detail) for each in report.refusals]
        for each in () if is_refused_only else report.arrivals:
            series = ", ".join(f"{one.sensor}/{one.metric}" for one in each.series)
            rows.append(_row(report.node, each, "wrote" if each.count else "connected", series))
    emit([row for _, row in sorted(rows, key=lambda timed: timed[0])], COLUMNS, output)
    if response.silent_peers:
        note(f"warning: no answer from {', '.join(response.silent_peers)}: down, or of an earlier version")


def _row(
    node: str, entry: cluster_pb2.Arrival | cluster_pb2.RefusedSender, result: str, detail: str
) -> tuple[int, Row]:
    """Return the time of an entry, and its row."""
    sender = entry.sender
    return entry.last_unix_nano, {
        "time": Instant(entry.last_unix_nano),
        "node": node,
        "way": sender.way,
        "name": sender.name,
        "client": sender.client,
        "address": sender.address,
        "count": entry.count,
        "result": result,
        "detail": detail,
    }
