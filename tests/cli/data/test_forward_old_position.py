"""`forward` goes on from the keys that earlier releases have stored."""

from __future__ import annotations

import json
import struct
import zlib
from hashlib import blake2b

import pytest

from appliance.state.forward.marks import COUNT
from appliance.state.forward.table import id_of_name
from appliance.times.nanoseconds import HOUR_NS, TIME_MAX
from tests.forward.receiver import line_receiver
from tests.replication.harness import put

pytestmark = pytest.mark.slow

TIMES = [1_700_000_000 * 10**9 + number * HOUR_NS for number in range(100)]
NEWER, LATE = TIMES[-1] + HOUR_NS, TIMES[0] + 1


class House:
    """A node with two series, and a position that has sent them."""

    def __init__(self, served, command, receiver):
        self.node, self.command, self.receiver = served, command, receiver
        for sensor in ("hall", "pump"):
            self.write(sensor, *TIMES)
        self.index = served.node.state.position.index
        self.head = {"cluster_id": served.run(served.node.status).cluster_id, "after_index": self.index}

    def write(self, sensor, *times):
        self.node.store(sensor, "bar", dict.fromkeys(times, 1.0))

    def store(self, backlog=(), count=100, **fields):
        """Store the keys as 0.8.0 does."""
        counts = sorted(
            blake2b(f"{sensor}\0bar".encode(), digest_size=8).digest() for sensor in ("hall", "pump")
        )
        parts = {
            "backlog": zlib.compress(json.dumps(["pump", "bar", False, backlog]).encode())
            if backlog
            else b"",
            "fallback": b"",
            "census": b"".join(digest + struct.pack("<qq", TIMES[-1], count) for digest in counts),
        }
        names = {
            kind: [blake2b(part, digest_size=8).hexdigest()] if part else [] for kind, part in parts.items()
        }
        for kind, part in parts.items():
            for name in names[kind]:
                self.node.commit(put(f"forward/big/parts/{name}", part))
        named = {"version": 1, "after_index": self.index, "totals": {"lost_count": 3}} | names
        self.node.commit(put("forward/big", json.dumps(self.head | {"parts": named} | fields).encode()))

    def sent(self, *options):
        """Run once, and return the times that arrive of both series. A second run must send nothing."""
        words = "forward", self.receiver.url, "--name", "big", "--once"
        assert [self.command(*words, *more).status for more in (options, ())] == [0, 0]
        assert sorted(self.node.node.state.keys("forward/big/parts/")) == []
        lines = list(self.receiver.lines.elements())
        return [
            sorted(int(one.split()[-1]) for one in lines if f"={sensor} " in one)
            for sensor in ("hall", "pump")
        ]


@pytest.fixture
def house(node, raftberry, monkeypatch):
    monkeypatch.setattr("appliance.api.watching.PROGRESS_SECONDS", 0.005)
    with line_receiver() as receiver:
        receiver.headers = {"X-Influxdb-Build": "OSS"}
        yield House(node, raftberry, receiver)


def test_the_backlog_and_the_log_are_sent_and_no_history(house):
    house.store([[TIMES[5], TIMES[6], 2], [TIMES[98] + 1, TIME_MAX, 0]], after_index=1)
    house.write("hall", LATE, NEWER)
    assert house.sent() == [[LATE, NEWER], [TIMES[5], TIMES[6], TIMES[99]]]


def test_a_span_without_an_end_gets_a_count_so_that_a_drop_into_it_is_reported(house):
    house.store([[TIMES[50], TIME_MAX, 0]])
    house.receiver.answer = lambda _: (400, "database is required")
    assert house.command("forward", house.receiver.url, "--name", "big", "--once").status == 2
    position = house.node.run(lambda: house.node.node.state.marks.find(id_of_name("big")))
    assert position.closed[COUNT].tolist() == [50]


def test_a_start_time_counts_too(house):
    house.store()
    assert house.sent("--from", str(TIMES[98] // 10**9)) == [TIMES[98:], TIMES[98:]]


def test_the_text_that_it_left_out_is_sent(house):
    house.node.store("hall", "by", {5: "Anna"})
    house.index += 1
    house.store()
    assert house.sent() == [[5], []]


@pytest.mark.parametrize("fields", [{}, {"cluster_id": "before the restore"}])
def test_without_the_log_a_series_is_sent_whole_only_if_it_has_got_late_readings(house, fields):
    house.store(**fields)
    house.write("hall", NEWER)
    house.write("pump", LATE)
    if not fields:
        house.node.run(house.node.node.trim_log)
    assert house.sent() == [[NEWER], sorted([LATE, *TIMES])]


def test_without_the_log_a_series_that_was_never_counted_is_sent_whole(house):
    house.store(count=-1, cluster_id="before the restore")
    assert house.sent() == [TIMES, TIMES]


def test_a_missing_part_skips_nothing(house, raftberry):
    house.store([[TIMES[5], TIMES[6], 2]])
    assert (
        raftberry(
            "kv", "delete", min(one.key for one in house.node.node.state.keys("forward/big/parts/"))
        ).status
        == 0
    )
    assert house.sent() == [TIMES, TIMES]


@pytest.mark.parametrize(
    ("fields", "times"),
    [
        ({}, []),
        ({"sensor": ""}, TIMES),
        ({"sensor": "hall", "start_ns": TIMES[90]}, TIMES[90:]),
        ({"settled": {"cluster_id": "other", "after_index": 9}}, TIMES),
    ],
)
def test_a_position_of_0_7_0_is_continued(house, fields, times):
    house.store(parts=None, **fields)
    house.write("hall", NEWER)
    assert house.sent() == [[*times, NEWER], times]
