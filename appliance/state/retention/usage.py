"""What fills the store: the size of each series, and how it will grow under its policy.

All of it is estimated from the series' stats, without a read of the store. The bytes of a series are taken to be spread
evenly over its time. Loop thread only.
"""

from __future__ import annotations

from array import array
from typing import Final, NamedTuple

import numpy as np
from msgspec import Struct
from msgspec.structs import replace
from numpy.typing import NDArray

from appliance.names.policies import Policy
from appliance.state.retention.policies import DROP_STEPS, Retention
from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from appliance.times.time_slice import ITEMS_PER_STEP, Steps
from appliance.tsdb.compaction.oldest_readings import BYTES_PER_READING
from appliance.tsdb.encoding.series_keys import SeriesKey, names_of
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import NOTHING_DROPPED
from appliance.util.batched import batched

ENDED_AFTER_NS: Final = 4 * DAY_NS
"""The silence after which a series is expected to grow no more. A machine may rest for a long weekend."""

FEW_BYTES: Final = 1_000
"""The first readings of a series say little about its rate. So few count as a day's at least, and more as an hour's."""

Column = NDArray[np.float64]


class SeriesSize(NamedTuple):
    sensor: str
    metric: str
    size_bytes: int


class Usage(Struct, frozen=True):
    """The series that have readings, as columns."""

    keys: list[SeriesKey]
    policies: list[Policy | None]
    sizes_bytes: Column
    first_ages_ns: Column
    last_ages_ns: Column
    stays_ns: Column
    """The age at which a reading is dropped at the latest. Infinite if it is kept for ever."""

    is_limited: NDArray[np.bool_]
    """Whether a policy decides the size of the series. An import that is not old enough yet only takes space."""

    bytes_per_ns: Column
    """The mean rate at which readings have arrived. 0 for a series that has ended."""

    def largest(self, count: int) -> list[SeriesSize]:
        sizes = self.sizes_bytes
        rows = np.argpartition(-sizes, count)[:count].tolist() if count < len(sizes) else range(len(sizes))
        found = [SeriesSize(*names_of(self.keys[row]), int(sizes[row])) for row in rows]
        return sorted(found, key=lambda series: (-series.size_bytes, series))

    def with_growth(self, bytes_per_ns: float) -> Usage:
        """Return the usage with all rates raised alike, if together they fall short of this measured one."""
        total = self.bytes_per_ns.sum()
        if not 0 < total < bytes_per_ns:
            return self
        return replace(self, bytes_per_ns=self.bytes_per_ns * bytes_per_ns / total)

    def peaks_bytes(self, within_ns: float) -> Column:
        """Return the largest size that each series reaches within this time, at its rate and under its policy."""
        growing_ns = np.clip(self.stays_ns - self.first_ages_ns, 0, within_ns)
        return self.sizes_bytes + self.bytes_per_ns * growing_ns


def survey_usage(retention: Retention, now_ns: int, drop_delay_ns: int = 0) -> Steps[Usage]:
    """Examine every series. drop_delay_ns: how long retention's timer and lag may delay a drop."""
    keys: list[SeriesKey] = []
    policies: list[Policy | None] = []
    facts = array("d")
    for batch in batched(retention.each_series(), ITEMS_PER_STEP):
        for series in batch:
            if series is None or series.value_type is None:
                continue
            sensor, metric = series.names
            policy = retention.policies.find(sensor, metric)
            keep_ns = policy.keep_ns_of(retention.policies.rolled_from(metric)[1]) if policy else 0
            keys.append(series.key)
            policies.append(policy)
            facts.extend(
                (
                    _size_bytes(series),
                    now_ns - series.first_time,
                    now_ns - series.last_time,
                    keep_ns or np.inf,
                )
            )
        yield
    sizes_bytes, first_ages_ns, last_ages_ns, keeps_ns = np.asarray(facts).reshape(-1, 4).T
    is_live = last_ages_ns < ENDED_AFTER_NS
    spans_ns_min = np.where(sizes_bytes < FEW_BYTES, DAY_NS, HOUR_NS)
    spans_ns = np.maximum(first_ages_ns, np.minimum(keeps_ns, spans_ns_min))
    yield
    return Usage(
        keys,
        policies,
        sizes_bytes,
        first_ages_ns,
        last_ages_ns,
        stays_ns=keeps_ns + keeps_ns / DROP_STEPS + drop_delay_ns,
        is_limited=np.isfinite(keeps_ns) & (is_live | (first_ages_ns >= keeps_ns)),
        bytes_per_ns=np.where(is_live, sizes_bytes / spans_ns, 0),
    )


def _size_bytes(series: Series) -> int:
    stored_bytes = series.size_bytes + series.waiting_bytes + BYTES_PER_READING * series.segment_count
    # The count of readings includes dropped ones, so it serves only for a series that no checkpoint has seen yet.
    if stored_bytes or series.dropped_before != NOTHING_DROPPED:
        return stored_bytes
    return BYTES_PER_READING * series.reading_count
