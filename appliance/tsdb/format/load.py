"""Loading of the series from a checkpoint into memory."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.errors import CorruptData
from appliance.model import TEXT_TYPE
from appliance.storage.store import StoreReader
from appliance.tsdb.encoding.fields import check_countable
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of, text_key
from appliance.tsdb.format.legacy import stats_from_tails
from appliance.tsdb.format.series import decode_series
from appliance.tsdb.format.stats import StoredStats, loaded_progress
from appliance.tsdb.series.stats import (
    NEXT_SEQUENCE,
    NOTHING_ELSE,
    ONLY_FROM_MQTT,
    READING_COUNT,
    REF,
    SIZE_BYTES,
    Extra,
)


class LoadedSeries(NamedTuple):
    """The series of a checkpoint, in the columns of tsdb/series/stats.py.

    `has_stats` says whether the table `facts` held them.
    """

    columns: NDArray[np.int64]
    keys: list[SeriesKey]
    extras: list[Extra]
    has_stats: bool
    origins: list[bytes]


def load_series(reader: StoreReader, next_ref: int) -> LoadedSeries:
    """Load the series of a checkpoint. next_ref: the ref of the next series.

    An interrupted checkpoint may have left names from that ref on.
    """
    groups = [StoredStats(key, value) for key, value in reader.scan("facts")]
    has_stats = bool(groups)
    if has_stats:
        columns = np.concatenate([group.columns() for group in groups], axis=1)
        _check_counters(columns)
        roll_ups = {ref: progress for group in groups for ref, progress in group.roll_ups.items()}
    else:
        columns, roll_ups = stats_from_tails(reader, next_ref)
    keys: list[SeriesKey] = []
    extras: list[Extra] = []
    origins: list[bytes] = []
    refs = iter(columns[REF].tolist())
    wanted = next(refs, None)
    for key, value in reader.scan("series"):
        series = decode_series(key, value)
        if series.series_ref != wanted:
            continue
        wanted = next(refs, None)
        series_key = key_of(series.sensor, series.metric)
        keys.append(text_key(series_key) if series.value_type is TEXT_TYPE else series_key)
        origins.append(series.packed_origins)
        progress = roll_ups.get(series.series_ref)
        if series.labels is None and progress is None:
            extras.append(ONLY_FROM_MQTT if series.is_from_mqtt else NOTHING_ELSE)
        else:
            progress, imported = loaded_progress(progress)
            extras.append(
                Extra(
                    series.unit, series.labels, progress, is_from_mqtt=series.is_from_mqtt, imported=imported
                )
            )
    if wanted is not None:
        raise CorruptData("store series", f"series {wanted} has no name; rebuild this node from its peers")
    return LoadedSeries(columns, keys, extras, has_stats, origins)


def _check_counters(columns: NDArray[np.int64]) -> None:
    """Raise CorruptData if a counter of the stats is so large that it might overflow."""
    try:
        check_countable(int(columns[[READING_COUNT, SIZE_BYTES, NEXT_SEQUENCE]].max(initial=0)))
    except ValueError as error:
        raise CorruptData("store facts", f"{error}; rebuild this node from its peers") from error
