"""The broker's state: epochs, sequences, limits, checkpoints and the hash."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext

import numpy as np
import pytest
from msgspec.structs import replace

from appliance.errors import ConditionFailed, CorruptData, WrittenByNewer
from appliance.model import Verdict
from appliance.replication.space.needs import frees_space, needs_space
from appliance.state import StateOptions, effects
from appliance.state.broker.bounds import DELIVERY_BYTES, BrokerBounds
from appliance.state.broker.records import survives_restore
from appliance.state.broker.table import BrokerTable
from appliance.state.operations import delete_series
from appliance.tsdb.encoding.batch import name_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND
from raftberry.internal.v1.broker_pb2 import BrokerChange
from tests.state.broker import changes as c
from tests.state.broker.applying import KEY, apply_next, contents, operation
from tests.state.fakes import Cluster, write


def checkpoint_writes(node: Cluster) -> tuple[list[int], list[int]]:
    """Make a checkpoint. Return the kinds of the broker's records that it put, and that it deleted."""
    work = node.state.capture_checkpoint()
    (batch,) = work.batches(node.store.reader)
    batch = replace(batch, puts=list(batch.puts), deletes=list(batch.deletes))
    node.store.commit(batch)
    node.state.checkpoint_done(work)
    puts = [key[0] for table, key, _ in batch.puts if table == "broker"]
    return puts, [key[0] for table, key in batch.deletes if table == "broker"]


def test_the_contents_are_the_changes_that_make_the_state_also_after_a_restart() -> None:
    node = c.serving_cluster()
    apply_next(node, *c.one_of_each())
    assert contents(node) == c.one_of_each()
    node.reopen()
    assert contents(node) == c.one_of_each()
    assert (node.state.broker.next_number, node.state.broker.sequence) == (5, 1)
    assert node.state.broker.sessions.queued_bytes == len("thello") + 2 * DELIVERY_BYTES


def test_later_operations_do_not_change_contents_that_are_being_read() -> None:
    node = c.serving_cluster()
    apply_next(node, *c.one_of_each())
    table = node.state.broker
    before = list(table.contents()), list(table.queued())
    contents, queued = table.contents(), table.queued()
    apply_next(node, c.end(1), c.end(2), c.clear("a/b"))
    assert all(before)
    assert (list(contents), list(queued)) == before


@pytest.mark.parametrize("epoch", [0, 1, 3])
def test_an_operation_of_another_epoch_stores_nothing(epoch: int) -> None:
    node = c.serving_cluster()
    c.next_epoch(node)
    stale = operation(1, c.retain("t", b"1"), epoch=epoch, series_id=name_id(0, FLOAT_KIND))
    assert isinstance(node.apply(stale).results[0].error, ConditionFailed)
    assert (contents(node), node.state.reading_count) == ([], 0)


def test_operations_count_once_and_in_order() -> None:
    node = c.serving_cluster()
    first, second = (
        operation(number, c.retain("t", b"%d" % number), series_id=name_id(0, FLOAT_KIND))
        for number in (1, 2)
    )
    results = node.apply(second, first, first, second, first).results
    assert [result.verdict for result in results] == [
        Verdict.REFUSED, Verdict.APPLIED, Verdict.DUPLICATE, Verdict.APPLIED, Verdict.DUPLICATE,
    ]  # fmt: skip
    assert (contents(node), node.state.reading_count) == ([c.retain("t", b"2")], 2)


def test_the_same_sequence_of_another_writer_is_no_duplicate() -> None:
    node = c.serving_cluster()
    results = node.apply(operation(1), operation(1, writer=6)).results
    assert results[1].verdict is Verdict.REFUSED


def test_refused_readings_refuse_their_changes_and_leave_the_sequence_free() -> None:
    node = c.serving_cluster()
    node.apply(write([1], [1.0]))
    series_id = node.state.series_id(KEY)
    node.apply(delete_series("s", "m"))
    (result,) = node.apply(operation(1, c.retain("t", b"1"), series_id=series_id)).results
    assert type(result.error) is ConditionFailed
    assert (contents(node), node.state.broker.sequence) == ([], 0)


def test_watches_see_the_readings_once() -> None:
    node = c.serving_cluster()
    first = operation(1, series_id=name_id(0, FLOAT_KIND))
    applied = node.apply(first, first, operation(2, c.retain("t", b"1")))
    (columns,) = effects(applied.command, applied.outcome, lambda _: []).columns()
    assert (columns.sensor, columns.metric, columns.values) == ("s", "m", np.array([1.5]).tobytes())


