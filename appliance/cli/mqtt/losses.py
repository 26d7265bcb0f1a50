"""Asks before a change stops the storing of MQTT topics that are in use."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import click

from appliance.cli.questions import confirm
from appliance.cli.warnings import fetch_warnings, show_warnings
from appliance.limits import MQTT_FILTERS_MAX
from appliance.names.topic_filters import filter_levels
from appliance.rpc.methods import LIST_ARRIVALS
from raftberry_grpc.connection import Connection

ALL_TOPICS: Final = ("#",)

yes_option: Final = click.option(
    "--yes", "-y", is_flag=True, help="Do not ask before topics that are in use are no longer stored."
)


def confirm_topics(
    connection: Connection,
    before: Sequence[str],
    after: Sequence[str],
    *,
    yes: bool,
    question: str = "Stop storing them?",
) -> None:
    """Ask if active topics match the filters `before` and not those `after`, or if the node cannot say."""
    if not before:
        return
    warnings = fetch_warnings(connection, change_topics={"before": before, "after": after})
    show_warnings(warnings or ())
    if warnings != [] and not yes:
        confirm(question)


def filters_in_use(connection: Connection, user: str) -> list[str]:
    """Return filters for some of the sensors that a user of the broker has written. "" is without a login."""
    nodes = connection.call(LIST_ARRIVALS, LIST_ARRIVALS.request()).nodes
    sensors = (
        series.sensor
        for node in nodes
        for arrival in node.arrivals
        if (arrival.sender.way, arrival.sender.name) == ("broker", user)
        for series in arrival.series
    )
    filters = dict.fromkeys("/".join([*filter_levels(sensor), "#"]) for sensor in sensors)
    return list(filters)[:MQTT_FILTERS_MAX]
