"""Alarms on real nodes: the commands, receivers that fail, and leaders that are killed meanwhile."""

from __future__ import annotations

import signal
import threading
import time
from typing import Any

import pytest

from tests.process.support.alarm_steps import (
    FREEZER,
    IS_COMPLETE,
    keep_sensing,
    sense,
    set_target,
    texts,
    wait_settled,
)
from tests.process.support.nodes import Cluster, Node, wait_for
from tests.process.support.webhooks import OK, Receiver


def test_an_alarm_is_set_tested_fires_is_muted_and_deleted(cluster: Cluster, receiver: Receiver) -> None:
    assert "local socket" in cluster.command("alarm", "target", "set", "phone", receiver.url, status=1).stderr
    set_target(cluster.nodes[0], receiver.url)
    assert cluster.row("alarm", "test")["sent"] is True
    assert receiver.messages.pop()["text"].startswith("This is a test from n")

    sense(cluster, -18, "freezer")
    words = (*FREEZER, "--until", "-12", "--repeat", "1h")
    assert cluster.row(*words, "--dry-run")["now"] == "-18"
    made = cluster.row(*words)
    assert (made["condition"], made["watched"]) == ("above -10 until -12 repeat 1h", 1)
    sense(cluster, -7.5, "freezer")
    assert texts(receiver, 1) == ["freezer Temperature is -7.5, above -10"]
    wait_settled(cluster.nodes[0])
    shown = cluster.row("alarm", "list")
    assert (shown["state"], shown["sensor"], shown["value"]) == ("ringing", "freezer", -7.5)
    cluster.command("alarm", "mute", "freezer")
    assert cluster.row("alarm", "list")["state"] == "muted"
    said = cluster.row("alarm", "list", "--history")
    assert (said["text"], said["messages"]) == (receiver.messages[0]["text"], ["phone sent"])
    cluster.command("alarm", "delete", "freezer")
    episode = cluster.row("alarm", "history", "freezer")
    assert (episode["state"], episode["muted"], episode["messages"]) == ("over", True, ["phone sent"])
    cluster.command("alarm", "delete", "freezer", status=4)
    cluster.wait_equal_state()


@pytest.mark.long
def test_an_alarm_on_text_goes_from_the_command_to_the_message(node: Node, receiver: Receiver) -> None:
    set_target(node, receiver.url)
    node.command("write", "ups", "status", "--text", "online")
    assert (
        "ups/status has only text" in node.command("alarm", "set", "ups", "ups/status", "--above", "0").stderr
    )
    hint = node.command("alarm", "set", "a", "ups/state", "--is", "online", "--dry-run").stderr
    assert 'takes both the text "online" and the number 1' in hint
    made = node.row("alarm", "set", "ups", "ups/status", "--is-not", "online")
    assert (made["condition"], made["watched"]) == ('is not "online"', 1)
    text = "=1+1\n<b>"
    node.command("write", "ups", "status", "--text", text)
    assert texts(receiver, 1) == [r'ups Status is "=1+1\n<b>", not "online"']
    assert receiver.messages[0]["alarms"][0]["value"] == text
    assert node.row("alarm", "list")["value"] == text
    assert node.row("alarm", "list", "--history")["text"] == receiver.messages[0]["text"]
    assert ",=1+1" not in node.command("alarm", "list", "-o", "csv").stdout.replace('"', "")


def test_a_heartbeat_target_gets_a_message_while_the_cluster_works(
    secured_node: Node, receiver: Receiver
) -> None:
    run, target, often = secured_node.command, ("alarm", "target", "set", "watchdog"), ("--heartbeat", "5m")
    assert "would show each one" in run(*target, receiver.url, "--as", "slack", *often, status=2).stderr
    receiver.is_old_ntfy = True
    refused = run(*target, receiver.url, "--as", "ntfy", *often, status=5)
    assert "does not let a message be replaced" in refused.stderr
    assert "no target watchdog" in run(*target, status=2).stderr
    run(*target, receiver.url)
    run(*target, *often)
    assert texts(receiver, 1)[-1] == "The cluster works."


