"""A batch waits for writers that come back, and for nobody else."""

from __future__ import annotations

from collections import Counter
from functools import partial
from heapq import heappop, heappush
from random import Random

import pytest

from appliance.replication.writes.batching import (
    FORWARD_LEAD_NS,
    FORWARD_WINDOW_NS,
    KEY_PAUSE_NS_MAX,
    ROUNDS_PER_WINDOW,
    SLOW_WINDOW_NS_MIN,
    WINDOW_NS_MAX,
    WINDOW_NS_MIN,
    Batching,
)
from appliance.replication.writes.pauses import Pauses, begin_pauses
from appliance.replication.writes.senders import REMEMBERED_MAX, Connection
from appliance.times.nanoseconds import SECOND_NS
from tests.replication.harness import MILLISECOND_NS, cluster, put
from tests.state.single_numbers import one_number

ROUND_NS = 9 * MILLISECOND_NS
PORTS = {"own": lambda sender, _: sender, "shared": lambda *_: 0, "new": lambda _, now_ns: now_ns}


def rates(pauses_ms, ports="own", seconds=10, round_ns=ROUND_NS):
    """Return the commits per second, and the writes of the first sender. Each pauses after its answer."""
    random, batching, queue, in_flight, counts = Random(1), Batching(), [], [], Counter()
    pauses = Pauses()
    events = sorted((random.randrange(ms * MILLISECOND_NS), "write", n) for n, ms in enumerate(pauses_ms))

    def answered(sender, pause):
        begin_pauses([pause], now_ns)
        counts[sender] += 1
        pause_ns = int(pauses_ms[sender] * MILLISECOND_NS * random.uniform(0.8, 1.2))
        heappush(events, (now_ns + pause_ns, "write", sender))

    while events[0][0] < seconds * SECOND_NS:
        now_ns, kind, sender = heappop(events)
        if kind == "write":
            connection = Connection("host", PORTS[ports](sender, now_ns))
            pause = pauses.measure(connection, one_number(sender + 1 << 2, 1, 1), now_ns)
            batching.add(pause.duration_ns)
            queue.append((sender, pause))
        elif kind == "commit":
            counts[kind] += 1
            batching.committed(now_ns)
            while in_flight:
                answered(*in_flight.pop())
        if in_flight or not queue:
            continue
        if (due_ns := batching.due_ns(len(queue))) <= now_ns:
            batching.sent(len(queue), now_ns, is_full=False)
            in_flight, queue = queue, []
            heappush(events, (now_ns + round_ns, "commit", 0))
        elif kind != "timer":
            heappush(events, (due_ns, "timer", 0))
    return counts["commit"] / seconds, counts[0] / seconds


@pytest.mark.parametrize("ports", PORTS)
@pytest.mark.parametrize("pause_ms", [1, 10])
@pytest.mark.parametrize("sensors_ms", [[], [100], [30], [100] * 5, [1_000] * 100])
def test_a_writer_in_a_loop_keeps_its_rate_beside_sensors(pause_ms, sensors_ms, ports):
    _, write_rate = rates([pause_ms, *sensors_ms], ports)
    assert write_rate > 0.93 * SECOND_NS / (ROUND_NS + pause_ms * MILLISECOND_NS)


@pytest.mark.parametrize("ports", PORTS)
@pytest.mark.parametrize(("count", "commits_max"), [(20, 18), (100, 23), (300, 23)])
def test_sensors_that_write_every_second_share_commits(count, commits_max, ports):
    assert rates([1_000] * count, ports, 20)[0] <= commits_max


def test_sensors_that_write_every_second_share_commits_on_a_fast_disk_too():
    assert rates([1_000] * 300, round_ns=MILLISECOND_NS)[0] <= 45


