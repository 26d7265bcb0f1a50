"""wired: shows the sensors that each node has found on its own pins."""

from __future__ import annotations

import sys
from typing import Final

import click

from appliance.cli.cluster import survey
from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.output import Row, emit
from appliance.host import manual
from appliance.times.text import Instant
from raftberry.v1 import cluster_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("node", "sensor", "chip", "reading", "problem")
UNITS: Final = {"temperature": "°C", "humidity": "%", "pressure": "hPa", "illuminance": "lx", "co2": "ppm"}
NONE_FOUND: Final = (
    "no wired sensor was found. Each kind needs a line in /boot/firmware/config.txt and a reboot: "
    "`dtoverlay=w1-gpio` for a DS18B20, `dtoverlay=i2c-sensor,bme280` for a BME280"
)


@click.command()
@pass_connection
@output_option
def wired(connection: Connection, output: str) -> None:
    """Show the sensors that are wired to each node, with their last values or the reason why there are none.

    A node finds and stores them automatically: DS18B20, BME280, BH1750, SHT3x, SCD41 and others that its kernel offers.

    \b
    Example: raftberry wired
    """
    responses = survey.ask_all(connection)
    statuses = sorted((status for _, status in survey.statuses_of(responses)), key=lambda status: status.name)
    rows = [_row(status.name, sensor) for status in statuses for sensor in status.wired_sensors]
    emit(rows, COLUMNS, output)
    sys.stdout.flush()
    for status in statuses:
        for sensor in status.wired_sensors:
            if sensor.skipped:
                note(f"{sensor.sensor} has channels that are not stored: {', '.join(sensor.skipped)}")
    heard = {status.name for status in statuses}
    for name in sorted({member.name for member in survey.members_of(responses)} - heard):
        note(f"{name} does not answer, so its sensors are not shown")
    for status in statuses:
        if not status.wired_every_seconds:
            note(f"{status.name} does not look for sensors: its wired.every is 0")
    if unreadable := [status.name for status in statuses if status.has_unreadable_wired_sensors]:
        note(f"this token may not read all sensors of {', '.join(unreadable)}: it needs to read 'wired/*'")
    elif not rows and any(status.wired_every_seconds for status in statuses):
        note(f"{NONE_FOUND}. For the others, see {manual.locate_page('docs/write/wired.md')}")


def _row(node: str, sensor: cluster_pb2.WiredSensor) -> Row:
    values = dict(sorted(sensor.values.items()))
    return {
        "node": node,
        "sensor": sensor.sensor,
        "kind": sensor.kind,
        "chip": sensor.chip,
        "reading": ", ".join(f"{value:g} {UNITS.get(metric, metric)}" for metric, value in values.items()),
        "values": values,
        "problem": sensor.problem,
        "time": Instant(sensor.read_unix_nano) if sensor.read_unix_nano else "",
        "skipped": list(sensor.skipped),
    }
