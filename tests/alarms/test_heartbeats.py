"""Heartbeats: the leader alone says that the cluster lives, and its successor goes on at once."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.alarms.heartbeats import check_interval
from appliance.errors import InvalidArgument
from appliance.state.alarms.operations import set_alarm_target
from appliance.state.alarms.rules import Target
from appliance.times.nanoseconds import SECOND_NS
from tests.alarms.clusters import MINUTE_MS, SECOND_MS, isolate, submit
from tests.memory_node import CLUSTER_ID, memory_node
from tests.replication.harness import Cluster

WATCHDOG = Target("watchdog", "json", "http://watchdog.example/", 300 * SECOND_NS)
DARK = Target("dark", "ntfy", "http://ntfy.example/home", 300 * SECOND_NS)


@pytest.mark.slow
def test_ntfy_keeps_a_warning_back_that_each_heartbeat_replaces(home: Cluster) -> None:
    submit(home, set_alarm_target(DARK))
    home.run_for(6 * MINUTE_MS)
    (_, first), (_, second) = home.receiver.taken
    assert first.note == "The cluster has been silent for 15 min: look after it."
    assert (first.delay_s, first.sequence) == (900, second.sequence)
    assert first.sequence


@pytest.mark.slow
def test_a_new_leader_goes_on_at_once_and_the_old_one_is_silent(quick_home: Cluster) -> None:
    submit(quick_home, set_alarm_target(WATCHDOG))
    quick_home.run_for(SECOND_MS)
    first = quick_home.leader
    isolate(quick_home, first)
    quick_home.run_for(10 * SECOND_MS)
    assert [sender == first.member.member_id for sender, _ in quick_home.receiver.taken] == [True, False]


@pytest.mark.parametrize(
    ("url", "seconds", "refusal"),
    [
        ("https://ntfy.example/t", 86_400, ""),
        ("https://ntfy.example/t", 86_401, "take 1 d or less"),
        ("https://ntfy.example/t", 60, ""),
        ("https://ntfy.sh/t", 300, "288 messages a day"),
        ("https://ntfy.sh/t", 345, "250 messages a day"),
        ("https://ntfy.sh/t", 346, ""),
        ("https://:token@ntfy.sh/t", 300, ""),
    ],
)
def test_a_heartbeat_that_ntfy_cannot_take_is_refused(url: str, seconds: int, refusal: str) -> None:
    target = Target("dark", "ntfy", url, seconds * SECOND_NS)
    check_interval(replace(target, kind="json"))
    if refusal:
        with pytest.raises(InvalidArgument, match=refusal):
            check_interval(target)
    else:
        check_interval(target)


def test_a_stored_heartbeat_asks_for_no_more_delay_than_ntfy_gives(home: Cluster) -> None:
    submit(home, set_alarm_target(replace(DARK, heartbeat_ns=2 * 86_400 * SECOND_NS)))
    home.run_for(10 * SECOND_MS)
    assert [message.delay_s for _, message in home.receiver.taken] == [3 * 86_400]


async def test_the_warning_does_not_replace_the_test_message_which_would_silence_it():
    async with memory_node() as node:
        await node.try_heartbeat(DARK)
        await node.commit(set_alarm_target(DARK), deadline_ns=None)
        await node.wait()
        test, warning = node.outbox.messages
        assert warning.delay_s
        assert test.sequence not in ("", warning.sequence)


async def test_a_cluster_with_a_new_id_replaces_the_warning_of_its_predecessor():
    async with memory_node() as node:
        await node.commit(set_alarm_target(DARK), deadline_ns=None)
        await node.wait()
        node.core.me = replace(node.core.me, cluster_id=1)
        await node.wait(DARK.heartbeat_ns + 5 * SECOND_NS)
        assert [one.sequence for one in node.outbox.messages] == ["raftberry-00000000000000ff"] * 2


async def test_a_backup_without_the_id_of_heartbeats_gives_that_of_its_cluster():
    async with memory_node() as node:
        node.core.me = replace(node.core.me, cluster_id=1, restored_from=CLUSTER_ID)
        await node.commit(set_alarm_target(DARK), deadline_ns=None)
        await node.wait()
        assert node.state.settings.heartbeat_id == CLUSTER_ID
        assert [one.sequence for one in node.outbox.messages] == ["raftberry-00000000000000ff"]
