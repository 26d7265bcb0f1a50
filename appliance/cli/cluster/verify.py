"""verify: compares what the nodes hold."""

from __future__ import annotations

import sys
import time
from typing import Final

import click

from appliance.cli.common import DurationType, note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.main import EXIT_ERROR, EXIT_OK
from appliance.cli.output import emit
from appliance.rpc.methods import VERIFY
from appliance.util.units import Duration
from raftberry.v1 import maintenance_pb2
from raftberry_grpc.connection import Connection

SILENCE_S: Final = 60.0
"""The shortest time without progress after which to give up."""


class ProgressDeadline:
    """Decides when to stop waiting: after `limit_s` if that is set, or else when the nodes stop making progress."""

    def __init__(self, now_s: float, limit_s: float | None) -> None:
        self._began_s = self._changed_s = now_s
        self._limit_s = limit_s
        self._seen: object = None

    def is_over(self, response: maintenance_pb2.VerifyResponse, now_s: float) -> bool:
        seen = [(member.name, member.hash, member.readings_hashed) for member in response.members]
        if seen != self._seen:
            self._seen = seen
            self._changed_s = now_s
        if self._limit_s is not None:
            return now_s - self._began_s >= self._limit_s
        return now_s - self._changed_s >= SILENCE_S


@click.command()
@click.option(
    "--wait",
    type=DurationType(),
    help="Give up after this time.  [default: 60s without progress]",
)
@pass_connection
@output_option
def verify(connection: Connection, wait: Duration | None, output: str) -> int:
    """Check that all nodes hold the same data, by comparing hashes of their state at one log index.

    A node whose hash differs from the majority's keeps its data, and neither votes nor serves any more. Exit status 1
    if a node differs or did not answer.

    \b
    Example: raftberry verify
    """
    connection.timeout_s = max(connection.timeout_s, SILENCE_S if wait is None else wait / 1e9)
    limit_s = None if wait is None else connection.timeout_s
    began_s = time.monotonic()
    response = compare(connection, ProgressDeadline(began_s, limit_s))
    emit(
        [
            {"name": member.name, "index": response.index, "hash": member.hash.hex() or None}
            for member in response.members
        ],
        ("name", "index", "hash"),
        output,
    )
    sys.stdout.flush()
    if response.equal:
        return EXIT_OK
    silent = [member.name for member in response.members if not member.hash]
    if silent and response.is_running:
        note(f"no answer within {time.monotonic() - began_s:.0f} s from {', '.join(silent)}")
    elif silent:
        note(f"no hash from {', '.join(silent)}: a node is away or has restarted; run verify again")
    if len({member.hash for member in response.members if member.hash}) > 1:
        note(
            "the nodes hold different states: `raftberry status` says what follows; discard no node's data before"
        )
    return EXIT_ERROR


def compare(connection: Connection, deadline: ProgressDeadline) -> maintenance_pb2.VerifyResponse:
    """Start a comparison of the nodes' state hashes, and poll it with a progress bar. Return the last response."""
    response = connection.call(VERIFY, maintenance_pb2.VerifyRequest(reports_progress=True))
    if not response.is_running:
        return response
    with click.progressbar(length=100, label="hashing", file=sys.stderr) as shown:
        while response.is_running and not deadline.is_over(response, time.monotonic()):
            shown.update(_percent(response, shown.pos) - shown.pos)
            request = maintenance_pb2.VerifyRequest(reports_progress=True, index=response.index)
            response = connection.call(VERIFY, request)
        if not response.is_running:
            shown.update(shown.length - shown.pos if shown.length else 0)
    return response


def _percent(response: maintenance_pb2.VerifyResponse, default: int) -> int:
    """Return the hashing progress of the slowest node in percent, or `default` if none reports any."""
    return min(
        (
            min(100, 100 * member.readings_hashed // member.readings_total)
            for member in response.members
            if member.readings_total and not member.hash
        ),
        default=default,
    )
