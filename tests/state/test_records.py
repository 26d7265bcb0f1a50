"""The records of all tables: each is hashed, written once, estimated, checked at a start, and forgotten in time."""

from functools import cache

import pytest

from appliance import limits
from appliance.errors import CorruptData, DataDirectoryRefused, WrittenByNewer
from appliance.model import Position
from appliance.state.operations import delete_series, put_key
from appliance.storage.store import TABLES
from appliance.tsdb.encoding.series_keys import key_of
from tests.memory_node import NOW_NS
from tests.state.fakes import Cluster, write
from tests.state.test_deletions import HOUSE, OTHER, SERIES, House, broker

OF_READINGS = {
    "series",
    "latest",
    "heads",
    "blocks",
    "late",
    "facts",
    "segments",
    "sheets",
    "texts",
    "tombstones",
    "summaries",
}
"""The tables whose layout differs between nodes. test_checkpoint.py shows that the hash has their readings."""

ONLY_FOR_WATCHES = {"outcomes", "gone"}
MORE = [
    'put { key: "z" value: "v" } producer_id: "p" sequence: 1',
    f"delete_readings {{ {OTHER} first_unix_nano: {NOW_NS} last_unix_nano: {NOW_NS} reading_count: 1 delete_count: 0"
    f" kept {{ first_unix_nano: {NOW_NS} last_unix_nano: {NOW_NS} }} }}",
    'change_broker { spool { writer: 9 first_number: 1 last_number: 1 } changes { delete_retained: "u" } }',
    'delete_series { sensor: "gone" metric: "m" }',
]


def full_house():
    house = House()
    house.commit(write([1], [1.0], "gone"))
    for text in (*HOUSE, *MORE):
        house.change(text)
    house.state.apply(house.state.position.index + 1, 2, b"")
    return house


@cache
def stored_house():
    house = full_house()
    return house.stored(), house.state.position, house.hash()


def hash_with(changed):
    """Return the hash of a node that starts from the house's store, with other records. None deletes one."""
    records, position, _ = stored_house()
    node = Cluster(level=1)
    node.store.position = position
    node.store.tables = {key: value for key, value in (records | changed).items() if value is not None}
    node.state = node.restored()
    return node.hash()


def written_by_a_checkpoint(node):
    """Return the records that a checkpoint puts and the keys that it deletes, without those that each one has."""
    work = node.state.capture_checkpoint()
    assert not work.is_encoded
    (batch,) = work.batches(node.store.snapshot)
    assert work.is_encoded
    node.state.checkpoint_done(work)
    in_each = (b"state", b"features", b"times", b"retention", b"deletes")
    return [put for put in batch.puts if put[1] not in in_each], [*batch.deletes, *batch.delete_prefixes]


@pytest.mark.slow
@pytest.mark.parametrize("table", sorted({*TABLES} - OF_READINGS - ONLY_FOR_WATCHES))
def test_a_changed_record_changes_the_hash_or_stops_the_start(table):
    records, _, sound = stored_house()
    hashes = [hash_with({})]
    # An election changes no content.
    for key in (key for key in records if key[0] == table and key != ("meta", b"terms")):
        try:
            hashes.append(hash_with({key: records[key][:-1] + bytes([records[key][-1] ^ 1])}))
        except (CorruptData, DataDirectoryRefused):
            hashes.append(hash_with({key: None}) if table == "access" else key)
    assert hashes[0] == sound
    assert len(set(hashes)) == len(hashes) > 1


def test_the_hash_has_each_time_and_value_and_only_one_nan():
    nan, other_nan = float("nan"), -float("nan")
    hashes = []
    for time, value in ((2, nan), (2, other_nan), (3, nan), (2, 0.0)):
        node, counts = Cluster(), []
        node.commit(write([1, time, 9], [1.0, value, 1.0]))
        prepared = node.state.begin_hash(reader := node.store.snapshot())
        assert prepared.capture_some()
        hashes.append(prepared.run(counts.append))
        assert (sum(counts), reader.is_closed) == (3, True)
    assert [one == hashes[0] for one in hashes] == [True, True, False, False]


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_second_checkpoint_writes_nothing(is_restarted):
    house = full_house()
    house.checkpoint()
    house.state.forget_outcomes_to(house.state.position.index)
    house.checkpoint()
    house.state = house.restored() if is_restarted else house.state
    assert (house.state.checkpoint_cost(), written_by_a_checkpoint(house)) == (0, ([], []))


LONG = "x" * 200


