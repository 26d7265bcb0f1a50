"""Descriptions as replicated state: what is taken, what is refused, what is stored."""

from __future__ import annotations

from collections.abc import Callable
from itertools import permutations

import pytest

from appliance import errors, features, limits
from appliance.devices.descriptions import Descriptions
from appliance.model import MeterKind
from appliance.state.descriptions.layer import EMPTY, Kind, Layer, with_words
from appliance.state.operations import delete_listed_series, delete_series, set_series
from appliance.tsdb.encoding.series_keys import key_of
from raftberry.internal.v1.command_pb2 import DropBefore, DropReadings, Operation
from tests.state.descriptions.changes import discover, one_of_each, own, own_device, stored
from tests.state.fakes import Cluster, delete_without_roll_ups, write
from tests.tsdb.index.stores import Store, tag

SERIES = ("s", "m")

GOLDEN = {
    b"dd": b"\x01\x0a\x01d\x12\x03\x1a\x01R",
    b"s\x0a\x01s\x12\x01m": b"\x01\x0a\x01s\x12\x01m\x1a\x05\x22\x01N\x58\x00",
    b"t" + bytes.fromhex("e3b98a4da31a127d4bde6e43033f66ba274cab0e"): (
        b"\x01\x0a\x01t\x12\x13\x0a\x01s\x12\x01m\x1a\x0b\x0a\x01d\x42\x01a\x42\x01b\x48\x00"
    ),
}


def unit_of(node: Cluster) -> str:
    (info,) = node.state.series(*SERIES)
    return info.unit


def test_records_have_their_golden_bytes() -> None:
    node = Cluster()
    node.commit(*one_of_each())
    node.checkpoint()
    assert stored(node) == GOLDEN
    node.restart()
    table = node.state.descriptions
    assert table.owner.of_series(SERIES) == Layer(name="N", hidden=False)
    assert table.owner.of_device("d") == Layer(room="R")
    assert table.discovery.of_series(SERIES) == Layer(device="d", words=("a", "b"), rank=0)
    assert table.records.take_changes() == {}


def test_each_record_changes_the_hash_and_goes_with_its_last_field() -> None:
    node = Cluster()
    empty = node.hash()
    hashes = {empty}
    for change in one_of_each():
        node.commit(change)
        hashes.add(node.hash())
    assert len(hashes) == 4
    node.reopen()
    assert node.hash() in hashes - {empty}
    node.commit(own([SERIES], reset=["name", "hidden"]), own_device("d", reset=["room"]), discover("t", {}))
    node.checkpoint()
    assert (stored(node), node.hash()) == ({}, empty)


def test_a_repeated_change_writes_no_record() -> None:
    node = Cluster()
    node.commit(*one_of_each())
    node.checkpoint()
    node.commit(*one_of_each(), discover("never stored", {}))
    assert node.state.descriptions.records.take_changes() == {}


def test_the_version_rises_with_a_change_a_unit_and_a_new_state() -> None:
    node = Cluster()
    versions = [node.state.descriptions.version]
    for change in (*one_of_each(), set_series("a", "b", unit="C", labels={}), delete_series(*SERIES)):
        node.commit(change)
        versions.append(node.state.descriptions.version)
    node.reopen()
    versions.append(node.state.descriptions.version)
    assert versions == sorted(set(versions))


@pytest.mark.parametrize(
    ("key", "record", "error"),
    [
        (b"dd", b"\x02", errors.WrittenByNewer),
        (b"x", b"\x01", errors.WrittenByNewer),
        (b"dd", b"\x01\xff", errors.CorruptData),
        (b"de", GOLDEN[b"dd"], errors.CorruptData),
    ],
)
def test_a_record_that_cannot_be_read_stops_the_load(
    key: bytes, record: bytes, error: type[Exception]
) -> None:
    with pytest.raises(error):
        Cluster().state.descriptions.load([(key, record)])


def test_a_change_of_one_series_is_refused_for_all_without_replace() -> None:
    node = Cluster()
    node.commit(own([SERIES], Layer(name="Old")), own([SERIES], Layer(name="Old", kind=Kind.METER)))
    both = [("a", "m"), SERIES]
    error = node.refusal(own(both, Layer(name="New")))
    assert isinstance(error, errors.ConditionFailed)
    assert 'series s/m has name set already ("Old")' in str(error)
    node.commit(own(both, Layer(name="New"), replace=True))
    assert node.state.descriptions.owner.of_series(SERIES) == Layer(name="New", kind=Kind.METER)


def test_the_owners_unit_is_listed_while_a_program_may_repeat_its_own() -> None:
    node = Cluster()
    program = set_series(*SERIES, unit="C", labels={})
    node.commit(program)
    assert isinstance(node.refusal(own([SERIES], Layer(unit="K"))), errors.ConditionFailed)
    node.commit(
        own([SERIES], Layer(unit="K"), replace=True), program, set_series(*SERIES, unit="K", labels={})
    )
    assert unit_of(node) == "K"
    assert isinstance(node.refusal(set_series(*SERIES, unit="F", labels={})), errors.ConditionFailed)
    node.commit(own([SERIES], Layer(unit=""), replace=True))
    assert unit_of(node) == ""
    node.commit(own([SERIES], reset=["unit"]))
    assert unit_of(node) == "C"


