"""The limits of the header in which a download of aggregates tells their caveats."""

import json

from appliance.node import runtime
from appliance.web.views import readings
from tests.web.web_port import store


async def reasons(node, http, meter_count: int) -> list[str]:
    for number in range(meter_count):
        await store(node, (f"zähler {number}", "m"), {1: 500, 2: 3})
    answer = await http.get("/api/v1/readings?aggregate=increase&format=json")
    assert [row["value"] for row in answer.json()] == [3] * meter_count
    assert len(answer.headers["raftberry-caveats"]) < readings.HEADER_BYTES_MAX + 100
    return [one["reason"] for one in json.loads(answer.headers["raftberry-caveats"])]


async def test_a_long_list_of_caveats_says_that_it_is_cut_off(node, http) -> None:
    assert (await reasons(node, http, 20))[-2:] == ["restart", "more"]


async def test_an_answer_that_cannot_be_held_back_is_whole_and_unchecked(node, http, monkeypatch) -> None:
    monkeypatch.setattr(runtime, "QUERY_READINGS_AT_ONCE", 1)
    assert await reasons(node, http, 4) == ["restart"] * 4
    monkeypatch.setattr(readings, "HELD_ROWS_MAX", 1)
    assert await reasons(node, http, 4) == ["unchecked"]
