"""The stopwatch counts a thread's work, and not the pauses of its machine."""

import time

import pytest

from benchmarks.harness.cpu_stopwatch import CLOCK_KIND_BITS, CpuStopwatch


@pytest.mark.parametrize(
    ("exact_s", "ticked_s", "lap_s"),
    [
        pytest.param(0.003, 0, 0.003, id="less than a tick"),
        pytest.param(0.061, 0.048, 0.061, id="some ticks are missed"),
        pytest.param(0.082, 0, 0.008, id="the machine is paused"),
    ],
)
def test_a_lap_is_exact_unless_its_ticks_are_missing(monkeypatch, exact_s, ticked_s, lap_s):
    laps = [7]
    monkeypatch.setattr(time, "clock_getres", lambda _: 0.004)
    monkeypatch.setattr(
        time, "clock_gettime", lambda clock: laps[0] * (exact_s if clock & CLOCK_KIND_BITS else ticked_s)
    )
    stopwatch = CpuStopwatch()
    for _ in range(2):
        laps[0] += 1
        assert stopwatch.lap_s() == pytest.approx(lap_s)


def test_the_kernels_ticks_let_most_of_the_work_count():
    def share_counted():
        stopwatch, end_s = CpuStopwatch(), time.thread_time() + 0.1
        while time.thread_time() < end_s:
            sum(range(10_000))
        return stopwatch.lap_s() / 0.1

    # A pause of the machine ends an attempt early.
    assert any(share_counted() > 0.9 for _ in range(20))
