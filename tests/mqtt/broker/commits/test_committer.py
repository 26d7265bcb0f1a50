"""The committer on a real state: when operations go, what they hold, and what waits without a majority."""

from __future__ import annotations

import random

import pytest

from appliance import limits
from appliance.errors import NoLeader, OutcomeUnknown
from appliance.ingest.readings import Row
from appliance.model import ValueType
from appliance.mqtt.broker.commits.backlog import GROUP_WEIGHT_MAX
from appliance.mqtt.broker.commits.timing import BATCH_DELAY_NS_MAX, COMMIT_NS_FIRST
from appliance.replication.writes.batching import WINDOW_NS_MIN
from appliance.state import StateOptions
from appliance.state.broker.table import BrokerTable
from appliance.state.operations import delete_series
from raftberry.internal.v1 import command_pb2
from raftberry.internal.v1.broker_pb2 import BrokerChange
from tests.mqtt.broker.commits.rig import Rig
from tests.state.broker import changes as c
from tests.state.fakes import seeds, write

BATCH_DELAY_NS = BATCH_DELAY_NS_MAX - 2 * COMMIT_NS_FIRST


def row(sensor: str, value: float | bytes, time_ns: int = 9) -> Row:
    return (sensor, "m"), time_ns, value


def test_an_idle_committer_has_nothing_to_do() -> None:
    committer = Rig().committer
    assert (committer.due_ns, committer.take(), committer.is_idle) == (None, None, True)


def test_qos_0_shares_one_commit_within_a_second() -> None:
    rig = Rig()
    for number in range(9):
        rig.committer.add([c.retain("t", b"%d" % number)], [row("s", float(number), number)])
        assert rig.committer.take() is None
        rig.now_ns += BATCH_DELAY_NS // 9
    assert (len(rig.drain()), rig.wake_count, rig.node.state.reading_count) == (1, 1, 9)
    assert rig.now_ns == 1 + BATCH_DELAY_NS < 1_000_000_000
    assert rig.contents() == [c.retain("t", b"8")]


def test_a_value_that_is_replaced_all_the_time_is_still_stored_within_a_second() -> None:
    rig = Rig()
    for number in range(9):
        rig.committer.add([c.retain("t", b"%d" % number)])
        rig.now_ns += BATCH_DELAY_NS // 9
    assert rig.committer.take() is not None


def test_awaited_items_go_at_once_and_share_the_next_operation() -> None:
    rig = Rig()
    committer = rig.committer
    first = committer.add([], [row("s", 1.0)], is_awaited=True)
    operation = committer.take()
    assert operation is not None
    tickets = [committer.add([], [row(f"s{number}", 1.0)], is_awaited=True) for number in range(64)]
    assert committer.take() is None
    assert committer.confirmed < first
    rig.commit(operation)
    assert first <= committer.confirmed < tickets[0]
    assert (len(rig.drain()), rig.now_ns, committer.confirmed) == (1, 1, tickets[-1])


def test_publishers_that_wait_for_their_acknowledgements_do_not_split_into_two_groups() -> None:
    rig = Rig()
    committer = rig.committer

    def publish(count: int) -> None:
        for _ in range(count):
            committer.add([], [row("s", 1.0)], is_awaited=True)

    publish(20)
    operation = rig.take_when_due()
    publish(44)
    rig.commit(operation)
    assert committer.take() is None
    wake_count = rig.wake_count
    publish(20)
    assert (committer.due_ns, rig.wake_count) == (0, wake_count + 1)
    operation = rig.take_when_due()
    rig.commit(operation)
    assert rig.node.state.reading_count == 20 + 64
    publish(1)
    rig.drain()
    assert rig.now_ns == 1 + WINDOW_NS_MIN
    publish(1)
    assert committer.take() is not None


@pytest.mark.parametrize("commit_ms", [1, 40, 200])
def test_a_slow_commit_shortens_the_gathering_so_that_both_fit_a_second(commit_ms: int) -> None:
    rig = Rig()
    for _ in range(30):
        added_ns = rig.now_ns
        rig.committer.add([], [row("s", 1.0)])
        operation = rig.take_when_due()
        rig.now_ns += commit_ms * 1_000_000
        rig.commit(operation)
    assert 960 - commit_ms <= (rig.now_ns - added_ns) / 1e6 < 980


def test_what_arrives_during_a_commit_waits_for_company() -> None:
    rig = Rig()
    rig.committer.add([], is_awaited=True)
    operation = rig.take_when_due()
    rig.committer.add([c.retain("t", b"1")])
    rig.commit(operation)
    assert rig.committer.due_ns == 1 + BATCH_DELAY_NS
    rig.committer.stop_batching()
    assert rig.committer.take() is not None


