"""When a restored cluster yields its address and its name, and when they become its own."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from appliance.api.services.address import AddressService
from appliance.daemon.inheritance_keeper import OWN_AFTER_NS, InheritanceKeeper
from appliance.daemon.name_clash import NameClash
from appliance.errors import ConditionFailed
from appliance.host.shared_name import Rival
from appliance.model import Inheritance, Ownership
from appliance.replication.serving.interfaces import Reply, Result
from appliance.state.settings.operations import set_address
from raftberry.v1.address_pb2 import TakeAddressRequest
from tests.replication.serving.world import ADDRESS, World

ORIGINAL = b"0000000000000abc"


class Restored:
    """A restored cluster of one in a simulated network."""

    def __init__(self, *, has_stranger: bool = False, superseded: tuple[int, ...] = ()) -> None:
        self.world = World(1)
        self.world.has_stranger = has_stranger
        (self.machine,) = self.world.machines
        inheritance = Inheritance(version=1, ownership=Ownership.PROVISIONAL)
        self.machine.me = replace(
            self.machine.me, inheritance=inheritance, restored_from=0xABC, superseded=superseded
        )
        self.world.with_address().with_broker()
        self.clash = NameClash("raftberry-cluster", "01", lambda: 0.0)
        # It stands for both the core and the node.
        self.node = Mock(
            me=self.machine.me,
            state=self.machine,
            serving=self.machine.keeper,
            members={1: None},
            clock=Mock(monotonic_ns=lambda: 0),
            membership=Mock(superseding=Mock(problem=str)),
            commit=self.commit,
            read_barrier=AsyncMock(),
        )
        self.remembered: list[Inheritance] = []
        self.keeper = InheritanceKeeper(self.node, self.node, self.clash, self.remembered.append)

    async def commit(self, operation, **_) -> None:
        self.machine.propose_own([operation])
        self.world.run(5)

    async def ownership(self) -> Ownership:
        """Give the lease time to ask, poll, and return what the identity then has."""
        self.world.run(11)
        await self.keeper.poll()
        return self.remembered[-1].ownership

    async def take(self, probed: Result) -> bool:
        service = AddressService(self.node, AsyncMock(return_value=Reply(probed)))
        return (await service.TakeAddress(TakeAddressRequest(), Mock(time_remaining=lambda: 60))).changed

    @property
    def has_address_and_name(self) -> tuple[bool, bool]:
        return self.machine.has_address, self.machine.keeper.has_shared_name(is_leading=True)


@pytest.mark.parametrize("was_first", [False, True])
async def test_a_cluster_that_has_seen_a_holder_keeps_off_until_the_owner_takes_over(was_first):
    restored = Restored(has_stranger=not was_first)
    assert restored.machine.has_address == was_first
    restored.world.has_stranger = True
    assert await restored.ownership() is Ownership.YIELDED
    assert "`sudo raftberry address take`" in restored.keeper.problems()[0].text
    with pytest.raises(ConditionFailed, match="still answers"):
        await restored.take(Result.TAKEN)
    restored.world.has_stranger = False
    restored.world.run(10)
    assert restored.has_address_and_name == (False, False)
    assert restored.machine.keeper.duty.is_serving, "the broker runs at the node's own address"
    assert [await restored.take(Result.DONE) for _ in range(2)] == [True, False]
    assert (restored.has_address_and_name, restored.keeper.problems()) == ((True, True), [])


async def test_a_yield_outlasts_a_restart_and_does_not_cover_a_new_address():
    restored = Restored(has_stranger=True)
    await restored.ownership()
    restored.machine.cut_power()
    restored.world.has_stranger = False
    restored.machine.start()
    restored.world.run(20)
    assert restored.machine.taken_count == 0
    await restored.commit(set_address(ADDRESS[:-1] + "9"))
    assert restored.machine.keeper.is_holder


@pytest.mark.parametrize(
    ("cluster_id", "is_waiting", "ownership"),
    [
        (b"0c", False, Ownership.YIELDED),
        (ORIGINAL, True, Ownership.YIELDED),
        (b"0c", True, Ownership.PROVISIONAL),
    ],
)
async def test_a_holder_of_the_name_counts_and_so_does_the_waiting_original(
    cluster_id, is_waiting, ownership
):
    restored = Restored()
    restored.clash.note_rival(Rival(cluster_id, "192.0.2.2", is_waiting), True)
    assert await restored.ownership() is ownership


async def test_a_superseded_holder_counts_only_if_it_goes_on():
    restored = Restored(has_stranger=True, superseded=(0xABC,))
    assert await restored.ownership() is Ownership.PROVISIONAL
    restored.node.membership.superseding.problem = lambda: "there are two now"
    assert await restored.ownership() is Ownership.YIELDED


@pytest.mark.parametrize(
    ("after_ns", "can_hold", "member_count", "ownership"),
    [
        (OWN_AFTER_NS - 1, True, 1, Ownership.YIELDED),
        (OWN_AFTER_NS, True, 1, Ownership.OWN),
        (OWN_AFTER_NS, False, 1, Ownership.YIELDED),
        (0, True, 2, Ownership.OWN),
    ],
)
async def test_a_cluster_that_has_held_long_or_has_grown_yields_no_more(
    after_ns, can_hold, member_count, ownership
):
    restored = Restored()
    restored.machine.has_unit = can_hold
    restored.node.clock.monotonic_ns = lambda: after_ns
    restored.node.members = dict.fromkeys(range(member_count))
    await restored.ownership()
    restored.machine.has_unit = restored.world.has_stranger = True
    restored.world.run(10)
    assert await restored.ownership() is ownership
