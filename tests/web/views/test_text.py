"""Text on the web port: always on the pages, and in downloads only on request."""

from __future__ import annotations

import csv
import io

import pytest

from appliance.util.text_cells import text_in_cell
from tests.web.web_port import (
    get,
    store,
)

TEXTS = ["<script>", "=1+1", "21.5", "", 'a,"b"\r\nc', "NaN"]

NAME = ("s", "m")


async def test_a_download_has_text_only_on_request(node, http) -> None:
    await store(node, NAME, dict(enumerate(TEXTS, 1)))
    await store(node, NAME, {1: 1.5})
    numbers = await http.get("/api/v1/readings")
    assert numbers.text == "time,sensor,metric,value\n1970-01-01T00:00:00.001000000Z,s,m,1.5\n"
    wanted = [(1.5, "float"), *((text, "text") for text in TEXTS)]
    rows = await get(http, "readings", text="true", format="json")
    assert [(row["value"], row["value_type"]) for row in rows] == wanted
    _, *cells = csv.DictReader(io.StringIO((await http.get("/api/v1/readings?text=true")).text, newline=""))
    assert [text_in_cell(row["value"]) for row in cells] == TEXTS
    assert cells[1]["value"] == "'=1+1"
    assert (await http.get("/api/v1/readings?text=yes")).status_code == 400


@pytest.mark.parametrize(
    ("aggregate", "found"), [("last", [("NaN", "text")]), ("count", [(6, "text")]), ("mean", [])]
)
async def test_text_has_few_aggregates(node, http, aggregate: str, found: list) -> None:
    await store(node, NAME, dict(enumerate(TEXTS, 1)))
    rows = await get(http, "readings", text="true", format="json", aggregate=aggregate)
    assert [(row["value"], row["value_type"]) for row in rows] == found


async def test_numbers_come_first_and_attributes_stay_behind_the_link(node, http) -> None:
    for metric in ("a_str", "b_str", "c_str", "d_str", "e_str", "f_str", "state"):
        await store(node, ("s", metric), {1: "on"})
    await store(node, ("s", "value"), {1: 1})
    (group,) = (await get(http, "home"))["groups"]
    assert [(row["metric"], row.get("value"), row.get("text")) for row in group["series"]] == [
        ("value", 1.0, None),
        ("state", None, "on"),
    ]
    assert group["more_count"] == 6
    (group,) = (await get(http, "home", q="a_str"))["groups"]
    assert [row["metric"] for row in group["series"]] == ["a_str"]


async def test_a_name_with_numbers_and_text_is_one_row_with_the_newer(node, http) -> None:
    await store(node, NAME, {1: 1, 2: "unavailable"})
    for wanted in ((None, "unavailable"), (2.0, None)):
        (listed,) = (await get(http, "series"))["series"]
        (shown,) = (await get(http, "home"))["groups"][0]["series"]
        assert [(row.get("value"), row.get("text")) for row in (listed, shown)] == [wanted, wanted]
        await store(node, NAME, {3: 2})
    assert (listed["reading_count"], listed["first_time_ms"]) == (3, 1)


async def test_a_text_of_the_future_does_not_hide_the_numbers_on_the_first_page(node, http) -> None:
    await store(node, NAME, {1: 1, 8 * 10**12: "later"})
    assert (await get(http, "home"))["groups"][0]["series"][0]["value"] == 1.0


@pytest.mark.parametrize(
    ("sort", "order"), [("value", "bca"), ("-value", "cba"), ("-time", "acb"), ("-readings", "acb")]
)
async def test_text_is_sorted_by_its_time_and_count_but_has_no_value(
    node, http, sort: str, order: str
) -> None:
    for sensor, values in {"a": "xyz", "b": [1], "c": [2, 2]}.items():
        await store(node, (sensor, "m"), dict(enumerate(values, 1)))
    assert "".join(row["sensor"] for row in (await get(http, "series", sort=sort))["series"]) == order
