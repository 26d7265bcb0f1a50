"""Applies the conversions of a correction to summaries. Pure functions, any thread.

A conversion keeps the order of values, or reverses it, also after rounding. So the ends and the extremes get the very
bits of the converted readings. If it rounds different values to one extreme, the time is that of the stored extreme.
"""

from __future__ import annotations

import math

import numpy as np

from appliance.tsdb.corrections import Interval
from appliance.tsdb.format.summaries import Summaries


def converted_rows(rows: Summaries, interval: Interval) -> Summaries:
    """Return the rows of the converted readings, given rows of floats."""
    slope = math.prod(factor for factor, _ in interval.conversions)
    if slope < 0:
        rows = rows._replace(min=rows.max, max=rows.min, min_time=rows.max_time, max_time=rows.min_time)
    convert = interval.converted
    held_ns = rows.lengths_ns - rows.nan_ns
    burst_ns = held_ns - rows.pause_ns
    with np.errstate(all="ignore"):
        first, mean_offset = convert(rows.first), rows.mean_offset * slope
        # The sum has lost the digits that remain when a conversion removes a large offset.
        rough_means = convert(rows.float_sum / np.maximum(rows.valid_count, 1))
        means = np.where(rows.lacks_deviations, rough_means, first + mean_offset)
        return rows._replace(
            first=first,
            last=convert(rows.last),
            min=convert(rows.min),
            max=convert(rows.max),
            float_sum=means * rows.valid_count,
            area=convert(rows.area / np.maximum(held_ns, 1)) * held_ns,
            burst_area=convert(rows.burst_area / np.maximum(burst_ns, 1)) * burst_ns,
            lull_area=convert(rows.lull_area / np.maximum(rows.lull_ns, 1)) * rows.lull_ns,
            mean_offset=mean_offset,
            squares=np.where(rows.lacks_deviations, rows.squares, rows.squares * slope * slope),
        )
