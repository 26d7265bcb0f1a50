"""A data directory with readings in every place of store and journal, and what a salvage makes of it."""

from __future__ import annotations

import io
import random
from pathlib import Path

import numpy as np
from msgspec import Struct

from appliance import features
from appliance.model import REGULAR, ClusterId, HardState, MachineId, Member, MemberId, Position
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.salvage.backup import Losses, salvage_directory
from appliance.state import StateMachine, StateOptions
from appliance.state.operations import encode_command, found_cluster, put_key, raise_feature_level
from appliance.state.write_operations import with_refs
from appliance.storage.batch import Append, SetHardState, TrimTo
from appliance.storage.directory import DataDirectory
from appliance.storage.store import Store, StoreBatch
from appliance.times.nanoseconds import SECOND_NS
from appliance.tsdb.encoding.batch import Batch, name_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import key_of, text_key
from appliance.tsdb.options import SegmentSizes
from appliance.tsdb.query.spec import QuerySpec
from raftberry.internal.v1 import command_pb2
from tests.storage.memory import MemoryDisk, MemoryStore

STORE = "store.1/data.mdb"
START_NS = 1_800_000_000 * SECOND_NS
OPTIONS = StateOptions(segments=SegmentSizes(segments_per_compaction=3))
MEMBERS = (Member(MemberId(1), "pi", 1, "127.0.0.1:7441"),)

Value = float | int | str
Readings = dict[int, tuple[str, Value]]
"""Sensor and value by time. No two readings have the same time, so one under a wrong name shows."""


class House:
    """Writes to a data directory as a node does."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.directory = DataDirectory.open(
            path, name="pi", machine_id=MachineId("m"), founders=["pi"], draw_member_id=lambda: 1
        )
        self.directory.set_cluster(ClusterId(7), MEMBERS)
        self.directory.journal.allow_ring()
        self.state = StateMachine(OPTIONS)
        self.readings: Readings = {}
        self.arrived_ns: dict[int, int] = {}
        """The time of each reading's entry."""

        self._rng = random.Random(1)
        self._now_ns = START_NS
        self.commit(found_cluster(MEMBERS), raise_feature_level(features.LEVEL))

    def commit(self, *operations: command_pb2.Operation) -> None:
        self._now_ns += SECOND_NS
        index = self.state.position.index + 1
        command = encode_command(operations, time_unix_nano=self._now_ns, elapsed_nano=1)
        self.directory.journal.commit(
            [Append(((REGULAR + command, index, 1),)), SetHardState(HardState(1, None, index - 1))]
        )
        assert not any(result.error for result in self.state.apply(index, 1, command).results)

    def write(self, counts: dict[str, int]) -> None:
        """Write readings in one entry. Sensors called `door…` have texts, `meter…` integers, and the others floats."""
        series: list[int] = []
        times: list[int] = []
        bits: list[int] = []
        texts: list[bytes] = []
        names: list[bytes] = []
        for sensor, count in counts.items():
            kind = {"door": TEXT_KIND, "mete": INTEGER_KIND}.get(sensor[:4], FLOAT_KIND)
            series += [name_id(len(names), kind)] * count
            names.append(text_key(key_of(sensor, "m")) if kind == TEXT_KIND else key_of(sensor, "m"))
            for _ in range(count):
                times.append(START_NS + len(self.readings) * SECOND_NS)
                value: Value = self._rng.getrandbits(40)
                if kind == TEXT_KIND:
                    value = f"opened by {value:x}" * 3
                    bits.append(len(texts))
                    texts.append(value.encode())
                else:
                    value = value if kind == INTEGER_KIND else int(value) / 7
                    bits.append(int(np.array([value]).view(np.int64)[0]))
                self.readings[times[-1]] = (sensor, value)
                self.arrived_ns[times[-1]] = self._now_ns + SECOND_NS
        batch = Batch(np.array(series), np.array(times), np.array(bits), names, texts)
        self.commit(self.state.write_operation(with_refs(self.state._tables.series, batch)))

    def checkpoint(self) -> None:
        store_state(self.state, self.directory.store)

    def trim(self) -> None:
        position = self.directory.store.checkpoint()
        self.directory.journal.commit([TrimTo(position.index, position.term)])

    def live(self, *, rounds: int, trimmed_rounds: int) -> None:
        """Fill the store's tables, then the journal's LMDB and its ring. Then the power fails."""
        self.commit(
            command_pb2.Operation(
                set_policy={"policy": {"sensor": "*", "metric": "*", "keep_nano": 1 << 60}}
            ),
            command_pb2.Operation(
                set_policy={
                    "policy": {
                        "sensor": "cellar",
                        "metric": "*",
                        "keep_nano": 1 << 61,
                        "roll_ups": [{"width_nano": 3_600 * SECOND_NS}],
                    }
                }
            ),
            command_pb2.Operation(set_alarm={"rule": ALARM}),
            *(put_key(f"key-{number}", bytes(100)) for number in range(40)),
        )
        rooms = {f"room-{number}-{'x' * 60}": 2 for number in range(50)}
        for number in range(rounds):
            self.write({"cellar": 2_100, "meter": 20, "door": 20, **rooms})
            self.commit(
                command_pb2.Operation(mark_roll_ups={"series": [{"sensor": "cellar", "metric": "m"}]})
            )
            self.checkpoint()
            if number < trimmed_rounds:
                self.trim()
        for number in range(8):
            self.write({"cellar": 30, "door": 2, f"late-{number // 3}": 10})
        self.directory.journal.drain_ring()
        for number in range(6):
            self.write({"meter": 1, f"new-{number // 2}": 1})
        self.directory.close()


ALARM = {"name": "warm", "sensor": "room-1*", "metric": "m", "condition": "ABOVE", "limit": 1}


def store_state(state: StateMachine, store: Store) -> None:
    work = state.capture_checkpoint()
    for batch in work.batches(store.snapshot):
        store.commit(batch)
    state.checkpoint_done(work)
    while compacted := state.compact_some(store.snapshot):
        store.commit(compacted.changes)
        state.moved(compacted)


class Salvaged(Struct, dict=True):
    losses: Losses
    state: StateMachine
    store: Store

    def readings(self) -> Readings:
        spec = QuerySpec("", "", include_text=True).raw()
        found = [
            (time, (chunk.sensor, value))
            for chunk in self.state.prepare_query(spec, self.store.snapshot()).run(None)
            for time, value in zip(chunk.times.tolist(), chunk.values.tolist(), strict=True)
        ]
        assert len(dict(found)) == len(found)
        return dict(found)


def salvage(data: Path) -> Salvaged:
    """Return the state in the salvaged backup."""
    losses = Losses()
    chunks = salvage_directory(data, losses, scratch=data.parent, wall_ns=1)
    backup = BackupReader(io.BytesIO(b"".join(chunks)))
    store = MemoryStore(MemoryDisk())
    store.commit(StoreBatch(Position(backup.header.index, backup.header.term), list(backup.records())))
    return Salvaged(losses, StateMachine.restore(store.snapshot(), OPTIONS), store)


def unexplained(house: House, found: Readings, losses: Losses) -> list[int]:
    """Return the times of the missing readings that no loss covers."""

    def is_named(time: int) -> bool:
        arrived_ns = house.arrived_ns[time]
        names = (house.readings[time][0], "salvaged")
        return (
            losses.has_lost_series
            or any(gap.after_ns < arrived_ns < (gap.before_ns or 1 << 63) for gap in losses.gaps)
            or any(loss.names[0] in names and loss.first <= time <= loss.last for loss in losses.series)
        )

    return [time for time in house.readings.keys() - found.keys() if not is_named(time)]
