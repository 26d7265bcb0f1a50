"""AlarmService as a client sees it, over the real replicated state."""

from __future__ import annotations

from typing import Any

import pytest
from grpc import StatusCode, aio

from appliance.node.alarms.interfaces import Delivery, Verdict
from appliance.state.alarms.rules import rule_of
from raftberry.v1 import alarm_pb2
from tests.api.harness import Api
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import FREEZER, MINUTE, NOW, SILENT, DatedHome, Home

SERVICE = "raftberry.v1.AlarmService"


async def listed(api: Api, home: Home, *, history: bool = False) -> alarm_pb2.ListAlarmsResponse:
    api.node.state = home.state  # type: ignore[assignment]
    api.node.elapsed = home.state.elapsed_ns
    request = alarm_pb2.ListAlarmsRequest(history=history)
    return await api.call(f"{SERVICE}/ListAlarms", request, alarm_pb2.ListAlarmsResponse)


async def refusal_of(api: Api, alarm: alarm_pb2.Alarm) -> str:
    with pytest.raises(aio.AioRpcError) as caught:
        await api.call(
            f"{SERVICE}/SetAlarm", alarm_pb2.SetAlarmRequest(alarm=alarm), alarm_pb2.SetAlarmResponse
        )
    assert caught.value.code() is StatusCode.INVALID_ARGUMENT
    return str(caught.value.details())


async def test_an_alarm_is_stored_as_requested(api: Api) -> None:
    alarm = alarm_pb2.Alarm(
        name="freezer", sensor="freezer", metric="temperature", above=-10, until=-12, for_nano=10 * MINUTE
    )
    request = alarm_pb2.SetAlarmRequest(alarm=alarm)
    answer = await api.call(f"{SERVICE}/SetAlarm", request, alarm_pb2.SetAlarmResponse)
    assert (answer.index, answer.term) == (7, 2)
    assert rule_of(api.node.operations[-1].set_alarm.rule) == FREEZER

    silence = alarm_pb2.Alarm(name="greenhouse", sensor="greenhouse", metric="*", silent_nano=15 * MINUTE)
    await api.call(
        f"{SERVICE}/SetAlarm", alarm_pb2.SetAlarmRequest(alarm=silence), alarm_pb2.SetAlarmResponse
    )
    assert rule_of(api.node.operations[-1].set_alarm.rule) == SILENT


@pytest.mark.parametrize("condition", [{"is_text": "open"}, {"is_not_text": "shut"}, {"is_not_text": ""}])
async def test_an_alarm_on_text_is_listed_as_it_was_set_with_the_text_that_rings(
    api: Api, condition: dict[str, Any]
) -> None:
    alarm = alarm_pb2.Alarm(name="door", sensor="door", metric="*", for_nano=MINUTE, **condition)
    await api.call(f"{SERVICE}/SetAlarm", alarm_pb2.SetAlarmRequest(alarm=alarm), alarm_pb2.SetAlarmResponse)
    home = DatedHome(rule_of(api.node.operations[-1].set_alarm.rule))
    home.done(home.apply(write_batch(home.state, [Reading("door", "state", NOW, "open")])))
    home.wait(MINUTE)
    (state,) = (await listed(api, home)).alarms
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
    home = Home(FREEZER, SILENT)
    home.read(-7.5)
    before = await listed(api, home)
    assert [(one.alarm.name, one.watched_count, one.running_count) for one in before.alarms] == [
        ("freezer", 1, 1),
        ("greenhouse", 1, 0),
    ]
    home.wait(10 * MINUTE)
    after = await listed(api, home, history=True)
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
    request = alarm_pb2.MuteAlarmRequest(name="freezer", sensor="freezer", metric="temperature", for_nano=5)
    await api.call(f"{SERVICE}/MuteAlarm", request, alarm_pb2.MuteAlarmResponse)
    mute = api.node.operations[-1].mute_alarm
    assert (mute.alarm, mute.sensor, mute.metric, mute.for_nano, mute.unmute) == (
        "freezer",
        "freezer",
        "temperature",
        5,
        False,
    )


async def test_a_test_says_which_node_sent_it_and_why_it_failed(api: Api) -> None:
    api.node.delivery = Delivery(Verdict.FAILED, "it answered 500")
    request = alarm_pb2.TestAlarmTargetRequest(target="phone")
    answer = await api.call(f"{SERVICE}/TestAlarmTarget", request, alarm_pb2.TestAlarmTargetResponse)
    assert (answer.node, answer.sent, answer.reason) == ("node-1", False, "it answered 500")
    assert api.node.tested == ["phone"]
