"""Runs the sessions and the committer on a simulated process, as appliance/mqtt/broker/server does on a real one."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any

from appliance.errors import NotApplied
from appliance.ingest.left_out import LeftOut
from appliance.ingest.readings import Row
from appliance.ingest.spool.merger import SpoolMerger
from appliance.ingest.spool.spool import Spool
from appliance.mqtt.broker.commits.spooling import SpoolingCommitter
from appliance.mqtt.broker.sessions.broker import Broker
from appliance.mqtt.broker.sessions.counts import BrokerCounts
from appliance.mqtt.message import Conversion, Publication
from appliance.mqtt.messages.payload_times import is_plausible
from appliance.mqtt.reading_times import ArrivalTimes, OwnTimes, TimedNumber
from appliance.replication.writes.outcome import Outcome
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of, names_of
from appliance.tsdb.query.spec import QuerySpec
from raftberry.internal.v1.broker_pb2 import BrokerChange
from tests.ingest.spool.memory import MemorySpoolFile, memory_spool
from tests.simulation.checkers.broker import BrokerChecker
from tests.simulation.checkers.device_order import Arrival, series_of
from tests.simulation.mqtt.lan import EVERYTHING
from tests.simulation.node import Process
from tests.simulation.schedule import MILLISECOND_NS, Action, Schedule

TICK_NS = 250 * MILLISECOND_NS


class _Unlogged(LeftOut):
    def _say(self) -> None:
        """Keep the losses that the faults cause out of the simulator's output."""


