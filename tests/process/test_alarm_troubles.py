"""Alarms on real nodes in trouble: wrong clocks, failing receivers and leaders, an older version, silent sensors."""

from __future__ import annotations

import signal
import sys
import time
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from tests.process.support.alarm_steps import IS_COMPLETE, Sensors, alarm, is_settled, set_target, texts
from tests.process.support.nodes import Cluster, Node, Program, free_port, wait_for
from tests.process.support.upgrading import change_program
from tests.process.support.webhooks import OK, Receiver

YEAR_S = 365 * 86_400
WRONG_CLOCK = Program("wrong clock", command=(sys.executable, "-m", "tests.process.support.other_clock"))
OLD = Program("before alarms", command=(sys.executable, "-m", "tests.process.support.version_before_alarms"))


def test_wrong_clocks_neither_raise_nor_hide_alarms_of_silent_sensors(
    make_cluster: Callable[..., Cluster], receiver: Receiver
) -> None:
    cluster = make_cluster()
    for node in cluster:
        node.program, node.settings = WRONG_CLOCK, {"OTHER_CLOCK": str(_clock_of(node))}
    cluster.start()
    sensors = Sensors(cluster)
    set_target(cluster, receiver.url)
    sensors.read(20, "kitchen", "cellar")
    silent_s = 60 if IS_COMPLETE else 12
    alarm(cluster, "set", "silent", "*", "--silent", f"{silent_s}s")
    for nodes, wrong_s in (
        (cluster.nodes[:1], YEAR_S),
        (cluster.nodes, YEAR_S),
        (cluster.nodes, -YEAR_S),
        (cluster.nodes[1:], 0),
    ):
        for node in nodes:
            # The node must never read a file that is half written.
            draft = _clock_of(node).with_suffix(".draft")
            draft.write_text(str(wrong_s))
            draft.replace(_clock_of(node))
        sensors.go_on(silent_s / 2, [20], "kitchen")
    assert len(texts(receiver, 1)) == 1
    assert [(one["sensor"], one["state"]) for one in receiver.alarms] == [("cellar", "ringing")]


def _clock_of(node: Node) -> Path:
    return node.data.with_name(f"{node.name}.clock")


def test_a_value_that_swings_around_its_limit_rings_once(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    alarm(cluster, "set", "freezer", "freezer/temperature", "--above", "-10", "--until", "-12")
    sensors.go_on(3_600 if IS_COMPLETE else 10, [-10.05, -9.95], "freezer")
    assert texts(receiver, 1) == ["freezer Temperature is -9.9, above -10"]
    if IS_COMPLETE:
        sensors.read(-18, "freezer")
        texts(receiver, 2)
        assert [message["ringing"] for message in receiver.messages] == [True, False]


def test_two_hundred_silent_sensors_share_three_messages(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    sensors.read(20, *(f"room-{number}" for number in range(200)))
    alarm(cluster, "set", "rooms", "room-*", "--silent", "10s")
    wait_for("all alarms", lambda: len(receiver.alarms) == 200)
    assert len(receiver.messages) <= 3


def test_a_receiver_that_was_down_gets_all_lines(cluster: Cluster, sensors: Sensors) -> None:
    port = free_port()
    with Receiver(port) as receiver:
        set_target(cluster, receiver.url)
    alarm(cluster, "set", "freezers", "freezer-*/temperature", "--above", "-10")
    for number in range(5):
        sensors.read(-7, f"freezer-{number}")
    wait_for("a refused connection", lambda: any(map(_failed_count, cluster)))
    if IS_COMPLETE:
        time.sleep(600)
        wait_for("a problem", lambda: "phone: not reached for 10 min" in str(cluster.leader().status()))
    with Receiver(port) as receiver:
        wait_for("all alarms", lambda: len(receiver.alarms) == 5, timeout_s=400)
    if IS_COMPLETE:
        assert [text.count(" ago)") for text in texts(receiver, 1)] == [5]


def _failed_count(node: Node) -> float:
    with closing(HTTPConnection(node.web_address)) as connection:
        connection.request("GET", "/metrics")
        metrics = connection.getresponse().read().decode()
    return float(metrics.partition('raftberry_notices_total{outcome="failed"}')[2].split()[0])


def test_a_request_that_is_never_answered_is_sent_again(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    alarm(cluster, "set", "freezer", "freezer/temperature", "--above", "-10")
    unanswered: list[dict[str, Any]] = []

    def never_at_first(message: dict[str, Any]) -> int:
        if unanswered:
            return OK
        unanswered.append(message)
        texts(receiver, 1)
        return 504

    receiver.answer = never_at_first
    sensors.read(-7, "freezer")
    texts(receiver, 1)
    assert [message["id"] for message in receiver.messages] == [unanswered[0]["id"]]


def test_a_message_arrives_once_if_the_leader_is_killed_after_a_failed_attempt(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    alarm(cluster, "set", "freezer", "freezer/temperature", "--above", "-10")
    receiver.answer = lambda _: 503
    sensors.read(-7, "freezer")
    wait_for("an attempt", lambda: bool(receiver.refused))
    cluster.leader().signal(signal.SIGKILL)
    receiver.answer = lambda _: OK
    texts(receiver, 1)
    client = next(node for node in cluster if node.is_running).client_address
    wait_for("the message is settled", lambda: is_settled(client))
    assert len(receiver.messages) == 1


def test_alarms_wait_until_every_node_knows_them(
    make_cluster: Callable[..., Cluster], receiver: Receiver
) -> None:
    cluster = make_cluster()
    for node in cluster:
        node.program = OLD
    cluster.start()
    sensors = Sensors(cluster)
    sensors.read(-7, "freezer")
    rule = ("set", "freezer", "freezer/temperature", "--above", "-10")
    for node in cluster:
        refused = alarm(cluster, *rule, status=5)
        assert "feature level" in str(refused["error"])
        change_program(cluster, node, Program())
    wait_for("the level to rise", lambda: _is_known(cluster, receiver))
    alarm(cluster, *rule)
    assert texts(receiver, 1) == ["freezer Temperature is -7, above -10"]


def _is_known(cluster: Cluster, receiver: Receiver) -> bool:
    try:
        set_target(cluster, receiver.url)
    except AssertionError as refused:
        assert "feature level" in str(refused)
        return False
    return True
