"""A request that names one series, one alarm or one target affects no other."""

from __future__ import annotations

from itertools import product

import pytest

from appliance.rpc.methods import DELETE_ALARM, DELETE_SERIES, LIST_ALARMS, MUTE_ALARM, SET_ALARM
from appliance.state.alarms.operations import set_alarm_target
from appliance.state.alarms.rules import Target
from tests.api.harness import Api
from tests.memory_node import NOW_NS

HOUR_NS = 3_600 * 10**9
TARGET_OF = {"warm": "phone", "hot": "tablet"}
SERIES = list(product(("attic", "cellar"), ("air", "wall")))
ALL = {(alarm, *series) for alarm in TARGET_OF for series in SERIES}
"""Each differs from ONE in any part of alarm, sensor and metric."""

ONE = ("warm", "attic", "air")
ONE_SERIES = {"name": "warm", "sensor": "attic", "metric": "air"}
OF_ITS_ALARM = {one for one in ALL if one[0] == "warm"}


@pytest.fixture(autouse=True)
async def alarms(api: Api) -> None:
    for name, target in TARGET_OF.items():
        await api.node.commit(set_alarm_target(Target(target, "json", f"http://{target}.example")))
        await api.call(
            SET_ALARM, alarm={"name": name, "sensor": "*", "metric": "*", "above": 30, "to": [target]}
        )


async def heat(api: Api, some_series: list[tuple[str, str]]) -> None:
    for series in some_series:
        await api.node.store(*series, {NOW_NS: 40.0})
    await api.node.wait()


async def firing(api: Api, *, muted: bool) -> set[tuple[str, str, str]]:
    listed = (await api.call(LIST_ALARMS)).alarms
    return {
        (state.alarm.name, one.sensor, one.metric)
        for state in listed
        for one in state.ringing
        if one.muted == muted
    }


@pytest.mark.parametrize("for_nano", [0, HOUR_NS])
@pytest.mark.parametrize(("scope", "expected"), [(ONE_SERIES, {ONE}), ({"name": "warm"}, OF_ITS_ALARM)])
async def test_a_mute_covers_only_what_it_names(api: Api, scope, expected, for_nano: int) -> None:
    await heat(api, SERIES)
    await api.call(MUTE_ALARM, **scope, for_nano=for_nano)
    assert (await firing(api, muted=True), await firing(api, muted=False)) == (expected, ALL - expected)


@pytest.mark.parametrize(
    ("scope", "silenced"), [(ONE_SERIES, set()), ({"name": "warm"}, OF_ITS_ALARM - {ONE})]
)
async def test_only_the_mute_of_a_whole_alarm_covers_series_that_fire_later(
    api: Api, scope, silenced
) -> None:
    await heat(api, SERIES[:1])
    await api.call(MUTE_ALARM, **scope, for_nano=HOUR_NS)
    await heat(api, SERIES[1:])
    history = (await api.call(LIST_ALARMS, history=True)).history
    sent = {(notice.target, one.alarm, one.sensor, one.metric) for one in history for notice in one.notices}
    assert sent == {(TARGET_OF[one[0]], *one) for one in ALL - silenced}


@pytest.mark.parametrize(("scope", "expected"), [(ONE_SERIES, {ONE}), ({"name": "warm"}, OF_ITS_ALARM)])
async def test_the_end_of_a_mute_covers_only_what_it_names(api: Api, scope, expected) -> None:
    await heat(api, SERIES[:-1])
    for name in TARGET_OF:
        await api.call(MUTE_ALARM, name=name, for_nano=HOUR_NS)
    await api.call(MUTE_ALARM, **scope, unmute=True)
    await heat(api, SERIES[-1:])
    assert await firing(api, muted=False) == expected


async def test_a_deletion_ends_only_the_alarms_that_it_names(api: Api) -> None:
    await heat(api, SERIES)
    await api.call(DELETE_SERIES, sensor="attic", metric="air")
    await api.call(DELETE_ALARM, name="warm")
    assert await firing(api, muted=False) == {("hot", *series) for series in SERIES[1:]}
