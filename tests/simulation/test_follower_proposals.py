"""Forwarded operations: the leader's answer when a forward frame is delivered twice."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from appliance.model import MemberId
from raftberry.internal.v1 import peer_pb2
from tests.simulation.ablation.guards import refuse_what_was_taken
from tests.simulation.node import Machine, Process
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world, finish, follower_of, isolate, leader_of, process_of
from tests.simulation.world import World

Deposal = Callable[[World, Machine], None]


def depose(world: World, leader: Machine) -> None:
    isolate(world, leader)
    world.run_until(lambda: leader_of(world) is not leader)
    world.network.unblock_all()


def restart(world: World, leader: Machine) -> None:
    leader.crash()
    world.restart(leader)


DEPOSALS = pytest.mark.parametrize("fall", [depose, restart])


@DEPOSALS
def test_a_former_leader_does_not_refuse_a_forward_that_it_proposed(fall: Deposal) -> None:
    """The old leader has already proposed the operation.

    If it refused the second delivery, the follower would send it again under a new number, and it would be applied
    twice.
    """
    assert not requests_refused_on_second_delivery(fall)


@DEPOSALS
def test_without_the_rule_the_second_delivery_is_refused(
    fall: Deposal, monkeypatch: pytest.MonkeyPatch
) -> None:
    refuse_what_was_taken(monkeypatch)
    assert requests_refused_on_second_delivery(fall)


def requests_refused_on_second_delivery(fall: Deposal) -> set[int]:
    """Return the requests that the leader took, and refused when their frame came again after it was deposed."""
    with calm_world() as world:
        leader = leader_of(world)
        follower = follower_of(world)
        forwarded: list[peer_pb2.Frame] = []
        refused: list[peer_pb2.ForwardRefused] = []
        send = world.sending

        def sending(process: Process, member: MemberId, frame: peer_pb2.Frame, *, is_bulk: bool) -> bool:
            if frame.HasField("forward") and process.machine is follower and member == leader.member_id:
                forwarded.append(frame)
            if (
                frame.HasField("forward_refused")
                and process.machine is leader
                and member == follower.member_id
            ):
                refused.append(frame.forward_refused)
            return send(process, member, frame, is_bulk=is_bulk)

        world.sending = sending  # type: ignore[method-assign]
        world.run_until(lambda: bool(forwarded))
        first = forwarded[0]
        world.run_for(SECOND_NS)
        fall(world, leader)
        process = process_of(leader)
        world.run_until(lambda: process.core.engine.leader is not None and not process.core.engine.is_leader)
        answers = len(refused)
        process.call(lambda: process.core.on_frame(follower.member_id, first))
        assert len(refused) > answers, "the node answers that it does not lead"
        finish(world)
        return {number for answer in refused for number in answer.requests} & set(first.forward.requests)