def test_a_message_goes_with_its_last_place_and_a_session_takes_all_its_records() -> None:
    node = c.serving_cluster()
    apply_next(node, *c.one_of_each())
    apply_next(node, c.dequeue(3), c.advance(4, 17, is_released=True))
    node.reopen()
    (place,) = contents(node)[4].enqueue.places
    assert (place.number, place.packet_id, place.is_released) == (4, 17, True)
    apply_next(node, c.end(1), c.end(2), c.no_will("c1"), c.clear("a/b"))
    node.checkpoint()
    assert (node.store.count("broker"), node.state.broker.sessions.queued_bytes) == (2, 0)
    node.restart()
    assert node.state.broker.next_number == 5


def test_changes_of_what_does_not_exist_do_nothing() -> None:
    table = BrokerTable()
    changes = [
        c.subscribe(1, "a"),
        c.enqueue(b"", {2: 1}),
        c.hold(1, 1),
        c.advance(2, 1),
        c.dequeue(2),
        c.end(1),
    ]
    changes += [c.unsubscribe(1, "a"), c.release(1, 1), c.clear("t"), c.no_will("c"), BrokerChange()]
    assert (table.apply_changes(changes), list(table.capture())) == (0, [])


@pytest.mark.parametrize(
    ("bounds", "add", "remove"),
    [
        (BrokerBounds(retained_max=3), lambda n: c.retain(f"{n}", b"x"), c.clear("2")),
        (BrokerBounds(retained_bytes_max=6), lambda n: c.retain(f"{n}", b"x"), c.clear("2")),
        (BrokerBounds(sessions_max=4), c.session, c.end(2)),
        (BrokerBounds(queued_max=3), lambda n: c.enqueue(b"x", {n: 1}), c.dequeue(2)),
        (
            BrokerBounds(queued_bytes_max=3 * (DELIVERY_BYTES + 2)),
            lambda n: c.enqueue(b"x", {n: 1}),
            c.dequeue(2),
        ),
        (BrokerBounds(subscriptions_max=3), lambda n: c.subscribe(1, f"{n}"), c.unsubscribe(1, "2")),
        (BrokerBounds(subscription_bytes_max=6), lambda n: c.subscribe(1, f"a{n}"), c.unsubscribe(1, "a2")),
        (BrokerBounds(wills_max=3), lambda n: c.will(f"{n}", b"x"), c.no_will("2")),
        (BrokerBounds(will_bytes_max=6), lambda n: c.will(f"{n}", b"x"), c.no_will("2")),
        (BrokerBounds(held_ids_max=3), lambda n: c.hold(1, n), c.release(1, 2)),
    ],
)
def test_a_change_beyond_a_limit_is_skipped_and_counted(
    bounds: BrokerBounds, add: Callable[[int], BrokerChange], remove: BrokerChange
) -> None:
    node = c.serving_cluster(StateOptions(broker=bounds))
    assert apply_next(node, c.session(1), add(2), add(3), add(4)).skipped_count == 0
    full = sorted(contents(node), key=str)
    node.reopen()
    assert (apply_next(node, add(5)).skipped_count, sorted(contents(node), key=str)) == (1, full)
    assert apply_next(node, remove, add(6)).skipped_count == 0
    assert add(6) in contents(node)


def test_a_full_queue_does_not_cost_the_other_sessions_their_places() -> None:
    table = BrokerTable(BrokerBounds(queued_max=1))
    table.apply_changes([c.session(1), c.session(2), c.enqueue(b"a", {3: 1})])
    assert table.apply_changes([c.enqueue(b"b", {4: 1, 5: 2})]) == 1
    assert c.contents_of(table)[-1] == c.enqueue(b"b", {5: 2})


def test_a_checkpoint_writes_only_what_changed() -> None:
    node = c.serving_cluster()
    apply_next(node, *c.one_of_each())
    node.checkpoint()
    assert node.state.checkpoint_cost() == 0
    apply_next(node, c.retain("a/b", b"21"), c.enqueue(b"soon", {5: 1}), c.dequeue(5), c.no_will("c1"))
    apply_next(node, c.retain("new", b"1"))
    assert checkpoint_writes(node) == ([0, 7, 7, 7], [6])
    assert checkpoint_writes(node) == ([], [])


def test_a_checkpoint_holds_its_position_whatever_is_applied_meanwhile() -> None:
    node = c.serving_cluster()
    apply_next(node, *c.one_of_each())
    node.capture_checkpoint()
    apply_next(node, c.end(1), c.end(2), c.no_will("c1"), c.clear("a/b"))
    node.end_checkpoint()
    assert c.contents_of(node.restored().broker) == c.one_of_each()
    node.checkpoint()
    assert node.store.count("broker") == 2, "the sequence, and the stamp of the deleted topic"


