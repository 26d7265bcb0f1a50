"""CorrectionService at its limits, and over roll-ups that only a test can store."""

from __future__ import annotations

from typing import Any

import pytest
from grpc import StatusCode

from appliance import limits
from appliance.api.services import reading
from appliance.node.reads.newest import inherited_latest
from appliance.rpc.methods import (
    ADD_CORRECTION,
    DELETE_CORRECTION,
    GET_LATEST,
    QUERY,
)
from appliance.state import SeriesLatest
from appliance.state.retention.policies import drop_readings
from appliance.tsdb.corrections import Correction
from appliance.tsdb.query import correcting
from tests.api.harness import Api
from tests.state.corrections.changes import continues, convert, strike

HOUR = 3_600 * 10**9


async def add(api: Api, correction: Correction) -> Any:
    return (await api.call(ADD_CORRECTION, correction=correction.message_fields())).correction


async def values(api: Api, sensor: str, *preview: Correction, **fields: Any) -> list[float]:
    tried = [one.message_fields() for one in preview]
    answers = await api.call(QUERY, sensor=sensor, metric="m", preview=tried, **fields)
    return [value for answer in answers for readings in answer.readings for value in readings.value]


async def test_a_preview_has_a_limit_and_is_not_raw(api: Api) -> None:
    await api.node.store("s", "m", {1: 1.0})
    most = [convert("s", 2)] * limits.PREVIEWED_CORRECTIONS_MAX
    assert await values(api, "s", *most) == [2 ** len(most)]
    one = convert("s", 2).message_fields()
    for fields in ({"preview": [one] * (len(most) + 1)}, {"preview": [one], "raw": True}):
        assert (await api.refusal(QUERY, **fields)).code() is StatusCode.INVALID_ARGUMENT


async def test_a_continue_begins_with_the_first_reading_that_exists_or_with_the_roll_ups(api: Api) -> None:
    await api.node.store("old", "m", {0: 1.0})
    for sensor in "ab":
        await api.node.store(sensor, "m", {1: 1.0, HOUR + 5: 2.0, 3 * HOUR: 3.0})
        await add(api, strike(sensor, 0, 2))
    await api.node.store("b", "m@1h.max", {0: 1.0, HOUR: 2.0})
    await api.node.commit(drop_readings([("b", "m", 2 * HOUR)]))
    times = [(await add(api, continues(sensor, "old", None))).at_time_unix_nano for sensor in "ab"]
    assert times == [HOUR + 5, HOUR]


@pytest.mark.parametrize("listed_max", [2, correcting.LISTED_CHAINS_MAX])
@pytest.mark.parametrize("method", [QUERY, GET_LATEST], ids=["query", "latest"])
@pytest.mark.slow
async def test_every_glob_finds_the_roll_ups_that_a_series_inherits(
    api: Api, monkeypatch: pytest.MonkeyPatch, method: Any, listed_max: int
) -> None:
    async def found(**fields: Any) -> list[tuple[str, str, float]]:
        answers = await api.call(method, **fields)
        return [(one.sensor, one.metric, *one.value) for answer in answers for one in answer.readings]

    monkeypatch.setattr(correcting, "LISTED_CHAINS_MAX", listed_max)
    stored = [("a", "m", 1.0), ("b", "m@1h.max", 2.0), ("b", "m@1h.min", 3.0), ("c", "m", 4.0)]
    stored += [("c", "m@1d.max", 5.0), ("d", "m", 6.0)]
    for sensor, metric, value in stored:
        await api.node.store(sensor, metric, {0 if sensor == "b" else 48 * HOUR: value})
    for correction in (convert("b", 10), continues("a", "b", HOUR), continues("c", "b", HOUR)):
        await add(api, correction)
    rolled = [(sensor, *rest) for sensor in "abc" for rest in (("m@1h.max", 20), ("m@1h.min", 30))]
    everything = sorted(rolled + [one for one in stored if one[0] != "b"])
    assert await found() == everything
    assert await found(metric="*.max") == [one for one in everything if one[1].endswith(".max")]
    assert await found(sensor="[ad]", metric="m@1h.min") == [("a", "m@1h.min", 30)]
    assert await found(sensor="c", metric="m@1h.min") == [("c", "m@1h.min", 30)]
    assert await found(metric="m") == [one for one in stored if one[1] == "m"]
    assert await found(raw=True) == stored


@pytest.mark.parametrize("others", [[], [convert("old", 10)]], ids=["the last correction", "one of two"])
async def test_latest_has_no_inherited_roll_up_if_its_correction_is_deleted_meanwhile(
    api: Api, monkeypatch: pytest.MonkeyPatch, others: list[Correction]
) -> None:
    async def find_and_delete(*arguments: Any) -> list[SeriesLatest]:
        found = await inherited_latest(*arguments)
        assert found
        await api.call(DELETE_CORRECTION, id=1)
        return found

    for sensor, metric, time in (("old", "m", 0), ("old", "m@1h.max", 0), ("s", "m", 2 * HOUR)):
        await api.node.store(sensor, metric, {time: 1.0})
    for correction in (continues("s", "old", HOUR), *others):
        await add(api, correction)
    monkeypatch.setattr(reading, "inherited_latest", find_and_delete)
    answers = await api.call(GET_LATEST, sensor="s")
    assert [one.metric for answer in answers for one in answer.readings] == ["m"]
