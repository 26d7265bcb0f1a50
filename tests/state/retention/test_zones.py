"""Time zones in the replicated state, and the roll-ups that follow them."""

from __future__ import annotations

from functools import cache
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import CalendarWidth, roll_up_metric, rolled_from, width_key
from appliance.state.retention.policies import drop_readings, mark_roll_ups, set_policy
from appliance.state.retention.zones import set_zone
from appliance.times.calendar_windows import CalendarWindows, ZoneOffsets, parse_step, zone_names
from appliance.times.nanoseconds import DAY_NS, TIME_MAX, TIME_MIN
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, write

HOUR = DAY_NS // 24
ZONE = ZoneOffsets("No/Where", ((0, HOUR), (40 * DAY_NS, 2 * HOUR)))
"""A zone that no tzdata has."""

MONTH = CalendarWidth(parse_step("1mo"), ZONE.key)
POLICY = Policy("s", "m", 30 * DAY_NS, (RollUp(MONTH, 0),))
FEBRUARY = 31 * DAY_NS - HOUR
MARCH = 59 * DAY_NS - 2 * HOUR

table_of = cache(ZoneOffsets.of)


def make_node() -> Cluster:
    node = Cluster()
    node.apply(set_zone(ZONE), set_policy(POLICY))
    return node


@given(
    st.sampled_from(["Europe/Rome", "America/Havana", "Pacific/Apia"]),
    st.sampled_from(["1h", "6h", "1d", "1w", "1mo", "1y"]),
    st.integers(0, 400),
    st.integers(-50, 50),
)
def test_a_table_has_the_windows_of_its_zone(name: str, step: str, index: int, half_hours: int) -> None:
    table = table_of(ZoneInfo(name))
    changes = table.changes[1:-2]
    time = changes[index % len(changes)][0] + half_hours * HOUR // 2
    ours, theirs = (CalendarWindows(parse_step(step), zone) for zone in (table, ZoneInfo(name)))
    assert (ours.begin_of(time), ours.end_of(time)) == (theirs.begin_of(time), theirs.end_of(time))


def test_readings_of_a_month_stay_until_it_is_rolled_up() -> None:
    node = make_node()
    times = [FEBRUARY - 1, FEBRUARY, MARCH - 1, MARCH]
    drop = drop_readings([("s", "m", TIME_MAX)])
    mark = node.apply(write(times, [1.0] * 4), mark_roll_ups([("s", "m")]), drop)
    assert list(node.readings()) == times
    rolled = command_pb2.RollUpReadings(
        sensor="s", metric="m", width_nano=width_key(MONTH), mark_index=mark.index, rolled_to_unix_nano=MARCH
    )
    node.apply(command_pb2.Operation(roll_up=rolled))
    node.reopen()
    assert node.state.retention.droppable_before(node.the_series()) == MARCH
    node.apply(write([MARCH - 1], [2.0]), drop)
    assert list(node.readings()) == times[1:]


@pytest.mark.parametrize("time", [TIME_MIN, TIME_MAX - 1])
def test_readings_at_the_ends_of_time_can_be_marked_and_stored(time: int) -> None:
    node = make_node()
    node.apply(write([time], [1.0]), mark_roll_ups([("s", "m")]))
    node.reopen()


def test_zones_and_their_policies_have_golden_bytes() -> None:
    assert make_node().state.retention.policies.records() == [
        (b"\0No/Where", b"\x01\x0a\x08No/Where" + bytes.fromhex("1205 00 80f0a503 1a04 a038 c070")),
        (b"s\0m", bytes.fromhex("01 0a0173 12016d 18 808088ba90adcd04 220f") + b'\x1a\x031mo"\x08No/Where'),
    ]
    assert width_key(MONTH) == 0xFFD6F5F634A630AC


def test_a_zone_is_replaced_only_on_request() -> None:
    node = make_node()
    zones = node.state.retention.policies.zones
    node.apply(set_zone(ZoneOffsets(ZONE.key)))
    assert zones.windows_of(MONTH).end_of(0) == FEBRUARY
    node.apply(set_zone(ZoneOffsets(ZONE.key), replaces=True))
    assert zones.windows_of(MONTH).end_of(0) == 31 * DAY_NS


@pytest.mark.parametrize("changes", [(), ((0, DAY_NS),), ((HOUR, 0), (0, HOUR))])
def test_a_wrong_zone_and_a_policy_without_its_zone_are_refused(changes: tuple[tuple[int, int], ...]) -> None:
    node = Cluster()
    assert "time_zone" in str(node.refusal(set_zone(ZoneOffsets(ZONE.key, changes))))
    assert "does not know the zone" in str(node.refusal(set_policy(POLICY)))


def test_a_name_is_an_ordinary_one_until_its_zone_is_set() -> None:
    node = Cluster()
    node.apply(set_policy(Policy("s", "m", DAY_NS)))
    assert node.state.retention.policies.find("s", "m@1mo-No.Where.mean") is None
    node.apply(set_zone(ZONE))
    assert node.state.retention.policies.find("s", "m@1mo-No.Where.mean") is not None


@pytest.mark.parametrize("step", ["90m", "7d", "1w", "3mo", "1y", "365d"])
def test_the_name_of_a_roll_up_says_its_step_and_zone(step: str) -> None:
    for name in zone_names():
        width = CalendarWidth(parse_step(step), name)
        assert rolled_from(roll_up_metric("a@b.c", width, "min")) == ("a@b.c", width)
