"""Previews, words of states and episodes, as a client sees them."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import pytest
from grpc import aio

from appliance import limits
from appliance.node.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.node.alarms.wording import Wordings
from appliance.rpc.methods import ADD_CORRECTION, LIST_ALARMS, PREVIEW_ALARM, SET_ALARM
from appliance.state.alarms.operations import (
    close_notices,
    delete_alarm,
    mute_alarm,
    set_alarm,
    set_alarm_target,
)
from appliance.state.alarms.rules import Condition, Rule, rule_message, rule_of
from appliance.state.alarms.texts import Wording, sentence
from appliance.state.descriptions.layer import Layer, with_words
from raftberry.internal.v1 import command_pb2
from raftberry.v1 import alarm_pb2
from tests.api.harness import Api
from tests.memory_node import NOW_NS, MemoryNode
from tests.state.alarms.home import MINUTE, PHONE
from tests.state.descriptions.changes import own

DOOR = "zigbee2mqtt/Front door"
OPEN = Rule("door", DOOR, "contact", Condition.BELOW, 1.0, 1.0, repeat_ns=10 * MINUTE)


async def write(node: MemoryNode, *readings: tuple[str, str, float | str]) -> None:
    for sensor, metric, value in readings:
        await node.store(sensor, metric, {node.wall_ns() + node.state.position.index: value})
    await node.wait()


@pytest.fixture(autouse=True)
async def home(node: MemoryNode) -> None:
    await node.commit(set_alarm_target(PHONE))
    await write(node, (DOOR, "contact", 1.0), (DOOR, "battery", 80.0), ("gate", "state", 1.0))
    await write(node, ("zigbee2mqtt/Cellar", "temperature", 21.5), ("zigbee2mqtt/Attic", "temperature", 35.0))


async def preview(api: Api, sensor: str, metric: str, **fields: Any) -> alarm_pb2.PreviewAlarmResponse:
    return await api.call(PREVIEW_ALARM, alarm={"sensor": sensor, "metric": metric, **fields})


async def test_a_preview_names_what_the_alarm_would_watch(api: Api) -> None:
    answer = await preview(api, "zigbee2mqtt/*", "temperature", above=30)
    assert [(one.display_name, one.display_value, one.bad) for one in answer.watched] == [
        ("Attic Temperature", "35 °C", True),
        ("Cellar Temperature", "21.5 °C", False),
    ]
    silence = await preview(api, "zigbee2mqtt/*", "*", silent_nano=MINUTE)
    assert [one.display_name for one in silence.watched] == ["Attic", "Cellar", "Front door"]
    await write(api.node, ("tele/plug/SENSOR", "ENERGY.Power", 1.0))
    part = await preview(api, "tele/*", "*", silent_nano=MINUTE)
    assert part.watched[0].display_name == "Plug (tele/plug/SENSOR)"
    assert (await preview(api, "never", "*", silent_nano=MINUTE)).watched_count == 1
    assert not api.node.state.alarms.rules


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"above": 1, "until": 2}, "ends at that value or below"),
        ({"above": 1, "to": ["nobody"]}, "no alarm target nobody"),
        ({"above": 1, "repeat_nano": 1}, "every minute"),
        ({"above": 1}, "would watch 5 series, and there is room for 4"),
    ],
)
async def test_a_preview_refuses_what_setting_would(
    api: Api, monkeypatch: pytest.MonkeyPatch, fields: dict[str, Any], said: str
) -> None:
    monkeypatch.setattr(limits, "ALARM_INSTANCES_MAX", 4)
    with pytest.raises(aio.AioRpcError, match=said):
        await preview(api, "*", "*", **fields)


@pytest.mark.parametrize(
    ("series", "fields", "condition"),
    [
        ((DOOR, "contact"), {"is_text": "open"}, Condition.BELOW),
        ((DOOR, "contact"), {"is_text": "Closed"}, Condition.ABOVE),
        ((DOOR, "contact"), {"is_not_text": "closed"}, Condition.BELOW),
        ((DOOR, "contact"), {"is_text": "unavailable"}, Condition.IS),
        (("gate", "state"), {"is_text": "open"}, Condition.ABOVE),
        (("gate", "sensed"), {"is_text": "true"}, Condition.ABOVE),
        (("gate", "sensed"), {"is_text": "open"}, Condition.IS),
        ((DOOR, "battery"), {"is_text": "open"}, Condition.IS),
        (("later", "state"), {"is_text": "open"}, Condition.IS),
    ],
)
async def test_a_word_of_state_means_the_number_that_the_series_stores_for_it(
    api: Api, series: tuple[str, str], fields: dict[str, Any], condition: Condition
) -> None:
    await write(api.node, ("gate", "sensed", 0.0))
    alarm = alarm_pb2.Alarm(name="a", sensor=series[0], metric=series[1], **fields)
    answer = await api.call(SET_ALARM, alarm=alarm)
    assert rule_of(api.node.operations[-1].set_alarm.rule).condition is condition
    assert answer.remark


async def test_an_alarm_takes_and_says_the_word_of_any_number(api: Api) -> None:
    await write(api.node, ("shed", "lock", 23.0))
    await api.node.commit(
        own([("shed", "lock")], with_words(Layer(), {22: "open", 23: "shut", 254: "jammed"}))
    )
    answer = await preview(api, "shed", "lock", is_text="open")
    assert (answer.alarm.below, answer.watched[0].display_value, answer.watched[0].bad) == (23, "shut", False)
    assert (await preview(api, "shed", "lock", is_text="jammed")).alarm.above == 23
    rule = rule_message(Rule("a", "shed", "lock", Condition.BELOW, 23.0, 23.0))
    assert Wordings(api.node.state).of_series("shed", "lock").of_condition(rule) == "is open"
    event = command_pb2.AlarmEvent(rule=rule, ringing=True, value=22)
    assert sentence(event, Wordings(api.node.state).of_series("shed", "lock")).endswith(" is open")
    other = await preview(api, "shed", "lock", is_not_text="jammed")
    assert other.remark_warns
    assert "numbers above 254 do not ring" in other.remark
    with pytest.raises(aio.AioRpcError, match=r"no single limit.*when it is not .open."):
        await preview(api, "shed", "lock", is_text="shut")


async def test_text_decides_only_where_it_holds_the_states(api: Api) -> None:
    await write(api.node, (DOOR, "contact", "unavailable"), ("gate", "state", "closed"))
    assert (await preview(api, DOOR, "contact", is_text="open")).alarm.WhichOneof("condition") == "below"
    gate = await preview(api, "gate", "state", is_text="open")
    assert (gate.alarm.is_text, gate.watched[0].display_value) == ("open", '"closed"')
    assert "needs an alarm of its own" in gate.remark
    assert not gate.remark_warns


@pytest.mark.parametrize(
    ("sensor", "metric", "said"),
    [(DOOR, "*", "battery has no such state"), ("*", "*ta?*", "as 1, but .*contact as 0")],
)
async def test_a_word_that_does_not_mean_the_same_in_all_series_is_refused(
    api: Api, sensor: str, metric: str, said: str
) -> None:
    with pytest.raises(aio.AioRpcError, match=said):
        await preview(api, sensor, metric, is_text="open")


@pytest.mark.parametrize(
    ("values", "fields", "said"),
    [
        ([22.0], {"is_text": "open"}, "is 22 now.*--above or --below"),
        ([0.0], {"is_text": "open"}, "is 0 now.*--above 0 or --below 1"),
        (["LOCK"], {"is_text": "unlocked"}, 'has lately had "LOCK", but not "unlocked"'),
        ([0.0, "OPENED"], {"above": 0}, 'judges only numbers, but a/b has sent the text "OPENED"'),
        (["LOCK"], {"is_text": "LOCK"}, "^$"),
        (["unavailable", 3.0], {"above": 0}, "^$"),
    ],
)
async def test_a_preview_warns_of_an_alarm_that_may_never_ring(
    api: Api, values: list[float | str], fields: dict[str, Any], said: str
) -> None:
    for value in values:
        await write(api.node, ("a", "b", value))
    answer = await preview(api, "a", "b", **fields)
    assert re.search(said, answer.remark)
    assert answer.remark_warns == ("warning: " in answer.remark)


@pytest.mark.parametrize(
    ("corrections", "condition", "hidden"),
    [
        ([{"max": 84}], {"above": 90}, "above 84"),
        ([{"max": 84}], {"above": 84}, "above 84"),
        ([{"max": 84}, {"max": 120}], {"above": 90}, "above 84"),
        ([{"max": 84}], {"above": 83}, ""),
        ([{"max": 84}], {"below": 10}, ""),
        ([{"min": -40}], {"below": -50}, "below -40"),
        ([{"max": 84, "end_time_unix_nano": NOW_NS + MINUTE}], {"above": 90}, ""),
        ([{"max": 84, "start_time_unix_nano": NOW_NS + MINUTE}], {"above": 90}, "above 84"),
        ([{"max": 84}, {"kind": "KIND_CONVERT", "factor": 2}], {"above": 90}, ""),
        ([{"max": 84}, {"kind": "KIND_CONVERT", "factor": -1}], {"below": -90}, "below -84"),
    ],
)
async def test_an_alarm_and_a_range_that_hides_its_bad_values_warn_of_each_other(
    api: Api, corrections, condition, hidden
) -> None:
    names = {"sensor": "boiler", "metric": "t"}
    await write(api.node, ("boiler", "t", 60.0))
    await api.call(SET_ALARM, alarm={"name": "hot", **names, **condition})
    for fields in corrections:
        added = await api.call(ADD_CORRECTION, correction={"kind": "KIND_RANGE", **names, **fields})
    (listed,) = (await api.call(LIST_ALARMS)).alarms
    remark = (await preview(api, "boiler", "t", **condition)).remark
    expected = f"a range correction hides its values {hidden}; delete that range"
    for warning in (added.warning, listed.warning, remark):
        assert expected in warning if hidden else not warning


async def test_the_list_warns_of_alarms_that_may_never_ring(api: Api) -> None:
    async def warnings() -> dict[str, str]:
        answer = await api.call(LIST_ALARMS)
        return {one.alarm.name: one.warning for one in answer.alarms if one.warning}

    lock = Rule("lock", "lock", "bolt", Condition.IS, text="unlocked")
    warm = Rule("warm", "zigbee2mqtt/*", "temperature", Condition.ABOVE, 50.0, 50.0)
    for rule in (OPEN, lock, warm):
        await api.node.commit(set_alarm(rule))
    assert await warnings() == {"lock": "alarm lock watches nothing: no series of text matches lock/bolt"}
    await write(api.node, ("lock", "bolt", "UNLOCK"), (DOOR, "contact", "unavailable"))
    found = await warnings()
    assert found.keys() == {"lock", "door"}
    assert 'exactly "unlocked", but lock/bolt sends "UNLOCK"' in found["lock"]
    assert 'contact is "unavailable" now' in found["door"]
    await api.node.wait(25 * 60 * MINUTE)
    assert "has had no reading for 1 d" in (await warnings())["warm"]
    await write(api.node, ("zigbee2mqtt/Attic", "temperature", 20.0))
    assert "warm" not in await warnings()


async def test_messages_say_states_and_devices_in_words(api: Api) -> None:
    silent = Rule("gone", DOOR, "*", Condition.SILENT, for_ns=15 * MINUTE)
    await api.node.commit(set_alarm(OPEN))
    await api.node.commit(set_alarm(silent))
    await write(api.node, (DOOR, "contact", 0.0))
    await api.node.wait(10 * MINUTE)
    await write(api.node, (DOOR, "contact", 1.0))
    await api.node.wait(MINUTE)
    for _ in range(14 * 12):
        await api.node.wait(MINUTE // 12)
    events = api.node.state.alarms.events.by_id.values()
    wordings = Wordings(api.node.state).of_message(events)
    name = wordings[1].subject
    assert name.startswith("Front door")
    assert [sentence(event, wordings[event.id]) for event in events] == [
        f"{name} is open",
        f"{name} is still open",
        f"{name} is closed again",
        "Front door has sent no valid reading for 15 min",
    ]


def test_bytes_are_said_in_a_larger_unit() -> None:
    said = [Wording("Disk", "B").of_value(count) for count in (999, 1_000, 4_987_654_321)]
    assert said == ["999 B", "1 kB", "4.988 GB"]


async def test_episodes_say_when_an_alarm_rang_and_what_became_of_its_messages(api: Api) -> None:
    api.node.outbox.delivery = Delivery(DeliveryVerdict.FAILED, "it answered 500")
    await api.node.commit(set_alarm(OPEN))
    await write(api.node, (DOOR, "contact", 0.0))
    # The leader takes the message, sends it, and records its failure.
    for _ in range(4):
        await api.node.wait(MINUTE // 4)
    await api.node.commit(close_notices([(1, "phone")], is_given_up=True))
    await api.node.wait(9 * MINUTE)
    await api.node.wait(10 * MINUTE)
    await api.node.commit(mute_alarm("door"))
    await write(api.node, (DOOR, "contact", 1.0))
    await api.node.wait(MINUTE)
    await write(api.node, (DOOR, "contact", 0.0))
    await api.node.wait(MINUTE)
    await api.node.commit(delete_alarm("door"))
    await api.node.commit(set_alarm(replace(OPEN, repeat_ns=0)))
    await api.node.wait(MINUTE)
    answer = await api.call(LIST_ALARMS, episode_limit=10)
    assert [
        (one.began_unix_nano, one.ended_unix_nano, one.ringing, one.muted, one.reminder_count)
        for one in answer.episodes
    ] == [
        (NOW_NS + 22 * MINUTE, 0, True, False, 0),
        (NOW_NS + 21 * MINUTE, NOW_NS + 22 * MINUTE, False, False, 0),
        (NOW_NS, NOW_NS + 21 * MINUTE, False, True, 2),
    ]
    (notice,) = answer.episodes[-1].notices
    assert (notice.outcome, notice.failure) == (alarm_pb2.AlarmNotice.OUTCOME_GIVEN_UP, "it answered 500")
    assert answer.targets[0].failure == "it answered 500"
    assert (answer.alarms[0].display_condition, answer.alarms[0].ringing[0].display_value) == (
        "is open",
        "open",
    )


async def test_a_word_whose_number_never_comes_is_refused(api: Api) -> None:
    await write(api.node, (DOOR, "window", 0.0), (DOOR, "window", "OPENED"))
    with pytest.raises(aio.AioRpcError, match="never sends"):
        await preview(api, DOOR, "window", is_text="open")
    assert (await preview(api, DOOR, "window", is_text="OPENED")).watched[0].bad
    assert Wording("Mode", words=("off", "")).of_value(1.0) == "1"


async def test_the_silence_of_a_sensor_that_only_says_online_means_its_device(api: Api) -> None:
    await write(api.node, ("tele/plug", "LWT", 1.0), ("tele/plug/SENSOR", "ENERGY.Power", 5.0))
    wanted = alarm_pb2.Alarm(name="plug", sensor="tele/plug", metric="*", silent_nano=MINUTE)
    answer = await api.call(SET_ALARM, alarm=wanted)
    assert "the alarm watches 'tele/plug/*/*'" in answer.remark
    assert list(api.node.state.alarms.instances) == [("plug", "tele/plug/SENSOR", "")]