def test_replaced_labels_are_the_tags_of_their_series() -> None:
    store = Store("m,host=a value=1")
    store.commit(own([("a", "m")], labels={"room": "hall"}))
    assert store.find("m", condition=tag("room", "hall")) == ["a/m"]
    assert isinstance(store.refusal(own([("a", "m")], labels={"room": "attic"})), errors.ConditionFailed)
    store.checkpoint()
    store.commit(own([("a", "m")], labels={"room": "attic"}, replace=True))
    for _ in ("before a restart", "after it"):
        assert [store.find("m", condition=tag("room", room)) for room in ("hall", "attic")] == [[], ["a/m"]]
        store.reopen()


@pytest.mark.parametrize("globs", [SERIES, ("s*", "?")])
def test_deleting_a_series_deletes_only_the_owners_fields_of_it(globs: tuple[str, str]) -> None:
    node = Cluster()
    node.commit(write([1], [1.0]), *one_of_each(), own([("other", "m")], Layer(pinned=True)))
    node.checkpoint()
    node.commit(delete_series(*globs))
    node.reopen()
    table = node.state.descriptions
    assert table.owner.of_series(SERIES) is EMPTY
    assert table.owner.of_series(("other", "m")).pinned
    assert (table.owner.of_device("d").room, table.discovery.of_series(SERIES).device) == ("R", "d")


def rolled_up(level: int = features.LEVEL) -> Cluster:
    """Return a node with a described series and two roll-ups of it."""
    node = Cluster(level=level)
    node.commit(*(write([0], [1.0], "s", metric) for metric in ("m", "m@1h.min", "m@1h.max")))
    node.commit(own([SERIES], Layer(name="N", unit="kWh", kind=Kind.METER, pinned=True)))
    return node


@pytest.mark.parametrize(
    ("delete", "level"),
    [(delete_series, features.V0_8), (delete_without_roll_ups, features.LEVEL)],
    ids=["globs", "listed"],
)
def test_the_owners_unit_and_kind_stay_as_long_as_the_roll_ups(
    delete: Callable[..., Operation], level: int
) -> None:
    node = rolled_up(level)
    for metric in ("m", "m@1h.min"):
        node.commit(delete("s", metric))
        node.reopen()
        assert Descriptions(node.state).describe("s", "m@1h.max").unit == "kWh"
        assert node.state.descriptions.owner.of_series(SERIES) == Layer(unit="kWh", kind=Kind.METER)
    node.commit(delete("s", "m@1h.max"))
    node.checkpoint()
    assert stored(node) == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    "delete",
    [
        delete_series("s", "d_cm"),
        delete_listed_series([key_of("s", "d_cm")]),
        Operation(drop_readings={"series": [DropBefore(sensor="s", metric="d_cm", before_unix_nano=1)]}),
        Operation(delete_readings={"sensor": "s", "metric": "d_cm", "reading_count": 1}),
    ],
    ids=["globs", "listed", "policy", "span"],
)
def test_roll_ups_take_the_stored_unit_of_their_deleted_series(delete: Operation) -> None:
    node = Cluster(level=features.V0_8)
    metrics = ("d_cm", "d_cm@1h.max", "d_cm@1h.count")
    node.commit(*(write([0], [1.0], "s", metric) for metric in metrics))
    node.commit(set_series("s", "d_cm", unit="mm", labels={}))
    node.checkpoint()
    node.commit(delete)
    node.reopen()
    assert [Descriptions(node.state).describe("s", metric).unit for metric in metrics[1:]] == ["mm", ""]
    node.commit(set_series("s", "d_cm", unit="m", labels={}))
    assert Descriptions(node.state).describe("s", metrics[1]).unit == "m"


def test_deleting_only_the_roll_ups_leaves_the_owners_unit() -> None:
    node = rolled_up()
    node.commit(delete_without_roll_ups(*SERIES))
    node.commit(write([0], [1.0]), delete_series("s", "m@*"))
    assert unit_of(node) == "kWh"


def test_the_owners_unit_goes_together_with_the_roll_ups() -> None:
    node = rolled_up()
    node.commit(delete_series("s", "m*"))
    assert node.state.descriptions.owner.of_series(SERIES) is EMPTY


def test_the_owners_fields_outlive_the_readings_that_retention_deletes() -> None:
    node = Cluster()
    drop = DropReadings(series=[DropBefore(sensor="s", metric="m", before_unix_nano=2)])
    node.commit(write([1], [1.0]), own([SERIES], Layer(name="N")), Operation(drop_readings=drop))
    assert (node.state.series_count, node.state.descriptions.owner.of_series(SERIES).name) == (0, "N")


