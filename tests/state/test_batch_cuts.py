"""Any readings, cut into batches in any way, give the same state and the same alarm events as one by one.

Two nodes apply the same entries. One gets a write for each reading. The other gets batches, makes checkpoints in a
real store, and restarts from it.
"""

from __future__ import annotations

import math
import random
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import pairwise
from pathlib import Path

import pytest
from msgspec.structs import replace

from appliance import limits
from appliance.model import Verdict
from appliance.names.origins import FieldType, Origin
from appliance.state import Applied
from appliance.state.alarms.operations import mute_alarm, set_alarm, set_alarm_target, turn_alarms
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.operations import delete_series
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.store import Store
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.head import CHUNK_READINGS_MIN
from raftberry.internal.v1 import command_pb2
from tests.state.alarms.batches import Reading, batch_of, write_batch
from tests.state.alarms.home import LEADER, MINUTE, PHONE, SECOND, YEAR_2036
from tests.state.fakes import NOW, Cluster
from tests.state.single_numbers import one_operation

STEPS = 40

LARGE = 1 << 53
FLOATS = (-20.0, -12.0, -11.0, -10.0, -9.0, 0.0, math.nan, math.inf, -math.inf, float(LARGE))
INTEGERS = (-12, -11, -10, 0, LARGE - 1, LARGE, LARGE + 1, (1 << 63) - 1, -(1 << 63))
TEXTS = ("open", "closed", "unavailable", "", "12", "a long text, " * 20)
RULES = (
    Rule("warm", "*", "t", Condition.ABOVE, -10.0, -12.0),
    Rule("warm-for-long", "*", "t", Condition.ABOVE, -10.0, -12.0, MINUTE),
    Rule("cold", "?", "*", Condition.BELOW, -11.0, -10.0),
    Rule("many", "*", "n", Condition.ABOVE, float(LARGE), -11.0),
    Rule("few", "a*", "n", Condition.BELOW, float(LARGE), float(LARGE), MINUTE),
    Rule("huge", "*", "n", Condition.BELOW, float(1 << 63), float(1 << 63)),
    Rule("open", "*", "*", Condition.IS, text="open"),
    Rule("gone", "*", "t", Condition.IS, for_ns=MINUTE, text="unavailable"),
    Rule("not-closed", "*", "*", Condition.IS_NOT, text="closed"),
    Rule("warm-briefly", "*", "t", Condition.ABOVE, -11.0, -12.0, 3),
    Rule("not-open-briefly", "*", "*", Condition.IS_NOT, for_ns=3, text="open"),
    Rule("silent", "*", "*", Condition.SILENT, for_ns=MINUTE),
    Rule("silent-t", "b", "t", Condition.SILENT, for_ns=2 * MINUTE),
)


