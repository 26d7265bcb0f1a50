"""Roll-ups keep the mean weighted by time of a series with uneven readings."""

from __future__ import annotations

import pytest

from appliance.errors import SeriesLimitReached
from appliance.names.policies import Policy, RollUp
from appliance.names.roll_ups import METER_STATISTICS, ROLL_UP_STATISTICS, roll_up_metric
from appliance.state.retention.policies import drop_readings, set_policy
from appliance.tsdb.encoding.series_keys import key_of
from appliance.tsdb.series.limit import SeriesLimit
from tests.web.views.uneven_sensors import (
    BEGIN,
    DAY,
    HOUR,
    MINUTE,
    NAME,
    chart,
    heat_pump,
    inverter,
    kettle,
    roll_up,
)
from tests.web.web_port import MS, store


@pytest.mark.slow
@pytest.mark.parametrize("width", [pytest.param(MINUTE, marks=pytest.mark.long), HOUR, DAY])
@pytest.mark.parametrize("sender", [kettle, heat_pump, inverter])
async def test_mean_and_energy_stay_when_the_readings_go(node, http, sender, width: int) -> None:
    readings = sender()
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(width * MS, 0),))))
    for since in range(BEGIN, BEGIN + 9 * DAY, 31 * HOUR):
        await store(node, NAME, {at: each for at, each in readings.items() if 0 <= at - since < 31 * HOUR})
        await roll_up(node, since + 31 * HOUR)
    before = await chart(http, per="day", energy=1)
    await node.commit(drop_readings([(*NAME, (BEGIN + 8 * DAY) * MS)]))
    after = await chart(http, per="day", energy=1)
    assert after["rolled_ms"] == [width]
    assert after["time_mean"] == pytest.approx(before["time_mean"], rel=0.01)
    assert after["bars"]["counted"] == pytest.approx(before["bars"]["counted"], rel=0.02)
    assert after["gaps_ms"] == []


def test_time_means_take_nothing_from_the_allowance() -> None:
    limit = SeriesLimit(10)
    limit.add([key_of("plug", "power@1h-Weighted.mean")])
    assert (limit.exempt_left, limit.roll_ups_left, limit.counted(is_text=False)) == (40, 50, 0)


def test_increases_have_an_allowance_of_their_own() -> None:
    limit = SeriesLimit(2)
    limit.add(
        [
            key_of(sensor, f"gas{end}")
            for sensor in "ab"
            for end in ("", *(f"@1h.{statistic}" for statistic in ROLL_UP_STATISTICS))
        ]
    )
    metrics = [roll_up_metric("gas", HOUR * MS, statistic) for statistic in METER_STATISTICS]
    keys = [key_of(sensor, metric) for sensor in "abc" for metric in metrics]
    limit.check(keys[:4])
    limit.add(keys[:4])
    assert limit.counted(is_text=False) == 2
    with pytest.raises(SeriesLimitReached):
        limit.check(keys[-1:])


@pytest.mark.slow
@pytest.mark.parametrize("width", [MINUTE, HOUR])
async def test_stored_windows_without_time_means_get_them(node, http, monkeypatch, width: int) -> None:
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(width * MS, 0),))))
    await store(node, NAME, kettle())
    with monkeypatch.context() as older:
        older.setattr("appliance.replication.retention.roll_ups._capture_time_means", lambda *_: None)
        await roll_up(node, BEGIN + 5 * DAY)
    for day in (6, 7, 8):
        await roll_up(node, BEGIN + day * DAY)
    await node.commit(drop_readings([(*NAME, (BEGIN + 8 * DAY) * MS)]))
    assert (await chart(http))["energy_kwh"] == pytest.approx(2.1, rel=0.01)


async def test_energy_from_means_is_an_estimate(node, http) -> None:
    await store(node, NAME, kettle())
    await node.commit(set_policy(Policy("*", "*", 0, (RollUp(HOUR * MS, 0),))))
    await roll_up(node, BEGIN + 8 * DAY)
    await node.commit(drop_readings([(*NAME, (BEGIN + 6 * DAY) * MS)]))
    said = [(caveat["reason"], caveat["start"], caveat["end"]) for caveat in (await chart(http))["caveats"]]
    assert said == [("estimated", BEGIN, BEGIN + 6 * DAY)]
