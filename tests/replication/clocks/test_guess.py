"""What the broker takes while the clock of its node is a guess is stored once, at its true time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import product
from typing import Any

import pytest

from appliance.ingest.left_out import LeftOut
from appliance.ingest.spool.merger import SpoolMerger
from appliance.mqtt.broker.commits.backlog import ItemKind
from appliance.mqtt.broker.commits.spooling import SpoolingCommitter
from appliance.mqtt.broker.sessions.commit_queue import CommitQueue
from appliance.mqtt.broker.sessions.scheduler import Scheduler
from appliance.mqtt.message import Publication
from appliance.replication.clocks.guess import ArrivalTime, Guess
from appliance.state.settings.operations import set_broker
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.alarms.clusters import MINUTE_MS, SECOND_MS, submit
from tests.ingest.spool.memory import memory_spool
from tests.memory_node import memory_node, until
from tests.mqtt.recording import serving
from tests.replication.clocks.wall_clocks import DAY_S, YEAR_S, set_clocks
from tests.replication.harness import RARE_HEARTBEATS, cluster
from tests.tiers import sampled


class ManualLoop:
    """A loop whose timers all ring at `run`."""

    def __init__(self) -> None:
        self._actions: list[Callable[[], None]] = []

    def later(self, delay_ns: int, action: Callable[[], None]) -> None:
        self._actions.append(action)

    def in_thread(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        self.later(0, lambda: done(job()))

    def run(self) -> None:
        actions, self._actions = self._actions, []
        for action in actions:
            action()


KINDS = [
    (ItemKind.AT_LEAST_ONCE, False),
    (ItemKind.AT_LEAST_ONCE, True),
    (ItemKind.EXACTLY_ONCE, True),
    (ItemKind.WILL, False),
]


# The sample has each kind and each error once.
@pytest.mark.parametrize("case", sampled(product(KINDS, [90, YEAR_S, -YEAR_S, 0]), every=5), ids=str)
@pytest.mark.slow
def test_a_message_is_stored_once_at_its_arrival(case: tuple[tuple[ItemKind, bool], int]) -> None:
    (kind, is_awaited), error_s = case
    with cluster(consensus=RARE_HEARTBEATS) as home:
        home.elect(MINUTE_MS)
        submit(home, set_broker(BrokerSwitches(is_on=True)))
        booting = next(member for member, machine in home.machines.items() if machine is not home.leader)
        # The node must start with a feature level that has the spool.
        home.run_for(MINUTE_MS)
        home.machines[booting].core.checkpoint(lambda _: None)
        home.run_for(SECOND_MS)
        # A board without a battery goes on from its last entry, which grows old meanwhile.
        home.run_for(2 * MINUTE_MS)
        set_clocks(home, *(error_s * (member == booting) for member in (1, 2, 3)))
        core = home.restart(booting).core
        loop = ManualLoop()
        spool = memory_spool(core.clock, loop=loop)
        SpoolMerger(core, spool, lambda _: None, lambda _: None)
        committer = SpoolingCommitter(core, spool, epoch=0, writer=1, wake=lambda: None)
        arrived_ns = home.clock.wall_ns()
        guessed_ns = core.cluster_clock.wall_ns()
        # The second device names a time that happens to be the guessed one.
        rows = [(("a", "t"), ArrivalTime(guessed_ns), 1.0), (("b", "t"), guessed_ns, 2.0)]
        ticket = committer.add([], rows, is_awaited, kind)
        assert spool.is_empty is (kind is not ItemKind.AT_LEAST_ONCE)
        # The node is alone for longer than the smaller error.
        home.run_for(2 * MINUTE_MS)
        home.connect()
        home.run_for(MINUTE_MS)
        committer.epoch = core.state.settings.epoch
        if operation := committer.take():
            core.submit(operation, 1 << 62, committer.finish)
        home.run_for(SECOND_MS)
        if is_awaited:
            assert (committer.confirmed >= ticket) is (core.state.find_series("a", "t") is not None)
        for _ in range(20):
            loop.run()
            home.run_for(SECOND_MS)
        assert spool.is_empty
        assert committer.confirmed >= ticket
        dated, kept = (core.state.find_series(sensor, "t") for sensor in "ab")
        assert dated is not None
        assert kept is not None
        assert (dated.reading_count, round((dated.last_time - arrived_ns) / SECOND_NS)) == (1, 0)
        assert (kept.reading_count, kept.last_time) == (1, guessed_ns)


@pytest.mark.parametrize("waited_s", [0, 30])
@pytest.mark.parametrize("known_during", ["conversion", "commit"])
async def test_a_message_keeps_the_guess_by_which_it_was_dated(
    known_during: str, waited_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    lead_ns = YEAR_S * SECOND_NS

    def learn_time(*_: object) -> None:
        nonlocal lead_ns
        lead_ns = 0

    async with memory_node(now_ns=None) as node:
        clock = node.cluster_clock
        monkeypatch.setattr(node, "wall_ns", lambda: clock.wall_ns() + lead_ns)
        monkeypatch.setattr(
            node.core.entry_clock,
            "guess",
            lambda: Guess(node.wall_ns(), clock.offset_ns + lead_ns) if lead_ns else None,
        )
        async with serving(node, LeftOut(), ("#",)) as period:
            scheduler = Scheduler(clock, lambda: None)
            queue = CommitQueue(period.committer, period.converter.convert, scheduler, clock)
            if known_during == "conversion":
                monkeypatch.setattr(period.converter.discovery, "observe", learn_time)
            message = Publication("a/t", b"1")
            queue.add(message=message, on_durable=lambda: None)
            message.arrived_ns -= waited_s * SECOND_NS
            for _ in range(100):
                await asyncio.sleep(0)
                scheduler.work()
                if queue.is_empty:
                    break
            else:
                pytest.fail("the message was never converted")
            learn_time()
            await until(lambda: node.state.find_series("a", "t"))
            (time_ns,) = await node.readings("a", "t")
            assert abs(time_ns - clock.wall_ns()) < DAY_S * SECOND_NS
