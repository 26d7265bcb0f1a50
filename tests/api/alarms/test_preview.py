"""Previews, words of states and episodes, as a client sees them over the real replicated state."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

import pytest
from grpc import aio

from appliance import limits
from appliance.node.alarms.wording import Wordings
from appliance.state.alarms.operations import close_notices, delete_alarm, mute_alarm, set_alarm, take_notices
from appliance.state.alarms.rules import Condition, Rule, rule_of
from appliance.state.alarms.texts import Wording, sentence
from raftberry.v1 import alarm_pb2
from tests.api.harness import Api
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import LEADER, MINUTE, NOW, DatedHome

SERVICE = "raftberry.v1.AlarmService"
DOOR = "zigbee2mqtt/Front door"
OPEN = Rule("door", DOOR, "contact", Condition.BELOW, 1.0, 1.0, repeat_ns=10 * MINUTE)


def write(home: DatedHome, *readings: tuple[str, str, float | str]) -> None:
    home.time += 1
    batch = [Reading(sensor, metric, NOW + home.time, value) for sensor, metric, value in readings]
    home.done(home.apply(write_batch(home.state, batch)))


@pytest.fixture
def home(api: Api) -> DatedHome:
    made = DatedHome()
    write(made, (DOOR, "contact", 1.0), (DOOR, "battery", 80.0), ("gate", "state", 1.0))
    write(made, ("zigbee2mqtt/Cellar", "temperature", 21.5), ("zigbee2mqtt/Attic", "temperature", 35.0))
    api.node.state = made.state  # type: ignore[assignment]
    return made


async def preview(api: Api, sensor: str, metric: str, **fields: Any) -> alarm_pb2.PreviewAlarmResponse:
    request = alarm_pb2.PreviewAlarmRequest(alarm=alarm_pb2.Alarm(sensor=sensor, metric=metric, **fields))
    return await api.call(f"{SERVICE}/PreviewAlarm", request, alarm_pb2.PreviewAlarmResponse)


async def test_a_preview_names_what_the_alarm_would_watch(api: Api, home: DatedHome) -> None:
    answer = await preview(api, "zigbee2mqtt/*", "temperature", above=30)
    assert [(one.display_name, one.display_value, one.bad) for one in answer.watched] == [
        ("Attic Temperature", "35 °C", True),
        ("Cellar Temperature", "21.5 °C", False),
    ]
    silence = await preview(api, "zigbee2mqtt/*", "*", silent_nano=MINUTE)
    assert [one.display_name for one in silence.watched] == ["Attic", "Cellar", "Front door"]
    write(home, ("tele/plug/SENSOR", "ENERGY.Power", 1.0))
    part = await preview(api, "tele/*", "*", silent_nano=MINUTE)
    assert part.watched[0].display_name == "Plug (tele/plug/SENSOR)"
    assert (await preview(api, "never", "*", silent_nano=MINUTE)).watched_count == 1
    assert api.node.operations == []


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
    api: Api, home: DatedHome, monkeypatch: pytest.MonkeyPatch, fields: dict[str, Any], said: str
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
    api: Api, home: DatedHome, series: tuple[str, str], fields: dict[str, Any], condition: Condition
) -> None:
    write(home, ("gate", "sensed", 0.0))
    alarm = alarm_pb2.Alarm(name="a", sensor=series[0], metric=series[1], **fields)
    answer = await api.call(
        f"{SERVICE}/SetAlarm", alarm_pb2.SetAlarmRequest(alarm=alarm), alarm_pb2.SetAlarmResponse
    )
    assert rule_of(api.node.operations[-1].set_alarm.rule).condition is condition
    assert answer.remark


async def test_text_decides_only_where_it_holds_the_states(api: Api, home: DatedHome) -> None:
    write(home, (DOOR, "contact", "unavailable"), ("gate", "state", "closed"))
    assert (await preview(api, DOOR, "contact", is_text="open")).alarm.WhichOneof("condition") == "below"
    gate = await preview(api, "gate", "state", is_text="open")
    assert (gate.alarm.is_text, gate.watched[0].display_value) == ("open", '"closed"')
    assert "needs an alarm of its own" in gate.remark


@pytest.mark.parametrize(
    ("sensor", "metric", "said"),
    [(DOOR, "*", "battery has no such state"), ("*", "*ta?*", "as 1, but .*contact as 0")],
)
async def test_a_word_that_does_not_mean_the_same_in_all_series_is_refused(
    api: Api, home: DatedHome, sensor: str, metric: str, said: str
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
    api: Api, home: DatedHome, values: list[float | str], fields: dict[str, Any], said: str
) -> None:
    for value in values:
        write(home, ("a", "b", value))
    assert re.search(said, (await preview(api, "a", "b", **fields)).remark)


async def test_the_list_warns_of_alarms_that_may_never_ring(api: Api, home: DatedHome) -> None:
    async def warnings() -> dict[str, str]:
        request = alarm_pb2.ListAlarmsRequest()
        answer = await api.call(f"{SERVICE}/ListAlarms", request, alarm_pb2.ListAlarmsResponse)
        return {one.alarm.name: one.warning for one in answer.alarms if one.warning}

    lock = Rule("lock", "lock", "bolt", Condition.IS, text="unlocked")
    warm = Rule("warm", "zigbee2mqtt/*", "temperature", Condition.ABOVE, 50.0, 50.0)
    home.done(home.apply(*map(set_alarm, (OPEN, lock, warm))))
    assert await warnings() == {"lock": "alarm lock watches nothing: no series of text matches lock/bolt"}
    write(home, ("lock", "bolt", "UNLOCK"), (DOOR, "contact", "unavailable"))
    found = await warnings()
    assert found.keys() == {"lock", "door"}
    assert 'exactly "unlocked", but lock/bolt sends "UNLOCK"' in found["lock"]
    assert 'contact is "unavailable" now' in found["door"]
    home.wait(25 * 60 * MINUTE)
    assert "has had no reading for 1 d" in (await warnings())["warm"]
    home.read_at(home.unix_ns, 20, "zigbee2mqtt/Attic")
    assert "warm" not in await warnings()


def test_messages_say_states_and_devices_in_words(home: DatedHome) -> None:
    silent = Rule("gone", DOOR, "*", Condition.SILENT, for_ns=15 * MINUTE)
    home.done(home.apply(set_alarm(OPEN), set_alarm(silent)))
    write(home, (DOOR, "contact", 0.0))
    home.wait(10 * MINUTE)
    write(home, (DOOR, "contact", 1.0))
    home.wait(MINUTE)
    home.wait(14 * MINUTE)
    events = home.state.alarms.events.by_id.values()
    wordings = Wordings(home.state).of_message(events)
    name = wordings[1].subject
    assert name.startswith("Front door")
    assert [sentence(event, wordings[event.id]) for event in events] == [
        f"{name} is open",
        f"{name} is still open",
        f"{name} is closed again",
        "Front door has sent nothing for 15 min",
    ]


def test_bytes_are_said_in_a_larger_unit() -> None:
    said = [Wording("Disk", "B").of_value(count) for count in (999, 1_000, 4_987_654_321)]
    assert said == ["999 B", "1 kB", "4.988 GB"]


async def test_episodes_say_when_an_alarm_rang_and_what_became_of_its_messages(
    api: Api, home: DatedHome
) -> None:
    home.done(home.apply(set_alarm(OPEN)))
    write(home, (DOOR, "contact", 0.0))
    home.done(home.apply(take_notices([(1, "phone")], LEADER, "it answered 500")))
    home.done(home.apply(close_notices([(1, "phone")], is_given_up=True)))
    home.wait(10 * MINUTE)
    home.wait(10 * MINUTE)
    home.done(home.apply(mute_alarm("door")))
    write(home, (DOOR, "contact", 1.0))
    home.wait(MINUTE)
    write(home, (DOOR, "contact", 0.0))
    home.wait(MINUTE)
    home.done(home.apply(delete_alarm("door"), set_alarm(replace(OPEN, repeat_ns=0))))
    home.wait(MINUTE)
    request = alarm_pb2.ListAlarmsRequest(episode_limit=10)
    answer = await api.call(f"{SERVICE}/ListAlarms", request, alarm_pb2.ListAlarmsResponse)
    assert [
        (one.began_unix_nano, one.ended_unix_nano, one.ringing, one.muted, one.reminder_count)
        for one in answer.episodes
    ] == [
        (NOW + 23 * MINUTE, 0, True, False, 0),
        (NOW + 21 * MINUTE, NOW + 22 * MINUTE, False, False, 0),
        (NOW, NOW + 21 * MINUTE, False, True, 2),
    ]
    (notice,) = answer.episodes[-1].notices
    assert (notice.outcome, notice.failure) == (alarm_pb2.AlarmNotice.OUTCOME_GIVEN_UP, "it answered 500")
    assert answer.targets[0].failure == "it answered 500"
    assert (answer.alarms[0].display_condition, answer.alarms[0].ringing[0].display_value) == (
        "is open",
        "open",
    )


async def test_a_word_whose_number_never_comes_is_refused(api: Api, home: DatedHome) -> None:
    write(home, (DOOR, "window", 0.0), (DOOR, "window", "OPENED"))
    with pytest.raises(aio.AioRpcError, match="never sends"):
        await preview(api, DOOR, "window", is_text="open")
    assert (await preview(api, DOOR, "window", is_text="OPENED")).watched[0].bad
    assert Wording("Mode", words=("off", "")).of_value(1.0) == "1"
