"""The marks that `apply` makes for a forwarding, and their records."""

from __future__ import annotations

import zlib
from random import Random

import numpy as np
import pytest

from appliance import features, limits
from appliance.errors import ConditionFailed, InvalidArgument, NotFound, Overloaded
from appliance.state.corrections import add_correction
from appliance.state.forward import marks, table
from appliance.state.forward.listing import add_marks, confirm_marks, list_marks
from appliance.state.forward.receivers import StoredReceiver, delete_receiver, set_receiver
from appliance.state.forward.table import id_of_name
from appliance.state.operations import delete_series, write_readings
from appliance.state.retention.policies import drop_readings
from appliance.times.nanoseconds import DAY_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.corrections import Correction, CorrectionKind
from appliance.tsdb.series import table as series_table
from raftberry.internal.v1.command_pb2 import Operation, PutKey
from raftberry.v1.forward_marks_pb2 import (
    AddMarksRequest,
    ConfirmMarksRequest,
    ForwardPosition,
    ListMarksRequest,
)
from raftberry.v1.forward_report_pb2 import ForwardConfirmation
from tests.mqtt.recording import ticking_node
from tests.state.alarms.batches import Reading, write_batch
from tests.state.fakes import NOW, Cluster, columns, seeds, write

BIG = ForwardPosition(name="big")


def begin(node, position=BIG, *caller):
    node.commit(add_marks(AddMarksRequest(position=position, is_new=True), *caller))


def listed(node, position=BIG):
    responses = list_marks(node.state.marks, ListMarksRequest(position=position), node.state.position.index)
    found = (mark for response in responses for mark in response.marks)
    return sorted(
        (mark.sensor, mark.first_unix_nano, mark.last_unix_nano, mark.reading_count) for mark in found
    )


def confirmation(node, **fields):
    fields.setdefault("revision", node.state.marks.find(id_of_name("big")).header.revision)
    request = ConfirmMarksRequest(position=BIG, confirmation=ForwardConfirmation(**fields))
    return confirm_marks(node.state.marks, request)


def records_of(node):
    node.checkpoint()
    return {key: value for (name, key), value in node.store.tables.items() if name == "settings"}


def test_the_records_have_these_bytes():
    node = Cluster()
    node.commit(write([5, 9], [1.0, 2.0]))
    node.commit(set_receiver(StoredReceiver("c", "http://h/", position_id=258)))
    begin(node, ForwardPosition(id=258))
    node.commit(write([7, 300], [1.0, 2.0]))
    records, key = records_of(node), b"o\0\0\0\0\0\0\x01\x02"
    assert records[key] == b"\x01\n\x01*\x12\x01* \x05"
    for letter, numbers in ((b"c", (1, 5, 9, 2)), (b"l", (1, 7, 7, 1)), (b"t", (1, 9, 300, 3))):
        record = records[key + letter + b"\0\0"]
        assert (record[0], zlib.decompress(record[1:])) == (1, np.array(numbers, "<i8").tobytes())


@pytest.mark.parametrize("level", [features.V0_9, features.V0_10])
def test_a_convert_marks_its_span_only_for_a_corrected_position_which_older_levels_lack(level):
    node, raw = Cluster(level=level), ForwardPosition(name="raw")
    node.commit(*(write([1, 2, 3, 4], [1.0] * 4, sensor) for sensor in "ab"))
    for position, is_corrected in ((BIG, True), (raw, None)):
        request = AddMarksRequest(
            position=position, is_new=True, start_unix_nano=9, is_corrected=is_corrected
        )
        node.commit(add_marks(request))
    names = next(node.state.series("a", "*"))
    span = {"start_time_unix_nano": 2, "end_time_unix_nano": 4}
    node.commit(
        add_correction(Correction("a", names.metric, CorrectionKind.CONVERT, factor=2, offset=0, **span))
    )
    assert listed(node) == ([("a", 2, 3, 2)] if level == features.V0_10 else [])
    assert listed(node, raw) == []


