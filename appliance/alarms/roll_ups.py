"""Brings the complete windows of watched roll-ups into the log, where `apply` evaluates them.

Invariant: this module holds no state that must survive. Each instance has a replicated cursor, and a new leader looks
at all of them again. A look that finds no new window writes nothing. Loop thread only, but for `_read_all`.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from appliance.devices.descriptions import Descriptions
from appliance.devices.offline import offline_signs, offline_sources
from appliance.devices.quantities import series_kind
from appliance.names.roll_ups import ALL_STATISTICS, ROLL_UP_DELAY_NS, Width, roll_up_metric, width_key
from appliance.replication.own_proposals import OwnProposals
from appliance.replication.parts import NodeParts
from appliance.replication.retention.watched_roll_ups import rules_on_roll_ups
from appliance.replication.scheduler import SLACK_NS, Event
from appliance.state import StateMachine
from appliance.state.retention.complete_windows import WINDOWS_MAX, Found, WatchedRollUp, complete_windows
from appliance.storage.store import StoreReader
from appliance.times.nanoseconds import SECOND_NS, TIME_MIN
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.spec import SeriesKind
from appliance.tsdb.series.present_readings import FUTURE_AFTER_NS
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.stats import NOTHING_WRITTEN
from appliance.tsdb.series.view import view_series
from raftberry.internal.v1 import command_pb2

SERIES_AT_ONCE: Final = 100
"""The rolled-up series of one entry. Each mostly has one window, and a thousand must not take many entries."""

WINDOWS_PER_ENTRY: Final = 4 * WINDOWS_MAX
"""The windows after which the other instances wait for the next entry. It bounds the time of `apply`."""

POLL_NS: Final = 30 * SECOND_NS
"""The time between two looks at the series that wait. With ROLL_UP_DELAY_NS, it stays within two minutes."""


class _Wait(NamedTuple):
    """A series gets another look when its last time is another, or the windows up to `until` are finished."""

    last_time: int
    until: int


_Task = tuple[Names, WatchedRollUp]


class RollUpAlarms:
    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self._proposals = OwnProposals(node)
        self._term = 0
        self._is_reading = False
        self._found: list[command_pb2.TurnAlarms.Windows] = []
        self._waits: dict[Names, _Wait] = {}
        self._poll_ns = 0
        self._job = node.isolated_jobs.add(
            "alarms on roll-ups",
            self._step,
            on=(Event.LEADERSHIP, Event.ADMINISTERED),
            reset=self._start_over,
        )

    def _start_over(self) -> None:
        self._term = 0

    def _step(self) -> None:
        node = self._node
        if not node.engine.has_committed_in_term or node.writes.is_held or self._is_reading:
            return
        if self._term != node.engine.term:
            self._begin_term()
        if self._found:
            found, self._found = self._found, []
            self._proposals.propose([command_pb2.Operation(turn_alarms={"windows": found})])
        if self._proposals.is_pending:
            self._job.wake_on(Event.APPLIED)
            return
        limit_ns = node.cluster_clock.wall_ns() - ROLL_UP_DELAY_NS
        self._poll(limit_ns)
        if node.state.alarms.windows.changed:
            self._read_some(limit_ns)

    def _begin_term(self) -> None:
        alarms = self._node.state.alarms
        self._term = self._node.engine.term
        self._found = []
        self._waits = {}
        for instance in alarms.instances.values():
            if instance.cursor:
                alarms.windows.note_change(instance)

    def _poll(self, limit_ns: int) -> None:
        """Queue the series whose wait is over. Neither a reading nor the end of an empty window causes a round."""
        state = self._node.state
        if (now_ns := self._node.clock.monotonic_ns()) >= self._poll_ns:
            self._poll_ns = now_ns + POLL_NS
            for names, wait in list(self._waits.items()):
                source = state.find_series(*names)
                if source is None or source.last_time != wait.last_time or wait.until <= limit_ns:
                    del self._waits[names]
                    state.alarms.windows.changed[names] = None
        if self._waits:
            self._job.wake_at(self._poll_ns, SLACK_NS)

    def _read_some(self, limit_ns: int) -> None:
        node, changed = self._node, self._node.state.alarms.windows.changed
        tasks: list[_Task] = []
        with node.state.sharing_head():
            for names in list(islice(changed, SERIES_AT_ONCE)):
                del changed[names]
                self._waits.pop(names, None)
                tasks += [(names, watched) for watched in _capture(node.state, names, limit_ns)]
        if not tasks:
            self._job.wake()
            return
        reader = node.store.snapshot()
        self._is_reading = True
        node.isolated_jobs.read(
            "alarms on roll-ups",
            lambda: _read_all(tasks, reader),
            lambda results: self._take(tasks, results),
            self._failed,
        )

    def _take(self, tasks: list[_Task], results: list[Found]) -> None:
        self._is_reading = False
        for (names, watched), found in zip(tasks, results, strict=True):
            if found.message:
                self._found.append(found.message)
            if found.waits_until == TIME_MIN:
                self._node.state.alarms.windows.changed[names] = None
            elif found.waits_until is not None:
                wait = _Wait(watched.raw.last_time, found.waits_until)
                self._waits[names] = min(wait, self._waits.get(names, wait))
        self._job.wake()

    def _failed(self) -> None:
        self._is_reading = False
        self._start_over()
        self._job.wake()


def _read_all(tasks: list[_Task], reader: StoreReader) -> list[Found]:
    """Read the windows of each task in the pool, as far as they fit one entry. Close the reader."""
    results = []
    window_count = 0
    with reader:
        store = StoredReadings(reader)
        for _, watched in tasks:
            has_room = window_count < WINDOWS_PER_ENTRY
            results.append(complete_windows(watched, store) if has_room else Found(waits_until=TIME_MIN))
            window_count += results[-1].window_count
    return results


def _capture(state: StateMachine, names: Names, limit_ns: int) -> Iterator[WatchedRollUp]:
    """Capture each instance on the roll-ups of a series. limit_ns: windows that end by this time are finished."""
    rules = rules_on_roll_ups(state)
    source = state.find_series(*names) if rules else None
    if (
        source is None
        or not source.reading_count
        or (policy := state.retention.policies.find(*names)) is None
    ):
        return
    kind = None
    for width in (roll_up.width for roll_up in policy.roll_ups):
        metrics = [roll_up_metric(names[1], width, statistic) for statistic in ALL_STATISTICS]
        for key in ((rule.name, names[0], metric) for rule in rules for metric in metrics):
            instance = state.alarms.instances.get(key)
            if not (instance and instance.cursor and (stored := state.find_series(*key[1:]))):
                continue
            kind = kind or _kind_of(state, names)
            windows = state.retention.policies.zones.windows_of(width)
            yield WatchedRollUp(
                key,
                instance.rule,
                instance.cursor,
                width,
                windows,
                raw=view_series(source),
                readings=state.corrections.view_of(source),
                stored=state.corrections.view_of(stored),
                is_corrected=names in state.corrections.present.by_names,
                kind=kind,
                due_to=windows.begin_of(limit_ns),
                rolled_to=_rolled_to(state, source, width, stored),
                history_end=state.alarms.history_end(source),
                horizon=limit_ns + ROLL_UP_DELAY_NS + FUTURE_AFTER_NS,
            )


def _kind_of(state: StateMachine, names: Names) -> SeriesKind:
    kind = series_kind(Descriptions(state).describe(*names))
    if kind.is_power:
        return kind._replace(offline_signs=offline_signs(state, offline_sources(state, *names)))
    return kind


def _rolled_to(state: StateMachine, source: Series, width: Width, stored: Series) -> int:
    """Return the time before which the stored windows have all their readings, but for late ones."""
    rolled_to = dict(source.roll_up.rolled_from if source.roll_up else ()).get(width_key(width), TIME_MIN)
    if source.written_from == NOTHING_WRITTEN:
        return rolled_to
    # While somebody fills in history, all windows wait for another round. Alarms must not.
    written_from = max(source.written_from, stored.last_time)
    return min(rolled_to, state.retention.policies.zones.windows_of(width).begin_of(written_from))