def test_a_former_serving_node_confirms_nothing_even_without_changes() -> None:
    rig = Rig()
    ticket = rig.committer.add([], is_awaited=True)
    operation = rig.take_when_due()
    epoch = c.next_epoch(rig.node)
    rig.commit(operation)
    rig.now_ns += BATCH_DELAY_NS
    assert rig.committer.take() is None
    assert rig.committer.confirmed < ticket
    rig.committer.epoch = epoch
    rig.drain()
    assert rig.committer.confirmed == ticket


def test_a_committer_that_began_on_an_outdated_state_is_superseded() -> None:
    rig = Rig()
    ticket = rig.committer.add([c.retain("t", b"1")], [row("sent_again", 1.0)], is_awaited=True)
    rig.committer.add([c.retain("u", b"1")], [row("s", 2.0)])
    operation = rig.take_when_due()
    rig.node.apply(command_pb2.Operation(change_broker={"epoch": 1, "sequence": 1, "writer": 6}))
    rig.commit(operation)
    assert rig.committer.is_superseded
    assert rig.committer.confirmed < ticket
    rig.committer.abandon()
    assert (rig.committer.counts.changes_dropped, rig.committer.due_ns) == (1, None)


def test_a_reconnect_that_changes_nothing_writes_nothing() -> None:
    rig = Rig()
    connect = [c.session(1), c.subscribe(1, "a"), c.will("c1", b"gone"), c.retain("online", b"1")]
    # The first clear of a topic in an epoch stores a stamp, by which spools are merged.
    rig.committer.add([*connect, c.clear("none")])
    rig.drain()
    rig.committer.add([c.session(1, expiry_s=5), c.clear("none"), c.no_will("none")])
    rig.committer.add(connect)
    assert rig.drain() == []


def test_readings_that_can_never_be_stored_are_counted_and_cost_nothing_else() -> None:
    rig = Rig(StateOptions(series_max=2))
    rig.node.apply(write([1], [1], "whole", value_type=ValueType.INTEGER), write([1], [1.0], "old"))
    rows = [
        row("whole", 2.0, 2),
        row("whole", 2.5),
        row("whole", float("nan")),
        row("new", 1.0),
        row("a*", 1.0),
    ]
    rows += [row("old", 3.0), row("text", b"on")]
    ticket = rig.committer.add([c.retain("t", b"1")], rows, is_awaited=True)
    rig.drain()
    assert (rig.committer.confirmed, rig.contents()) == (ticket, [c.retain("t", b"1")])
    assert rig.latest() == [("old", 3.0), ("text", "on"), ("whole", 2)]
    assert rig.left_out.counts == {("mqtt", "refused"): 4}
    assert rig.committer.counts.readings_stored == 3


def test_an_invalid_name_costs_no_other_reading_while_series_may_be_created() -> None:
    rig = Rig()
    rig.committer.add([], [row("a*", 1.0), row("b", 2.0)])
    rig.drain()
    assert (rig.latest(), rig.left_out.counts) == ([("b", 2.0)], {("mqtt", "refused"): 1})


@pytest.mark.parametrize("count", [GROUP_WEIGHT_MAX - 1, GROUP_WEIGHT_MAX, GROUP_WEIGHT_MAX + 1])
def test_the_longest_texts_of_new_series_fit_their_batches(count: int) -> None:
    rig = Rig()
    texts = [(b"%d" % number).ljust(limits.TEXT_BYTES_MAX) for number in range(count)]
    rig.committer.add([], [row(f"s{number}", text) for number, text in enumerate(texts)])
    assert (len(rig.drain()), rig.node.state.reading_count) == (1 + (count > GROUP_WEIGHT_MAX), count)


def test_a_series_that_is_deleted_under_way_is_created_again() -> None:
    rig = Rig()
    rig.node.apply(write([1], [1.0]))
    rig.committer.add([], [row("s", 2.0)], is_awaited=True)
    operation = rig.take_when_due()
    rig.node.apply(delete_series("s", "m"))
    rig.commit(operation)
    rig.drain()
    assert (rig.latest(), rig.left_out.counts) == ([("s", 2.0)], {})


@pytest.mark.slow
def test_without_a_majority_memory_is_bounded_and_losses_are_counted() -> None:
    rig = Rig(waiting_bytes_max=20_000)
    committer = rig.committer
    committer.add([c.retain("first", b"1")], is_awaited=True)
    rig.take_when_due()
    committer.finish(NoLeader("no majority"))
    for number in range(1, 2_001):
        committer.add([c.retain("t", b"%d" % number)], [row("s", 1.0, number)])
        committer.add([c.will(f"c{number}", b""), c.session(number), c.subscribe(number, "a")])
        committer.add([c.session(number, expiry_s=1), c.retain(f"t{number}", b"1")])
        committer.add([c.no_will(f"c{number}"), c.end(number), c.clear(f"t{number}")])
    assert committer.is_full
    assert committer.waiting_bytes < 22_000
    rig.drain()
    assert rig.contents() == [c.retain("first", b"1"), c.retain("t", b"2000")]
    assert rig.node.state.reading_count + committer.counts.readings_dropped == 2_000
    assert rig.left_out.counts.total() == committer.counts.readings_dropped > 0


