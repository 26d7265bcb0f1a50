"""Replays a history on the state machine of any version, and notes all that it answers.

A release runs this file too, as a script in its own source tree. So it imports from the tests only the store
in memory.

A history is a list of steps: a command in hex, or the name of a method of `Replay`.
"""

from __future__ import annotations

import json
import sys
import zlib
from contextlib import ExitStack
from hashlib import sha256
from unittest.mock import patch

from appliance import features, state
from appliance.model import Position
from appliance.storage.store import StoreBatch
from appliance.tsdb.options import SegmentSizes
from appliance.tsdb.query import spec
from tests.storage.memory import MemoryDisk, MemoryStore

STEPS = ("checkpoint", "compact", "restart", "look")


def small_options(**changes):
    """Return bounds that a short history reaches."""
    options = {"series_max": 24, "producers_max": 3, "page_bytes": 160, **changes}
    return state.StateOptions(segments=SegmentSizes(1 << 19, 4, 2, 20, 400, 2), **options)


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
    options = staticmethod(small_options)

    def __init__(self, stored=None):
        """Begin with an empty store, or with one that `stored` has returned."""
        self._store = MemoryStore(MemoryDisk())
        # A history may have no checkpoint in its first half. Its store is then as empty as a new one.
        if stored and stored["records"]:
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
            f"{one.series_count}{self._details(one)}"
            for one in applied.results
        ]
        digest = self._state.hash(self._store.snapshot()).hex()[:12]
        return f"entry {applied.index}: {results}, {applied.reading_count} readings, hash {digest}"

    def _details(self, result):
        """Return what a result has gained at level 19: the number of deleted keys, and the verdict of each write."""
        if self._state.feature_level < features.V0_9:
            return ""
        writes = (f" {one.verdict.name}/{type(one.error).__name__}/{one.index}" for one in result.of_writes)
        return f" {result.deleted_count}{''.join(writes)}"

    def look(self):
        found = list(answers(self._state, self._store.snapshot))
        return f"answers {sha256(repr(found).encode()).hexdigest()[:12]}"

    def checkpoint(self):
        work, read = self._state.capture_checkpoint(), self._store.snapshot
        for batch in work.batches(read):
            self._store.commit(batch)
        self._state.checkpoint_done(work)

    def compact(self):
        if part := self._state.compact_some(self._store.snapshot, bytes_max=2_000):
            self._store.commit(part.changes)
            self._state.moved(part)

    def restart(self):
        with self._store.snapshot() as reader:
            self._state = state.StateMachine.restore(reader, self.options())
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


# The histories of subjects.py.

SMALL_LIMITS = {
    "ALARM_INSTANCES_MAX": 6, "ALARM_METERS_MAX": 3, "ALARM_EVENTS_MAX": 4, "SERIES_PER_RESERVED": 2,
    "CORRECTIONS_MAX": 4, "DEVICE_HINTS_MAX": 2, "DEVICE_HINT_BYTES_MAX": 27, "DEVICE_CHANGES_MAX": 3,
    "DEVICE_CHANGES_BYTES_MAX": 52, "OWNER_DESCRIPTIONS_MAX": 3, "OWNER_DESCRIPTION_BYTES_MAX": 45,
    "DISCOVERED_SERIES_MAX": 4, "DISCOVERED_BYTES_MAX": 90, "FEEDS_BYTES_MAX": 310, "VIEWS_MAX": 3,
    "HOME_VIEWS_MAX": 1, "PRICED_METERS_MAX": 2, "TOMBSTONES_MAX": 2, "SPOOL_WRITERS_MAX": 2,
    "PRODUCER_DETAILS_MAX": 280, "TOKENS_MAX": 3, "SCOPES_TOTAL_BYTES_MAX": 4, "INVITES_MAX": 2, "LOGINS_MAX": 3,
    "MQTT_USERS_MAX": 3, "MQTT_USERS_BYTES_MAX": 16, "MQTT_FILTERS_MAX": 3, "MQTT_IGNORED_BYTES_MAX": 7,
    "FORWARD_COMMAND_POSITIONS_MAX": 2, "HANDOVERS_MAX": 3, "HOLES_MAX": 2, "EXTRA_MARKS_MAX": 4,
    "ASSIGNMENTS_BYTES_MAX": 400, "CLAIMS_BYTES_MAX": 400,  # one limit, which 0.10.0 knows by the second name
}  # fmt: skip
STATE_TABLES = (
    "access", "alarms", "broker", "corrections", "descriptions", "keys", "outcomes", "policies", "producers",
    "settings",
)  # fmt: skip


def small_limits():
    """Return a context in which the state has SMALL_LIMITS, also in the modules that import them by name."""
    stack = ExitStack()
    for name, module in list(sys.modules.items()):
        if name.startswith(("appliance.limits", "appliance.state")):
            for key in SMALL_LIMITS.keys() & vars(module):
                stack.enter_context(patch.object(module, key, SMALL_LIMITS[key]))
    return stack


def subject_options():
    broker = type(state.StateOptions().broker)(3, 8, 2, 3, 1_030, 3, 5, 2, 6, 2)
    return small_options(keys_max=3, key_value_bytes_max=9, producers_max=4, broker=broker)


