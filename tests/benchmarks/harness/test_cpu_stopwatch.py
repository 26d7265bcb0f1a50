"""The stopwatch counts a thread's work, and not the pauses of its machine."""

import threading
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


def test_work_counts_once_the_kernel_has_ticked_during_it():
    tick_clock = time.pthread_getcpuclockid(threading.get_ident()) & ~CLOCK_KIND_BITS
    stopwatch, began_s = CpuStopwatch(), time.thread_time()
    # On a busy machine, a thread may run mostly between the ticks. So they end the work, and not the exact time.
    end_s = time.clock_gettime(tick_clock) + 0.05
    while time.clock_gettime(tick_clock) < end_s:
        sum(range(10_000))
    worked_s = time.thread_time() - began_s
    assert stopwatch.lap_s() >= min(worked_s, 0.1)