def test_the_last_topic_decides_whatever_the_order_of_arrival() -> None:
    topics = [discover(topic, {SERIES: Layer(device="d", device_name=topic, name=topic)}) for topic in "abc"]
    for order in permutations(topics):
        node = Cluster()
        node.commit(*order)
        discovery = node.state.descriptions.discovery
        for topic in "cba":
            assert (discovery.of_series(SERIES).name, discovery.device_name("d")) == (topic, topic)
            node.commit(discover(topic, {}))
        assert (discovery.of_series(SERIES), discovery.device_name("d")) == (EMPTY, None)


@pytest.mark.parametrize(
    "operation",
    [
        own([SERIES], Layer(name="x" * (limits.DISPLAY_NAME_BYTES_MAX + 1))),
        own([SERIES], Layer(unit="x" * (limits.UNIT_BYTES_MAX + 1))),
        own([SERIES], Layer(name="a\nb")),
        own([SERIES], Layer(rank=101)),
        own([SERIES], Layer(meter_kind=MeterKind.NET)),
        own([SERIES], Layer(kind=Kind.METER, meter_kind=MeterKind.METER)),
        own([SERIES], reset=["colour"]),
        own([SERIES], labels={"": "a"}),
        own([("*", "m")], Layer(name="N")),
        own([SERIES] * (limits.DESCRIBED_PER_OPERATION_MAX + 1), Layer(name="N")),
        own_device("", Layer(room="R")),
        discover("", {SERIES: EMPTY}),
        discover("t" * (limits.DISCOVERY_TOPIC_BYTES_MAX + 1), {SERIES: EMPTY}),
        discover("t", {("", "m"): EMPTY}),
        discover(
            "t", {("s", str(number)): EMPTY for number in range(limits.DESCRIBED_PER_OPERATION_MAX + 1)}
        ),
    ],
)
def test_an_invalid_operation_changes_nothing(operation: Operation) -> None:
    assert isinstance(Cluster().refusal(operation), errors.InvalidArgument)


def test_the_longest_names_fit_the_keys_of_the_store() -> None:
    node = Cluster()
    longest = "x" * limits.NAME_BYTES_MAX
    layer = Layer(name="x" * limits.DISPLAY_NAME_BYTES_MAX)
    topic = "t" * limits.DISCOVERY_TOPIC_BYTES_MAX
    node.commit(
        own([(longest, longest)], layer), own_device(longest, layer), discover(topic, {SERIES: layer})
    )
    node.checkpoint()
    assert max(map(len, stored(node))) <= 510


@pytest.mark.parametrize(
    ("limit", "value"), [("OWNER_DESCRIPTIONS_MAX", 2), ("OWNER_DESCRIPTION_BYTES_MAX", 24)]
)
def test_the_owners_layer_is_bounded(limit: str, value: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, limit, value)
    node = Cluster()
    first, second, third = (own([(sensor, "m")], Layer(name="N")) for sensor in "abc")
    check = node.state.descriptions.owner.begin_check()
    check(first.set_owner_fields)
    check(second.set_owner_fields)
    with pytest.raises(errors.Overloaded):
        check(third.set_owner_fields)
    node.commit(first, second)
    node.reopen()
    assert isinstance(node.refusal(third), errors.Overloaded)
    node.commit(own([("a", "m")], Layer(name="M"), replace=True), delete_series("b", "m"), third)


@pytest.mark.parametrize(("limit", "value"), [("DISCOVERED_SERIES_MAX", 2), ("DISCOVERED_BYTES_MAX", 34)])
def test_a_topic_beyond_a_limit_is_skipped_and_counted(
    limit: str, value: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, limit, value)
    node = Cluster()
    first, second, third = (discover(topic, {(topic, "m"): Layer(name="N")}) for topic in "abc")
    node.commit(first, second)
    node.reopen()
    results = node.apply(third, discover("a", {}), third).results
    assert [result.skipped_count for result in results] == [1, 0, 0]
    assert node.state.descriptions.discovery.topics() == ["b", "c"]


def test_new_words_replace_those_of_all_numbers() -> None:
    node = Cluster()
    for words, layer in (
        ({2: "c", 0: "a", 1: "b", 3: ""}, Layer(words=("a", "b"), number_words=((2.0, "c"),))),
        ({1: "d"}, Layer(words=("", "d"))),
    ):
        node.commit(own([SERIES], with_words(EMPTY, words), replace=True))
        assert node.state.descriptions.owner.of_series(SERIES) == layer


@pytest.mark.parametrize(
    ("node_level", "hardware", "whole"), [("x", "h", "e/b"), ("a", "h", "e/a"), ("a", None, "e/a")]
)
def test_devices_with_the_same_identifiers_are_one_unless_each_is_named_after_its_node(
    node_level, hardware, whole
):
    node = Cluster()
    node.commit(
        discover(f"ha/0/{node_level}/t/config", {("a", "m"): Layer(device="e/a", hardware=hardware)}),
        discover("ha/1/b/t/config", {("b", "m"): Layer(device="e/b", hardware=hardware)}),
    )
    assert node.state.descriptions.discovery.whole_device("e/a") == whole
