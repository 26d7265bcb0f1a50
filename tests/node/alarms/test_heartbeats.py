"""Heartbeats: the leader alone says that the cluster lives, and its successor goes on at once."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from appliance.errors import InvalidArgument
from appliance.node.alarms.heartbeats import RETRY_NS, check_interval
from appliance.node.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.state.alarms.operations import delete_alarm_target, set_alarm_target
from appliance.state.alarms.rules import Target
from tests.node.alarms.test_keeper import MINUTE_MS, SECOND_MS, SECOND_NS, isolate, submit
from tests.node.harness import RARE_HEARTBEATS, Cluster, cluster

WATCHDOG = Target("watchdog", "json", "http://watchdog.example/", 300 * SECOND_NS)
DARK = Target("dark", "ntfy", "http://ntfy.example/home", 300 * SECOND_NS)


@pytest.fixture
def home() -> Iterator[Cluster]:
    with cluster() as made:
        made.elect()
        made.run_for(11 * SECOND_MS)
        yield made


@pytest.fixture
def calm_home() -> Iterator[Cluster]:
    with cluster(consensus=RARE_HEARTBEATS) as made:
        made.elect(MINUTE_MS)
        yield made


def notes(made: Cluster) -> list[str]:
    return [message.note for _, message in made.receiver.taken]


@pytest.mark.slow
def test_a_target_hears_every_five_minutes_until_it_is_deleted(calm_home: Cluster) -> None:
    submit(calm_home, set_alarm_target(WATCHDOG))
    calm_home.run_for(10 * SECOND_MS)
    assert notes(calm_home) == ["The cluster works."]
    calm_home.run_for(10 * MINUTE_MS)
    assert len(notes(calm_home)) == 3
    submit(calm_home, delete_alarm_target("watchdog"))
    calm_home.run_for(10 * MINUTE_MS)
    assert len(notes(calm_home)) == 3


def test_ntfy_keeps_a_warning_back_that_each_heartbeat_replaces(calm_home: Cluster) -> None:
    submit(calm_home, set_alarm_target(DARK))
    calm_home.run_for(6 * MINUTE_MS)
    (_, first), (_, second) = calm_home.receiver.taken
    assert first.note == "The cluster has been silent for 15 min: look after it."
    assert (first.delay_s, first.sequence) == (900, second.sequence)
    assert first.sequence


def test_a_new_leader_goes_on_at_once_and_the_old_one_is_silent(home: Cluster) -> None:
    submit(home, set_alarm_target(WATCHDOG))
    home.run_for(SECOND_MS)
    first = home.leader
    isolate(home, first)
    home.run_for(10 * SECOND_MS)
    assert [sender == first.member.member_id for sender, _ in home.receiver.taken] == [True, False]


@pytest.mark.slow
def test_a_heartbeat_that_failed_is_tried_again_soon(home: Cluster) -> None:
    home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.FAILED, "down")
    submit(home, set_alarm_target(WATCHDOG))
    home.run_for(SECOND_MS + 3 * RETRY_NS // 10**6)
    assert notes(home) == []
    home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.SENT)
    home.run_for(RETRY_NS // 10**6 + SECOND_MS)
    assert len(notes(home)) == 1


def test_a_failed_heartbeat_is_a_problem_until_one_arrives(calm_home: Cluster) -> None:
    calm_home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.FAILED, "it answered 429")
    submit(calm_home, set_alarm_target(DARK))
    calm_home.run_for(10 * SECOND_MS)
    heartbeats = calm_home.leader.core.heartbeats
    assert heartbeats.problem().startswith("the heartbeat to dark failed (it answered 429)")
    calm_home.receiver.answer = lambda *_: Delivery(DeliveryVerdict.SENT)
    calm_home.run_for(MINUTE_MS)
    assert heartbeats.problem() == ""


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


def test_a_stored_heartbeat_asks_for_no_more_delay_than_ntfy_gives(calm_home: Cluster) -> None:
    submit(calm_home, set_alarm_target(replace(DARK, heartbeat_ns=2 * 86_400 * SECOND_NS)))
    calm_home.run_for(10 * SECOND_MS)
    assert [message.delay_s for _, message in calm_home.receiver.taken] == [3 * 86_400]