def test_an_awaited_retained_value_is_not_replaced() -> None:
    rig = Rig()
    ticket = rig.committer.add([c.retain("t", b"1")], is_awaited=True)
    rig.committer.add([c.retain("t", b"2")], [row("s", 1.0, time) for time in range(GROUP_WEIGHT_MAX)])
    rig.commit(rig.take_when_due())
    assert (rig.committer.confirmed, rig.contents()) == (ticket, [c.retain("t", b"1")])


def test_a_full_disk_takes_what_frees_and_acknowledgements_wait() -> None:
    rig = Rig()
    rig.committer.add([c.retain("large", b"x")])
    rig.drain()
    rig.is_disk_full = True
    ticket = rig.committer.add([c.retain("t", b"1")], [row("s", 1.0)], is_awaited=True)
    rig.commit(rig.take_when_due())
    rig.committer.add([c.clear("large")])
    for _ in range(3):
        rig.commit(rig.take_when_due())
    assert (rig.contents(), rig.node.state.broker.sequence) == ([], 2)
    assert rig.committer.confirmed < ticket
    rig.is_disk_full = False
    rig.drain()
    assert (rig.contents(), rig.latest()) == ([c.retain("t", b"1")], [("s", 1.0)])


@pytest.mark.slow
def test_operations_fit_the_log_however_much_is_added() -> None:
    rig = Rig()
    changes = [c.retain(f"t{number}", bytes(limits.MIB)) for number in range(12)]
    rig.committer.add(changes, [row("s", b"%d" % time, time) for time in range(12_000)], is_awaited=True)
    assert max(operation.ByteSize() for operation in rig.drain()) < limits.ENTRY_BYTES_MAX
    assert (rig.contents(), rig.node.state.reading_count) == (changes, 12_000)


def random_change(rng: random.Random, numbers: list[int], sessions: list[int]) -> BrokerChange:
    """Return a change that sessions could make. It takes new numbers from the end of `numbers`."""
    name, value = rng.choice("ab"), rng.choice((b"1", b"2"))
    if len(sessions) < 2:
        numbers.append(numbers[-1] + 1)
        sessions.append(numbers[-1])
        return c.session(numbers[-1])
    session = rng.choice(sessions)
    if rng.random() < 0.05:
        sessions.remove(session)
        return c.end(session)
    if rng.random() < 0.1:
        numbers.append(numbers[-1] + 1)
        return c.enqueue(value, {numbers[-1]: session})
    place, small = rng.choice(numbers[-4:]), rng.randint(1, 2)
    return rng.choice((
        c.retain(name, value), c.retain(name, value), c.clear(name), c.will(name, value), c.no_will(name),
        c.session(session, small), c.subscribe(session, name, small), c.unsubscribe(session, name),
        c.advance(place, small), c.dequeue(place), c.hold(session, small), c.release(session, small),
    ))  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(8, 40))
def test_whatever_becomes_of_its_operations_the_state_gets_what_was_added(seed: int) -> None:
    rng = random.Random(seed)
    rig = Rig()
    committer = rig.committer
    expected = BrokerTable()
    numbers, sessions = [0], []
    awaited: dict[int, int] = {}
    under_way: list[command_pb2.Operation] = []
    sent: command_pb2.Operation | None = None
    reading_count = 0
    for _ in range(400):
        rig.now_ns += rng.randrange(BATCH_DELAY_NS // 4)
        rig.is_disk_full ^= rng.random() < 0.05
        changes = [random_change(rng, numbers, sessions) for _ in range(rng.randint(0, 2))]
        rows = [row("s", 1.0, reading_count)] * (rng.random() < 0.2)
        reading_count += len(rows)
        expected.apply_changes(changes)
        is_awaited = rng.random() < 0.1
        ticket = committer.add(changes, rows, is_awaited)
        if is_awaited:
            awaited[ticket] = reading_count
        if under_way and rng.random() < 0.2:
            rig.node.apply(rng.choice(under_way[-3:]))
        if sent is None:
            sent = committer.take()
        elif (fate := rng.random()) < 0.5:
            if fate < 0.1:
                under_way.append(sent)
                committer.finish(OutcomeUnknown("late"))
            elif fate < 0.2:
                committer.finish(NoLeader("none"))
            else:
                rig.commit(sent)
            sent = None
        confirmed = [count for ticket, count in awaited.items() if ticket <= committer.confirmed]
        assert rig.node.state.reading_count >= max(confirmed, default=0)
    rig.is_disk_full = False
    if sent is not None:
        rig.commit(sent)
    rig.drain()
    assert sorted(c.contents_of(rig.node.state.broker), key=str) == sorted(c.contents_of(expected), key=str)
    assert rig.node.state.reading_count == reading_count
    assert committer.confirmed >= max(awaited)
