"""Converted values are turned back into those that the sensor has sent."""

from __future__ import annotations

import numpy as np
import pytest

from appliance.tools.importer.conversions import Conversions
from appliance.tools.importer.readings import Readings
from appliance.tools.importer.refusal import FileRefused
from appliance.tsdb.corrections import Correction, CorrectionKind


def conversions(*pairs, metric="m", **span):
    converts = [Correction("s", "m", CorrectionKind.CONVERT, factor=a, offset=b, **span) for a, b in pairs]
    return Conversions("s", metric, converts)


def undone(found: Conversions, values) -> list[float]:
    count = len(values)
    bits = np.array(values, np.float64).view(np.int64)
    return (
        found.undone(Readings(np.zeros(count, np.uint32), np.arange(count), bits, np.zeros(count, bool)))
        .numbers()
        .tolist()
    )


@pytest.mark.parametrize(
    "pairs", [[(0.001, 0)], [(1, -273.15)], [(-1.8, 32)], [(1, -32), (5 / 9, 0)], [(1e-9, 0)]]
)
@pytest.mark.parametrize("decimals", [0, 1, 4])
def test_a_sensors_values_come_back_exactly(pairs, decimals):
    found = conversions(*pairs)
    stored = np.random.default_rng(0).uniform(-5_000, 5_000, 2_000).round(decimals)
    assert undone(found, found.applied(np.arange(len(stored)), stored)) == stored.tolist()


def test_only_the_span_of_a_correction_is_converted_back():
    found = conversions((0.5, 0), start_time_unix_nano=1, end_time_unix_nano=4)
    np.testing.assert_equal(undone(found, [1, 1, np.nan, np.inf, 1]), [1, 2, np.nan, np.inf, 1])


@pytest.mark.parametrize(
    ("ending", "stored"),
    [(".mean", 3), (".max", 3), ("-Stddev.mean", 8), (".count", 16), ("-Increase.count", 16)],
)
def test_each_statistic_of_a_roll_up_is_converted_back_by_its_own_rule(ending, stored):
    assert undone(conversions((2, 10), metric=f"m@1h{ending}"), [16]) == [stored]


def test_extremes_that_a_negative_factor_has_swapped_are_refused():
    with pytest.raises(FileRefused, match="swapped"):
        undone(conversions((-1, 0), metric="m@1h.min"), [1])
