"""Loading of the series from a checkpoint into memory."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.errors import CorruptData
from appliance.storage.store import StoreReader
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of
from appliance.tsdb.format.series import decode_series
from appliance.tsdb.format.stats import RollUps, StoredStats
from appliance.tsdb.format.tails import decode_tail_stats
from appliance.tsdb.series.stats import (
    COLUMNS,
    NOTHING_ELSE,
    REF,
    Extra,
    kind_of,
    span_bits,
)


class LoadedSeries(NamedTuple):
    """The series of a checkpoint, in the columns of tsdb/series/stats.py.

    `has_stats` says whether the table `facts` held them.
    """

    columns: NDArray[np.int64]
    keys: list[SeriesKey]
    extras: list[Extra]
    has_stats: bool


def load_series(reader: StoreReader, next_id: int) -> LoadedSeries:
    """Load the series of a checkpoint. next_id: the id of the next series.

    An interrupted checkpoint may have left names from that id on.
    """
    groups = [StoredStats(key, value) for key, value in reader.scan("facts")]
    has_stats = bool(groups)
    if has_stats:
        columns = np.concatenate([group.columns() for group in groups], axis=1)
        roll_ups = {ref: progress for group in groups for ref, progress in group.roll_ups.items()}
    else:
        columns, roll_ups = _from_tails(reader, next_id)
    keys: list[SeriesKey] = []
    extras: list[Extra] = []
    refs = iter(columns[REF].tolist())
    wanted = next(refs, None)
    for key, value in reader.scan("series"):
        series = decode_series(key, value)
        if series.series_ref != wanted:
            continue
        wanted = next(refs, None)
        keys.append(key_of(series.sensor, series.metric))
        progress = roll_ups.get(series.series_ref)
        has_more = series.labels is not None or progress is not None
        extras.append(Extra(series.unit, series.labels, progress) if has_more else NOTHING_ELSE)
    if wanted is not None:
        raise CorruptData("store series", f"series {wanted} has no name; rebuild this node from its peers")
    return LoadedSeries(columns, keys, extras, has_stats)


def _from_tails(reader: StoreReader, next_id: int) -> tuple[NDArray[np.int64], RollUps]:
    """Return the stats as checkpoints below feature level 6 wrote them."""
    columns: list[tuple[int, ...]] = []
    roll_ups: RollUps = {}
    tails = reader.scan("heads")
    tail_key, tail = next(tails, (b"", b""))
    for key, value in reader.scan("series"):
        series = decode_series(key, value)
        if series.series_ref >= next_id:
            break
        while tail_key < key and tail:
            tail_key, tail = next(tails, (b"", b""))
        if tail_key != key:
            raise CorruptData(
                f"store heads {key!r}",
                f"series {series.sensor}/{series.metric} has no head; rebuild this node from its peers",
            )
        stats, waiting = decode_tail_stats(key, tail)
        kind = kind_of(series.value_type)
        if stats.roll_up is not None:
            roll_ups[series.series_ref] = stats.roll_up
        columns.append(
            (
                series.series_ref,
                kind,
                *stats[:4],
                stats.written_from,
                stats.dropped_before,
                stats.size_bytes,
                stats.next_sequence,
                span_bits(stats.span_max),
                *waiting,
                0,
                0,
            )
        )
    return np.array(columns, np.int64).reshape(-1, len(COLUMNS)).T, roll_ups