async def test_only_a_receiver_with_the_option_raw_waits_for_the_upgrade():
    async with ticking_node(level=features.V0_9) as node:
        node.core.membership.levels.check(set_receiver(StoredReceiver("c", "http://h/")))
        with pytest.raises(Overloaded, match="needs feature level 20"):
            node.core.membership.levels.check(set_receiver(StoredReceiver("c", "http://h/", raw=False)))


def test_a_confirmation_clears_only_closed_marks_that_are_not_lacked():
    node = Cluster()
    node.commit(*(write([1, 2, 3], [1.0] * 3, sensor) for sensor in "abc"))
    begin(node)
    node.commit(write([NOW], [1.0], "a"))
    node.commit(confirmation(node, series=[2], from_unix_nano=[3], reading_counts=[1], series_end=3))
    assert listed(node) == [("a", NOW, NOW, 1), ("b", 3, 3, 1), ("c", 1, 3, 3)]
    assert isinstance(node.refusal(confirmation(node, revision=2)), ConditionFailed)
    node.commit(confirmation(node))
    assert listed(node) == []


@pytest.mark.parametrize(
    "fields",
    [
        {"series": [1]},
        {"totals": {"cause": "text"}},
        {"series": [2, 1], "from_unix_nano": [0, 0], "reading_counts": [0, 0]},
        {"series": [1], "from_unix_nano": [0], "reading_counts": [-1]},
    ],
)
def test_a_confirmation_that_makes_no_sense_is_refused(fields):
    node = Cluster()
    begin(node)
    operation = confirmation(node)
    operation.change_forwarding.confirm_marks.confirmation.MergeFrom(ForwardConfirmation(**fields))
    assert isinstance(node.refusal(operation), InvalidArgument)


def test_only_selected_series_are_marked_in_any_spelling_and_a_new_one_begins_marked():
    node = Cluster()
    position = ForwardPosition(name="big", sensor="ku\u0308*")
    begin(node, position)
    node.commit(
        write([TIME_MIN, TIME_MAX], [1.0] * 2, "küche"),
        write([1], [1.0]),
        write([1], [1.0], "küche", "m@1h.max"),
    )
    node.reopen()
    assert listed(node, position) == [("küche", TIME_MIN, TIME_MIN, 1), ("küche", TIME_MAX, TIME_MAX, 1)]


def test_a_drop_into_a_mark_is_counted_and_one_before_it_is_not():
    node = Cluster()
    node.commit(write([0], [1.0]))
    begin(node)
    node.commit(confirmation(node), write(list(range(100, 200, 10)), [1.0] * 10))
    for before, count in ((100, 0), (131, 4), (1_000, 10)):
        node.commit(drop_readings([("s", "m", before)]))
        assert node.state.marks.find(id_of_name("big")).header.removed_count == count
    assert listed(node) == []


@pytest.mark.parametrize(("width", "first"), [("0s", None), ("1s", 5), ("99999999999d", 5)])
def test_a_drop_copes_with_any_series_that_is_named_like_a_roll_up(width, first):
    node = Cluster()
    node.commit(write([5, 20], [1.0] * 2, "s", f"m@{width}.max"), write([1, 10, 30], [1.0] * 3))
    begin(node)
    node.commit(drop_readings([("s", "m", 25)]))
    assert [mark[1] for mark in listed(node)] == ([first, 25] if first else [25])


@pytest.mark.parametrize("writer", ["", "site:north"])
def test_a_small_write_of_any_figure_is_marked_if_a_site_brings_it(writer):
    node = Cluster()
    node.commit(write([NOW], [1.0]), write([NOW], [1.0], "s", "m@1s.mean"))
    begin(node)
    node.commit(confirmation(node))
    operation = write_batch(node.state, [Reading("s", "m@1s.mean", NOW + 10**9, 1.0)], by_ref=True)
    operation.writer = writer
    node.commit(operation)
    assert [mark[2:] for mark in listed(node)] == ([(NOW + 10**9, 1)] if writer else [])


