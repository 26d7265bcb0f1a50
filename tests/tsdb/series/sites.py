"""The operation in which a site sends readings."""

from __future__ import annotations

import numpy as np

from appliance.tsdb.encoding.batch import KIND_BITS, Batch, name_id, ref_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND
from appliance.tsdb.encoding.series_keys import key_of
from tests.state.fakes import Cluster

SITE = "site:farm"


def sent(
    node: Cluster, readings: dict[int, float], metric: str = "m", *, writer: str = SITE, sensor: str = "s"
):
    """Return a write as a node builds it for a site: by ref if it can, with the kind of the values."""
    values = np.array(list(readings.values()))
    kind = FLOAT_KIND if values.dtype == np.float64 else INTEGER_KIND
    key = key_of(sensor, metric)
    ref = node.state.series_id(key) >> KIND_BITS
    series_id, names = (ref_id(ref, kind), []) if ref else (name_id(0, kind), [key])
    batch = Batch(np.full(len(values), series_id), np.array(list(readings)), values.view(np.int64), names)
    operation = node.state.write_operation(batch)
    operation.writer = writer
    return operation
