"""Quiet hours, from the request to the message."""

from __future__ import annotations

from datetime import datetime

import pytest

from appliance.node.alarms import keeper
from appliance.node.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.rpc.methods import LIST_ALARMS, SET_ALARM
from appliance.state.alarms.operations import set_alarm, set_alarm_target
from appliance.state.alarms.quiet_hours import QuietHours
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.alarms.texts import sentence
from appliance.times.calendar_windows import ZoneOffsets, find_zone
from raftberry.v1 import alarm_pb2
from tests.api.harness import Api
from tests.state.alarms.home import MINUTE, PHONE, SECOND

HOUR = 60 * MINUTE
ZONE = "Asia/Kathmandu"


def alarm(**fields) -> alarm_pb2.Alarm:
    return alarm_pb2.Alarm(name="warm", sensor="*", metric="t", above=-10, **fields)


async def set_quiet_in_an_hour(api: Api, **fields) -> None:
    """Set an alarm whose quiet hours begin in an hour, and last for eight."""
    start, end = (
        datetime.fromtimestamp((api.node.wall_ns() + hours * HOUR) / 1e9, find_zone(ZONE)).strftime("%H:%M")
        for hours in (1, 9)
    )
    await api.node.commit(set_alarm_target(PHONE))
    await api.call(
        SET_ALARM, alarm=alarm(quiet={"start": start, "end": end, "time_zone": ZONE.lower()}, **fields)
    )


async def read(api: Api, sensor: str, value: float, *, then_ns: int) -> None:
    await api.node.store(sensor, "t", {api.node.wall_ns(): value})
    await api.node.wait(SECOND)
    await api.node.wait(then_ns)
    await api.node.wait(SECOND)


def sent(api: Api) -> list[str]:
    return [sentence(event) for message in api.node.outbox.messages for event in message.events]


async def test_only_what_still_rings_is_sent_at_their_end(api: Api) -> None:
    await set_quiet_in_an_hour(api)
    await api.node.wait(2 * HOUR)
    await read(api, "brief", -5.0, then_ns=MINUTE)
    await read(api, "brief", -18.0, then_ns=2 * MINUTE)
    await read(api, "lasting", -5.0, then_ns=6 * HOUR + 50 * MINUTE)
    assert sent(api) == []
    for wait_ns in (10 * MINUTE, SECOND, HOUR):
        await api.node.wait(wait_ns)
    assert sent(api) == ["lasting t is -5, above -10"]
    assert not api.node.outbox.messages[0].events[0].reminder
    listed = await api.call(LIST_ALARMS, episode_limit=5)
    assert [(one.sensor, one.quiet, one.ringing) for one in listed.episodes] == [
        ("lasting", True, True),
        ("brief", True, False),
    ]
    assert listed.episodes[0].reminder_count == 0
    assert listed.alarms[0].alarm.quiet.time_zone == ZONE


async def test_a_silence_that_began_in_them_says_how_long_it_has_lasted(api: Api, monkeypatch) -> None:
    monkeypatch.setattr(keeper, "OUTAGE_NS", 24 * HOUR)
    await set_quiet_in_an_hour(api)
    quiet = api.node.state.alarms.rules["warm"].rule.quiet
    await api.node.commit(
        set_alarm(Rule("warm", "shed", "*", Condition.SILENT, for_ns=2 * HOUR, quiet=quiet))
    )
    await read(api, "shed", 1.0, then_ns=0)
    for _ in range(19):
        await api.node.wait(30 * MINUTE)
    (text,) = sent(api)
    assert text.startswith("shed has sent no valid reading for 9 h")


async def test_reminders_and_the_end_of_an_earlier_alarm_wait(api: Api) -> None:
    await set_quiet_in_an_hour(api, repeat_nano=2 * HOUR)
    await read(api, "ending", -5.0, then_ns=MINUTE)
    await read(api, "lasting", -5.0, then_ns=MINUTE)
    await api.node.wait(89 * MINUTE)
    await read(api, "ending", -18.0, then_ns=2 * MINUTE)
    for _ in range(7):
        await api.node.wait(HOUR)
    assert len(sent(api)) == 2
    for wait_ns in (30 * MINUTE, MINUTE):
        await api.node.wait(wait_ns)
    assert sent(api)[2:] == ["ending t is back at -18", "lasting t is still -5, above -10"]


async def test_a_message_that_they_hold_is_no_problem_of_its_target(api: Api) -> None:
    await set_quiet_in_an_hour(api)
    api.node.outbox.delivery = Delivery(DeliveryVerdict.FAILED, "refused")
    await read(api, "lasting", -5.0, then_ns=30 * MINUTE)
    assert api.node.core.notifications.problems()
    await api.node.wait(HOUR)
    assert not api.node.core.notifications.problems()


async def test_an_alarm_that_loses_its_quiet_hours_is_sent_at_once(api: Api) -> None:
    await set_quiet_in_an_hour(api)
    await api.node.wait(2 * HOUR)
    await read(api, "lasting", -5.0, then_ns=MINUTE)
    await api.call(SET_ALARM, alarm=alarm())
    await api.node.wait(SECOND)
    assert sent(api) == ["lasting t is -5, above -10"]


@pytest.mark.parametrize(
    ("start", "end", "zone", "named"),
    [
        ("22", "07:00", "UTC", "alarm.quiet.start"),
        ("22:00", "24:01", "UTC", "alarm.quiet.end"),
        ("22:00", "7:00" * 10_000, "UTC", "alarm.quiet.end"),
        ("0:00", "24:00", "UTC", "different times"),
        ("22:00", "07:00", "", "alarm.quiet.time_zone"),
        ("22:00", "07:00", "Europe/Rom", "Europe/Rome"),
    ],
    ids=range(6),
)
async def test_wrong_hours_are_refused_and_leave_no_zone(api: Api, start, end, zone, named) -> None:
    error = await api.refusal(SET_ALARM, alarm=alarm(quiet={"start": start, "end": end, "time_zone": zone}))
    assert named in error.details()
    assert not api.node.state.retention.policies.zones.offsets


@pytest.mark.parametrize(
    ("night", "start", "end", "minutes"),
    [
        ("2027-01-09", 22 * 60, 7 * 60, 9 * 60),
        ("2027-03-27", 22 * 60, 7 * 60, 8 * 60),
        ("2027-10-30", 22 * 60, 7 * 60, 10 * 60),
        ("2027-03-27", 22 * 60, 150, 4 * 60),
        ("2027-10-30", 13 * 60, 15 * 60, 2 * 60),
    ],
)
def test_the_hours_follow_the_wall_clock_through_daylight_saving(night, start, end, minutes) -> None:
    noon = int(datetime.fromisoformat(f"{night}T10:00Z").timestamp()) * SECOND
    zone = ZoneOffsets("Europe/Rome").with_rules(find_zone("Europe/Rome"), noon, noon + 48 * HOUR)
    hours = QuietHours(start, end, zone.key)
    assert sum(hours.holds(noon + minute * MINUTE, zone) for minute in range(23 * 60)) == minutes


def test_a_clock_that_was_never_set_is_not_quiet() -> None:
    assert not QuietHours(0, 600, "UTC").holds(MINUTE, ZoneOffsets("UTC"))
