"""Finds the readings of an import that the cluster's retention policies would drop."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import numpy as np

from appliance.cli.retention_warning import fetch_keep_times
from appliance.errors import NotApplied
from appliance.names.roll_ups import CalendarWidth, rolled_from
from appliance.rpc.methods import ADD_TIME_ZONE
from appliance.tools.importer.collected import Collected, CollectedSeries
from raftberry.v1 import policy_pb2
from raftberry_grpc.connection import Connection

_FOR_EVER: Final = -(1 << 63)


def find_dropped(
    connection: Connection, collected: Collected, now_unix_nano: int, zones: Iterable[str]
) -> list[tuple[CollectedSeries, int]]:
    """Return each imported series that has readings older than its retention period, with their count.

    `zones` are time zones to treat as known to the cluster, besides those of its policies.
    """
    keep_times = fetch_keep_times(connection, zones)
    kept_from = np.full(len(collected.series), _FOR_EVER, np.int64)
    for number, series in enumerate(collected.series):
        keep_ns = keep_times.keep_ns_of(series.sensor, series.metric)
        if keep_ns and series.count and series.first_unix_nano < now_unix_nano - keep_ns:
            kept_from[number] = now_unix_nano - keep_ns
    if (kept_from == _FOR_EVER).all():
        return []
    counts = np.zeros(len(collected.series), np.int64)
    for piece in collected.readings():
        dropped = piece.series[piece.times < kept_from[piece.series]]
        counts += np.bincount(dropped, minlength=len(counts))
    return [(collected.series[number], int(counts[number])) for number in np.flatnonzero(counts).tolist()]


def zones_of(collected: Collected) -> list[str]:
    """Return the time zones that occur in the metric names of the imported roll-ups."""
    widths = (rolled_from(series.metric)[1] for series in collected.present())
    return sorted({width.zone for width in widths if isinstance(width, CalendarWidth)})


def add_zones(connection: Connection, zones: Iterable[str]) -> list[str]:
    """Register time zones with the cluster, and return those that it accepted.

    A roll-up with an unknown zone in its name counts as raw readings: charts would miss it, and policies would drop it.
    """
    known = []
    for zone in zones:
        with suppress(NotApplied):
            connection.call(ADD_TIME_ZONE, policy_pb2.AddTimeZoneRequest(time_zone=zone))
            known.append(zone)
    return known