@pytest.mark.parametrize(
    "text",
    [
        f'put {{ key: "k" value: "{LONG}" }}',
        'delete { key: "none" } producer_id: "p" sequence: 1',
        broker(f'set_retained {{ topic: "t" payload: "{LONG}" }}'),
        broker("enqueue { " + "".join(f"places {{ number: {n} session: 1 }}" for n in range(5, 25)) + "}"),
        f'set_owner_fields {{ devices: "d" device_edit {{ layer {{ name: "{LONG}" }} }} }}',
        f"change_corrections {{ add {{ {SERIES} kind: 2 max: 5 request_id: 1 }} }}",
    ],
    ids=["key", "producer", "retained", "places", "description", "correction"],
)
def test_the_cost_of_a_checkpoint_is_about_its_size_however_often_a_record_was_set(text):
    house = House()
    for before in HOUSE:
        if "change_settings" in before or "set_session" in before:
            house.change(before)
    house.checkpoint()
    for _ in range(1 if "sequence" in text else 5):
        house.change(text)
    cost = house.state.checkpoint_cost()
    size_bytes = sum(30 + len(key) + len(value) for _, key, value in written_by_a_checkpoint(house)[0])
    assert 0.5 * size_bytes < cost < 2 * size_bytes


def record_with(table, part):
    ((key, value),) = (
        one for one in stored_house()[0].items() if one[0][0] == table and part in one[0][1] + one[1]
    )
    return key, value


@pytest.mark.parametrize(
    ("table", "part", "sound", "damaged"),
    [
        ("settings", b"192.0.2.7", b"192.", b"127."),
        ("settings", b"_prefix_", b"_p", b"+p"),
        ("descriptions", b"_view_", b"day", b"eon"),
        ("descriptions", b"_prices_", b"2026", b"1026"),
        ("descriptions", b"_hint_", b"meter", b"mete*"),
        ("corrections", b"_ranged_", b"\x20\x02", b"\x20\x01"),
        ("corrections", b"_ranged_", b"\x01\x08\x01", b"\x01\x08\x00"),
        ("meta", b"state\x02", b"\x02\x00", b"\x02\xff"),
        ("meta", b"deletes\x01", b"\x01\x00", b"\x01\xff"),
        ("keys", b"_key_", bytes(7) + b"\x01", b"\xff" * 8),
        ("producers", b"p\x01", b"\x00\x08", b"\x00\x00"),
        ("broker", b"\x05" + bytes(7) + b"\x02\x01", b"\x02\x08\x02", b"\x02\x08\x03"),
    ],
)
def test_a_record_that_no_operation_could_have_made_stops_the_start(table, part, sound, damaged):
    key, value = record_with(table, part)
    with pytest.raises(CorruptData):
        hash_with({key: value.replace(sound, damaged, 2 if table == "keys" else 1)})


@pytest.mark.slow
@pytest.mark.parametrize("table", ["broker", "corrections"])
def test_each_record_that_is_cut_or_of_a_later_format_stops_the_start(table):
    for key, value in (one for one in stored_house()[0].items() if one[0][0] == table):
        for damaged, error in ((value[:-1], CorruptData), (b"\x7f" + value[1:], WrittenByNewer)):
            with pytest.raises(error):
                hash_with({key: damaged})
    with pytest.raises(CorruptData):
        hash_with({(table, b"\x7f" * 8): b"\x01"})


@pytest.mark.parametrize("step", [lambda _: None, Cluster.checkpoint, Cluster.reopen])
def test_watches_find_outcomes_and_deleted_series_until_the_log_is_trimmed(step):
    node = Cluster()
    node.commit(write([1], [1.0], "a"), write([1], [1.0], "b"))
    refs = [node.state.find_series(sensor, "m").series_ref for sensor in "ab"]
    index = node.commit(delete_series("a", "m"), put_key("k", b"")).index
    node.commit()
    step(node)
    for trimmed_to, count in ((index - 1, 1), (index, 0)):
        node.state.forget_outcomes_to(trimmed_to)
        if not count:
            node.reopen()
            assert [node.store.count(table) for table in ONLY_FOR_WATCHES] == [0, 0]
        keys = node.state.find_keys(refs, node.store.snapshot())
        assert keys == [key_of("a", "m") if count else None, key_of("b", "m")]
        assert len(node.state.outcome(index, node.store.snapshot()).key_changes) == count


def test_only_an_entry_of_a_new_term_ends_one():
    house = full_house()
    ends, last = house.state.term_ends, house.state.position
    house.state.apply_configuration(last.index, 2, None)
    house.state.apply(last.index + 1, 2, b"")
    house.state.apply_configuration(last.index + 2, 3, house.state.configuration)
    assert house.state.term_ends == (*ends, Position(last.index + 1, 2))


def test_a_hash_that_is_under_way_has_the_producers_as_they_were(monkeypatch):
    """The write of one producer takes details from the other."""
    monkeypatch.setattr(limits, "PRODUCER_DETAILS_MAX", 24)
    node = Cluster()
    for producer, count in (("p", 5), ("q", 4)):
        node.commit(*(put_key("k", b"", producer_id=producer, sequence=n + 1) for n in range(count)))
    before, under_way = node.hash(), node.state.begin_hash(node.store.snapshot())
    node.commit(put_key("k", b"", producer_id="q", sequence=5))
    assert under_way.capture_some()
    assert under_way.run() == before
