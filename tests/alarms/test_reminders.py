"""Reminders and failed messages on a cluster."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.alarms import keeper
from appliance.alarms.interfaces import Delivery, DeliveryVerdict, Message
from appliance.alarms.notification_queue import (
    NEXT_AFTER_NS,
    REFUSED_RETRY_NS,
    RETRY_MIN_NS,
    TargetQueue,
)
from appliance.model import MemberId
from appliance.state.alarms.operations import set_alarm, set_alarm_target
from appliance.times.nanoseconds import SECOND_NS
from tests.alarms.clusters import (
    ALARMS_ONLY,
    FREEZER,
    MINUTE_MS,
    PHONE,
    SECOND_MS,
    isolate,
    read,
    submit,
)
from tests.replication.harness import Cluster

REPEATING = replace(FREEZER, for_ns=0, repeat_ns=300 * SECOND_NS)
REFUSED = Delivery(DeliveryVerdict.FAILED, "the token is wrong", is_permanent=True)


@pytest.mark.slow
def test_a_new_leader_reminds_when_the_old_one_would_have(home: Cluster) -> None:
    submit(home, set_alarm_target(ALARMS_ONLY))
    submit(home, set_alarm(REPEATING))
    read(home, -5.0)
    home.run_for(2 * MINUTE_MS)
    first = home.leader
    isolate(home, first)
    home.run_for(170 * SECOND_MS)
    assert len(home.receiver.taken) == 1
    home.run_for(MINUTE_MS)
    (sender, message) = home.receiver.taken[-1]
    assert (len(home.receiver.taken), message.events[0].reminder) == (2, True)
    assert sender != first.member.member_id


def test_alarms_that_do_not_fit_into_one_entry_follow(home: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "TRANSITIONS_MAX", 1)
    read(home, -5.0, "a")
    read(home, -5.0, "b")
    submit(home, set_alarm(replace(FREEZER, sensor="*", for_ns=0)))
    home.run_for(SECOND_MS)
    assert [one.is_firing for one in home.leader.core.state.alarms.instances.values()] == [True, True]


def test_a_refused_message_waits_with_its_reason_until_the_target_is_mended(home: Cluster) -> None:
    attempts: list[str] = []

    def answer(_: MemberId, message: Message) -> Delivery:
        attempts.append(message.target.url)
        return REFUSED if message.target == PHONE else Delivery(DeliveryVerdict.SENT)

    def failures() -> set[str]:
        return {one.core.state.alarms.events.by_id[1].notices[0].failure for one in home.machines.values()}

    home.receiver.answer = answer
    submit(home, set_alarm(replace(FREEZER, for_ns=0)))
    read(home, -5.0)
    home.run_for(10 * SECOND_MS)
    index = home.leader.core.state.position.index
    home.run_for(MINUTE_MS)
    assert (len(attempts), failures()) == (1, {REFUSED.reason})
    assert home.leader.core.state.position.index == index
    submit(home, set_alarm_target(replace(PHONE, url="http://phone.example/mended")))
    home.run_for(10 * SECOND_MS)
    assert (len(attempts), home.receiver.lines(), failures()) == (2, [1], {""})


def test_a_retry_knows_who_was_reached_and_the_history_keeps_who_was_not(home: Cluster) -> None:
    reached = frozenset({("b@example.org", 1)})
    answers = [
        Delivery(DeliveryVerdict.FAILED, "refused (450)", reached=reached),
        Delivery(DeliveryVerdict.FAILED, "no answer"),
        Delivery(DeliveryVerdict.SENT, "refused (550)"),
    ]
    home.receiver.answer = lambda *_: answers.pop(0)
    submit(home, set_alarm(replace(FREEZER, for_ns=0)))
    read(home, -5.0)
    home.run_for(MINUTE_MS)
    assert [message.reached for _, message in home.receiver.taken] == [reached]
    for machine in home.machines.values():
        events = machine.core.state.alarms.events
        assert (events.open_count, events.by_id[1].notices[0].failure) == (0, "refused (550)")


def test_a_deferred_recipient_delays_no_news_for_the_others() -> None:
    queue = TargetQueue()
    for _ in range(10):
        queue.begin("first")
        queue.ended(Delivery(DeliveryVerdict.FAILED, reached=frozenset({("b@example.org", 1)})), 0)
    assert [queue.is_free(NEXT_AFTER_NS, request) for request in ("first", "second")] == [False, True]


def test_only_the_same_request_waits_an_hour_after_a_refusal() -> None:
    queue = TargetQueue()
    queue.begin("first")
    queue.ended(REFUSED, 0)
    assert [queue.is_free(now_ns, "first") for now_ns in (REFUSED_RETRY_NS - 1, REFUSED_RETRY_NS)] == [
        False,
        True,
    ]
    assert [queue.is_free(now_ns, "second") for now_ns in (RETRY_MIN_NS - 1, RETRY_MIN_NS)] == [False, True]
