"""Runs the sessions and the committer on a simulated process, as appliance/mqtt/broker/server does on a real one."""

from __future__ import annotations

import random
from collections import Counter
from concurrent.futures import Future
from functools import partial
from typing import Any

from appliance.errors import NotApplied
from appliance.ingest.left_out import LeftOut
from appliance.ingest.readings import Row
from appliance.mqtt.broker.commits.committer import Committer
from appliance.mqtt.broker.sessions.broker import Broker
from appliance.mqtt.broker.sessions.counts import BrokerCounts
from appliance.mqtt.message import Publication, Steps
from appliance.node.writes.outcome import Outcome
from tests.simulation.mqtt.lan import EVERYTHING
from tests.simulation.node import Process
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, Action, Schedule

SENSOR = "mqtt"
TICK_NS = 250 * MILLISECOND_NS


class _Unlogged(LeftOut):
    def _say(self) -> None:
        """Keep the losses that the faults cause out of the simulator's output."""


class Period:
    """The time in which a process serves with one set of sessions."""

    def __init__(
        self, process: Process, schedule: Schedule, rng: random.Random, counts: Counter[str]
    ) -> None:
        core = process.core
        self.process = process
        self.begun_ns = schedule.now_ns
        self._schedule = schedule
        self._rng = rng
        self._counts = counts
        self._timer_ns: int | None = None
        self._is_work_due = False
        self._reading_time = 0
        self.committer = Committer(
            lambda: core.state,
            core.clock,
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
            convert=self._convert,
            wake=self._wake_sessions,
            rights_of=lambda _: EVERYTHING,
            counts=BrokerCounts(),
        )

    def end(self) -> None:
        self.committer.hurry()
        self.broker.stop()
        self._after(3 * SECOND_NS, self._abandon)

    def _abandon(self) -> None:
        self._counts["abandoned_readings"] += len(self.committer.abandon())

    def _convert(self, message: Publication) -> Steps[list[Row]]:
        """Make the number in a payload a reading at its time of arrival, at once or a little later."""
        time_ns = self._reading_time = max(self._reading_time + 1, self.process.core.clock.wall_ns())
        if self._rng.random() < 0.3:
            # Unlike asyncio's, this future needs no loop.
            pending: Any = Future()
            self._after(self._rng.randint(0, 5) * MILLISECOND_NS, partial(pending.set_result, None))
            yield pending
        return [((SENSOR, message.topic.replace("/", "_")), time_ns, float(message.payload))]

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
        self, process: Process, schedule: Schedule, rng: random.Random, counts: Counter[str]
    ) -> None:
        self.process = process
        self.period: Period | None = None
        self._schedule = schedule
        self._rng = rng
        self._counts = counts
        process.core.serving.listeners.append(lambda: schedule.after(0, partial(process.call, self._follow)))
        self._tick_later()

    def _tick_later(self) -> None:
        self._schedule.after(TICK_NS, partial(self.process.call, self._tick))

    def _tick(self) -> None:
        self._tick_later()
        if self.period is not None:
            self.period.broker.tick()
        self._follow()

    def _follow(self) -> None:
        core = self.process.core
        duty = core.serving.duty
        is_serving = duty.is_serving and core.state.settings.broker.is_on
        if self.period is not None and (not is_serving or self.period.committer.is_superseded):
            self._counts["superseded"] += is_serving
            self.period.end()
            self.period = None
        if self.period is not None:
            self._counts["named_while_serving"] += duty.epoch > self.period.committer.epoch
            self.period.committer.epoch = duty.epoch
        elif is_serving:
            self._counts["periods" if duty.epoch else "stand_ins"] += 1
            self.period = Period(self.process, self._schedule, self._rng, self._counts)
