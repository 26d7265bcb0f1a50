"""The live view: the leader, readings per second, the lag of each node, and the latest values.

On a terminal it redraws in place. Elsewhere it prints a plain snapshot every few seconds.
"""

from __future__ import annotations

import importlib
import sys
import time
from collections.abc import Callable
from typing import Final

import click

from appliance import errors
from appliance.cli.cluster import survey
from appliance.cli.cluster.live_view import View
from appliance.cli.main import EXIT_NO_QUORUM, EXIT_OK
from appliance.cli.output import Row, reading_rows
from appliance.rpc.methods import GET_LATEST
from appliance.util.units import Duration
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection

RESPONSE_TIMEOUT_S: Final = 1.0
"""The timeout of each call. It is short, so that a dead node does not freeze the view."""

SNAPSHOT_INTERVAL_S: Final = 5.0
"""The time between two snapshots without a terminal. It keeps a log readable."""


def show(connection: Connection, *, interval: Duration, duration: Duration | None) -> int:
    """Refresh the live view until `duration` is over or Ctrl-C. Return exit status 3 if the last one had no quorum."""
    deadline = time.monotonic() + (duration / 1e9 if duration is not None else float("inf"))
    is_terminal = sys.stdout.isatty()
    pause_s = interval / 1e9 if is_terminal else max(SNAPSHOT_INTERVAL_S, interval / 1e9)
    connection.timeout_s = RESPONSE_TIMEOUT_S
    # The values come by a stream, which a frozen node would otherwise hold.
    connection.is_unattended = True
    with survey.Survey(connection, timeout_s=RESPONSE_TIMEOUT_S) as nodes:

        def poll() -> View:
            return View(nodes.ask(), _latest_values(connection))

        try:
            if is_terminal:
                # Imported only here: Rich's console would add a tenth to the time of a plain `status`.
                with importlib.import_module("appliance.cli.cluster.live_screen").screen() as draw:
                    return _repeat(poll, draw, pause_s, deadline)
            return _repeat(poll, lambda view: click.echo(view.as_text()), pause_s, deadline)
        except KeyboardInterrupt:
            return EXIT_OK


def _repeat(poll: Callable[[], View], draw: Callable[[View], None], pause_s: float, deadline: float) -> int:
    while True:
        view = poll()
        draw(view)
        if time.monotonic() + pause_s >= deadline:
            time.sleep(max(0.0, deadline - time.monotonic()))
            return EXIT_OK if view.has_quorum else EXIT_NO_QUORUM
        time.sleep(pause_s)


def _latest_values(connection: Connection) -> list[Row]:
    """Fetch the latest reading of each series by a local read, newest first. Return [] if no node answers."""
    request = reading_pb2.GetLatestRequest(consistency=reading_pb2.CONSISTENCY_LOCAL)
    try:
        responses = connection.collect(GET_LATEST, request)
    except errors.RaftberryError:
        return []
    rows = [row for response in responses for readings in response.readings for row in reading_rows(readings)]
    return sorted(
        rows, key=lambda row: (-_as_int(row["time_unix_nano"]), str(row["sensor"]), str(row["metric"]))
    )


def _as_int(value: object) -> int:
    assert isinstance(value, int)
    return value
