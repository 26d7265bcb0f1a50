"""Builds the command that gives another sensor a correction that exists. Pure functions."""

from __future__ import annotations

from appliance.times.text import format_time
from appliance.tsdb.corrections import Correction
from appliance.util.shell import shell_command


def correction_command(correction: Correction, sensor: str) -> str:
    options = ["--from", *correction.old_names] if correction.old_sensor else []
    fields = correction.message_fields()
    for name, default in (("min", None), ("max", None), ("factor", None), ("offset", 0)):
        if fields[name] not in (None, default):
            options += [f"--{name}", repr(fields[name]).removesuffix(".0")]
    for name in ("start", "end", "at"):
        if (time := fields[f"{name}_time_unix_nano"]) is not None:
            options += [f"--{name}", format_time(time)]
    if correction.new_meter:
        options.append("--new-meter")
    program = shell_command("sudo raftberry correction", correction.kind.word)
    return shell_command(program, sensor, correction.metric, options=options)
