"""Finds the readings of an import that the cluster's retention policies would drop."""

from __future__ import annotations

from typing import Final

import numpy as np

from appliance.cli.retention_warning import keep_ns_of, read_policies
from appliance.client.connection import Connection
from appliance.tools.importer.collected import Collected, CollectedSeries

_FOR_EVER: Final = -(1 << 63)


def find_dropped(
    connection: Connection, collected: Collected, now_unix_nano: int
) -> list[tuple[CollectedSeries, int]]:
    """Return the series with readings older than their policy allows, and how many these are."""
    policies = read_policies(connection)
    kept_from = np.full(len(collected.series), _FOR_EVER, np.int64)
    for number, series in enumerate(collected.series):
        keep_ns = keep_ns_of(policies, series.sensor, series.metric)
        if keep_ns and series.count and series.first_unix_nano < now_unix_nano - keep_ns:
            kept_from[number] = now_unix_nano - keep_ns
    if (kept_from == _FOR_EVER).all():
        return []
    counts = np.zeros(len(collected.series), np.int64)
    for piece in collected.readings():
        dropped = piece.series[piece.times < kept_from[piece.series]]
        counts += np.bincount(dropped, minlength=len(counts))
    return [(collected.series[number], int(counts[number])) for number in np.flatnonzero(counts).tolist()]
