"""Alarms on real nodes: the commands, receivers that fail, and leaders that are killed meanwhile."""

from __future__ import annotations

import signal
import threading
import time
from typing import Any

from tests.process.support.alarm_steps import IS_COMPLETE, Sensors, alarm, is_settled, set_target, texts
from tests.process.support.nodes import Cluster, wait_for
from tests.process.support.webhooks import OK, Receiver
from tests.process.test_backup import raftberry, run_command


def test_an_alarm_is_set_tested_rings_is_muted_and_deleted(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    over_tcp = run_command(
        "alarm", "target", "set", "phone", receiver.url, "-e", cluster.endpoints[0], status=1
    )
    assert "local socket" in over_tcp.stderr
    set_target(cluster, receiver.url)
    assert alarm(cluster, "test")["sent"] is True
    assert receiver.messages.pop()["text"].startswith("This is a test from n")

    sensors.read(-18, "freezer")
    words = ("set", "freezer", "freezer/temperature", "--above", "-10", "--until", "-12", "--repeat", "1h")
    assert alarm(cluster, *words, "--dry-run")["now"] == "-18"
    made = alarm(cluster, *words)
    assert (made["condition"], made["watched"]) == ("above -10 until -12 repeat 1h", 1)
    sensors.read(-7.5, "freezer")
    assert texts(receiver, 1) == ["freezer Temperature is -7.5, above -10"]
    shown = alarm(cluster, "list")
    assert (shown["state"], shown["sensor"], shown["value"]) == ("ringing", "freezer", -7.5)
    alarm(cluster, "mute", "freezer")
    assert alarm(cluster, "list")["state"] == "muted"
    said = alarm(cluster, "list", "--history")
    assert (said["text"], said["messages"]) == (receiver.messages[0]["text"], ["phone sent"])
    alarm(cluster, "delete", "freezer")
    episode = alarm(cluster, "history", "freezer")
    assert (episode["state"], episode["muted"], episode["messages"]) == ("over", True, ["phone sent"])
    alarm(cluster, "delete", "freezer", status=4)
    cluster.wait_equal_state()


def test_an_alarm_on_text_goes_from_the_command_to_the_message(cluster: Cluster, receiver: Receiver) -> None:
    set_target(cluster, receiver.url)
    at = ("-e", cluster.endpoints[0])
    run_command("write", "ups", "status", "--text", "online", *at, status=0)
    hint = run_command("alarm", "set", "ups", "ups/status", "--above", "0", *at, status=0).stderr
    assert "ups/status has only text" in hint
    hint = run_command("alarm", "set", "a", "ups/link", "--is", "online", "--dry-run", *at, status=0).stderr
    assert 'by MQTT, "online" is stored as 1 and not as text' in hint
    made = alarm(cluster, "set", "ups", "ups/status", "--is-not", "online")
    assert (made["condition"], made["watched"]) == ('is not "online"', 1)
    text = "=1+1\n<b>"
    run_command("write", "ups", "status", "--text", text, *at, status=0)
    assert texts(receiver, 1) == [r'ups Status is "=1+1\n<b>", not "online"']
    assert receiver.messages[0]["alarms"][0]["value"] == text
    assert alarm(cluster, "list")["value"] == text
    assert alarm(cluster, "list", "--history")["text"] == receiver.messages[0]["text"]
    assert ",=1+1" not in run_command("alarm", "list", "-o", "csv", *at, status=0).stdout.replace('"', "")
    cluster.wait_equal_state()


def test_a_heartbeat_target_gets_a_message_while_the_cluster_works(
    cluster: Cluster, receiver: Receiver
) -> None:
    socket = f"unix:{cluster.nodes[0].data}/raftberry.sock"
    target = ("alarm", "target", "set", "watchdog", receiver.url, "-e", socket, "-o", "jsonl")
    refused = raftberry(*target, "--as", "slack", "--heartbeat", "5m", status=2)
    assert "would show each one" in str(refused["error"])
    refused = raftberry(*target, "--as", "ntfy", "--heartbeat", "5m", status=5)
    assert "does not let a message be replaced" in str(refused["error"])
    without_url = tuple(word for word in target if word != receiver.url)
    assert "no target watchdog" in str(raftberry(*without_url, status=2)["error"])
    raftberry(*target)
    raftberry(*without_url, "--heartbeat", "5m")
    assert texts(receiver, 1)[-1] == "The cluster works."


def test_a_pending_alarm_survives_a_new_leader_and_a_restart_of_all(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    for_s, said = (60, "1 min") if IS_COMPLETE else (15, "15 s")
    alarm(cluster, "set", "freezer", "freezer/temperature", "--above", "-10", "--for", f"{for_s}s")
    began = time.monotonic()
    sensors.read(-7, "freezer")
    time.sleep(for_s / 2)
    cluster.leader().kill()
    cluster.leader()
    cluster.kill_all()
    cluster.start()
    assert texts(receiver, 1) == [f"freezer Temperature is -7, above -10 for {said}"]
    took_s = time.monotonic() - began
    assert took_s >= for_s
    if IS_COMPLETE:
        assert took_s <= 90


def test_a_message_is_repeated_only_if_its_leader_dies_after_sending(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    alarm(cluster, "set", "freezer", "freezer/temperature", "--above", "-10")
    taken = threading.Event()
    gone = threading.Event()

    def take_and_wait(_: dict[str, Any]) -> int:
        if not taken.is_set():
            taken.set()
            gone.wait(60)
        return OK

    receiver.answer = take_and_wait
    sensors.read(-7, "freezer")
    assert taken.wait(60)
    cluster.leader().kill()
    gone.set()
    first, second = texts(receiver, 2)
    assert first == second.partition(" (")[0]
    assert {message["id"] for message in receiver.messages} == {receiver.messages[0]["id"]}


def test_a_frozen_leader_sends_an_alarm_at_most_twice_with_one_id(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    alarm(cluster, "set", "freezer", "freezer/temperature", "--above", "-10")
    taken = threading.Event()

    def slowly(_: dict[str, Any]) -> int:
        taken.set()
        time.sleep(2)
        return OK

    receiver.answer = slowly
    sensors.read(-7, "freezer")
    assert taken.wait(60)
    frozen = cluster.leader()
    frozen.signal(signal.SIGSTOP)
    if IS_COMPLETE:
        time.sleep(60)
    others = [node for node in cluster if node is not frozen]
    wait_for(
        "another leader",
        lambda: any((status := node.status()) and status.leader != frozen.name for node in others),
    )
    wait_for("the message is settled", lambda: is_settled(others[0].client_address))
    frozen.signal(signal.SIGCONT)
    cluster.wait_following(frozen)
    time.sleep(2)
    assert len(receiver.messages) in (1, 2)
    assert len({message["id"] for message in receiver.messages}) == 1


def test_time_without_a_majority_makes_no_sensor_silent(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    silent_s, outage_s, sensors_back_s = (60, 300, 25) if IS_COMPLETE else (15, 20, 0)
    alarm(cluster, "set", "greenhouse", "greenhouse", "--silent", f"{silent_s}s")
    sensors.read(20, "greenhouse")
    for node in cluster.nodes[1:]:
        node.kill()
    time.sleep(outage_s)
    cluster.start()
    time.sleep(sensors_back_s)
    sensors.go_on(silent_s, [20], "greenhouse")
    assert receiver.alarms == []


def test_a_receiver_that_fails_at_first_gets_every_alarm(
    cluster: Cluster, receiver: Receiver, sensors: Sensors
) -> None:
    set_target(cluster, receiver.url)
    alarm(cluster, "set", "freezers", "freezer-*/temperature", "--above", "-10")
    moods = iter([500, 302, 429])
    receiver.answer = lambda _: next(moods, OK)
    for number in range(25):
        sensors.read(-7, f"freezer-{number}")
    wait_for("all alarms", lambda: len(receiver.alarms) == 25)
    assert receiver.refused == [500, 302, 429]
    assert set(receiver.paths) == {"/hook"}
    assert len(receiver.messages) <= 3
