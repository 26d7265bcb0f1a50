"""A thumb marks one reading, and a correction of the chart reaches the stored series that it concerns."""

from __future__ import annotations

import json
import math
from typing import Any

import pytest
from google.protobuf import json_format

from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.corrections import add_correction
from appliance.tsdb.corrections import Correction, CorrectionKind
from raftberry.v1 import reading_pb2
from tests.web.views import test_history
from tests.web.web_port import MS, get, store

NEW = ("new", "m")
OLD = ("old", "m")


async def ask(http, view: str, start: int = 0, end: int = 100, **more: Any) -> Any:
    return await get(http, view, sensor=NEW[0], metric=NEW[1], start=start, end=end, **more)


async def marked(http, start: int, end: int) -> int:
    found = await ask(http, "mark", start, end)
    return int(found["readings"][found["place"]]["time_unix_nano"])


@pytest.mark.parametrize("spike", [500.0, -500.0])
@pytest.mark.parametrize("place", [1, 500, 199_998])
async def test_a_mark_finds_the_one_spike_among_many_readings(node, http, place: int, spike: float) -> None:
    # A microsecond apart, so that no time in milliseconds could name it.
    readings = {at * 1_000: spike if at == place else math.sin(at / 999) for at in range(200_000)}
    await node.store(*NEW, readings)
    assert await marked(http, 0, 200) == place * 1_000


async def test_a_mark_finds_the_first_reading_after_a_step(node, http) -> None:
    await store(node, NEW, {at: at + 5_000 * (at < 1_234) for at in range(3_000)})
    assert await marked(http, 0, 3_000) == 1_234 * MS


async def test_a_mark_prefers_the_nearer_spike_and_never_the_way_back(node, http) -> None:
    await store(node, NEW, {0: 1, 10: 100, 20: 1, 30: 1, 40: 1, 50: 1, 60: 90, 70: 1})
    assert await marked(http, 5, 105) == 60 * MS
    assert await marked(http, 5, 35) == 10 * MS


async def continued(node) -> None:
    """Let NEW continue OLD, which counted in thousandths until 3 ms."""
    await store(node, OLD, {1: 1_000, 2: 9_000, 3: 3, 4: 9})
    await store(node, NEW, {5: 5, 6: 9, 7: 7})
    for correction in (
        Correction(*OLD, CorrectionKind.CONVERT, factor=0.001, offset=0.0, end_time_unix_nano=3 * MS),
        Correction(*NEW, CorrectionKind.CONTINUE, at_time_unix_nano=5 * MS, old_sensor="old", old_metric="m"),
    ):
        await node.commit(add_correction(correction))


async def save(node, preview: Any) -> None:
    for each in preview["corrections"]:
        await node.commit(
            add_correction(Correction.of(json_format.ParseDict(each, reading_pb2.Correction())))
        )


@pytest.mark.parametrize(
    ("wish", "values", "sensors"),
    [
        (
            {"kind": 1, "start_time_unix_nano": 2 * MS, "end_time_unix_nano": 3 * MS},
            [1, 3, 9, 5, 9, 7],
            ["old"],
        ),
        (
            {"kind": 1, "start_time_unix_nano": 4 * MS, "end_time_unix_nano": 6 * MS},
            [1, 9, 3, 9, 7],
            ["new", "old"],
        ),
        ({"kind": 2, "max": 8}, [1, 3, 5, 7], ["new", "old", "old"]),
        (
            {"kind": 3, "factor": 2, "offset": 0, "start_time_unix_nano": 6 * MS},
            [1, 9, 3, 9, 5, 18, 14],
            ["new"],
        ),
        (
            {"kind": 3, "factor": 1, "offset": 1, "end_time_unix_nano": 5 * MS},
            [2, 10, 4, 10, 5, 9, 7],
            ["old"],
        ),
        (
            {"kind": 5, "old_sensor": "oldest", "old_metric": "m", "at_time_unix_nano": MS},
            [42, 1, 9, 3, 9, 5, 9, 7],
            ["old"],
        ),
    ],
    ids=["strike before", "strike across", "range", "convert after", "convert before", "continue again"],
)
async def test_a_preview_shows_what_its_corrections_then_give(node, http, wish, values, sensors) -> None:
    await continued(node)
    await store(node, ("oldest", "m"), {0: 42})
    before = await ask(http, "chart")
    preview = await ask(http, "preview", correction=json.dumps(wish))
    assert preview["chart"]["values"] == values
    assert [each["sensor"] for each in preview["corrections"]] == sensors
    assert await ask(http, "chart") == before
    await save(node, preview)
    assert (await ask(http, "chart"))["values"] == values


@pytest.mark.parametrize(("high", "warns"), [(84, True), (100, False)])
async def test_a_preview_names_the_alarm_that_could_not_ring_after_it(node, http, high, warns) -> None:
    await store(node, NEW, {1: 60.0})
    await node.commit(set_alarm(Rule("hot", *NEW, Condition.ABOVE, 90.0, 90.0)))
    preview = await ask(http, "preview", correction=json.dumps({"kind": "KIND_RANGE", "max": high}))
    assert ("alarm hot cannot ring" in preview["warning"]) is warns


async def test_a_preview_reaches_timelines_and_roll_ups(node, http) -> None:
    await store(node, NEW, {1: "on", 2: "nonsense", 3: "off"})
    strike = {"kind": 1, "start_time_unix_nano": 2 * MS, "end_time_unix_nano": 3 * MS}
    preview = await ask(http, "preview", correction=json.dumps(strike))
    assert len(preview["chart"]["timeline"]["states"]) == 2

    await test_history.fill(node, test_history.METER, [float(n + 5_000 * (n >= 192)) for n in range(1, 385)])
    await test_history.drop(node, test_history.METER, 48)
    new_meter = json.dumps({"kind": 4, "at_time_unix_nano": 191 * test_history.HOUR_MS * MS // 4})
    asked = {"sensor": test_history.SENSOR, "metric": test_history.METER, "start": 0, "end": 4e8}
    preview = await get(http, "preview", **asked, correction=new_meter)
    assert preview["chart"]["increase"] < 400
    await save(node, preview)
    assert (await get(http, "chart", **asked))["increase"] == preview["chart"]["increase"]


@pytest.mark.parametrize(
    "correction",
    [
        "",
        "[",
        "[1]",
        "7",
        '{"kind": 1}',
        '{"kind": 2, "min": 2, "max": 1}',
        '{"kind": 2, "min": "NaN"}',
        '{"kind": 5}',
    ],
)
async def test_a_preview_of_nonsense_is_refused(node, http, correction: str) -> None:
    await continued(node)
    answer = await http.get(
        "/api/v1/preview", params={"sensor": "new", "metric": "m", "correction": correction}
    )
    assert answer.status_code == 400


async def test_struck_readings_come_from_the_whole_chain_as_they_would_be_shown(node, http) -> None:
    await continued(node)
    assert (await ask(http, "struck"))["points"] == []
    for wish in (
        {"kind": 2, "max": 8},
        {"kind": 1, "start_time_unix_nano": 7 * MS, "end_time_unix_nano": 8 * MS},
    ):
        await save(node, await ask(http, "preview", correction=json.dumps(wish)))
    points = (await ask(http, "struck"))["points"]
    assert [(round(time), value) for time, value in points] == [(2, 9), (4, 9), (6, 9), (7, 7)]


async def test_all_of_a_continued_series_begins_with_the_old_one(node, http) -> None:
    await continued(node)
    assert (await get(http, "series", s="new\nm"))["series"][0]["first_time_ms"] == 1
