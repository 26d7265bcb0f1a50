"""Calls with combining characters reach the series with composed names, and those stored as they are spelled."""

from __future__ import annotations

import pytest

from appliance.node.reads.series_search import series_filter
from appliance.rpc.methods import (
    DELETE_POLICY,
    DELETE_SERIES,
    LIST_POLICIES,
    LIST_SERIES,
    SET_ALARM,
    SET_POLICY,
    SET_SERIES,
    WRITE,
)
from tests.api.harness import Api
from tests.memory_node import NOW_NS
from tests.state.fakes import write

KEEP_NS = 10**18
SPELLED, COMPOSED = "Tu\u0308r", "T\u00fcr"


async def store(api: Api, *sensors: str) -> None:
    """Store series as they are spelled, as an earlier version did."""
    for sensor in sensors:
        await api.node.commit(write([1], [1.0], sensor, "t"))
    api.node.operations.clear()


async def listed(api: Api, sensor: str) -> list[str]:
    return [
        one.sensor for each in await api.call(LIST_SERIES, sensor=sensor, metric="t") for one in each.series
    ]


@pytest.mark.parametrize(
    ("stored", "asked", "found"),
    [
        ([COMPOSED], SPELLED, [COMPOSED]),
        ([COMPOSED, SPELLED], SPELLED, [SPELLED]),
        ([COMPOSED, SPELLED], COMPOSED, [COMPOSED]),
        ([COMPOSED, SPELLED, "x"], SPELLED + "*", [COMPOSED, SPELLED]),
        ([COMPOSED, SPELLED, "x"], COMPOSED + "*", [COMPOSED]),
    ],
)
async def test_reads_find_a_series_in_either_spelling(
    api: Api, stored: list[str], asked: str, found: list[str]
) -> None:
    await store(api, *stored)
    assert sorted(await listed(api, asked)) == sorted(found)


@pytest.mark.parametrize(("stored", "written"), [([], COMPOSED), ([SPELLED], SPELLED)])
async def test_a_write_goes_to_the_stored_series_or_to_a_composed_name(
    api: Api, stored: list[str], written: str
) -> None:
    await store(api, *stored)
    await api.call(WRITE, readings=[{"sensor": SPELLED, "metric": "t", "value": [1]}])
    await api.call(SET_SERIES, sensor=SPELLED, metric="t", unit="A\u030a")
    (series,) = api.node.state.series("*", "*")
    assert (series.sensor, series.last_time, series.unit) == (written, NOW_NS, "\u00c5")


@pytest.mark.parametrize(
    ("asked", "reached"), [(SPELLED, [SPELLED]), (SPELLED + "*", [SPELLED + "*", COMPOSED + "*"])]
)
async def test_changes_reach_both_spellings_only_by_a_pattern(
    api: Api, asked: str, reached: list[str]
) -> None:
    await store(api, COMPOSED, SPELLED)
    await api.call(SET_POLICY, policy={"sensor": asked, "metric": "t", "keep_nano": KEEP_NS})
    assert [one.set_policy.policy.sensor for one in api.node.operations] == reached
    api.node.operations.clear()
    await api.call(DELETE_SERIES, sensor=asked, metric="t", producer_id="p", sequence=4)
    assert [one.delete_series.sensor for one in api.node.operations] == reached
    assert [one.sequence for one in api.node.operations] == [0, 4][-len(reached) :]


async def test_policies_and_alarms_of_new_series_have_composed_names(api: Api) -> None:
    globs = {"sensor": SPELLED + "*", "metric": "t"}
    assert (
        await api.call(SET_ALARM, alarm={"name": "a", "above": 3, **globs})
    ).alarm.sensor == COMPOSED + "*"
    await api.call(SET_POLICY, policy={"sensor": COMPOSED + "*", "metric": "t", "keep_nano": KEEP_NS})
    await api.call(DELETE_POLICY, **globs)
    assert not (await api.call(LIST_POLICIES)).policies


def test_a_watch_by_a_pattern_sees_either_spelling() -> None:
    is_wanted = series_filter(SPELLED, "*")
    assert is_wanted(SPELLED, "t")
    assert is_wanted(COMPOSED, "t")
    assert not is_wanted("Tur", "t")
