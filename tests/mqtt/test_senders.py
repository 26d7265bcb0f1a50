"""Devices that share a topic, probes that change their places, and senders whose time is off."""

from __future__ import annotations

import pytest

from appliance.ingest.left_out import LeftOut
from appliance.mqtt.clock_offsets import STEADY_COUNT, ClockOffsets
from appliance.mqtt.messages.large_messages import SMALL_VALUES_MAX
from appliance.mqtt.messages.parsed import MessageRefused
from appliance.mqtt.messages.reader import read_message
from appliance.mqtt.problems import SHOWN_S
from tests.ingest.fake_node import NOW_NS
from tests.mqtt.recording import FakeNode, recorder_for
from tests.mqtt.test_converter import SECOND_NS, earlier, message

HOUR_S = 3_600
SHELLY = "plus1/events/rpc"


async def problems_after(node: FakeNode, *messages) -> dict[str, str]:
    recorder = recorder_for(node, LeftOut(), ["#"])
    await recorder.record(messages)
    return {problem.code: problem.text for problem in recorder.converter.problems()}


def events(*each: dict[str, object]):
    return message(SHELLY, {"method": "NotifyEvent", "params": {"ts": 1.5, "events": each}})


def blu(address: str, **values: float) -> dict[str, object]:
    return {"component": "script:1", "id": 1, "event": "shelly-blu", "data": {"address": address, **values}}


async def test_bluetooth_sensors_behind_a_shelly_stay_apart() -> None:
    node = FakeNode()
    room, freezer = blu("02:01", temperature=21), blu("02:02", temperature=-18)
    assert not await problems_after(node, events(room), events(freezer, room), events(freezer), events(room))
    assert [value for _, value in node.readings(f"{SHELLY}/02:01", "temperature")] == [21] * 3
    assert [value for _, value in node.readings(f"{SHELLY}/02:02", "temperature")] == [-18] * 2
    assert not list(node.state.series(SHELLY, "params.events.*", include_text=True))


async def test_a_series_that_bluetooth_sensors_share_goes_on_with_a_warning() -> None:
    node = FakeNode()
    await problems_after(node, events({"data": {"temperature": 20}}))
    problems = await problems_after(node, *(events(blu(each, temperature=1)) for each in ("a", "b", "a")))
    assert len(node.readings(SHELLY, "params.events.0.data.temperature")) == 4
    assert f"'{SHELLY}' (by 'params.events.0.data.address')" in problems["sensors_mixed"]


async def test_the_inputs_of_one_shelly_are_no_mixed_devices() -> None:
    pushes = (events({"component": f"input:{each}", "id": each, "ts": 1.5}) for each in (0, 1, 0))
    assert not await problems_after(FakeNode(), *pushes)


@pytest.mark.parametrize("extra", [0, 1])
def test_the_events_of_a_message_share_one_limit(extra: int) -> None:
    values = dict.fromkeys(map(str, range(SMALL_VALUES_MAX // 2 - 1)), 1.0)
    sent = events(blu("a", **values), blu("b", **values, **{"more": 1} if extra else {}))
    if extra:
        with pytest.raises(MessageRefused):
            read_message(sent.topic, sent.payload, NOW_NS)
    else:
        assert len(read_message(sent.topic, sent.payload, NOW_NS).values) == SMALL_VALUES_MAX


@pytest.mark.parametrize(
    ("turns", "is_reported"),
    [
        (["ABC", "BC"], True),
        (["ABC", "AC"], True),
        (["BC", "ABC"], True),
        (["ABCDEFGHIJ", "ABCDEFGHJ"], True),
        (["ABC", "AB", "ABC"], False),
        (["ABC", "AXC"], False),
    ],
)
async def test_the_status_names_probes_that_move_into_another_series(
    turns: list[str], is_reported: bool
) -> None:
    sent = [
        {
            f"DS18B20-{at}": {"Id": f"0115{probe}3E249BA", "Temperature": 20}
            for at, probe in enumerate(turn, 1)
        }
        for turn in turns
    ]
    problems = await problems_after(FakeNode(), *(message("tele/tank/SENSOR", each) for each in sent))
    assert ("'tele/tank/SENSOR'" in problems.get("probes_moved", "")) is is_reported


@pytest.mark.parametrize(("hours", "expected"), [(-5, "is 5 h behind"), (2, "is 2 h ahead")])
@pytest.mark.parametrize(
    ("topic", "payload"),
    [("shed", '{"timestamp":%d,"t":4}'), ("lines", "t,sensor=shed value=4 %d"), ("shed/t", "%d:4")],
)
async def test_the_status_names_a_sender_whose_time_is_hours_off(topic, payload, hours, expected) -> None:
    own_s = NOW_NS // SECOND_NS + hours * HOUR_S
    sent = [earlier(message(topic, payload % (own_s - age)), age) for age in range(601, 0, -100)]
    assert f"'shed' {expected}" in (await problems_after(FakeNode(), *sent))["sender_time_off"]


@pytest.mark.parametrize(
    ("own_s", "every_s", "expected"),
    [
        (lambda now: now - 5 * HOUR_S - now % 3, 1, "is 5 h behind"),
        (lambda now: now - 3.5 * HOUR_S + 40, 600, "is 3.5 h behind"),
        (lambda now: now + 5.75 * HOUR_S, 60, "is 5.75 h ahead"),
        (lambda now: now - 2, 1, ""),
        (lambda now: now - 5 * HOUR_S - 400, 1, ""),
        (lambda now: now - 24 * HOUR_S, 1, ""),
        (lambda now: 7 - 5 * HOUR_S, 1, ""),
        (lambda now: 2 * now - 5 * HOUR_S, 1, ""),
        (lambda now: now - now % HOUR_S - HOUR_S, HOUR_S, ""),
    ],
    ids=[
        "local",
        "half hours",
        "ahead",
        "right",
        "no zone",
        "yesterday",
        "stopped",
        "backlog",
        "hourly sums",
    ],
)
def test_only_a_steady_lag_of_a_time_zone_is_reported(own_s, every_s: int, expected: str) -> None:
    offsets = ClockOffsets()
    for now in range(7, 7 + 20 * every_s, every_s):
        offsets.hear("shed", int(own_s(now) * SECOND_NS), now * SECOND_NS)
    assert offsets.describe().partition("'shed' ")[2].partition(". ")[0] == expected


@pytest.mark.parametrize("end", ["a right time", "a day of silence"])
def test_the_report_of_a_lag_ends(end: str) -> None:
    now_s = 0.0
    offsets = ClockOffsets(lambda: now_s)
    for minute in range(1, STEADY_COUNT + 1):
        assert not offsets.describe()
        offsets.hear("shed", (minute * 60 - HOUR_S) * SECOND_NS, minute * 60 * SECOND_NS)
    assert offsets.describe()
    if end == "a right time":
        offsets.hear("shed", NOW_NS, NOW_NS)
    else:
        now_s = SHOWN_S
    assert not offsets.describe()
