"""Calls with combining characters reach the series with composed names, and those stored as they are spelled."""

from __future__ import annotations

from dataclasses import replace

import pytest

from appliance.model import ValueType
from appliance.node.reads.series_search import series_filter
from appliance.state import SeriesInfo
from raftberry.v1 import alarm_pb2, policy_pb2, reading_pb2
from tests.api.harness import Api

READING, POLICY, ALARM = (f"raftberry.v1.{name}Service" for name in ("Reading", "Policy", "Alarm"))
SPELLED, COMPOSED = "Tu\u0308r", "T\u00fcr"


def info(sensor: str) -> SeriesInfo:
    return SeriesInfo(
        sensor=sensor,
        metric="t",
        value_type=ValueType.FLOAT,
        unit="",
        labels={},
        reading_count=1,
        first_time=1,
        last_time=1,
        size_bytes=5,
    )


async def listed(api: Api, sensor: str) -> list[str]:
    request = reading_pb2.ListSeriesRequest(sensor=sensor, metric="t")
    stream = api.channel.unary_stream(f"/{READING}/ListSeries")(request.SerializeToString(), timeout=10)
    return [
        one.sensor async for raw in stream for one in reading_pb2.ListSeriesResponse.FromString(raw).series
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
    api.node.state.series_list = [info(sensor) for sensor in stored]
    assert await listed(api, asked) == found


@pytest.mark.parametrize(("stored", "written"), [([], COMPOSED), ([SPELLED], SPELLED)])
async def test_a_write_goes_to_the_stored_series_or_to_a_composed_name(
    api: Api, stored: list[str], written: str
) -> None:
    api.node.state.series_list = [info(sensor) for sensor in stored]
    readings = reading_pb2.Readings(sensor=SPELLED, metric="t", value=[1])
    request = reading_pb2.WriteRequest(readings=[readings])
    await api.call(f"{READING}/Write", request, reading_pb2.WriteResponse)
    unit = reading_pb2.SetSeriesRequest(sensor=SPELLED, metric="t", unit="A\u030a")
    await api.call(f"{READING}/SetSeries", unit, reading_pb2.SetSeriesResponse)
    write, attributes = api.node.operations
    assert write.write.columns[0].sensor == attributes.set_series.sensor == written
    assert attributes.set_series.unit == "\u00c5"


@pytest.mark.parametrize(
    ("asked", "reached"), [(SPELLED, [SPELLED]), (SPELLED + "*", [SPELLED + "*", COMPOSED + "*"])]
)
async def test_changes_reach_both_spellings_only_by_a_pattern(
    api: Api, asked: str, reached: list[str]
) -> None:
    api.node.state.series_list = [info(COMPOSED), info(SPELLED)]
    deletion = reading_pb2.DeleteSeriesRequest(sensor=asked, metric="t", producer_id="p", sequence=4)
    await api.call(f"{READING}/DeleteSeries", deletion, reading_pb2.DeleteSeriesResponse)
    assert [one.delete_series.sensor for one in api.node.operations] == reached
    assert [one.sequence for one in api.node.operations] == [0, 4][-len(reached) :]
    api.node.operations.clear()
    policy = policy_pb2.Policy(sensor=asked, metric="t", keep_nano=60)
    request = policy_pb2.SetPolicyRequest(policy=policy)
    await api.call(f"{POLICY}/SetPolicy", request, policy_pb2.SetPolicyResponse)
    assert [one.set_policy.policy.sensor for one in api.node.operations] == reached


async def test_policies_and_alarms_of_new_series_have_composed_names(api: Api) -> None:
    alarm = alarm_pb2.Alarm(name="a", sensor=SPELLED + "*", metric="t", above=3)
    await api.call(f"{ALARM}/SetAlarm", alarm_pb2.SetAlarmRequest(alarm=alarm), alarm_pb2.SetAlarmResponse)
    request = policy_pb2.DeletePolicyRequest(sensor=SPELLED + "*", metric="t")
    await api.call(f"{POLICY}/DeletePolicy", request, policy_pb2.DeletePolicyResponse)
    setting, deletion = api.node.operations
    assert setting.set_alarm.rule.sensor == deletion.delete_policy.sensor == COMPOSED + "*"


def test_a_watch_by_a_pattern_sees_either_spelling() -> None:
    is_wanted = series_filter(SPELLED, "*")
    assert is_wanted(SPELLED, "t")
    assert is_wanted(COMPOSED, "t")
    assert not is_wanted("Tur", "t")


@pytest.mark.parametrize(("given", "proposed"), [("\u03bcg", "\u00b5g"), ("mg", "mg")])
async def test_a_unit_with_the_greek_mu_is_the_stored_one_with_the_micro_sign(
    api: Api, given: str, proposed: str
) -> None:
    api.node.state.series_list = [replace(info("air"), unit="\u00b5g")]
    request = reading_pb2.SetSeriesRequest(sensor="air", metric="t", unit=given)
    await api.call(f"{READING}/SetSeries", request, reading_pb2.SetSeriesResponse)
    assert api.node.operations[0].set_series.unit == proposed
