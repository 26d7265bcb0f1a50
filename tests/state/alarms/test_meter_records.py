"""The records and counts of meters with glitches and restarts are those of release 0.3.0."""

import random
from hashlib import sha256

import numpy as np
import pytest

from appliance.state.alarms.meter_window import MeterWindow

HOUR = 3_600 * 10**9


def readings(rng: random.Random):
    """Yield the times and values of a meter that rises, restarts, and shows false values for a while."""
    time, total = 500_000 * HOUR, 1_000.0
    restarts_daily = rng.random() < 0.5
    while True:
        false = rng.choice((None, None, 0.0, total / 2, total * 50, float("nan")))
        for _ in range(rng.randint(1, 8)):
            before, time = time, time + rng.choice((0, 1, 6, 60, 240, 240, 720)) * HOUR // 60
            total *= rng.random() > 0.02 and not (
                restarts_daily and before // (24 * HOUR) < time // (24 * HOUR)
            )
            total += rng.randint(0, 20) / 10
            yield time - HOUR * (rng.random() < 0.03), total if false is None else false


def digest_of(seed: int) -> str:
    rng, digest = random.Random(seed), sha256()
    window, meter = MeterWindow(rng.choice((HOUR + 1, 24 * HOUR))), readings(rng)
    for elapsed_ns in range(0, 80 * HOUR, HOUR):
        times, values = map(
            np.array, zip(*(next(meter) for _ in range(rng.choice((1, 1, 2, 9)))), strict=True)
        )
        new_meters = times[-1:].tolist() if rng.random() < 0.03 else ()
        horizon = times[0] - HOUR if rng.random() < 0.01 else times.max()
        window.add(times, values, new_meters, horizon=horizon, elapsed_ns=elapsed_ns)
        counts = [
            window.count(elapsed_ns + later_ns)
            for later_ns in (-1, 0, window.within_ns - 1, window.within_ns)
        ]
        digest.update(window.record().SerializeToString() + repr((counts, window.falls_to_ns(0))).encode())
        window = MeterWindow(window.within_ns, window.record())
    return digest.hexdigest()[:8]


@pytest.mark.slow
def test_a_meter_has_the_records_of_its_feature_level():
    """Nodes of two versions diverge if this changes: other results need a new feature level."""
    assert (
        " ".join(map(digest_of, range(8)))
        == "af4b9ba7 9b05960a 0c34c957 6987731e e7ec9cb0 a85262b2 239109e9 ae993b22"
    )
