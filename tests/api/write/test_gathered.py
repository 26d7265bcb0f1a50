"""Gathered writes have the verdicts, the state, the alarm events and the watches of the same writes sent singly."""

from __future__ import annotations

import random
from collections import Counter
from itertools import groupby

import pytest

from appliance.errors import NotApplied
from appliance.model import Verdict
from appliance.node.access.access import EVERYONE
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_series
from appliance.state.write_operations import SmallWrite, gather
from appliance.times.time_slice import finish
from raftberry.v1.reading_pb2 import Readings, WriteRequest
from tests.api.write.test_shapes import Token
from tests.api.write.writing import WritingNode
from tests.state.alarms.home import MINUTE, SECOND, Home
from tests.state.fakes import NOW

RULES = (
    Rule("high", "*", "m0", Condition.ABOVE, 5.0, 3.0),
    Rule("slow", "*", "m1", Condition.ABOVE, 5.0, 3.0, MINUTE),
    Rule("silent", "*", "*", Condition.SILENT, for_ns=MINUTE),
    Rule("tap", "s0", "m0", Condition.COUNTS_ABOVE, 6.0, 6.0, within_ns=MINUTE),
)


class Sensor:
    """A sender that mostly numbers its writes well, but also repeats, skips and restarts its sequences."""

    def __init__(self, rng: random.Random, number: int) -> None:
        self.rng = rng
        self.name = f"s{number}"
        self.producer_id = {1: "", 2: "import-" + "0" * 32}.get(number, self.name)
        self.counts = rng.choice([[1], [1] * 5, [1] * 20, [3, 1]])
        self.is_timed = number != 3
        self.sequence = 0
        self.sent = []

    def request(self, now: int) -> bytes:
        rng = self.rng
        if self.sent and rng.random() < 0.1:
            return rng.choice(self.sent)
        self.sequence = max(
            self.sequence + rng.choices([1, 0, 3, -5, 2_000, -2_000], [80, 4, 4, 3, 1, 1])[0], 1
        )
        time = now + rng.choices([0, -5 * SECOND, -90 * MINUTE, 600 * MINUTE], [20, 2, 1, 1])[0]
        readings = [
            Readings(
                sensor=self.name,
                metric=f"m{metric}",
                time_unix_nano=range(time, time + count) if self.is_timed or count > 1 else (),
                value=rng.choices([1.0, 4.0, 9.0], [8, 1, 1], k=count),
            )
            for metric, count in enumerate(self.counts)
        ]
        sequence = self.sequence if self.producer_id else 0
        request = WriteRequest(readings=readings, producer_id=self.producer_id, sequence=sequence)
        self.sent.append(request.SerializeToString())
        return self.sent[-1]


def read_singly(node, raw, caller):
    operation = finish(node.requests.steps(raw, caller))
    if caller.is_limited and operation.sequence:
        operation.token = caller.name
    return operation


def gathered(writes):
    operations = []
    for is_small, run in groupby(writes, lambda write: isinstance(write, SmallWrite)):
        some = list(run)
        operations += [gather(some)] if is_small else some
    return operations


def verdicts(applied):
    results = []
    for operation, result in zip(applied.operations, applied.results, strict=True):
        results += result.of_writes or [result] * (len(operation.write_gathered.values) or 1)
    return [(one.verdict, one.index, type(one.error)) for one in results]


@pytest.mark.parametrize("seed", range(6))
def test_gathered_and_single_writes_give_the_same_hashes_and_alarm_events(seed):
    rng, seen = random.Random(seed), Counter()
    homes = together, singly = [Home(*RULES[: seed % 3 * 2]) for _ in range(2)]
    nodes = [WritingNode(), WritingNode()]
    for node, home in zip(nodes, homes, strict=True):
        node.cluster = home
    sensors = [Sensor(rng, number) for number in range(10)]
    callers = [EVERYONE, Token(), Token()]
    callers[1].name, callers[2].name = "old", "new"
    for step in range(40):
        writes, operations = [], []
        for sensor in rng.choices(sensors, k=rng.choice([1, 3, 25])):
            raw = sensor.request(NOW + step * SECOND)
            caller = rng.choice(callers) if sensor is sensors[4] else callers[sensors.index(sensor) % 2]
            operations.append(read_singly(nodes[1], raw, caller))
            write = nodes[0].requests.at_once(raw, caller)
            writes.append(write if isinstance(write, SmallWrite) else read_singly(nodes[0], raw, caller))
        if step % 9 == 8:
            deletion, at = delete_series(rng.choice(sensors).name, "*"), rng.randrange(len(writes))
            writes.insert(at, deletion)
            operations.insert(at, deletion)
        elapsed_ns = rng.choice([SECOND, SECOND, MINUTE])
        applied = together.apply(*gathered(writes), elapsed_ns=elapsed_ns)
        expected = verdicts(singly.apply(*operations, elapsed_ns=elapsed_ns))
        assert verdicts(applied) == expected
        assert nodes[0].effects(applied.index).columns() == nodes[1].effects(applied.index).columns()
        assert together.hash() == singly.hash()
        seen.update(own.verdict for result in applied.results for own in result.of_writes)
        if step % 10 == 9:
            for home in homes:
                home.wait(SECOND)
                home.checkpoint()
    assert together.state.alarms.events.by_id == singly.state.alarms.events.by_id
    assert together.state.alarms.events.by_id or not seed % 3
    assert set(seen) == set(Verdict)


def test_a_malformed_write_is_refused_alone():
    node = WritingNode()
    raw = WriteRequest(readings=[Readings(sensor="s", metric="m", value=[1])]).SerializeToString()
    node.write(raw)
    good = node.requests.at_once(raw, EVERYONE)
    bad = [
        SmallWrite(b"", good.times, good.values),
        SmallWrite(good.series, b"\7", good.values),
        SmallWrite(good.series, good.times, b"short"),
        SmallWrite(good.series, good.times, b""),
    ]
    applied = node.cluster.apply(gather([*bad, good]))
    assert [isinstance(one.error, NotApplied) for one in applied.results[0].of_writes] == [True] * 4 + [False]
    assert len(node.effects(applied.index).readings) == applied.reading_count == 1