class SimulatedSpoolLoop:
    """The timers and the thread of a spool. A process that dies during a write leaves a part of it."""

    def __init__(
        self, process: Process, schedule: Schedule, rng: random.Random, file: MemorySpoolFile
    ) -> None:
        self._process = process
        self._schedule = schedule
        self._rng = rng
        self._file = file

    def later(self, delay_ns: int, action: Action) -> None:
        delay_ns = self._process.machine.clock.real_ns(max(delay_ns, 0))
        self._schedule.after(delay_ns, partial(self._process.call, action))

    def in_thread(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        before = self._file.data
        result = job()
        after = self._file.data
        self._file.data = (
            after[: self._rng.randint(len(before), len(after))] if len(after) > len(before) else before
        )

        def finish() -> None:
            if self._process.is_alive:
                self._file.data = after
                self.later(self._rng.randint(0, MILLISECOND_NS), partial(done, result))

        self._schedule.after(self._process.machine.speed.draw_ns(self._rng, self._schedule.now_ns), finish)


class _ObservedCommitter(SpoolingCommitter):
    """Reports the number in each retained message that it gets."""

    def __init__(self, on_retained: Callable[[int], None], *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._on_retained = on_retained

    def add(self, changes: Iterable[BrokerChange], *arguments: Any, **options: Any) -> int:
        changes = list(changes)
        for change in changes:
            if change.HasField("set_retained"):
                self._on_retained(int(change.set_retained.payload))
        return super().add(changes, *arguments, **options)


class Period:
    """The time in which a process serves with one set of sessions."""

    def __init__(
        self, process: Process, spool: Spool, schedule: Schedule, rng: random.Random, checker: BrokerChecker
    ) -> None:
        core = process.core
        self.process = process
        self.begun_ns = schedule.now_ns
        self.is_over = False
        self.has_waived = False
        """Whether it has ever been allowed to acknowledge alone."""

        self._spool = spool
        self._schedule = schedule
        self._rng = rng
        self._checker = checker
        self._counts = checker.counts
        self._timer_ns: int | None = None
        self._is_work_due = False
        self._arrival_times = ArrivalTimes(core.clock.monotonic_ns)
        self._own_times = OwnTimes(self._newest, self._number_at)
        self.committer = _ObservedCommitter(
            lambda number: checker.retained(number, process),
            core,
            spool,
            epoch=core.serving.duty.epoch,
            writer=rng.getrandbits(64),
            wake=self._wake_committer,
            left_out=_Unlogged(),
            waiting_bytes_max=rng.choice((30_000, 1 << 25)),
        )
        self.broker = Broker(
            core.clock,
            self.committer,
            stored=core.state.broker,
            convert=lambda message: self._convert(
                message, Arrival(core.state.position.index, schedule.true_ns())
            ),
            wake=self._wake_sessions,
            rights_of=lambda _: EVERYTHING,
            counts=BrokerCounts(),
            overlay=self.committer.overlay,
        )
        self._held = checker.retained_in_log(process)
        self.has_waived = self.committer.acknowledges_alone
        spool.listeners.append(self.broker.confirm)

    def tick(self) -> None:
        self.committer.check_majority()
        self.has_waived |= self.committer.acknowledges_alone
        self._counts["ticks_with_full_spool"] += self.committer.is_spool_full
        self.broker.tick()
        if self._held and self.broker.statistics() is not self.broker._stored_statistics:
            self._checker.check_served(self._held, self.retained())
            self._held = {}

    def retained(self) -> dict[str, int]:
        """Return the number that a new subscriber gets for each topic."""
        slices = self.broker._parts.retained.matching("")
        return {message.topic: int(message.payload) for messages in slices for message in messages}

    def end(self) -> None:
        self.committer.stop_batching()
        self.broker.stop()
        self._after(self._rng.choice((20, 3_000)) * MILLISECOND_NS, self._abandon)

    def _abandon(self) -> None:
        self._spool.listeners.remove(self.broker.confirm)
        self.committer.abandon()
        self.is_over = True

    def _convert(self, message: Publication, arrival: Arrival) -> Conversion[list[Row]]:
        """Make the number in a payload a reading at its own time or that of its arrival, at once or a little later."""
        if self._rng.random() < 0.3:
            # Unlike asyncio's, this future needs no loop.
            pending: Any = Future()
            self._after(self._rng.randint(0, 5) * MILLISECOND_NS, partial(pending.set_result, None))
            yield pending
        series, number = series_of(message.topic), float(message.payload)
        now_ns = self.process.core.cluster_clock.wall_ns()
        arrival_ns = self._arrival_times.time_of(message, now_ns)
        own_ns = self._checker.own_times_ns.get(int(number))
        if own_ns is not None and not is_plausible(own_ns, arrival_ns):
            own_ns = None
        time_ns = yield from self._own_times.time_of(
            key_of(*series),
            own_ns,
            number,
            arrival_ns,
            is_repeated=message.is_repeated,
            now_ns=now_ns,
        )
        if time_ns is None:
            return []
        self._checker.taken(
            int(number),
            self.process,
            time_ns,
            lambda: self.has_waived,
            self.committer,
            arrival,
        )
        return [(series, time_ns, number)]

    def _newest(self, key: SeriesKey, from_ns: int) -> TimedNumber | None:
        stored = self.process.core.state.find_series(*names_of(key))
        if stored is None or not stored.reading_count or stored.last_time < from_ns:
            return None
        return TimedNumber(stored.last_time, stored.last_value)

    def _number_at(self, key: SeriesKey, time_ns: int) -> Conversion[float | None]:
        yield None
        core = self.process.core
        spec = QuerySpec(*names_of(key), start=time_ns, end=time_ns + 1).raw()
        chunks = list(core.state.prepare_query(spec, core.store.snapshot()).run())
        return next((float(value) for chunk in chunks for value in chunk.values), None)

    def _wake_sessions(self) -> None:
        if not self._is_work_due:
            self._is_work_due = True
            self._after(0, self._work)

    def _work(self) -> None:
        self._is_work_due = False
        self.broker.work()

    def _wake_committer(self) -> None:
        due_ns = self.committer.due_ns
        if due_ns is not None and (self._timer_ns is None or due_ns < self._timer_ns):
            self._timer_ns = due_ns
            clock = self.process.machine.clock
            self._after(clock.real_ns(max(due_ns - clock.monotonic_ns(), 0)), self._commit)

    def _commit(self) -> None:
        self._timer_ns = None
        operation = self.committer.take()
        if operation is None:
            self._wake_committer()
            return
        core = self.process.core
        # A short deadline leaves operations in doubt that are applied after their next try.
        deadline_ns = core.clock.monotonic_ns() + self._rng.choice((5, 4_000, 4_000)) * MILLISECOND_NS
        try:
            core.submit(
                operation, deadline_ns, lambda outcome: self._after(0, partial(self._finish, outcome))
            )
        except NotApplied as error:
            self._finish(error)

    def _finish(self, outcome: Outcome) -> None:
        self._counts[f"outcome_{type(outcome).__name__}"] += 1
        self._counts["outcome_while_full"] += self.committer.is_full
        self.committer.finish(outcome)
        # A node may die after a commit, before its acknowledgements leave.
        self._after(self._rng.choice((0, 0, 0, 200)) * MILLISECOND_NS, self.broker.confirm)
        self._wake_committer()

    def _after(self, delay_ns: int, action: Action) -> None:
        self._schedule.after(delay_ns, partial(self.process.call, action))


class Server:
    """Begins and ends the periods of one process, as its duty says."""

    def __init__(
        self,
        process: Process,
        file: MemorySpoolFile,
        bytes_max: int,
        schedule: Schedule,
        rng: random.Random,
        checker: BrokerChecker,
    ) -> None:
        self.process = process
        self.period: Period | None = None
        self._ended: list[Period] = []
        self._schedule = schedule
        self._rng = rng
        self._checker = checker
        self._counts = checker.counts
        loop = SimulatedSpoolLoop(process, schedule, rng, file)
        self.spool = memory_spool(
            process.core.clock, file, loop, writer=rng.getrandbits(64), bytes_max=bytes_max
        )
        self._counts["spools_found"] += not self.spool.is_empty
        SpoolMerger(
            process.core,
            self.spool,
            lambda _: None,
            lambda _: None,
            read_in_thread=lambda job, done: done(job()),
        )
        process.core.serving.listeners.append(lambda: schedule.after(0, partial(process.call, self._follow)))
        process.core.applied_listeners.append(lambda _: self._note_state_changed())
        process.core.interruption_listeners.append(self._note_state_changed)
        self._tick_later()

    @property
    def is_merged(self) -> bool:
        """Whether nothing is left of its earlier periods and its spool."""
        return self.spool.is_empty and all(period.is_over for period in self._ended)

    def _tick_later(self) -> None:
        self._schedule.after(TICK_NS, partial(self.process.call, self._tick))

    def _tick(self) -> None:
        self._tick_later()
        if self.period is not None:
            self.period.tick()
        self._follow()

    def _note_state_changed(self) -> None:
        if self.period is not None and self.period.committer.is_superseded:
            self._schedule.after(0, partial(self.process.call, self._end_if_superseded))

    def _end_if_superseded(self) -> None:
        if self.period is not None and self.period.committer.is_superseded:
            self._counts["superseded"] += self.process.core.serving.duty.is_serving
            self._end(self.period)

    def _end(self, period: Period) -> None:
        period.end()
        self._ended.append(period)
        self.period = None

    def _follow(self) -> None:
        core = self.process.core
        duty = core.serving.duty
        is_serving = duty.is_serving and core.state.settings.broker.is_on
        self._end_if_superseded()
        if self.period is not None and not is_serving:
            self._end(self.period)
        if self.period is not None:
            self._counts["named_while_serving"] += duty.epoch > self.period.committer.epoch
            self.period.committer.epoch = duty.epoch
        elif is_serving:
            self._counts["periods" if duty.epoch else "fallbacks"] += 1
            self.period = Period(self.process, self.spool, self._schedule, self._rng, self._checker)
