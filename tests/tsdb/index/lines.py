"""Writes with origins, from lines in a short form: line protocol without escapes, with times in nanoseconds."""

from __future__ import annotations

from appliance.names.from_tags import series_name
from appliance.names.origins import FieldType, Origin
from appliance.state import StateMachine
from raftberry.internal.v1 import command_pb2
from tests.state.alarms.batches import Reading, write_batch

TYPES = {"i": FieldType.INTEGER, "u": FieldType.UNSIGNED, "e": FieldType.BOOLEAN, '"': FieldType.STRING}


def origins_in(line: str) -> list[Origin]:
    head, fields = line.split(" ")[:2]
    measurement, *tags = head.split(",")
    pairs = tuple(sorted((key, value) for key, _, value in (tag.partition("=") for tag in tags)))
    return [
        Origin(measurement, pairs, field.partition("=")[0], TYPES.get(field[-1], FieldType.FLOAT))
        for field in fields.split(",")
    ]


def names_of(origin: Origin) -> tuple[str, str]:
    return series_name(origin.measurement, dict(origin.tags), origin.field)


def write_lines(state: StateMachine, *lines: str, has_origins: bool = True) -> command_pb2.Operation:
    """Return the operation that writes lines. Each number is 0, and each text is `on`."""
    readings = [
        Reading(
            *names_of(origin),
            int([*line.split(" "), "1"][2]),
            "on" if origin.field_type is FieldType.STRING else 0.0,
            origin if has_origins else None,
        )
        for line in lines
        for origin in origins_in(line)
    ]
    return write_batch(state, readings)
