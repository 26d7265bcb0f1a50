"""The committer that loses its majority and gets it back, on a node in memory."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

import pytest

from appliance.errors import NoLeader
from appliance.ingest.spool.merger import SpoolMerger
from appliance.model import MemberId
from appliance.mqtt.broker.commits.backlog import GROUP_BYTES_MAX
from appliance.mqtt.broker.commits.spooling import SpoolingCommitter
from appliance.state.settings.operations import set_broker
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.settings_pb2 import BrokerSwitches
from tests.ingest.spool.memory import memory_spool
from tests.ingest.spool.spool_files import SERIES, file_of, merge, record
from tests.memory_node import NOW_NS, MemoryNode, memory_cluster, until
from tests.simulation.mutation import mutate
from tests.state.broker import changes as c

pytestmark = pytest.mark.slow

ON, OFF = c.retain("lamp", b"ON"), c.retain("lamp", b"OFF")
GROUP_FILLER = c.retain("filler", bytes(GROUP_BYTES_MAX))


class Rig:
    def __init__(self, node: MemoryNode) -> None:
        self.node = node
        self.spool = memory_spool(node.clock)
        self.committer = SpoolingCommitter(
            node.core, self.spool, epoch=node.state.settings.epoch, writer=5, wake=lambda: None
        )
        self.committer.stop_batching()

    @contextmanager
    def alone(self) -> Iterator[None]:
        with self.node.without_majority():
            while not self.committer.acknowledges_alone:
                self.node.clock.skipped_ns += SECOND_NS
                self.committer.check_majority()
            yield
        self.committer.check_majority()

    async def commit_group(self) -> None:
        operation = self.committer.take()
        assert operation is not None
        self.committer.finish(await self.node.commit(operation))

    async def merge(self) -> None:
        merger = SpoolMerger(self.node.core, self.spool, lambda _: None, lambda _: None)
        await until(lambda: self.spool.is_empty)
        merger.stop()

    def lamp(self) -> list[object]:
        return [each for each in self.node.state.broker.contents() if each.set_retained.topic == "lamp"]


@asynccontextmanager
async def serving(size: int = 1, *, acknowledges_alone: bool = True) -> AsyncIterator[Rig]:
    async with memory_cluster(size) as (node, *_):
        await node.commit(set_broker(BrokerSwitches(is_on=True, acknowledges_alone=acknowledges_alone)))
        await until(lambda: node.state.settings.epoch)
        yield Rig(node)


@pytest.mark.parametrize("older", [ON, c.clear("lamp")])
@pytest.mark.parametrize("was_tried", [False, True])
@pytest.mark.parametrize("is_merged_first", [False, True])
async def test_an_older_change_does_not_replace_a_value_that_was_acknowledged_alone(
    older, was_tried: bool, is_merged_first: bool
) -> None:
    async with serving() as rig:
        rig.committer.add([older], is_awaited=True)
        if was_tried:
            assert rig.committer.take()
            rig.committer.finish(NoLeader("no leader is known"))
        with rig.alone():
            rig.committer.add([GROUP_FILLER])
            rig.committer.add([OFF], is_awaited=True)
        if is_merged_first:
            await rig.merge()
        await rig.commit_group()
        # The node dies before the group with OFF.
        await rig.merge()
        assert rig.lamp() == [OFF]


async def test_a_repeated_value_beats_the_spool_of_a_member_that_was_out_of_contact() -> None:
    async with serving(3) as rig:
        node, committer = rig.node, rig.committer
        committer.add([ON])
        await rig.commit_group()
        committer.add([ON])
        assert committer.is_idle
        node.core.engine.peer_down(MemberId(3))
        committer.check_majority()
        for _ in range(2):
            committer.add([ON])
            if not committer.is_idle:
                await rig.commit_group()
        stamp = {"epoch": committer.epoch, "sequence": 1}
        await merge(node, file_of(record(1.0, stamp=stamp, changes=[OFF])))
        assert (rig.lamp(), committer.counts.operations) == ([ON], 2)


async def test_a_lone_node_keeps_no_delete_of_a_topic_without_a_message() -> None:
    async with serving() as rig:
        rig.committer.add([ON])
        await rig.commit_group()
        with rig.alone():
            rig.committer.add([c.clear("phone")])
            assert (rig.spool.is_empty, rig.committer.is_idle) == (True, True)
            rig.committer.add([c.clear("lamp")])
        await rig.merge()
        assert rig.lamp() == []


async def test_retained_values_of_many_topics_do_not_fill_a_lone_node() -> None:
    async with serving() as rig:
        rig.committer._waiting_bytes_max = 10_000
        with rig.alone():
            for number in range(30):
                ticket = rig.committer.add([c.retain(f"t{number}", b"1")], is_awaited=True)
            assert not rig.committer.is_full
            await until(lambda: rig.committer.confirmed == ticket)
        await rig.commit_group()
        await rig.merge()
        assert len(c.contents_of(rig.node.state.broker)) == 30


@pytest.mark.parametrize("is_waiting", [False, True])
async def test_the_last_value_counts_although_only_the_spool_had_the_one_before(is_waiting: bool) -> None:
    async with serving() as rig:
        committer = rig.committer
        committer.add([ON])
        await rig.commit_group()
        committer._waiting_bytes_max = 2 * GROUP_BYTES_MAX
        with rig.alone():
            committer.add([c.retain("lamp", b"DIM")] * is_waiting)
            committer.add([GROUP_FILLER])
            committer.add([OFF], is_awaited=True)
        committer.add([] if is_waiting else [ON])
        while not committer.is_idle:
            await rig.commit_group()
        await rig.merge()
        assert rig.lamp() == [OFF if is_waiting else ON]


@pytest.mark.parametrize("was_waiting", [False, True])
async def test_a_spooled_reading_counts_as_stored_once_and_only_when_it_is(was_waiting: bool) -> None:
    async with serving() as rig:
        rows = [(SERIES, NOW_NS, 1.0), (("", ""), NOW_NS, 1.0)]
        rig.committer.add([ON], rows if was_waiting else [])
        with rig.alone():
            rig.committer.add([], [] if was_waiting else rows)
        await rig.commit_group()
        assert rig.committer.counts.readings_stored == 0
        await rig.merge()
        assert (rig.spool.merged_broker_readings, await rig.node.readings(*SERIES)) == (1, {NOW_NS: 1.0})


@pytest.mark.parametrize(
    ("name", "old", "new", "test"),
    [
        (
            "_changes_of",
            "if is_owed or",
            "if True or",
            lambda: test_an_older_change_does_not_replace_a_value_that_was_acknowledged_alone(ON, True, True),
        ),
        (
            "_is_left_to_spool",
            " and not self.has_retained(topic)",
            "",
            lambda: test_the_last_value_counts_although_only_the_spool_had_the_one_before(True),
        ),
        (
            "_add_records",
            "if retained:",
            "if False:",
            lambda: test_the_last_value_counts_although_only_the_spool_had_the_one_before(False),
        ),
    ],
)
async def test_a_planted_bug_is_found(
    monkeypatch: pytest.MonkeyPatch, name: str, old: str, new: str, test
) -> None:
    mutate(monkeypatch, SpoolingCommitter, name, old, new)
    with pytest.raises(AssertionError, match="payload"):
        await test()
