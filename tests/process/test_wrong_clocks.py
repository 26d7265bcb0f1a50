"""Real nodes that start with old clocks after a power cut."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

from appliance.times.nanoseconds import SECOND_NS
from tests.host.fake_sys import PROBE, FakeSys, w1_slave
from tests.process.support.alarm_steps import sense, set_clock
from tests.process.support.client import readings_of, values_of
from tests.process.support.nodes import Cluster, wait_for

DAY_S = 86_400


def test_readings_keep_their_order_after_a_power_cut_and_one_synchronized_clock_dates_them(
    make_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = make_cluster()
    first, _, last = cluster.nodes
    fake = FakeSys(tmp_path / "sys")
    fake.probe(w1_slave(-19.5))
    first.settings |= {"RAFTBERRY_WIRED__SYS": str(fake.root), "RAFTBERRY_WIRED__EVERY": "1h"}

    def wired() -> list[float]:
        return values_of(first, f"wired/{PROBE}", "temperature")

    cluster.start()
    wait_for("the first sample", wired)
    sense(first, -19.5, "freezer")
    cluster.kill_all()
    fake.probe(w1_slave(1.0))
    for node in cluster:
        set_clock(node, str(-3 * DAY_S))
    cluster.start()
    for value, node in enumerate(cluster):
        sense(node, value, "freezer")
    wait_for("the sample of this start", lambda: len(wired()) == 2)
    assert wired() == [-19.5, 1.0]
    assert values_of(first, "freezer", "temperature") == [-19.5, 0, 1, 2]

    set_clock(last, f"{DAY_S} synchronized")
    first.wait_problem("behind a synchronised one")
    before_ns = time.time_ns() + DAY_S * SECOND_NS
    sense(first, 3, "freezer")
    assert readings_of(first.channel, "freezer", "temperature")[-1][0] > before_ns - 60 * SECOND_NS
    assert not any(f"the clock of {last.name}" in node.problems() for node in cluster)
