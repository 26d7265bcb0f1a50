"""status, top, transfer: commands for the cluster itself."""

from __future__ import annotations

import sys
from typing import Final

import click

from appliance.cli.cluster import live, survey
from appliance.cli.common import DurationType, given, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.main import EXIT_NO_QUORUM, EXIT_OK
from appliance.cli.narrow import emit_fitted, has_terminal, note_fitted
from appliance.cli.output import emit_one
from appliance.rpc.methods import TRANSFER_LEADERSHIP
from appliance.util.units import Duration
from raftberry.v1 import cluster_pb2
from raftberry_grpc.connection import Connection

NARROW_COLUMNS: Final = (
    "name",
    "role",
    "term",
    "lag",
    "readings_per_second",
    "stored_bytes",
    "room_until",
    "endpoint",
)
"""The roles show the leader, and the lag stands for the indexes."""

interval_option = click.option(
    "--interval", type=DurationType(), default="1s", show_default=True, help="How often to refresh."
)
for_option = click.option(
    "--for", "duration", type=DurationType(), help="Stop after this time.  [default: ctrl-C]"
)


@click.command()
@click.option(
    "--live",
    "is_live",
    is_flag=True,
    help="Keep refreshing. Without a terminal, print one table after another.",
)
@interval_option
@for_option
@pass_connection
@output_option
def status(
    connection: Connection, is_live: bool, interval: Duration, duration: Duration | None, output: str
) -> int:
    """Show each node: role, term, lag behind the leader, readings a second, size of its store.

    Problems are listed below the table, in lines that begin with `problem:` at a terminal, and with `alarm:` in a
    pipe. One endpoint is enough, because its node asks the others. The exit status is 3 if no endpoint reports a
    majority. Other problems leave it at 0, even a full disk: a monitor should ask /readyz whether a node takes writes.

    With --timeout, it waits so long for a majority.

    A narrow terminal gets fewer columns. A pipe and `-o json` always get all.

    \b
    Example: raftberry status -e 127.0.0.1:7440 -e 127.0.0.1:7450 -e 127.0.0.1:7460
    """
    if is_live:
        if named := given("--output"):
            raise click.UsageError(f"--live has no {named[0]}: it shows a table, and redraws it each time.")
        return live.show(connection, interval=interval, duration=duration)
    if named := given("--interval", "--for"):
        raise click.UsageError(f"{named[0]} needs --live.")
    responses = survey.ask_all(connection, awaits_quorum=True)
    emit_fitted(survey.rows(responses), survey.COLUMNS, output, narrow=NARROW_COLUMNS)
    sys.stdout.flush()
    if output == "table" and (line := survey.address_line(responses)):
        note_fitted(line)
    if output == "table" and (line := survey.copy_line(survey.members_of(responses))):
        note_fitted(line)
    # Scripts search for `alarm:`. People would take it for one of their own alarms.
    label = "problem" if has_terminal() else "alarm"
    for problem in survey.alarms(responses):
        note_fitted(f"{label}: {problem}")
    if not survey.has_quorum(responses):
        note_fitted(survey.no_quorum_line(responses))
        return EXIT_NO_QUORUM
    return EXIT_OK


@click.command()
@interval_option
@for_option
@pass_connection
def top(connection: Connection, interval: Duration, duration: Duration | None) -> int:
    """The same as `status --live`.

    \b
    Example: raftberry top -e 127.0.0.1:7440,127.0.0.1:7450,127.0.0.1:7460
    """
    return live.show(connection, interval=interval, duration=duration)


@click.command()
@click.argument("target", default="")
@pass_connection
@output_option
def transfer(connection: Connection, target: str, output: str) -> None:
    """Hand leadership to TARGET (name, number or member id; default: a quick member that has caught up).

    The command returns when TARGET is the leader.

    \b
    Example: raftberry transfer node-2
    """
    request = cluster_pb2.TransferLeadershipRequest(target=target)
    response = connection.call(TRANSFER_LEADERSHIP, request, is_repeatable=bool(target))
    emit_one({"leader": response.leader, "term": response.term}, output)