@pytest.mark.long
def test_a_pending_alarm_survives_a_new_leader_and_a_restart_of_all(
    cluster: Cluster, receiver: Receiver
) -> None:
    set_target(cluster.nodes[0], receiver.url)
    for_s, said = (60, "1 min") if IS_COMPLETE else (10, "10 s")
    cluster.command(*FREEZER, "--for", f"{for_s}s")
    # On a busy machine the alarm may fire before the kills. Its message must not arrive twice then.
    receiver.answer = lambda _: 503
    began = time.monotonic()
    sense(cluster, -7, "freezer")
    time.sleep(for_s / 2)
    cluster.leader().kill()
    cluster.leader()
    cluster.kill_all()
    receiver.answer = lambda _: OK
    cluster.start()
    (text,) = texts(receiver, 1)
    assert text.partition(" (")[0] == f"freezer Temperature is -7, above -10 for {said}"
    took_s = time.monotonic() - began
    assert took_s >= for_s
    if IS_COMPLETE:
        assert took_s <= 90


@pytest.mark.parametrize(
    "fault",
    [signal.SIGKILL, pytest.param(signal.SIGSTOP, marks=pytest.mark.long)],
    ids=lambda fault: fault.name,
)
def test_a_message_is_repeated_with_its_id_if_its_leader_dies_or_hangs_after_sending(
    cluster: Cluster, receiver: Receiver, fault: signal.Signals
) -> None:
    set_target(cluster.nodes[0], receiver.url)
    cluster.command(*FREEZER)
    taken, gone = threading.Event(), threading.Event()

    def take_and_wait(_: dict[str, Any]) -> int:
        taken.set()
        gone.wait(60)
        return OK

    receiver.answer = take_and_wait
    sense(cluster, -7, "freezer")
    assert taken.wait(60)
    sender = cluster.leader()
    sender.signal(fault)
    gone.set()
    texts(receiver, 2)
    wait_settled(cluster.others(sender)[0])
    if fault is signal.SIGSTOP:
        time.sleep(60 if IS_COMPLETE else 0)
        sender.signal(signal.SIGCONT)
        cluster.wait_following(sender)
        # Only a process that has ended can send no third message.
        assert sender.terminate() == 0
    first, second = texts(receiver, 2)
    assert first == second.partition(" (")[0]
    assert len({message["id"] for message in receiver.messages}) == 1


@pytest.mark.long
def test_time_without_a_majority_makes_no_sensor_silent(cluster: Cluster, receiver: Receiver) -> None:
    set_target(cluster.nodes[0], receiver.url)
    silent_s, outage_s, sensors_back_s = (60, 300, 25) if IS_COMPLETE else (15, 20, 0)
    cluster.command("alarm", "set", "greenhouse", "greenhouse", "--silent", f"{silent_s}s")
    sense(cluster, 20, "greenhouse")
    for node in cluster.nodes[1:]:
        node.kill()
    time.sleep(outage_s)
    cluster.start()
    time.sleep(sensors_back_s)
    keep_sensing(cluster, silent_s, [20], "greenhouse")
    assert receiver.alarms == []


@pytest.mark.long
def test_a_receiver_that_fails_at_first_gets_every_alarm(node: Node, receiver: Receiver) -> None:
    set_target(node, receiver.url)
    node.command("alarm", "set", "freezers", "freezer-*/temperature", "--above", "-10")
    moods = iter([500, 302, 429])
    receiver.answer = lambda _: next(moods, OK)
    for number in range(25):
        sense(node, -7, f"freezer-{number}")
    wait_for("all alarms", lambda: len(receiver.alarms) == 25)
    assert receiver.refused == [500, 302, 429]
    assert set(receiver.paths) == {"/hook"}
    assert len(receiver.messages) <= 3