def facts(machine):
    """Yield what the leader and the pages learn from the tables."""
    alarms, now_ns, table, broker = machine.alarms, machine.elapsed_ns, machine.descriptions, machine.broker
    schedule = alarms.schedule
    # The leader reviews only when the schedule says so.
    said_ns = schedule.next_ns
    review = schedule.review(now_ns, silences_from_ns=0)
    is_timely = said_ns <= max(schedule.next_ns, now_ns)
    yield [one.key for one in review.due], schedule.next_ns, review.entry_every_ns, is_timely
    for key, one in sorted(alarms.instances.items()):
        yield key, one.state(now_ns), one.is_recovering, one.shown_since_unix_ns, alarms.value_of(one, now_ns)
        yield one.since_ns, one.due_at_ns, one.entry_every_ns, one.muted_until_ns, one.remind_at_ns
    yield alarms.records()
    yield alarms.events.open_count, sorted(alarms.notified_names("json")), sorted(alarms.ahead.items())
    yield machine.due_expirations(), machine.next_expiry_elapsed_ns(), machine.key_bytes
    yield [machine.producer_highest("p", token) for token in ("", "s", "t", "new")]
    yield (
        broker.next_number,
        broker.sessions.queued_bytes,
        broker.retained.size_bytes,
        broker.wills.size_bytes,
    )
    found = table.discovery
    yield found.series_count, found.size_bytes, table.feeds.size_bytes, sorted(table.feeds.topics.items())
    yield sorted(table.views.by_name), sorted(table.prices.by_names), sorted(table.changes.retired.by_change)
    for name in ("a", "b", "d", "h", "x/d", "x/e") if found.series_count else ():
        yield (
            found.whole_device(name),
            found.device_name(name),
            found.room(name),
            found.topics_of_device(name),
        )
        yield found.device_of_sensor(name), found.of_series((name, "m")).device


def _digest(values):
    return sha256(repr(list(values)).encode()).hexdigest()[:8]


def _inflated(table, key, value):
    """Return a record, with the marks of a forwarding uncompressed: each build of zlib gives other bytes."""
    if table == "settings" and key.startswith(b"o".hex()) and len(key) > 18:
        value = value[:2] + zlib.decompress(bytes.fromhex(value[2:])).hex()
    return [table, key, value]


class SubjectReplay(Replay):
    """Notes all fields of results, the facts, and the records of each checkpoint.

    A restart takes a hash, and from level 19 on each look does.
    """

    options = staticmethod(subject_options)

    def _apply_last(self):
        applied = self._state.apply(len(self._commands) + 1, 1, self._commands[-1])
        (one,) = applied.results
        said = type(one.error).__name__ if one.error else one.verdict.name
        numbers = (
            one.index,
            one.mod_revision,
            one.deleted,
            one.series_count,
            one.skipped_count,
            one.correction_id,
        )
        return f"entry {applied.index}: {said} {numbers}{self._details(one)}"

    def look(self):
        hashes = [self.hash()] if self._state.feature_level >= features.V0_9 else []
        return f"facts {_digest([*facts(self._state), *hashes])}"

    def hash(self):
        return self._state.hash(self._store.snapshot()).hex()[:8]

    def restart(self):
        super().restart()
        return f"hash {self.hash()}"

    def checkpoint(self):
        super().checkpoint()
        records = (_inflated(*record) for record in self.stored()["records"] if record[0] in STATE_TABLES)
        return f"records {_digest(records)}"


def replay_subject(history, stored=None):
    with small_limits():
        return SubjectReplay(stored).run(history)


def subject_stores(history):
    """Return the stores of a subject's history, each with its hash: in the middle, and at the end."""
    stores = []
    with small_limits():
        replayed = SubjectReplay()
        for half in (history[: len(history) // 2], history[len(history) // 2 :]):
            replayed.run([*half, "checkpoint"])
            stores.append(replayed.stored() | {"hash": replayed.hash()})
    return stores


def hash_of_subject_store(stored):
    with small_limits():
        return SubjectReplay(stored).hash()


# The histories of fleets.py.


def fleet_limits():
    """Return a context in which the busiest producers displace each other's details."""
    return patch.object(sys.modules["appliance.limits"], "PRODUCER_DETAILS_MAX", 700)


def fleet_options():
    return state.StateOptions(producers_max=16)


class FleetReplay(SubjectReplay):
    """Notes the verdict of each write, and the hash and the alarms' events after each entry."""

    options = staticmethod(fleet_options)

    def _apply_last(self):
        line = Replay._apply_last(self)
        events = self._state.alarms.events
        serialized = (event.SerializeToString(deterministic=True) for event in events.by_id.values())
        return f"{line}, {events.last_id} events {_digest(serialized)}"


def replay_fleet(history, stored=None):
    with fleet_limits():
        return FleetReplay(stored).run(history)


if __name__ == "__main__":
    function = globals()[sys.argv[1]]
    json.dump([function(*arguments) for arguments in json.load(sys.stdin)], sys.stdout)
