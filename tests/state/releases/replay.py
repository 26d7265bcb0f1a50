"""Replays a history on the state machine of any version, and notes all that it answers.

A release runs this file too, as a script in its own source tree. So it imports nothing from the tests, and knows the
names that each release had. A history is a list of steps: a command in hex, or the name of a method of `Replay`.
"""

from __future__ import annotations

import json
import sys
from hashlib import sha256

from appliance import state
from appliance.model import Position
from appliance.storage.memory import MemoryDisk, MemoryStore
from appliance.storage.store import StoreBatch

try:
    from appliance.tsdb.query import spec
except ImportError:  # Before feature level 11.
    spec = state

STEPS = ("checkpoint", "compact", "restart", "look")
"""No entry comes during a checkpoint: up to level 13, a release may then store a later state of an alarm."""


def small_options():
    """Return bounds that a short history reaches, in the terms of any version."""
    options = {"series_max": 24, "producers_max": 3, "page_bytes": 160}
    if segments := getattr(state.StateOptions(), "segments", None):
        options["segments"] = type(segments)(1 << 19, 4, 2, 20, 400, 2)
    return state.StateOptions(**options)


def answers(machine, read):
    """Yield what a client can learn of the series: their lists, latest readings, readings and aggregates."""
    yield machine.series_count, machine.reading_count
    for one in machine.latest("", ""):
        yield one.sensor, one.metric, one.time, one.value
    for one in machine.series("*", "*"):
        yield (
            one.sensor,
            one.metric,
            one.unit,
            dict(one.labels),
            one.reading_count,
            one.first_time,
            one.last_time,
        )
    aggregates = {"aggregations": (spec.Aggregation.MEAN, spec.Aggregation.COUNT), "step_ns": 7 * 10**9}
    for globs in (("*", "*"), ("a", "x"), ("[ab]", "y")):
        for options in ({}, {"descending": True}, aggregates):
            found = {}
            query = machine.prepare_query(spec.QuerySpec(*globs, -20, 10**12, limit=700, **options), read())
            for chunk in query.run():
                readings = found.setdefault((chunk.sensor, chunk.metric, int(chunk.aggregation)), [])
                readings += zip(chunk.times.tolist(), chunk.values.tolist(), strict=True)
            yield sorted(found.items())


class Replay:
    def __init__(self, stored=None):
        """Begin with an empty store, or with one that `stored` has returned."""
        self._store = MemoryStore(MemoryDisk())
        if stored:
            puts = [
                (table, bytes.fromhex(key), bytes.fromhex(value)) for table, key, value in stored["records"]
            ]
            self._store.commit(StoreBatch(position=Position(stored["index"], 1), puts=puts))
        self._commands = []
        self.restart()

    def run(self, history):
        """Return what each step says. The steps before the position of the first store are passed over."""
        lines = []
        for step in history:
            is_held = self._state.position.index > len(self._commands) + 1
            if step not in STEPS:
                self._commands.append(bytes.fromhex(step))
            lines.append(None if is_held else getattr(self, step)() if step in STEPS else self._apply_last())
        return lines

    def stored(self):
        with self._store.snapshot() as reader:
            records = [[table, key.hex(), bytes(value).hex()] for table, key, value in reader.records()]
            return {"index": reader.position.index, "records": records}

    def _apply_last(self):
        applied = self._state.apply(len(self._commands) + 1, 1, self._commands[-1])
        results = [
            f"{one.verdict.name} {type(one.error).__name__} {one.index} {one.mod_revision} {one.deleted:d} "
            f"{one.series_count}"
            for one in applied.results
        ]
        digest = self._state.hash(self._store.snapshot()).hex()[:12]
        return f"entry {applied.index}: {results}, {applied.reading_count} readings, hash {digest}"

    def look(self):
        found = list(answers(self._state, self._store.snapshot))
        return f"answers {sha256(repr(found).encode()).hexdigest()[:12]}"

    def checkpoint(self):
        work, read = self._state.capture_checkpoint(), self._store.snapshot
        for batch in work.batches(read) if hasattr(work, "batches") else [work.batch(read)]:
            self._store.commit(batch)
        self._state.checkpoint_done(work)

    def compact(self):
        compact_some = getattr(self._state, "compact_some", None) or getattr(self._state, "merge_some", None)
        if compact_some and (part := compact_some(self._store.snapshot, bytes_max=2_000)):
            self._store.commit(part.changes if hasattr(part, "changes") else part.batch)
            self._state.moved(part)

    def restart(self):
        with self._store.snapshot() as reader:
            self._state = state.StateMachine.restore(reader, small_options())
        for index, command in enumerate(self._commands, 2):
            self._state.apply(index, 1, command)


def replay(history, stored=None):
    """Return the lines of a history, and its store: in the middle, and at the end."""
    replayed = Replay(stored)
    result = {"lines": [], "stores": []}
    for half in (history[: len(history) // 2], history[len(history) // 2 :]):
        result["lines"] += replayed.run(half)
        result["stores"].append(replayed.stored())
    return result


if __name__ == "__main__":
    json.dump([replay(*arguments) for arguments in json.load(sys.stdin)], sys.stdout)
