"""The checksum by which a merge of release 0.3.0 notices that another node has written its series in the meantime.

No merge of this version has one. The state still checks it, because a salvage of that release's log would otherwise
store the readings of a refused merge beside those of its retry.

Invariant: only a write that a batch would overtake changes the checksum. Pure.
"""

from __future__ import annotations

from appliance.tsdb.encoding.batch import Batch
from appliance.tsdb.series.batch_writes import key_of_id
from appliance.tsdb.series.table import SeriesTable


def latest_checksum(table: SeriesTable, batch: Batch) -> int:
    """Return a checksum that changes when a series of the batch gets a reading which the batch would overtake.

    It is the sum of the series' last times, each capped at its newest time in the batch. Raises SeriesGone.
    """
    newest_ns = dict(sorted(zip(batch.series.tolist(), batch.times.tolist(), strict=True)))
    total = 0
    for series_id, time_ns in newest_ns.items():
        series = table.by_key(key_of_id(table.stats, series_id, batch.names))
        if series is not None and series.reading_count:
            total += min(series.last_time, time_ns)
    return total % 2**64
