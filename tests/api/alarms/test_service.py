"""AlarmService as a client sees it."""

from __future__ import annotations

import asyncio
import time
from typing import Any

import pytest
from grpc import StatusCode

from appliance.api.alarms import service
from appliance.node.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.rpc.methods import (
    LIST_ALARMS,
    MUTE_ALARM,
    SET_ALARM,
    TEST_ALARM_TARGET,
)
from appliance.state.alarms.operations import set_alarm, set_alarm_target
from appliance.state.alarms.rules import rule_of
from raftberry.v1 import alarm_pb2
from tests.api.harness import Api
from tests.memory_node import NOW_NS
from tests.state.alarms.home import FREEZER, MINUTE, PHONE, SILENT


async def refusal_of(api: Api, alarm: alarm_pb2.Alarm) -> str:
    error = await api.refusal(SET_ALARM, alarm=alarm)
    assert error.code() is StatusCode.INVALID_ARGUMENT
    return error.details()


async def test_an_alarm_is_stored_as_requested(api: Api) -> None:
    alarm = alarm_pb2.Alarm(
        name="freezer", sensor="freezer", metric="temperature", above=-10, until=-12, for_nano=10 * MINUTE
    )
    answer = await api.call(SET_ALARM, alarm=alarm)
    assert (answer.index, answer.term) == (api.node.state.position.index, 1)
    assert rule_of(api.node.operations[-1].set_alarm.rule) == FREEZER

    silence = alarm_pb2.Alarm(name="greenhouse", sensor="greenhouse", metric="*", silent_nano=15 * MINUTE)
    await api.call(SET_ALARM, alarm=silence)
    assert rule_of(api.node.operations[-1].set_alarm.rule) == SILENT


@pytest.mark.parametrize("condition", [{"is_text": "open"}, {"is_not_text": "shut"}, {"is_not_text": ""}])
async def test_an_alarm_on_text_is_listed_as_it_was_set_with_the_text_that_rings(
    api: Api, condition: dict[str, Any]
) -> None:
    alarm = alarm_pb2.Alarm(name="door", sensor="door", metric="*", for_nano=MINUTE, **condition)
    await api.call(SET_ALARM, alarm=alarm)
    await api.node.store("door", "state", {NOW_NS: "open"})
    await api.node.wait(MINUTE)
    (state,) = (await api.call(LIST_ALARMS)).alarms
    assert (state.alarm, state.ringing[0].text_value) == (alarm, "open")
    alarm.until = 0
    assert "alarm.until" in await refusal_of(api, alarm)


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({}, "alarm.condition"),
        ({"above": 1.0, "name": "a*"}, "alarm.name"),
        ({"above": 1.0, "metric": ""}, "alarm.metric"),
        ({"silent_nano": MINUTE, "for_nano": MINUTE}, "alarm.for_nano"),
        ({"above": 1.0, "to": [""]}, "alarm.to"),
    ],
)
async def test_an_invalid_alarm_is_refused_with_its_field(
    api: Api, changes: dict[str, object], named: str
) -> None:
    fields = {"name": "a", "sensor": "s", "metric": "m", **changes}
    assert named in await refusal_of(api, alarm_pb2.Alarm(**fields))  # type: ignore[arg-type]


async def test_a_list_shows_ringing_alarms_with_their_start_and_message(api: Api) -> None:
    api.node.outbox.delivery = Delivery(DeliveryVerdict.FAILED, "it answered 500")
    for operation in (set_alarm_target(PHONE), set_alarm(FREEZER), set_alarm(SILENT)):
        await api.node.commit(operation)
    await api.node.store("freezer", "temperature", {NOW_NS: -7.5})
    before = await api.call(LIST_ALARMS)
    assert [(one.alarm.name, one.watched_count, one.running_count) for one in before.alarms] == [
        ("freezer", 1, 1),
        ("greenhouse", 1, 0),
    ]
    await api.node.wait(10 * MINUTE)
    after = await api.call(LIST_ALARMS, history=True)
    (series,) = after.alarms[0].ringing
    assert (series.sensor, series.metric, series.value, series.muted) == (
        "freezer",
        "temperature",
        -7.5,
        False,
    )
    (event,) = after.history
    assert event.text == "freezer Temperature is -7.5, above -10 for 10 min"
    assert [(one.target, one.outcome) for one in event.notices] == [
        ("phone", alarm_pb2.AlarmNotice.OUTCOME_WAITING)
    ]
    (target,) = after.targets
    assert (target.address, target.waiting_count) == ("http://phone.example", 1)


async def test_a_mute_names_an_alarm_and_perhaps_a_series(api: Api) -> None:
    await api.node.commit(set_alarm(FREEZER))
    await api.node.store("freezer", "temperature", {NOW_NS: -7.5})
    await api.call(MUTE_ALARM, name="freezer", sensor="freezer", metric="temperature", for_nano=MINUTE)
    mute = api.node.operations[-1].mute_alarm
    assert (mute.alarm, mute.sensor, mute.metric) == ("freezer", "freezer", "temperature")
    assert (mute.for_nano, mute.unmute) == (MINUTE, False)


async def test_a_test_says_which_node_sent_it_and_why_it_failed(api: Api) -> None:
    await api.node.commit(set_alarm_target(PHONE))
    api.node.outbox.delivery = Delivery(DeliveryVerdict.FAILED, "it answered 500")
    answer = await api.call(TEST_ALARM_TARGET, target="phone")
    assert (answer.node, answer.sent, answer.reason) == ("node-1", False, "it answered 500")
    assert [message.target for message in api.node.outbox.messages] == [PHONE]


async def test_a_test_at_a_slow_receiver_says_that_the_message_may_still_arrive(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "answer_by_ns", lambda _: time.monotonic_ns())
    monkeypatch.setattr(api.node, "test_alarm_target", lambda _: asyncio.Event().wait())
    answer = await api.call(TEST_ALARM_TARGET, target="phone")
    assert (answer.sent, answer.reason.endswith("the message may still arrive")) == (False, True)
