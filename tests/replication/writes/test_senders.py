"""Which senders write more often than once a second."""

from __future__ import annotations

from heapq import heapreplace
from random import Random

import pytest

from appliance.replication.writes.group_commit import REQUEST_WAIT_NS_MAX as WAIT_NS
from appliance.replication.writes.senders import FREQUENT_NS, REMEMBERED_MAX, Connection, SenderRates
from appliance.times.nanoseconds import MILLISECOND_NS, SECOND_NS
from tests.state.single_numbers import one_number

COMMIT_NS = 5 * MILLISECOND_NS


class BusyCluster:
    """Commits a frequent write at once, and others when the first of them has waited."""

    def __init__(self) -> None:
        self.nodes = [SenderRates(WAIT_NS) for _ in range(3)]
        self.entries_ns = [0]

    def write(self, now_ns: int, *, port: int, series: int, host: str = "router", node: int = 0) -> int:
        """Return the time of the answer."""
        entries = self.entries_ns
        is_pending = entries[-1] > now_ns
        operation = one_number(series << 2, 1, 1)
        is_frequent = self.nodes[node].note_write(
            Connection(host, port), operation, now_ns, entries[-1 - is_pending]
        )
        due_ns = now_ns + (COMMIT_NS if is_frequent else WAIT_NS)
        entries.append(min(entries.pop(), due_ns) if is_pending else due_ns)
        return entries[-1]


@pytest.mark.parametrize(("pause_ns", "wait_ns"), [(FREQUENT_NS - 1, COMMIT_NS), (FREQUENT_NS, WAIT_NS)])
def test_the_pause_of_a_sender_counts_from_its_answer(pause_ns: int, wait_ns: int) -> None:
    cluster = BusyCluster()
    now_ns = cluster.write(SECOND_NS, port=1, series=1) + pause_ns
    assert cluster.write(now_ns, port=1, series=1) - now_ns == wait_ns


@pytest.mark.parametrize(("ports", "series", "waits_max"), [(1, 10**6, 1), (10**6, 1, 1), (10**6, 10**6, 7)])
def test_a_sender_that_waits_for_each_answer_keeps_its_rate(ports: int, series: int, waits_max: int) -> None:
    cluster = BusyCluster()
    now_ns, wait_count = SECOND_NS, 0
    for number in range(2_000):
        answer_ns = cluster.write(now_ns, port=number % ports, series=1 + number % series)
        wait_count += answer_ns - now_ns > COMMIT_NS
        now_ns = answer_ns + 20 * MILLISECOND_NS
    assert wait_count <= waits_max


def test_a_script_that_sleeps_a_second_after_each_answer_does_not_wait() -> None:
    cluster = BusyCluster()
    now_ns = cluster.write(SECOND_NS, port=1, series=1) + 1_100 * MILLISECOND_NS
    assert cluster.write(now_ns, port=2, series=1) - now_ns == COMMIT_NS


@pytest.mark.parametrize("pauses_ms", [(15, 115), (100, 150), (15, 300), (20, 60, 100, 140, 180, 220)])
@pytest.mark.slow
def test_scripts_in_loops_on_one_host_keep_their_rates(pauses_ms: tuple[int, ...]) -> None:
    cluster = BusyCluster()
    loops = [(SECOND_NS + pause_ms * MILLISECOND_NS, pause_ms * MILLISECOND_NS) for pause_ms in pauses_ms]
    count = 0
    while loops[0][0] < 121 * SECOND_NS:
        now_ns, pause_ns = loops[0]
        count += 1
        heapreplace(loops, (cluster.write(now_ns, port=count, series=count) + pause_ns, pause_ns))
    assert count > 0.9 * sum(120 * SECOND_NS / (pause_ns + COMMIT_NS) for _, pause_ns in loops)


@pytest.mark.parametrize(("count", "node_count"), [(50, 1), (200, 1), (200, 3), (1_000, 3)])
def test_sensors_behind_one_address_share_commits(count: int, node_count: int) -> None:
    cluster = BusyCluster()
    moments_ns = sorted(Random(1).sample(range(10 * SECOND_NS), count))
    for turn in range(1, 8):
        for sensor, moment_ns in enumerate(moments_ns, 1):
            cluster.write(
                turn * 10 * SECOND_NS + moment_ns,
                port=turn * count + sensor,
                series=sensor,
                node=sensor % node_count,
            )
    late_count = sum(time_ns > 30 * SECOND_NS for time_ns in cluster.entries_ns)
    assert late_count < min(50 * SECOND_NS / WAIT_NS, 0.6 * 5 * count)


@pytest.mark.parametrize("earlier_count", [0, 1])
@pytest.mark.slow
def test_the_memory_of_senders_is_bounded(earlier_count: int) -> None:
    cluster = BusyCluster()
    for _ in range(earlier_count):
        cluster.write(SECOND_NS, port=-1, series=1, host="0")
    for number in range(2 * REMEMBERED_MAX):
        cluster.write(SECOND_NS + number, port=number, series=1, host=str(number))
        assert max(len(cluster.nodes[0]._answered_ns), len(cluster.nodes[0]._addresses)) <= REMEMBERED_MAX
