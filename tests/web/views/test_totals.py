"""Random meters live through faults, corrections, replacements, roll-ups and retention. Then every reader is asked."""

from __future__ import annotations

import math
from itertools import accumulate, groupby, pairwise, starmap
from random import Random

import numpy as np
import pytest

from appliance.model import MeterKind
from appliance.names.policies import Policy, RollUp
from appliance.rpc.methods import ADD_CORRECTION, DELETE_CORRECTION, QUERY, SET_DESCRIPTION, SET_PRICES
from appliance.state.retention.policies import set_policy
from appliance.tsdb.corrections import Correction, CorrectionKind
from raftberry.v1.reading_pb2 import Caveat
from tests.api.harness import serving
from tests.memory_node import NOW_NS, memory_node
from tests.state.fakes import seeds
from tests.tsdb.query.plain_meter import DAY, HOUR, increase, steps_of
from tests.web.web_port import MS, client, get

pytestmark = pytest.mark.slow

BEGIN = NOW_NS // DAY * DAY + DAY
DAYS = 24
OLD, NEW = "old", "new"
PRICE = 0.25


def readings_of(rng, kind, *, has_faults):
    """Return what a meter of this kind shows, on or between the full hours, with outages and perhaps with faults."""
    every = rng.choice([HOUR // 4, HOUR, 5 * HOUR, DAY, 5 * DAY if kind != "restarting" else HOUR])
    times = list(range(BEGIN + rng.choice([0, 7 * 60 * 10**9]), BEGIN + DAYS * DAY, every))
    for _ in range(rng.randrange(3)):
        since, length = rng.choice(times[1:]), rng.choice([3 * HOUR, 2 * DAY])
        times = [time for time in times if not since <= time < since + length] or times
    uses = [rng.randint(-6 if kind == "net" else 0, 9) for _ in times]
    values = uses if kind == "amount" else list(accumulate(uses, initial=5_000))[1:]
    if kind == "restarting" or (kind == "meter" and rng.random() < 0.3):
        days = groupby(zip(times, uses, strict=True), lambda reading: reading[0] // DAY)
        values = [total for _, day in days for total in accumulate(use for _, use in day)]
    for _ in range(rng.randrange(4) if has_faults else 0):
        at, count, false = rng.randrange(len(values)), rng.choice([1, 2, 9]), rng.choice([0, 90_000])
        values[at : at + count] = [false] * len(values[at : at + count])
    number = rng.choice([int, lambda value: value / 4])
    return dict(zip(times, map(number, values), strict=True))


def correction_for(rng, sensor, since, until):
    start = rng.randrange(since // HOUR, until // HOUR) * HOUR + rng.choice([0, HOUR // 2])
    span = {"start_time_unix_nano": start, "end_time_unix_nano": start + rng.choice([HOUR, DAY])}
    return rng.choice(
        [
            Correction(sensor, "m", CorrectionKind.STRIKE, **span),
            Correction(sensor, "m", CorrectionKind.RANGE, min=1, max=80_000),
            Correction(sensor, "m", CorrectionKind.CONVERT, factor=2, offset=0),
            Correction(sensor, "m", CorrectionKind.NEW_METER, at_time_unix_nano=start),
        ]
    )


class House:
    """A meter on a real node, and all that it ever sent."""

    def __init__(self, api, rng, kind, *, has_roll_ups):
        self.api, self.rng, self.kind = api, rng, kind
        # Without roll-ups, nothing tells of a glitch or a series that began before the kept readings.
        sent = readings_of(rng, kind, has_faults=has_roll_ups and rng.random() < 0.6)
        self.replaced_at = rng.choice([BEGIN, rng.choice(list(sent))]) if has_roll_ups else BEGIN
        self.is_new_meter = kind != "restarting" and rng.random() < 0.5
        shift = rng.choice([-4_000, 20_000]) if self.is_new_meter and kind != "amount" else 0
        self.stored = {
            OLD: {time: value for time, value in sent.items() if time < self.replaced_at},
            NEW: {time: value + shift for time, value in sent.items() if time >= self.replaced_at},
        }
        self.corrections = {}

    async def declare(self, kind):
        fields = {"kind": "KIND_METER"} if kind == "meter" else {"meter_kind": f"METER_KIND_{kind.upper()}"}
        await self.api.call(SET_DESCRIPTION, sensor="*", metric="m*", unit="kWh", replace=True, **fields)

    async def correct(self, correction):
        added = await self.api.call(ADD_CORRECTION, correction=correction.message_fields())
        self.corrections[added.correction.id] = correction

    async def live(self, day, kind):
        """Send a day's readings, and let the leader roll up and drop what is due."""
        node = self.api.node
        for sensor, readings in self.stored.items():
            if today := {time: value for time, value in readings.items() if (time - BEGIN) // DAY == day}:
                await node.store(sensor, "m", today)
                if min(readings) in today:
                    await self.declare(kind)
                if min(readings) in today and sensor == NEW and self.stored[OLD]:
                    fields = {"old_sensor": OLD, "old_metric": "m", "at_time_unix_nano": self.replaced_at}
                    await self.correct(
                        Correction(NEW, "m", CorrectionKind.CONTINUE, new_meter=self.is_new_meter, **fields)
                    )
        await node.wait(BEGIN + (day + 1) * DAY - node.clock.now_ns)
        for _ in range(8):
            await node.wait()

    def steps(self):
        shown = []
        for sensor, readings in self.stored.items():
            own = [one for one in self.corrections.values() if one.sensor == sensor]
            for time, value in readings.items():
                met = [one for one in own if one.span.first <= time <= one.span.last]
                is_struck = any(one.kind is CorrectionKind.STRIKE for one in met)
                if not is_struck and all(one.min <= value <= one.max for one in met if one.min):
                    shown.append((time, value * math.prod(one.factor or 1 for one in met)))
        changes = [
            one for one in self.corrections.values() if one.new_meter or one.kind is CorrectionKind.NEW_METER
        ]
        # A new meter of the old series ends with that series.
        changes = [
            one.at_time_unix_nano for one in changes if one.sensor == NEW or one.span.last < self.replaced_at
        ]
        meters = groupby(shown, lambda reading: sum(at <= reading[0] for at in changes))
        return [step for _, meter in meters for step in steps_of(list(meter), self.kind)]


async def bars_of(house, http, start, end, per):
    """Return the chart's bars and caveats, after comparing them with what the other readers say."""
    chart = await get(http, "chart", sensor=NEW, metric="m", start=start // MS, end=end // MS, per=per)
    edges = [round(edge) * MS for edge in chart["bars"]["edges_ms"]]
    bars = [each or 0 for each in chart["bars"]["counted"]]
    width = {"hour": HOUR, "day": DAY}[per]
    asked = {"sensor": house.rng.choice([NEW, "n*"]), "metric": "m", "aggregations": ["AGGREGATION_INCREASE"]}
    asked |= {"start_time_unix_nano": start, "end_time_unix_nano": end}

    def as_bars(rows):
        found = {max(time, start): value for time, value in rows}
        return pytest.approx([found.get(edge, 0) for edge in edges[:-1]], abs=1e-6)

    responses = await house.api.call(QUERY, step_nano=width, descending=house.rng.random() < 0.5, **asked)
    columns = [one for response in responses for one in response.readings]
    assert bars == as_bars(row for one in columns for row in zip(one.time_unix_nano, one.value, strict=True))
    said = {Caveat.Reason.Name(one.reason) for response in responses for one in response.caveats}
    assert said == {f"REASON_{one['reason'].upper()}" for one in chart["caveats"] + chart["details"]}

    span = {"start": start // MS, "end": end // MS, "step": f"{width // HOUR}h", "format": "json"}
    rows = await get(http, "readings", sensor=NEW, metric="m", aggregate="increase", **span)
    assert bars == as_bars((int(np.datetime64(row["time"][:-1]).astype(int)), row["value"]) for row in rows)

    whole = sum(
        value for each in await house.api.call(QUERY, **asked) for one in each.readings for value in one.value
    )
    assert sum(bars) == pytest.approx(whole, abs=1e-6) == (chart["increase"] or 0)
    assert [cost or 0 for cost in chart["costs"]["priced"]] == pytest.approx([PRICE * bar for bar in bars])
    return edges, bars, chart["caveats"]


@pytest.mark.parametrize("seed", seeds(len(MeterKind), 200))
async def test_all_readers_agree_with_a_plain_model_or_say_that_they_cannot_know(seed) -> None:
    rng = Random(seed)
    kind = list(MeterKind)[seed % len(MeterKind)].value
    # An owner who is in time corrects and declares while the readings are kept, for as long as a glitch may last.
    is_in_time = seed // len(MeterKind) % 2 == 0
    policies = [[(HOUR, 0)], [(DAY, 0)], [(HOUR, 15 * DAY), (DAY, 0)]]
    roll_ups = rng.choice(policies if is_in_time else [*policies, [(2 * DAY, 0)], []])
    keep = rng.choice([9 * DAY] if is_in_time else [2 * DAY, 9 * DAY]) if roll_ups else 15 * DAY
    declared_on = 0 if is_in_time or not roll_ups else rng.choice([0, 0, 15])
    async with memory_node() as node, serving(node) as api, client(node) as http:
        house = House(api, rng, kind, has_roll_ups=bool(roll_ups))
        await node.commit(set_policy(Policy("*", "*", keep, tuple(starmap(RollUp, roll_ups)))))
        for day in range(DAYS):
            await house.live(day, kind if day >= declared_on else "meter")
            if day == declared_on > 0:
                await house.declare(kind)
            stored = [sensor for sensor in house.stored if node.state.find_series(sensor, "m")]
            if stored and rng.random() < 0.1:
                now = BEGIN + (day + 1) * DAY
                correction = correction_for(rng, rng.choice(stored), now - DAY if is_in_time else BEGIN, now)
                if not is_in_time or day < 8 or correction.span.first > BEGIN:
                    await house.correct(correction)
            elif house.corrections and not is_in_time and rng.random() < 0.05:
                deleted = rng.choice(list(house.corrections))
                if house.corrections[deleted].kind is not CorrectionKind.CONTINUE:
                    await api.call(DELETE_CORRECTION, id=deleted)
                    del house.corrections[deleted]
        await api.call(
            SET_PRICES,
            meter={
                "sensor": NEW,
                "metric": "m",
                "currency": "EUR",
                "unit": "kWh",
                "prices": [{"from_date": "2020-01-01", "per_unit": PRICE}],
            },
        )
        steps = house.steps()
        for per, unit in (("day", DAY), ("hour", HOUR), ("day", HOUR // 3)):
            start, end = (BEGIN + unit * each for each in sorted(rng.sample(range(DAYS * DAY // unit), 2)))
            if per == "day" and unit == DAY:
                start, end = BEGIN, BEGIN + DAYS * DAY
            edges, bars, caveats = await bars_of(house, http, start, end, per)
            unknown = [one for one in caveats if one["reason"] in ("dropped", "estimated")]
            for (since, until), bar in zip(pairwise(edges), bars, strict=True):
                if not any(one["start"] * MS < until and since < one["end"] * MS for one in unknown):
                    # The shares of an integer are rounded at both edges.
                    assert bar == pytest.approx(increase(steps, since, until), abs=1.01), (
                        since - BEGIN
                    ) / DAY
            if is_in_time and unit == DAY and not house.stored[OLD] and len(house.stored[NEW]) > DAYS:
                assert unknown == []


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(164, id="a gap between amounts at the edge of a drop"),
        pytest.param(176, id="a new meter within the series that is continued"),
    ],
)
async def test_the_readers_agree_in_rare_histories(seed) -> None:
    await test_all_readers_agree_with_a_plain_model_or_say_that_they_cannot_know(seed)
