"""The write of one number by ref, in today's form and in that of 0.8.0."""

from __future__ import annotations

import numpy as np

from appliance.state.write_operations import SmallWrite
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK
from appliance.tsdb.encoding.batch_codec import encode_series, encode_times
from appliance.tsdb.encoding.kinds import INTEGER_KIND
from raftberry.internal.v1 import command_pb2


def one_operation(series_id: int, time: int, bits: int) -> command_pb2.Operation:
    """Return the operation by which 0.8.0 writes one number of a series that exists."""
    series = (series_id >> KIND_BITS) * 2 + (series_id & KIND_MASK == INTEGER_KIND)
    one = command_pb2.WriteOne(series=series, time_unix_nano=time, value=bits % (1 << 64))
    return command_pb2.Operation(write_one=one)


def one_number(series_id: int, time: int, bits: int) -> SmallWrite:
    """Return the write of one number of a series that exists."""
    series, times, values = np.array([[series_id], [time], [bits]], np.int64)
    return SmallWrite(encode_series(series), encode_times(times), values.tobytes())
