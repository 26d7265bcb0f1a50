"""Refuses an import that does not fit into the cluster, before its first reading is written.

Invariant: an import that would fit is never refused. New readings count with their compressed size, and stored ones do
not count. A text counts as a number does.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Final

import numpy as np

from appliance.errors import PermissionDenied
from appliance.limits import SERIES_MAX
from appliance.rpc.methods import GET_STATUS
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.refusal import FileRefused
from appliance.tsdb.encoding.chunks import pack_chunk
from appliance.tsdb.encoding.columns import Columns
from appliance.util.units import format_mib
from raftberry.v1 import cluster_pb2, reading_pb2
from raftberry_grpc.connection import Connection

CHUNK_READINGS: Final = 4_096
"""The readings that are compressed together for the estimate."""

READING_BYTES_MAX: Final = 20
"""The largest size of a reading. If an import fits at this size, its packed size need not be computed."""


def check_capacity(
    connection: Connection, collected: Collected, known: Mapping[tuple[str, str, bool], reading_pb2.Series]
) -> None:
    """Raise FileRefused if the import exceeds the cluster's series limit or free space.

    `known`: its existing series.
    """
    try:
        status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
    except PermissionDenied:
        return
    # Roll-ups have an allowance beside the limit.
    new = Counter(series.kind for series in collected.present() if series.key not in known)
    for what, counted, new_count in (
        ("series", status.series_count - status.exempt_series_count, new["number"]),
        ("series of text", status.text_series_count, new["text"]),
    ):
        if new_count and counted + new_count > SERIES_MAX:
            raise FileRefused(
                f"there are {counted} {what}, and this would add {new_count}: {SERIES_MAX} at most"
            )
    if not status.store_limit_bytes:
        return
    capacity_bytes = status.store_limit_bytes - status.store_size_bytes
    needed_bytes = _packed_bytes(collected, known, capacity_bytes)
    if needed_bytes > capacity_bytes:
        raise FileRefused(
            f"it needs {format_mib(needed_bytes)}, and {status.name} has room for "
            f"{format_mib(max(0, capacity_bytes))}: raise storage.size_max, or skip old readings with --start"
        )


def _packed_bytes(
    collected: Collected, known: Mapping[tuple[str, str, bool], reading_pb2.Series], capacity_bytes: int
) -> int:
    """Estimate the compressed size of the readings that are not stored yet. Return 0 if they fit even uncompressed."""
    missing_shares = np.ones(len(collected.series))
    missing_count = 0
    for number, series in enumerate(collected.series):
        one = known.get(series.key)
        missing = max(0, series.count - (one.reading_count if one else 0))
        missing_count += missing
        missing_shares[number] = missing / max(1, series.count)
    if missing_count * READING_BYTES_MAX <= capacity_bytes:
        return 0
    size = 0.0
    for piece in collected.readings():
        for number, of_series in piece.by_series():
            for first in range(0, of_series.size, CHUNK_READINGS):
                readings = of_series.at(slice(first, first + CHUNK_READINGS))
                chunk = pack_chunk(Columns(readings.times, readings.numbers()))
                size += (len(chunk.times) + len(chunk.values)) * missing_shares[number]
    return int(size)
