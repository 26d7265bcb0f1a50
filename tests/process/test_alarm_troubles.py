"""Alarms on real nodes in trouble: wrong clocks, failing receivers and leaders, silent sensors."""

from __future__ import annotations

import re
import time
from typing import Any

import pytest

from tests.process.support.alarm_steps import (
    FREEZER,
    IS_COMPLETE,
    keep_sensing,
    sense,
    set_clock,
    set_target,
    texts,
    wait_settled,
)
from tests.process.support.logins import fetch
from tests.process.support.nodes import Cluster, Node, free_port, wait_for
from tests.process.support.webhooks import OK, Receiver

YEAR_S = 365 * 86_400


@pytest.mark.long
def test_wrong_clocks_neither_raise_nor_hide_alarms_of_silent_sensors(
    make_cluster, receiver: Receiver
) -> None:
    cluster = make_cluster()
    for node in cluster:
        set_clock(node, "0")
    cluster.start()
    set_target(cluster.nodes[0], receiver.url)
    sense(cluster, 20, "kitchen", "cellar")
    silent_s = 60 if IS_COMPLETE else 12
    cluster.command("alarm", "set", "silent", "*", "--silent", f"{silent_s}s")
    for nodes, wrong_s in (
        (cluster.nodes[:1], YEAR_S),
        (cluster.nodes, YEAR_S),
        (cluster.nodes, -YEAR_S),
        (cluster.nodes[1:], 0),
    ):
        for node in nodes:
            set_clock(node, str(wrong_s))
        keep_sensing(cluster, silent_s / 2, [20], "kitchen")
    assert len(texts(receiver, 1)) == 1
    assert [(one["sensor"], one["state"]) for one in receiver.alarms] == [("cellar", "ringing")]


@pytest.mark.long
def test_a_value_that_swings_around_its_limit_fires_once(cluster: Cluster, receiver: Receiver) -> None:
    set_target(cluster.nodes[0], receiver.url)
    cluster.command(*FREEZER, "--until", "-12")
    keep_sensing(cluster, 3_600 if IS_COMPLETE else 10, [-10.05, -9.95], "freezer")
    assert texts(receiver, 1) == ["freezer Temperature is -9.9, above -10"]
    if IS_COMPLETE:
        sense(cluster, -18, "freezer")
        texts(receiver, 2)
        assert [message["ringing"] for message in receiver.messages] == [True, False]


@pytest.mark.long
def test_two_hundred_silent_sensors_share_three_messages(node: Node, receiver: Receiver) -> None:
    set_target(node, receiver.url)
    sense(node, 20, *(f"room-{number}" for number in range(200)))
    node.command("alarm", "set", "rooms", "room-*", "--silent", "10s")
    wait_for("all alarms", lambda: len(receiver.alarms) == 200)
    assert len(receiver.messages) <= 3


@pytest.mark.long
def test_a_receiver_that_was_down_gets_all_lines(node: Node) -> None:
    port = free_port()
    with Receiver(port) as receiver:
        set_target(node, receiver.url)
    node.command("alarm", "set", "freezers", "freezer-*/temperature", "--above", "-10")
    for number in range(5):
        sense(node, -7, f"freezer-{number}")
    failed = re.compile(r'raftberry_notices_total{outcome="failed"} [1-9]')
    wait_for("a refused connection", lambda: failed.search(fetch(node, "/metrics").text))
    if IS_COMPLETE:
        time.sleep(600)
        node.wait_problem("phone: not reached for 10 min")
    with Receiver(port) as receiver:
        wait_for("all alarms", lambda: len(receiver.alarms) == 5, timeout_s=400)
    if IS_COMPLETE:
        assert [text.count(" ago)") for text in texts(receiver, 1)] == [5]


@pytest.mark.long
def test_a_request_that_is_never_answered_is_sent_again(node: Node, receiver: Receiver) -> None:
    set_target(node, receiver.url)
    node.command(*FREEZER)
    unanswered: list[dict[str, Any]] = []

    def never_at_first(message: dict[str, Any]) -> int:
        if unanswered:
            return OK
        unanswered.append(message)
        texts(receiver, 1)
        return 504

    receiver.answer = never_at_first
    sense(node, -7, "freezer")
    texts(receiver, 1)
    assert [message["id"] for message in receiver.messages] == [unanswered[0]["id"]]


@pytest.mark.long
def test_a_message_arrives_once_if_the_leader_is_killed_after_a_failed_attempt(
    cluster: Cluster, receiver: Receiver
) -> None:
    set_target(cluster.nodes[0], receiver.url)
    cluster.command(*FREEZER)
    receiver.answer = lambda _: 503
    sense(cluster, -7, "freezer")
    wait_for("an attempt", lambda: bool(receiver.refused))
    killed = cluster.leader()
    killed.kill()
    receiver.answer = lambda _: OK
    texts(receiver, 1)
    wait_settled(cluster.others(killed)[0])
    assert len(receiver.messages) == 1
