"""alarm target: commands for the receivers of alarm notifications.

Only root, the group raftberry and an owner's browser may set them, because a node connects to them.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any, Final

import click

from appliance.cli.common import DurationType, given, note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.editing import edits, is_reset
from appliance.cli.main import EXIT_ERROR
from appliance.cli.output import Row, emit, emit_change, emit_one, set_result
from appliance.cli.questions import ask_secret_url, is_at_terminal
from appliance.cli.warnings import warn_of
from appliance.errors import PermissionDenied
from appliance.rpc.methods import (
    DELETE_ALARM_TARGET,
    LIST_ALARMS,
    SET_ALARM_TARGET,
    TEST_ALARM_TARGET,
)
from appliance.util.options import Options, duration_option
from appliance.util.shell import shell_command
from appliance.util.units import Duration, format_duration
from raftberry.v1 import alarm_pb2, local_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("target", "kind", "address", "heartbeat", "waiting", "node_problems")
TEST_TIMEOUT_S: Final = 75.0
"""The time to wait for a slow receiver, unless --timeout is given."""

TEST_COLUMNS: Final = ("target", "node", "sent", "took", "reason")
KINDS: Final = ("ntfy", "email", "telegram", "gotify", "pushover", "slack", "discord", "mqtt", "json")


@click.group()
def target() -> None:
    """Manage the targets to which alarms send their notifications.

    \b
    Example: sudo raftberry alarm target set phone
    """


def target_options(target: alarm_pb2.AlarmTargetState) -> Options:
    return {
        "--as": target.kind or None,
        "--heartbeat": duration_option(target.heartbeat_nano),
        "--no-node-problems": target.no_node_problems,
    }


def _read_target(connection: Connection, typed: Mapping[str, Any]) -> alarm_pb2.AlarmTargetState:
    targets = connection.call(LIST_ALARMS, alarm_pb2.ListAlarmsRequest()).targets
    return next((target for target in targets if target.name == typed["name"]), alarm_pb2.AlarmTargetState())


@target.command(name="set")
@click.argument("name")
@click.argument("url", required=False)
@click.option(
    "--as",
    "kind",
    type=click.Choice(KINDS),
    help="The kind of service at the URL.  [default: guessed from the URL]",
)
@click.option(
    "--heartbeat",
    type=DurationType(),
    help="How often to send a heartbeat, a message that says the cluster is up.  [default: never]",
)
@click.option(
    "--no-node-problems", is_flag=True, help="Do not notify it of nodes that are down, full or quarantined."
)
@pass_connection
@output_option
@edits(alarm_pb2.AlarmTargetState, _read_target, target_options)
def set_target(
    connection: Connection,
    stored: alarm_pb2.AlarmTargetState,
    name: str,
    url: str | None,
    kind: str | None,
    heartbeat: Duration | None,
    no_node_problems: bool,
    output: str,
) -> None:
    """Add a target, or edit the one of that name. Its URL is a secret, so lists show only the host.

    The command asks for the URL of a new target, such as https://ntfy.sh/TOPIC, because sudo logs its command line.
    With - as the URL, it asks for another one, or reads it from a pipe. What you omit stays, also the URL.
    The kind of a new URL is guessed again.

    \b
    Examples:
      sudo raftberry alarm target set phone
      sudo raftberry alarm target set mail - < mail-url.txt
      sudo raftberry alarm target set broker mqtt:home/alarms
    """
    if url == "-" or (url is None and not stored.name and is_at_terminal()):
        url = ask_secret_url()
    if url is not None and not url.strip():
        raise click.BadParameter("it is empty.", param_hint="URL")
    request = local_pb2.SetAlarmTargetRequest(
        name=name,
        url=url or "",
        kind=kind if given("--as") else None,
        # Only the node knows whether the URL is new.
        keeps_kind=kind is not None or not (url or is_reset("as")),
        heartbeat_nano=heartbeat or 0,
        no_node_problems=no_node_problems,
    )
    response = connection.call(SET_ALARM_TARGET, request, is_repeatable=True)
    result = alarm_pb2.AlarmTargetState(
        kind=response.kind, heartbeat_nano=request.heartbeat_nano, no_node_problems=no_node_problems
    )
    row: Row = {"target": name, "kind": result.kind}
    settings = {key: value for key, value in _row(result).items() if key in ("heartbeat", "node_problems")}
    emit_change(row | settings, row | set_result(response), output)
    if not stored.name:
        _note_firing_alarms(connection)
    note(f"try it with `{shell_command('raftberry alarm test', name)}`")


def _note_firing_alarms(connection: Connection) -> None:
    """Name the alarms whose beginning a new target has missed."""
    states = connection.call(LIST_ALARMS, alarm_pb2.ListAlarmsRequest()).alarms
    if firing := [state.alarm.name for state in states if state.ringing and not state.alarm.to]:
        note(f"these alarms fire already, so it gets only their reminders and their end: {', '.join(firing)}")


@target.command(name="list")
@pass_connection
@output_option
def list_targets(connection: Connection, output: str) -> None:
    """List the targets, and how many notifications wait for each.

    \b
    Example: raftberry alarm target list
    """
    response = connection.call(LIST_ALARMS, alarm_pb2.ListAlarmsRequest())
    emit(map(_row, response.targets), COLUMNS, output)
    sys.stdout.flush()
    if response.are_targets_hidden:
        note("this token may not see the targets: that needs --operator, or --read '*'")
    for target in response.targets:
        if target.failure:
            note(f"warning: the last message to {target.name} failed: {target.failure}")


@target.command(name="delete")
@click.argument("name")
@pass_connection
@output_option
def delete_target(connection: Connection, name: str, output: str) -> None:
    """Delete a target. Notifications that wait for it are dropped.

    \b
    Example: sudo raftberry alarm target delete phone
    """
    warn_of(connection, delete_alarm_target=name)
    request = local_pb2.DeleteAlarmTargetRequest(name=name)
    response = connection.call(DELETE_ALARM_TARGET, request, is_repeatable=False)
    emit_one({"deleted": name, "index": response.index, "term": response.term}, output)


@click.command()
@click.argument("name", metavar="[TARGET]", required=False)
@pass_connection
@output_option
@click.pass_context
def test(context: click.Context, connection: Connection, name: str | None, output: str) -> None:
    """Send a test notification to TARGET, or to every target.

    The node that you ask sends the test. Real notifications are sent by the leader.

    \b
    Example: raftberry alarm test phone
    """
    listed = connection.call(LIST_ALARMS, alarm_pb2.ListAlarmsRequest())
    if listed.are_targets_hidden:
        raise PermissionDenied("testing a target needs a token with --operator: nothing was sent")
    targets = {target.name: target for target in listed.targets}
    names = [name] if name else list(targets)
    if not given("--timeout"):
        connection.timeout_s = TEST_TIMEOUT_S
    responses = [
        connection.call(
            TEST_ALARM_TARGET, alarm_pb2.TestAlarmTargetRequest(target=target_name), is_repeatable=False
        )
        for target_name in names
    ]
    rows = [_test_row(target_name, response) for target_name, response in zip(names, responses, strict=True)]
    emit(rows, TEST_COLUMNS, output)
    if not names:
        note("there is no target: `sudo raftberry alarm target set phone` sets one")
    if any(
        response.sent and targets[target_name].kind == "json"
        for target_name, response in zip(names, responses, strict=True)
    ):
        note(
            "some receivers take every message, Home Assistant also one to an unknown id: look whether it came"
        )
    if not all(response.sent for response in responses):
        context.exit(EXIT_ERROR)


def _row(target: alarm_pb2.AlarmTargetState) -> Row:
    return {
        "target": target.name,
        "kind": target.kind,
        "address": target.address,
        "heartbeat": format_duration(target.heartbeat_nano) if target.heartbeat_nano else None,
        "waiting": target.waiting_count,
        "node_problems": not target.no_node_problems,
        "failure": target.failure or None,
    }


def _test_row(name: str, response: alarm_pb2.TestAlarmTargetResponse) -> Row:
    return {
        "target": name,
        "node": response.node,
        "sent": response.sent,
        "took": f"{response.duration_nano // 1_000_000} ms",
        "reason": response.reason,
    }