def test_the_drops_of_an_operation_cut_the_marks_once_and_as_single_drops_do(monkeypatch):
    drops = [(f"s{number}", "m", number * 7 % 110) for number in range(32)]
    together, singly = Cluster(), Cluster()
    for node in (together, singly):
        begin(node)
        for sensor in (f"s{number}" for number in reversed(range(40))):
            node.commit(write(list(range(100)), [1.0] * 100, sensor), write([0], [1.0], sensor, "m@1s.max"))
    for drop in drops:
        singly.commit(drop_readings([drop]))
    cuts, cut = [], marks.cut
    monkeypatch.setattr(marks, "cut", lambda *arguments: cuts.append(1) or cut(*arguments))
    together.commit(drop_readings(drops))
    assert len(cuts) == 2, "the closed and the open ones"
    assert listed(together) == listed(singly)


def test_a_token_with_many_positions_pushes_out_its_own():
    node = Cluster()
    begin(node, BIG, "token:anna")
    names = [f"other{number}" for number in range(2 * limits.FORWARD_COMMAND_POSITIONS_MAX)]
    for name in names:
        begin(node, ForwardPosition(name=name), "token:bob")
        node.reopen()
    kept = [name for name in ("big", *names) if node.state.marks.find(id_of_name(name))]
    assert kept == ["big", *names[1 - limits.FORWARD_COMMAND_POSITIONS_MAX :]]


@pytest.mark.parametrize("seed", seeds(6, 60))
def test_marks_depend_neither_on_folds_nor_on_restarts_nor_on_packing(seed, monkeypatch):
    monkeypatch.setattr(marks, "MARKS_PER_SERIES_MAX", 12)
    monkeypatch.setattr(marks, "EXTRA_MARKS_MAX", 9)
    monkeypatch.setattr(series_table, "ROWS_PACKED_MIN", 1)
    random, busy, calm = Random(seed), Cluster(level=features.V0_9), Cluster(level=features.V0_9)
    for node in (busy, calm):
        begin(node)
    for number in range(150):
        sensor = random.choice("abc")
        times = [
            NOW + number - random.choice((0, random.randrange(400 * DAY_NS)))
            for _ in range(random.choice((1, 3)))
        ]
        operation = random.choices(
            (
                write(times, [1.0] * len(times), sensor),
                confirmation(busy),
                delete_series(sensor, "m"),
                drop_readings([(sensor, "m", times[0])]),
            ),
            (60, 1, 1, 1),
        )[0]
        for node in (busy, calm):
            node.commit(operation)
            if number == 40:
                node.raise_level()
        busy.state.free_deleted_series()
        if number % 13 == 0:
            busy.reopen()
    assert busy.hash() == calm.hash()
    assert len(listed(busy)) <= 3 * (2 * marks.USUAL_MARKS + 1) + 2 * marks.EXTRA_MARKS_MAX


@pytest.mark.parametrize(
    ("level", "count", "mark_count"),
    [
        (features.V0_9, 12, 6),
        (features.V0_10, 12, 12),
        (features.V0_10, 512, 512),
        (features.V0_10, 513, 512),
    ],
)
def test_scattered_corrections_keep_their_own_marks(level, count, mark_count):
    node = Cluster(level=level)
    node.commit(write([NOW], [1.0]))
    begin(node)
    node.commit(confirmation(node))
    node.commit(write([NOW - day * DAY_NS for day in range(count, 0, -1)], [2.0] * count))
    assert len(listed(node)) == mark_count


def test_readings_that_are_not_folded_at_the_raise_follow_the_old_limit():
    folded, unfolded = Cluster(level=features.V0_9), Cluster(level=features.V0_9)
    for node in (folded, unfolded):
        node.commit(write([NOW], [1.0]))
        begin(node)
        node.commit(write([NOW - day * DAY_NS for day in range(12, 0, -1)], [2.0] * 12))
    folded.state.marks.fold()
    for node in (folded, unfolded):
        node.raise_level()
    assert folded.hash() == unfolded.hash()


def test_slow_sensors_in_an_outage_take_bounded_memory_and_leave_room_for_corrections():
    refs = np.arange(10_000)
    found = marks.marks_of(np.zeros(12, np.int64), NOW - np.arange(12, 0, -1) * 30 * DAY_NS)
    for first_step in range(0, 288, 48):
        times = NOW + np.arange(first_step, first_step + 48) * DAY_NS // 288
        added = marks.marks_of(refs.repeat(len(times)), np.tile(times, len(refs)))
        found = marks.joined(found, added, marks.MARKS_PER_SERIES_MAX)
    assert found[marks.COUNT].sum() == 288 * len(refs) + 12
    assert found.nbytes < 2.5e6
    assert found[marks.COUNT, found[marks.FIRST] < NOW].tolist() == [1] * 12