class Trial:
    def __init__(self, seed: int, store: Store) -> None:
        self._rng = random.Random(seed)
        self._unix_ns = NOW
        self._sensors = ["a", "b"]
        self._sent = 0
        self.batched = Cluster(store=store)
        self.single = Cluster()
        self.kinds: Counter[str] = Counter()
        rules = self._rng.sample(RULES, self._rng.randint(1, len(RULES)))
        self._both(set_alarm_target(PHONE), *map(set_alarm, rules))

    def step(self) -> None:
        rng = self._rng
        steps = (self._write, self._wait, self._change, self._checkpoint, self.batched.restart)
        rng.choices(steps, (10, 4, 3, 2, 1))[0]()
        if rng.random() < 0.3:
            self.batched.state.alarms.search_some()
        events = self.batched.state.alarms.events.by_id
        assert list(map(str, events.values())) == list(
            map(str, self.single.state.alarms.events.by_id.values())
        )
        assert self.batched.hash() == self.single.hash()

    def _both(self, *operations: command_pb2.Operation, elapsed_ns: int = 0) -> None:
        for node in (self.batched, self.single):
            self._apply(node, operations, elapsed_ns)

    def _apply(self, node: Cluster, operations: Iterable[command_pb2.Operation], elapsed_ns: int) -> Applied:
        node.unix_ns = self._unix_ns - elapsed_ns
        return node.apply(*operations, elapsed_ns=elapsed_ns)

    def _checkpoint(self) -> None:
        self.batched.checkpoint()
        self.batched.state.free_deleted_series()

    def _wait(self) -> None:
        elapsed_ns = self._rng.choice((SECOND, MINUTE, 10 * MINUTE))
        # Now and then a leader's clock is behind that of the one before, or was never set.
        self._unix_ns = self._rng.choices(
            (max(self._unix_ns, NOW) + elapsed_ns, NOW - 60 * MINUTE, 5), (8, 1, 1)
        )[0]
        self._both(elapsed_ns=elapsed_ns)
        for node in (self.batched, self.single):
            due = node.state.alarms.schedule.review(node.state.elapsed_ns, silences_from_ns=0).due
            self._apply(node, [turn_alarms(due, LEADER)] if due else [], 0)

    def _change(self) -> None:
        rng = self._rng
        rule = rng.choice(RULES)
        changes = (
            set_alarm(rule),
            set_alarm(replace(rule, sensor=rng.choice(self._sensors))),
            mute_alarm(rule.name, for_ns=MINUTE),
            delete_series(rng.choice(self._sensors), rng.choice("tns*")),
        )
        self._both(rng.choice(changes))

    def _write(self) -> None:
        rng = self._rng
        if rng.random() < 0.2:
            self._sensors.append(rng.choice("abc") + str(len(self._sensors)))
        readings = [one for _ in range(rng.choice((1, 3, 10, 30))) for one in self._run()]
        cuts = sorted({0, len(readings), *rng.choices(range(len(readings)), k=rng.choice((0, 0, 1, 5)))})
        parts = [readings[begin:end] for begin, end in pairwise(cuts)]
        batches = [write_batch(self.batched.state, part, by_ref=rng.random() < 0.7) for part in parts]
        singles = [self._alone(one) for one in readings]
        elapsed_ns = rng.choice((0, SECOND))
        for node, operations in ((self.batched, batches), (self.single, singles)):
            assert {one.verdict for one in self._apply(node, operations, elapsed_ns).results} == {
                Verdict.APPLIED
            }
            self.kinds.update(str(operation.WhichOneof("kind")) for operation in operations)
        self.kinds["run"] += sum(len(operation.write_batch.runs) for operation in batches)

    def _alone(self, reading: Reading) -> command_pb2.Operation:
        """Return the write of one reading: a batch, or at even times the form that 0.8.0 has for a number."""
        batch = batch_of([reading], self.single.state)
        if reading.time % 2 or batch.names or batch.texts or batch.origins:
            return self.single.state.write_operation(batch)
        return one_operation(batch.series.item(), reading.time, batch.bits.item())

    def _run(self) -> Iterator[Reading]:
        """Yield some readings of one series. Each metric has numbers of one type, and text."""
        rng = self._rng
        sensor, metric = rng.choice(self._sensors), rng.choice("ttns")
        is_text = rng.random() < (0.8 if metric == "s" else 0.15)
        choices = TEXTS if is_text else INTEGERS if metric == "n" else FLOATS
        values = rng.sample(choices, rng.choice((1, 2, len(choices))))
        is_orderly = rng.random() < 0.5
        for number in range(rng.choices((1, 2, 9, CHUNK_READINGS_MIN + 3), (120, 40, 20, 1))[0]):
            field_type = FieldType.STRING if is_text else FieldType.FLOAT
            tags = (("sensor", sensor), ("room", str(rng.randrange(10))))
            origin = (
                Origin(metric, tags[::-1], "value", field_type) if rng.random() < 0.1 / (number + 1) else None
            )
            yield Reading(sensor, metric, self._time(is_orderly=is_orderly), rng.choice(values), origin)

    def _time(self, *, is_orderly: bool) -> int:
        """Return the next time, or one that is repeated, late, of the future or extreme."""
        rng = self._rng
        self._sent += 1
        now = self._unix_ns + self._sent
        if is_orderly:
            return now
        horizon = self._unix_ns + 5 * MINUTE
        times = (
            now,
            now - now % 8,
            now - rng.randrange(40),
            now - 30 * MINUTE,
            horizon,
            horizon + 1,
            YEAR_2036,
        )
        return rng.choices((*times, TIME_MIN, TIME_MAX - 1), (60, 60, 60, 20, 1, 4, 2, 2, 1))[0]


def run_seed(seed: int, directory: Path, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Run a trial, some with low limits. Return how often each form of write occurred, and the events."""
    print("seed", seed)
    directory.mkdir()
    if seed % 3 == 0:
        monkeypatch.setattr(limits, "ALARM_INSTANCES_MAX", 12)
    if seed % 4 == 0:
        monkeypatch.setattr(limits, "ALARM_EVENTS_MAX", 3)
    store = LmdbStore.create(directory, map_bytes=1 << 26)
    try:
        trial = Trial(seed, store)
        for _ in range(STEPS):
            trial.step()
    finally:
        store.close()
    return trial.kinds + Counter(events=trial.batched.state.alarms.events.last_id)


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(2), pytest.param(range(2, 24), marks=pytest.mark.long)], ids=str)
def test_batches_give_the_state_and_the_events_of_single_readings(seeds: range, tmp_path: Path) -> None:
    counts: Counter[str] = Counter()
    for seed in seeds:
        with pytest.MonkeyPatch.context() as patch:
            counts += run_seed(seed, tmp_path / str(seed), patch)
    assert set(counts) == {"write_batch", "write_one", "run", "events"}
