"""The receivers of auto-forward and their positions in the replicated state."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance import limits
from appliance.errors import ConditionFailed, InvalidArgument, NotFound, Overloaded
from appliance.forwarding import START_SUFFIX, ForwardStatus
from appliance.state.forward import receivers as forwarding
from appliance.state.forward.receivers import (
    StoredReceiver,
    delete_receiver,
    set_receiver,
    store_progress,
)
from raftberry.internal.v1.command_pb2 import Operation, PutKey
from raftberry.internal.v1.forwarding_pb2 import PositionChange
from tests.state.fakes import Cluster

CENTRE = StoredReceiver("centre", "https://anna@big.example:8086/write?db=a&p=hush", "t0ken", position_id=7)
TERM = 1


def put(suffix: str, value: bytes | None, *, receiver=CENTRE, term=TERM, if_revision=None) -> Operation:
    change = PositionChange(suffix=suffix, value=value, if_revision=if_revision)
    return store_progress(receiver, term, change=change)


def position(node: Cluster, position_id: int = CENTRE.position_id) -> dict[str, bytes]:
    table = node.state.settings.forwarding
    return {suffix: table.record(position_id, suffix).value for suffix in table.suffixes(position_id)}


def forwarding_cluster() -> Cluster:
    node = Cluster()
    node.commit(set_receiver(CENTRE), put("", b"at 5"))
    return node


def test_the_records_have_these_bytes() -> None:
    node = Cluster()
    receiver = StoredReceiver("c", "http://h/w", token="t", tags=("a=b",), as_written=True, position_id=258)
    node.commit(set_receiver(receiver, start_ns=-5))
    status = ForwardStatus(waiting_count=3, cause="timeout", is_failing=True)
    node.commit(store_progress(receiver, TERM, change=PositionChange(value=b"{}"), status=status))
    assert node.state.settings.records() == [
        (b"fc", b"\x01\n\x01c\x12\nhttp://h/w\x1a\x01t2\x01*:\x01*B\x03a=bH\x01Y\x02\x01\0\0\0\0\0\0"),
        (b"g\0\0\0\0\0\0\x01\x02", b"\x01\0\0\0\0\0\0\0\x04{}"),
        (b"g\0\0\0\0\0\0\x01\x02/auto-from", b"\x01\0\0\0\0\0\0\0\x03-5"),
        (b"rc", b"\x01\x08\x03\x22\x07timeout\x38\x01"),
    ]


def test_receiver_position_and_status_survive_a_restart_and_count_in_the_hash() -> None:
    node = forwarding_cluster()
    hashes = {node.hash()}
    status = ForwardStatus(waiting_count=12, refused_series_count=1, refused_series=("a/b",))
    for operation in (put("/backlog/0", b"\0"), store_progress(CENTRE, TERM, status=status)):
        node.commit(operation)
        hashes.add(node.hash())
    assert len(hashes) == 3
    node.checkpoint()
    node.restart()
    table = node.state.settings.forwarding
    assert (table.receivers, table.statuses) == ({"centre": CENTRE}, {"centre": status})
    assert position(node) == {"": b"at 5", "/backlog/0": b"\0"}
    assert not node.state.keys("")


def test_off_erases_the_secret_from_the_store_and_keeps_the_position() -> None:
    node = forwarding_cluster()
    node.commit(store_progress(CENTRE, TERM, status=ForwardStatus(waiting_count=1)))
    node.checkpoint()
    node.commit(delete_receiver("centre"))
    node.checkpoint()
    assert [key[:1] for table, key in node.store.tables if table == "settings"] == [b"g"]
    assert isinstance(node.refusal(delete_receiver("centre")), NotFound)
    node.commit(set_receiver(replace(CENTRE, token="new")))
    assert position(node) == {"": b"at 5"}


def test_only_the_present_leader_moves_the_position_of_a_receiver_that_is_on() -> None:
    node = forwarding_cluster()
    revision = node.state.position.index
    for operation in (
        put("", b"x", term=TERM + 1),
        put("", b"x", receiver=replace(CENTRE, position_id=8)),
        put("", b"x", receiver=replace(CENTRE, name="other")),
        put("", b"x", if_revision=revision - 1),
        put("", None, if_revision=0),
    ):
        assert isinstance(node.refusal(operation), ConditionFailed)
    node.commit(put("", b"at 6", if_revision=revision), put("/new", b"", if_revision=0))
    assert position(node) == {"": b"at 6", "/new": b""}


def test_the_position_of_a_forward_is_copied_once_without_its_destination() -> None:
    node = Cluster()
    keys = {"": b"at 3", "/times/0": b"t", "/destination": b"?p=hush", "~other": b"x", START_SUFFIX: b"x"}
    node.commit(*(Operation(put=PutKey(key=f"forward/big{end}", value=value)) for end, value in keys.items()))
    node.commit(set_receiver(CENTRE, adopt_key="forward/big"))
    assert position(node) == {"": b"at 3", "/times/0": b"t"}
    node.commit(Operation(put=PutKey(key="forward/big", value=b"at 1000")))
    node.commit(set_receiver(CENTRE, adopt_key="forward/big"))
    assert position(node)[""] == b"at 3"


def test_another_database_under_the_same_name_has_its_own_position_and_status() -> None:
    node = forwarding_cluster()
    node.commit(store_progress(CENTRE, TERM, status=ForwardStatus(lost_count=1)))
    node.commit(set_receiver(replace(CENTRE, position_id=8)))
    assert (position(node, 8), position(node), node.state.settings.forwarding.statuses) == (
        {},
        {"": b"at 5"},
        {},
    )


def test_there_are_at_most_four_receivers_and_each_can_still_be_changed() -> None:
    node = Cluster()
    receivers = [replace(CENTRE, name=f"r{number}", position_id=number) for number in range(5)]
    node.commit(*map(set_receiver, receivers[: limits.FORWARD_RECEIVERS_MAX]))
    assert isinstance(node.refusal(set_receiver(receivers[-1])), Overloaded)
    node.commit(set_receiver(replace(receivers[0], token="new")))


def test_the_oldest_unused_position_makes_way() -> None:
    node = Cluster()
    ids = [9, 3, 8, 4, 7, 5]
    for position_id in ids:
        receiver = replace(CENTRE, position_id=position_id)
        node.commit(
            set_receiver(receiver), put("", b"x", receiver=receiver), put("/a", b"y", receiver=receiver)
        )
    assert [one for one in ids if position(node, one)] == ids[-1 - limits.FORWARD_OLD_POSITIONS_MAX :]


@pytest.mark.parametrize(
    "ending",
    [delete_receiver(CENTRE.name), set_receiver(replace(CENTRE, position_id=99))],
    ids=["off", "other"],
)
def test_the_position_that_was_in_use_last_stays_however_long_ago_it_moved(ending: Operation) -> None:
    node = forwarding_cluster()
    for position_id in range(10, 10 + limits.FORWARD_OLD_POSITIONS_MAX):
        tried = replace(CENTRE, name="tried", position_id=position_id)
        node.commit(set_receiver(tried), put("", b"x", receiver=tried), delete_receiver("tried"))
    node.commit(ending)
    assert position(node) == {"": b"at 5"}
    assert not position(node, 10)


def test_a_position_is_bounded_and_can_shrink_at_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forwarding, "FORWARD_POSITION_BYTES_MAX", 100)
    node = Cluster()
    node.commit(set_receiver(CENTRE), put("", bytes(100)))
    assert isinstance(node.refusal(put("", bytes(101))), Overloaded)
    assert isinstance(node.refusal(put("/a", b"")), Overloaded)
    node.commit(put("", bytes(10)), put("/a", b""))


@pytest.mark.parametrize(
    "operation",
    [
        set_receiver(replace(CENTRE, name="")),
        set_receiver(replace(CENTRE, url="ftp://big/")),
        set_receiver(replace(CENTRE, ca="x" * limits.FORWARD_SETTING_BYTES_MAX)),
        put("", bytes(limits.VALUE_BYTES_MAX + 1)),
        store_progress(CENTRE, TERM, status=ForwardStatus(refused_series=("a",) * 4)),
        store_progress(CENTRE, TERM, status=ForwardStatus(cause="x" * 33)),
    ],
    ids=["name", "scheme", "size", "value", "series", "cause"],
)
def test_what_is_out_of_bounds_is_refused(operation: Operation) -> None:
    assert isinstance(forwarding_cluster().refusal(operation), InvalidArgument)


def test_a_receiver_shows_no_secret() -> None:
    assert (CENTRE.address, repr(CENTRE)) == ("https://big.example:8086", "StoredReceiver('centre')")


def test_a_receiver_gets_whole_roll_ups_only_by_name() -> None:
    assert CENTRE.gets("a", "t")
    assert not CENTRE.gets("a", "t@1h.mean")
    chosen = replace(CENTRE, sensor="a*", metric="*@*")
    assert [chosen.gets(sensor, "t@1h.mean") for sensor in "ab"] == [True, False]