def test_the_hash_covers_each_kind_of_record() -> None:
    hashes = set()
    for count in range(len(c.one_of_each()) + 1):
        node = c.serving_cluster()
        apply_next(node, *c.one_of_each()[:count])
        hashes.add(node.hash())
    assert len(hashes) == len(c.one_of_each()) + 1


def test_topics_longer_than_a_key_are_stored() -> None:
    node = c.serving_cluster()
    changes = [c.retain("t" * 65_534 + end, b"1") for end in "ab"]
    apply_next(node, *changes)
    assert contents(node) == changes
    assert max(map(len, node.state.broker.records.values)) == 22, "the key of a stamp"


GOLDEN = {
    "00": "01000000000000000100000000000000050000000000000005",
    "010000000000000001": "01080112026331203c",
    "010000000000000002": "01080212026332203c",
    "020000000000000001e4610db22364fcd236fbdbaebeaefc6c1d9bf7a9": "0108011203612f231801",
    "03000000000000000200000009": "0108021009",
    "040000000000000003": "010a0174120568656c6c6f",
    "050000000000000003": "010000000000000003080310011801",
    "050000000000000004": "010000000000000003080410021801",
    "06d0f631ca1ddba8db3bcfcb9e057cdc98d0379f1b": "010a0263311a090a01771204676f6e65",
    "07c14cddc033f64b9dea80ea675cf280a015e67251": "010a03612f6212023231",
}


def golden_records() -> list[tuple[bytes, bytes]]:
    return [(bytes.fromhex(key), bytes.fromhex(value)) for key, value in GOLDEN.items()]


def test_the_records_have_their_golden_bytes() -> None:
    node = c.serving_cluster()
    apply_next(node, *c.one_of_each())
    stamp = golden_records()[-1][0] + b"s", bytes.fromhex("01 0000000000000001 0000000000000001")
    assert list(node.state.broker.capture()) == [*golden_records(), stamp]
    table = BrokerTable()
    table.load(golden_records())
    assert c.contents_of(table) == c.one_of_each()


@pytest.mark.parametrize(
    ("damage", "error"),
    [(lambda value: b"\2" + value[1:], WrittenByNewer), (lambda value: value[:1] + b"\xff", CorruptData)],
)
@pytest.mark.parametrize("position", range(len(GOLDEN)))
def test_a_record_of_a_later_format_or_without_sense_is_refused(
    position: int, damage: Callable[[bytes], bytes], error: type[Exception]
) -> None:
    stored = golden_records()
    stored[position] = (stored[position][0], damage(stored[position][1]))
    with pytest.raises(error):
        BrokerTable().load(stored)


@pytest.mark.parametrize("lost_kind", [1, 4, 5])
def test_a_record_without_those_that_it_needs_is_corrupt(lost_kind: int) -> None:
    with pytest.raises(CorruptData):
        BrokerTable().load(record for record in golden_records() if record[0][0] != lost_kind)


@pytest.mark.parametrize("kind", [4, 5])
def test_a_queued_record_under_a_wrong_key_is_corrupt(kind: int) -> None:
    stored = [(key + b"x" if key[0] == kind else key, record) for key, record in golden_records()]
    with pytest.raises(CorruptData, match="its key"):
        BrokerTable().load(stored)


@pytest.mark.parametrize("excess", [-1, 0, 1])
@pytest.mark.parametrize("limit", ["queued_max", "queued_bytes_max"])
def test_stored_queues_beyond_a_limit_are_corrupt(limit: str, excess: int) -> None:
    table = BrokerTable()
    table.load(golden_records())
    longest = max(Counter(place.session for _, place in table.queued()).values())
    used = longest if limit == "queued_max" else table.sessions.queued_bytes
    with pytest.raises(CorruptData, match="beyond") if excess > 0 else nullcontext():
        BrokerTable(BrokerBounds(**{limit: used - excess})).load(golden_records())


def test_a_restore_keeps_retained_messages_sessions_and_subscriptions() -> None:
    table = BrokerTable()
    table.load(record for record in golden_records() if survives_restore(record[0]))
    assert c.contents_of(table) == [
        c.session(1),
        c.session(2),
        c.subscribe(1, "a/#"),
        c.retain("a/b", b"21"),
    ]


def test_a_full_disk_refuses_what_grows_and_takes_what_frees() -> None:
    frees = [c.clear("t"), c.end(1), c.unsubscribe(1, "a"), c.dequeue(1), c.release(1, 1), c.no_will("c")]
    assert frees_space(operation(1, *frees))
    assert not needs_space(operation(1, *frees))
    growing = [operation(1, *frees, change) for change in c.one_of_each()]
    for each in (*growing, operation(1, *frees, series_id=5), operation(1)):
        assert needs_space(each)
        assert not frees_space(each)