def test_an_abandoned_position_is_not_written_again_and_the_oldest_goes():
    node = Cluster()
    begin(node)
    node.commit(write([1], [1.0]))
    before = records_of(node)
    node.commit(write([2, 3], [1.0, 1.0]))
    assert records_of(node) == before
    for number in range(limits.FORWARD_COMMAND_POSITIONS_MAX):
        assert listed(node) == [("s", 1, 3, 3)]
        begin(node, ForwardPosition(name=f"other{number}"))
    with pytest.raises(NotFound):
        listed(node)
    assert before.keys().isdisjoint(records_of(node))


def test_an_abandoned_listener_is_dropped(monkeypatch):
    monkeypatch.setattr(table, "FOLDED_READINGS", 1)
    monkeypatch.setattr(table, "LISTENER_ENTRIES_MAX", 1)
    node = Cluster()
    begin(node)
    listed(node)
    for is_kept in (True, False):
        node.commit(write([1], [1.0]))
        assert bool(node.state.marks.find(id_of_name("big")).listener) == is_kept


def test_many_series_take_several_records():
    node = Cluster()
    begin(node)
    node.commit(write_readings([columns([number], [1.0], f"s{number}") for number in range(5_000)]))
    node.commit(confirmation(node))
    node.reopen()
    assert len(listed(node)) == 5_000
    second = next(value for key, value in records_of(node).items() if key.endswith(b"c\0\x01"))
    # The lowest bytes of the steps between the refs come first.
    assert zlib.decompress(second[1:])[:905] == b"\x01" * 904 + b"\x10"


def test_a_receiver_takes_over_the_marks_of_a_forward_and_they_go_with_its_position():
    node = Cluster()
    begin(node)
    node.commit(write([1], [1.0]), Operation(put=PutKey(key="forward/big", value=b"head")))
    node.commit(set_receiver(StoredReceiver("centre", "http://a/", position_id=7), adopt_key="forward/big"))
    node.commit(confirmation(node))
    node.commit(confirmation(node), delete_receiver("centre"))
    assert (listed(node), listed(node, ForwardPosition(id=7))) == ([], [("s", 1, 1, 1)])
    node.commit(set_receiver(StoredReceiver("centre", "http://a/", position_id=8)))
    begin(node, ForwardPosition(id=8))
    node.commit(delete_receiver("centre"))
    assert node.state.marks.receivers_ids() == {7}


def test_a_new_position_marks_the_twins_of_its_sensors_devices():
    node, freezer = Cluster(), ForwardPosition(name="big", sensor="freezer")
    node.commit(write([1], [1.0], sensor="freezer@id:old"))
    begin(node, freezer)
    for sensor in ("freezer", "freezer@id:new", "freezer2", "freezer2@id:new", "freezer@db:other"):
        node.commit(write([2], [1.0], sensor=sensor))
    assert [mark[0] for mark in listed(node, freezer)] == ["freezer", "freezer@id:new", "freezer@id:old"]


@pytest.mark.parametrize("size", [195, 196, 200])
def test_a_position_may_name_a_sensor_that_leaves_no_room_for_a_twin(size):
    node, long = Cluster(), ForwardPosition(name="big", sensor="x" * size)
    begin(node, long)
    node.commit(write([2], [1.0], sensor=long.sensor))
    assert listed(node, long) == [(long.sensor, 2, 2, 1)]


def test_a_position_without_the_twins_keeps_its_marks():
    node, freezer = Cluster(), ForwardPosition(name="big", sensor="freezer")
    operation = add_marks(AddMarksRequest(position=freezer, is_new=True))
    operation.change_forwarding.add_marks.sensors[:] = ["freezer"]
    node.commit(operation)
    for sensor in ("freezer", "freezer@id:new"):
        node.commit(write([2], [1.0], sensor=sensor))
    assert listed(node, freezer) == [("freezer", 2, 2, 1)]