@pytest.mark.parametrize("pauses_ms", [[1, 1], [1, 3], [8] * 8, list(range(1, 17)) * 4])
def test_writers_in_loops_all_go_into_each_commit(pauses_ms):
    commit_rate, write_rate = rates(pauses_ms)
    assert write_rate > 0.98 * commit_rate
    assert commit_rate == pytest.approx(SECOND_NS / (ROUND_NS + max(pauses_ms) * MILLISECOND_NS), rel=0.12)


def after_commit(count, pause_ns=0, round_ns=ROUND_NS):
    """Return a queue whose last batch was committed at the time 0."""
    batching = Batching()
    for _ in range(count):
        batching.add(pause_ns)
    batching.sent(count, -round_ns, is_full=False)
    batching.committed(0)
    return batching


def test_a_batch_waits_for_nine_tenths_of_the_writers():
    batching = after_commit(20)
    assert batching.due_ns(17) > batching.due_ns(18) == 0


@pytest.mark.parametrize(
    ("round_ns", "window_ns"),
    [(10, SLOW_WINDOW_NS_MIN), (ROUND_NS, ROUNDS_PER_WINDOW * ROUND_NS), (60 * SECOND_NS, WINDOW_NS_MAX)],
)
def test_the_window_counts_from_the_last_commit(round_ns, window_ns):
    batching = after_commit(3, SECOND_NS, round_ns)
    batching.add(SECOND_NS)
    assert batching.due_ns(1) == window_ns


def test_quick_writers_on_a_fast_disk_have_the_least_window():
    batching = after_commit(3, 2 * MILLISECOND_NS, 10)
    batching.add(2 * MILLISECOND_NS)
    assert batching.due_ns(1) == WINDOW_NS_MIN


def test_one_slow_round_of_many_moves_the_window_a_little():
    batching = after_commit(1, round_ns=MILLISECOND_NS)
    for _ in range(64):
        batching.add(0)
    batching.sent(64, 0, is_full=False)
    batching.committed(9 * MILLISECOND_NS)
    assert batching.due_ns(1) == (9 + 2 * ROUNDS_PER_WINDOW) * MILLISECOND_NS


@pytest.mark.parametrize("round_ns", [ROUND_NS, SECOND_NS])
@pytest.mark.parametrize(("pause_ns", "waits"), [(0, True), (WINDOW_NS_MAX, False)])
def test_an_urgent_write_waits_only_as_a_part_of_a_flood(pause_ns, waits, round_ns):
    batching = after_commit(64, round_ns=round_ns)
    batching.add(pause_ns, is_urgent=True)
    assert (batching.due_ns(1) > 0) == waits


def test_batches_are_paced_even_for_a_single_caller():
    assert after_commit(1).due_ns(1, SECOND_NS) == SECOND_NS - ROUND_NS


def test_a_follower_forwards_soon_also_if_it_led_before():
    batching = after_commit(64)
    assert [Batching().forward_ns(1, count, 0) for count in (100, 200, 999)] == [
        4_000_000,
        8_000_000,
        8_000_000,
    ]
    assert batching.forward_ns(1, 20, 0) == batching.forward_ns(2, 20, 500) == FORWARD_WINDOW_NS
    assert batching.forward_ns(1, 1, 0) == 0, "a caller who is alone never waits"


def follower_after_entry(answered_count):
    """Return a follower's queue with the write of a slow sensor. An entry was applied at the time 0."""
    batching = Batching()
    batching.applied(answered_count, 0)
    batching.add(SECOND_NS)
    return batching


def test_a_follower_holds_the_writes_of_slow_sensors_until_the_leaders_window_nearly_ends():
    end_ns = SLOW_WINDOW_NS_MIN - FORWARD_LEAD_NS
    assert follower_after_entry(3).forward_ns(1, 1, end_ns - 1) == end_ns
    assert follower_after_entry(3).forward_ns(1, 1, end_ns) == 0
    assert follower_after_entry(1).forward_ns(1, 1, 0) == 0


