"""sensor: streams the measurements of this machine into the cluster."""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import click

from appliance.cli.common import DurationType, note
from appliance.cli.connecting import pass_connection
from appliance.client.connection import Connection
from appliance.client.writer import Batch, ResumingWriter
from appliance.host.machine_id import host_name
from appliance.host.sensors import read_sensors
from appliance.util.shell import shell_word
from appliance.util.units import Duration
from raftberry.v1 import reading_pb2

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
    # Each run has a new id, because writes of an earlier run may still arrive.
    producer_id = f"sensor-{secrets.token_hex(8)}"
    writer = ResumingWriter(connection, producer_id=producer_id, on_trouble=note)
    acknowledged_at = ""
    with closing(writer.acknowledgements(_measure(name, interval, count))) as acknowledgements:
        for one in acknowledgements:
            if one.endpoint != acknowledged_at:
                acknowledged_at = one.endpoint
                note(f"{acknowledged_at} acknowledges, at index {one.index}")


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


def _measure(name: str, interval: Duration, count: int | None) -> Iterator[Batch]:
    """Sample this machine's sensors every `interval` without drift, and yield numbered batches.

    A late sample does not delay the next, and missed ones are skipped.
    """
    sequence = 0
    due_ns = time.monotonic_ns()
    while count is None or sequence < count:
        now_ns = time.monotonic_ns()
        if now_ns < due_ns:
            time.sleep((due_ns - now_ns) / 1e9)
        due_ns = max(due_ns, now_ns - interval) + interval
        sequence += 1
        yield Batch(sequence, _sample(name, time.time_ns()))


def _sample(name: str, time_unix_nano: int) -> list[reading_pb2.Readings]:
    return [
        reading_pb2.Readings(sensor=name, metric=metric, time_unix_nano=[time_unix_nano], value=[value])
        for metric, value in sorted(read_sensors().items())
    ]
