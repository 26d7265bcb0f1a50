"""sensor: streams the measurements of this machine into the cluster."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click

from appliance.cli.common import DurationType, note
from appliance.cli.connecting import pass_connection
from appliance.errors import InvalidArgument
from appliance.host.machine_id import host_name
from appliance.host.sensors import read_sensors
from appliance.util.shell import shell_word
from appliance.util.units import Duration
from raftberry_grpc.checks import is_clock_set
from raftberry_grpc.client import Client
from raftberry_grpc.connection import Connection
from raftberry_grpc.records import Undelivered
from raftberry_grpc.refusals import may_try_elsewhere

NAME_FILE: Final = "~/.local/state/raftberry/sensor-name"


@click.command()
@click.option("--name", help="Name of the sensor.  [default: the host name at the first run]")
@click.option(
    "--interval", type=DurationType(), default="1s", show_default=True, help="How often to measure."
)
@click.option(
    "--count", type=click.IntRange(min=1), help="Stop after this many measurements.  [default: never]"
)
@pass_connection
def sensor(connection: Connection, name: str | None, interval: Duration, count: int | None) -> None:
    """Stream CPU temperature (where there is a sensor), load, memory, disk and network of this machine.

    If the node fails, the command continues at the next endpoint, and sends what it measured meanwhile.

    \b
    Example: raftberry sensor --name pi-1 --interval 5s
    """
    if interval < 10**6:
        raise click.UsageError("--interval is at least 1ms.")
    name = name or usual_name(Path(NAME_FILE))
    note(
        f"streaming as {name!r} every {interval / 1e9:g} s to {', '.join(connection.endpoints)}; ctrl-C ends it"
    )
    undelivered: list[Undelivered] = []
    client = Client(
        connection.endpoints,
        connection.credentials.token,
        spool=None,
        ca=connection.credentials.authority_pem,
        flush_interval_s=0,
        on_error=undelivered.append,
    )

    def check() -> None:
        """End the command at an error that waiting does not mend. The client logs the others."""
        while undelivered:
            lost = undelivered.pop(0)
            if lost.cause:
                raise lost.cause
            note(str(lost))
        if (error := client.last_error) and not may_try_elsewhere(error, is_repeatable=True):
            raise error

    try:
        for number in _ticks(interval, count):
            values = read_sensors()
            try:
                # Without a time, readings would wait for ever on a machine whose clock is never set.
                client.write(name, values, None if is_clock_set() else time.time_ns())
            except ValueError as error:
                raise InvalidArgument("sensor", str(error)) from error
            if number == 1:
                # With a long interval, a wrong token would otherwise show late.
                client.flush(timeout_s=min(interval / 2e9, 5.0))
            check()
        while client.waiting:
            client.flush(timeout_s=0.2)
            check()
        check()
    finally:
        client.close(timeout_s=0)


def usual_name(file: Path) -> str:
    """Return the sensor name saved in `file`.

    The first run saves the host name, so that a rename does not split series.
    """
    present = host_name()
    try:
        file = file.expanduser()
        if file.exists():
            usual = file.read_text().strip()
            if usual and usual != present:
                note(
                    f"this machine is called {present!r} now; --name {shell_word(present)} begins new series "
                    "of that name"
                )
            return usual or present
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        file.write_text(f"{present}\n")
    except (OSError, RuntimeError, UnicodeError) as error:
        note(f"the name is not remembered for the next run, give it with --name: {error}")
    return present


def _ticks(interval: Duration, count: int | None) -> Iterator[int]:
    """Count from 1, every `interval`, without drift.

    A late sample does not delay the next, and missed ones are skipped.
    """
    done = 0
    due_ns = time.monotonic_ns()
    while count is None or done < count:
        now_ns = time.monotonic_ns()
        if now_ns < due_ns:
            time.sleep((due_ns - now_ns) / 1e9)
        due_ns = max(due_ns, now_ns - interval) + interval
        done += 1
        yield done