@pytest.mark.parametrize(
    ("answered_count", "pause_ns", "is_urgent"),
    [(2, SECOND_NS, False), (9, KEY_PAUSE_NS_MAX, False), (9, SECOND_NS, True)],
    ids=["all have come", "quick", "urgent"],
)
def test_a_write_that_the_leader_would_not_keep_waiting_ends_a_followers_hold(
    answered_count, pause_ns, is_urgent
):
    batching = follower_after_entry(answered_count)
    batching.add(pause_ns, is_urgent=is_urgent)
    assert batching.forward_ns(2, 2, 0) == 0


@pytest.mark.slow
def test_sensors_that_write_every_second_share_frames_and_wait_for_one_window():
    with cluster() as made:
        made.elect()
        cores, waits_ns = [machine.core for machine in made.machines.values()], []
        phases_ms = Random(1).sample(range(500), 150)

        def answered(begin_ns, _):
            waits_ns.append(made.clock.now_ns - begin_ns)

        for time_ms in range(1_000):
            if time_ms == 500:
                made.sent.clear()
                waits_ns.clear()
            if time_ms % 500 in phases_ms:
                sensor, now_ns = phases_ms.index(time_ms % 500), made.clock.now_ns
                write = one_number(sensor + 1 << 2, 1, 1)
                done = partial(answered, now_ns)
                cores[sensor % 3].submit(write, now_ns + 10 * SECOND_NS, done, Connection(sensor, 0))
            made.run_for(1)
        assert sum(frame.HasField("forward") for *_, frame in made.sent) < 70, "of 100 writes"
        assert sorted(waits_ns)[len(waits_ns) * 9 // 10] <= SLOW_WINDOW_NS_MIN


def test_the_memory_of_pauses_is_bounded():
    pauses = Pauses()
    for port in range(2 * REMEMBERED_MAX):
        pauses.measure(Connection("host", port), put(), 0)
    assert len(pauses._activities) <= REMEMBERED_MAX + 1


@pytest.mark.parametrize("count", [12, 20])
def test_the_rest_of_a_full_batch_waits_for_no_other_writers(count: int) -> None:
    """Five fit into a batch, and the next five are there already."""
    with cluster(size=1) as made:
        leader = made.elect()
        done: list[object] = []
        for number in range(count):
            operation = put(f"k{number}", bytes(200_000))
            leader.core.submit(operation, made.clock.now_ns + 10 * SECOND_NS, done.append)
        made.settle()
        assert len(done) >= count // 5 * 5


@pytest.mark.slow
def test_a_former_leader_forwards_without_a_pace() -> None:
    with cluster() as made:
        old = made.elect()
        old.core.disk.backpressure.pace_ns = lambda: SECOND_NS
        done: list[object] = []
        old.core.submit(put(), made.clock.now_ns + 10 * SECOND_NS, done.append)
        made.run_for(1_500)
        assert done
        for other in made.followers:
            made.disconnect(int(old.member.member_id), int(other.member.member_id))
        made.run_for(3_000)
        made.connect()
        made.run_for(3_000)
        assert not old.core.engine.is_leader
        for number in range(4):
            begin_ns, done = made.clock.now_ns, []
            old.core.submit(put(f"k{number}"), begin_ns + 10 * SECOND_NS, done.append)
            while not done:
                made.run_for(1)
            assert made.clock.now_ns - begin_ns < 100 * MILLISECOND_NS


def test_expired_writes_leave_no_pauses_behind() -> None:
    """While a follower hears its leader but cannot forward, steady senders never let its queue run empty."""
    with cluster() as made:
        made.elect()
        made.refuses = lambda _sender, _receiver, frame: frame.HasField("forward")
        core = made.followers[0].core
        expired: list[object] = []
        for _ in range(50):
            core.submit(put(), made.clock.now_ns + 250 * MILLISECOND_NS, expired.append)
            made.run_for(100)
        assert len(core.writes._batching.pauses_ns) == 50 - len(expired) == 2


def test_a_single_caller_does_not_wait_for_itself_on_another_connection():
    batching = after_commit(1)
    batching.add(SECOND_NS)
    assert batching.due_ns(1) == 0
