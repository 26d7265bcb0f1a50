"""Targets are notified of nodes that are down, full or quarantined, and when they are well again."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.state.alarms.operations import set_alarm_target
from appliance.state.settings.operations import delete_address, set_address
from tests.alarms.clusters import (
    MINUTE_MS,
    PHONE,
    SECOND_MS,
    isolate,
    notifications,
    notifications_of_the_leader,
    submit,
)
from tests.replication.harness import RARE_HEARTBEATS, Cluster, cluster

pytestmark = pytest.mark.slow


def test_a_dead_node_is_notified_once_after_two_minutes_and_when_it_is_back(home: Cluster) -> None:
    dead = home.followers[0]
    isolate(home, dead)
    home.run_for(110 * SECOND_MS)
    assert notifications(home) == []
    home.run_for(15 * SECOND_MS)
    down = (f"Node {dead.member.name} has not answered for 2 min", True)
    assert notifications_of_the_leader(home) == [down]
    home.restart(home.leader.member.member_id)
    home.connect()
    home.run_for(2 * MINUTE_MS)
    assert notifications_of_the_leader(home) == [
        down,
        (f"Node {dead.member.name} is back", False),
    ]


def test_a_dead_leader_is_notified_by_the_next(home: Cluster) -> None:
    dead = home.leader
    home.receiver.answer = lambda sender, _: Delivery(
        DeliveryVerdict.FAILED if sender == dead.member.member_id else DeliveryVerdict.SENT
    )
    isolate(home, dead)
    home.run_for(125 * SECOND_MS)
    assert notifications(home) == [(f"Node {dead.member.name} has not answered for 2 min", True)]
    home.connect()
    home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.SENT)
    home.run_for(MINUTE_MS)
    assert notifications_of_the_leader(home)[1:] == [(f"Node {dead.member.name} is back", False)]


def test_the_second_return_of_a_node_is_notified_after_a_minute(home: Cluster) -> None:
    node = home.followers[0]
    for _ in range(2):
        isolate(home, node)
        home.run_for(130 * SECOND_MS)
        home.connect()
        home.run_for(30 * SECOND_MS)
    back = (f"Node {node.member.name} is back", False)
    assert notifications(home).count(back) == 1
    home.run_for(45 * SECOND_MS)
    assert notifications(home).count(back) == 2


def test_a_reboot_is_not_notified(home: Cluster) -> None:
    isolate(home, home.followers[0])
    home.run_for(100 * SECOND_MS)
    home.connect()
    home.run_for(MINUTE_MS)
    assert notifications(home) == []


def test_a_node_without_a_majority_notifies_by_itself() -> None:
    with cluster(size=2, consensus=RARE_HEARTBEATS) as made:
        leader = made.elect(MINUTE_MS)
        made.run_for(20 * SECOND_MS)
        submit(made, set_alarm_target(PHONE))
        name, other = leader.member.name, made.followers[0].member.name
        made.receiver.answer = lambda sender, _: Delivery(
            DeliveryVerdict.SENT if sender == leader.member.member_id else DeliveryVerdict.FAILED
        )
        isolate(made, leader)
        made.run_for(3 * MINUTE_MS)
        made.connect()
        made.run_for(MINUTE_MS)
        assert notifications(made) == [
            (
                f"Node {name} has had no majority for 2 min: it stores no readings and watches no alarms. "
                f"Not connected: {other}.",
                True,
            ),
            (f"Node {name} has a majority again.", False),
        ]


def test_a_full_disk_of_a_follower_is_notified_and_its_end_too(home: Cluster) -> None:
    full = home.followers[0]
    options = full.core.options
    full.core.reconfigure(replace(options, store_bytes_max=1, is_quota_of_disk=False))
    home.run_for(135 * SECOND_MS)
    ((text, is_bad),) = notifications(home)
    assert is_bad
    assert text.startswith(f"The disk of node {full.member.name} is full: store is ")
    full.core.reconfigure(options)
    home.run_for(75 * SECOND_MS)
    assert notifications(home)[1:] == [(f"The disk of node {full.member.name} has space again", False)]


def test_the_all_clear_for_a_disk_that_is_full_again_and_again_waits_longer(home: Cluster) -> None:
    core = home.followers[0].core
    options = core.options
    for _ in range(3):
        core.reconfigure(replace(options, store_bytes_max=1, is_quota_of_disk=False))
        home.run_for(140 * SECOND_MS)
        core.reconfigure(options)
        home.run_for(80 * SECOND_MS)
    assert [is_bad for _, is_bad in notifications(home)] == [True, False, True]
    home.run_for(7 * MINUTE_MS)
    assert [is_bad for _, is_bad in notifications(home)] == [True, False, True, False]


def test_an_address_that_no_node_holds_is_notified_once_and_its_end_too(home: Cluster) -> None:
    submit(home, set_address("192.0.2.50"))
    home.run_for(110 * SECOND_MS)
    assert notifications(home) == []
    home.run_for(80 * SECOND_MS)
    ((text, is_bad),) = notifications(home)
    assert is_bad
    assert text.startswith("No node has held the shared address 192.0.2.50 for 2 min")
    submit(home, delete_address())
    home.run_for(MINUTE_MS)
    assert notifications(home)[1:] == [("192.0.2.50 is no longer the shared address", False)]


def test_a_quarantined_node_notifies_until_it_is_heard(home: Cluster) -> None:
    node = home.followers[0]
    home.run_for(5 * SECOND_MS)
    home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.FAILED, "down")
    node.core.quarantine("a block is damaged")
    home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.SENT)
    home.run_for(MINUTE_MS)
    ((text, is_bad),) = notifications(home)
    assert is_bad
    assert text.startswith(f"Node {node.member.name} is quarantined: a block is damaged.")


def test_a_target_can_do_without_and_then_nothing_is_written(home: Cluster) -> None:
    submit(home, set_alarm_target(replace(PHONE, wants_node_problems=False)))
    home.run_for(5 * SECOND_MS)
    index = home.leader.core.state.position.index
    node = home.followers[0]
    node.core.quarantine("a block is damaged")
    isolate(home, node)
    home.run_for(3 * MINUTE_MS)
    assert (notifications(home), home.leader.core.state.position.index) == ([], index)
