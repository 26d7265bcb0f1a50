"""The stored form of a position, and those that 0.7.0 has stored."""

from __future__ import annotations

import json
import struct
import zlib
from hashlib import blake2b

import pytest

from appliance import limits
from appliance.times.nanoseconds import HOUR_NS, TIME_MAX, TIME_MIN
from appliance.tools.forward.backlog import SPANS_MAX, Backlog, Span
from appliance.tools.forward.position import Position, PositionStore, Stored, decode_backlog, encode_backlog
from tests.tools.forward.model import BEGIN_NS, ModelCluster, World

HALL, PUMP = ("hall", "bar", False), ("pump", "bar", False)
TIMES = [BEGIN_NS // HOUR_NS * HOUR_NS - (100 - number) * HOUR_NS for number in range(100)]


def store_of(cluster):
    store = PositionStore(cluster, "big", "home", say=print)
    return store, store.load()


def digest(key):
    return blake2b(f"{key[0]}\0{key[1]}".encode(), digest_size=8).digest()


def test_a_backlog_keeps_its_stored_form():
    lines = b'["door","state",true,[[-5,7,2],[900000000000,9223372036854775807,1]]]\n'
    backlog = decode_backlog(zlib.compress(lines))
    assert list(backlog.items()) == [
        (("door", "state", True), [Span(-5, 7, 2), Span(9 * 10**11, TIME_MAX, 1)])
    ]
    assert zlib.decompress(encode_backlog(backlog)) == lines


def test_a_position_keeps_its_stored_form():
    world = World()
    world.cluster.write({PUMP: {TIMES[0]: 1.0}})
    world.start()
    world.run(1)
    census = digest(PUMP) + struct.pack("<qq", TIMES[0], 1)
    name = blake2b(census, digest_size=8).hexdigest()
    keys = world.cluster.list("forward/")
    head = json.loads(keys.pop("forward/big"))
    assert head.pop("parts") | {"totals": {}} == {
        "version": 1, "after_index": head["after_index"], "backlog": [], "fallback": [], "census": [name], "totals": {},
        "has_text": True,
    }  # fmt: skip
    assert (head.pop("cluster_id"), list(head)) == ("c1", ["after_index"])
    assert keys == {
        "forward/big/destination": b"home",
        f"forward/big/parts/{name}": census,
    }


def test_a_large_backlog_is_divided_over_keys_and_a_deleted_one_skips_nothing(monkeypatch):
    monkeypatch.setattr(limits, "VALUE_BYTES_MAX", 200)
    cluster, backlog = ModelCluster(), Backlog()
    for number in range(100):
        backlog.add((f"s{number}", "m", False), Span(number + 5, 7**20 + number**7, 1))
    store_of(cluster)[0].save(Stored(Position("c1", 9, backlog)))
    parts = cluster.list("forward/big/parts/")
    assert len(parts) > 1
    assert max(map(len, parts.values())) == 200
    assert dict(store_of(cluster)[1].position.backlog.items()) == dict(backlog.items())
    cluster.delete(min(parts))
    assert store_of(cluster)[1].unsent_from_ns == TIME_MIN


def test_the_closest_spans_are_joined_when_a_series_has_too_many():
    backlog = Backlog()
    for hour in (0, 50, 52, 100, 200):
        backlog.add_times(PUMP, [hour * HOUR_NS])
    assert len(backlog.spans(PUMP)) == SPANS_MAX
    assert backlog.spans(PUMP)[1] == Span(50 * HOUR_NS, 52 * HOUR_NS, 2)


@pytest.mark.parametrize("options", [{}, {"is_once": True}, {"start_ns": BEGIN_NS}])
@pytest.mark.parametrize(
    ("fields", "hall", "pump"),
    [
        ({}, [], []),
        ({"sensor": ""}, TIMES, TIMES),
        ({"sensor": "hall", "start_ns": TIMES[90]}, TIMES[90:], TIMES[90:]),
        ({"settled": {"cluster_id": "c1", "after_index": 1}}, [], TIMES),
        ({"settled": {"cluster_id": "c0", "after_index": 9}}, TIMES, TIMES),
        ({"settled": {"cluster_id": "c1", "after_index": 2, "sensor": ""}}, TIMES, TIMES),
    ],
)
def test_a_position_of_0_7_0_is_continued(fields, hall, pump, options):
    world = World()
    for key in (HALL, PUMP):
        world.cluster.write({key: dict.fromkeys(TIMES, 1.0)})
    head = {"cluster_id": "c1", "after_index": 2, "sensor": None, "start_ns": None, "settled": None} | fields
    world.cluster.put("forward/big", json.dumps(head).encode())
    world.cluster.put("forward/big/times/0", digest(HALL) + struct.pack("<i", TIMES[50] // HOUR_NS))
    world.cluster.write({HALL: {BEGIN_NS: 1.0}})
    world.start(**options)
    world.run(10)
    sent = world.receiver.series()
    assert (sorted(sent[HALL]), sorted(sent.get(PUMP, []))) == ([*hall, BEGIN_NS], pump)


def test_a_position_of_0_8_0_goes_by_its_parts_alone():
    cluster = ModelCluster()
    backlog = zlib.compress(b'["pump","bar",false,[[5,7,2]]]\n')
    name = blake2b(backlog, digest_size=8).hexdigest()
    parts = {"version": 1, "after_index": 9, "backlog": [name], "fallback": [], "census": [], "totals": {}}
    settled = {"cluster_id": "c1", "after_index": 9, "sensor": "", "start_ns": 5}
    head = {"cluster_id": "c1", "after_index": 1, "settled": settled, "parts": parts}
    cluster.put(f"forward/big/parts/{name}", backlog)
    cluster.put("forward/big", json.dumps(head).encode())
    stored = store_of(cluster)[1]
    assert (stored.position.after_index, stored.unsent_from_ns) == (9, None)
    assert dict(stored.position.backlog.items()) == {PUMP: [Span(5, 7, 2)]}


def test_a_restore_soon_after_moving_over_from_0_7_0_finds_an_import():
    world = World()
    world.cluster.write({HALL: dict.fromkeys(TIMES, 1.0)})
    world.cluster.put("forward/big", json.dumps({"cluster_id": "c1", "after_index": 1}).encode())
    world.cluster.put("forward/big/times/0", digest(HALL) + struct.pack("<i", TIMES[-1] // HOUR_NS))
    world.start()
    world.run(30)
    world.kill()
    imported_ns = TIMES[0] - HOUR_NS
    world.cluster.write({HALL: {imported_ns: 1.0}})
    world.cluster.cluster_id = "c2"
    world.start()
    world.run(30)
    assert imported_ns in world.receiver.series()[HALL]


@pytest.mark.parametrize("census", [b"", digest(HALL) + struct.pack("<qq", TIMES[-1], -1)])
def test_a_gap_sends_a_series_whole_that_was_never_counted(census):
    world = World()
    world.cluster.write({HALL: dict.fromkeys(TIMES, 1.0)})
    store_of(world.cluster)[0].save(Stored(Position("c1", 1), census))
    world.cluster.trimmed = len(world.cluster.log)
    world.start()
    world.run(30)
    assert sorted(world.receiver.series()[HALL]) == TIMES
