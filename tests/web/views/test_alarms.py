"""The alarms of the pages Home and Alarms, and muting a series from there."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import httpx
import pytest

from appliance.api.alarms.service import AlarmService
from appliance.state.alarms.operations import set_alarm, set_alarm_target, turn_alarms
from appliance.state.alarms.rules import Condition, Rule
from appliance.web.views import alarms
from tests.memory_node import MemoryNode
from tests.state.alarms.home import FREEZER, MINUTE, PHONE, SILENT, YEAR_2036
from tests.web.web_port import add_token, client, get

MUTE = "/api/v1/call/AlarmService/MuteAlarm"
WARM = {"name": "freezer", "sensor": "freezer", "metric": "temperature"}


def page(node: MemoryNode, **options: Any) -> httpx.AsyncClient:
    http = client(node, services=AlarmService(node).handlers(), **options)
    http.headers["origin"] = "http://127.0.0.1:7442"
    return http


async def read(node: MemoryNode, value: float | str, sensor: str = "freezer") -> None:
    await node.store(sensor, "temperature", {node.clock.wall_ns(): value})


async def wait(node: MemoryNode, duration_ns: int) -> None:
    """Let time pass, and turn the alarms that are due. The leader would take the jump for an outage."""
    node.pass_time(duration_ns)
    await node.commit(set_alarm_target(PHONE))
    due = node.state.alarms.schedule.review(node.state.elapsed_ns, silences_from_ns=0).due
    await node.commit(turn_alarms(due, node.core.me.member_id))


@pytest.fixture
async def warm(node: MemoryNode) -> AsyncIterator[httpx.AsyncClient]:
    """A page of a home whose freezer was too warm for ten minutes, and whose greenhouse was silent for fifteen."""
    for rule in (FREEZER, SILENT):
        await node.commit(set_alarm(rule))
    await read(node, 20.0, "greenhouse")
    await wait(node, 6 * MINUTE)
    await read(node, -7.5)
    await wait(node, 10 * MINUTE)
    async with page(node) as http:
        yield http


async def on_home(http: httpx.AsyncClient) -> Any:
    return (await get(http, "home"))["alarms"]


async def ringing(http: httpx.AsyncClient, field: str) -> dict[str, Any]:
    """Return a field of each series that rings, by its alarm."""
    return {alarm["name"]: series[field] for alarm, series in (await on_home(http))["ringing"]}


async def rows(http: httpx.AsyncClient) -> list[Any]:
    return [group["series"][0] for group in (await get(http, "home"))["groups"]]


async def test_the_newest_alarm_comes_first_and_its_series_is_marked(warm: httpx.AsyncClient) -> None:
    answer = await on_home(warm)
    assert answer["ringing_count"] == 2
    (above, hot), (silent, quiet) = answer["ringing"]
    assert (above["above"], hot["sensor"], hot["value"], hot["muted"]) == (-10, "freezer", -7.5, False)
    assert (hot["wording"]["limit"], hot["wording"]["is_limit_a_number"]) == ("-10", True)
    assert silent["silent_nano"] == str(15 * MINUTE)
    assert (quiet["sensor"], quiet["metric"], quiet["value"]) == ("greenhouse", "", None)
    marks = [(row["alarm"], row["silent_ms"]) for row in await rows(warm)]
    assert marks == [("ringing", None), (None, 15 * 60_000)]


async def test_an_alarm_on_text_shows_both_texts_in_quotes(node: MemoryNode, http: httpx.AsyncClient) -> None:
    await node.commit(set_alarm(Rule("door", "door", "*", Condition.IS_NOT, text="shut")))
    await read(node, "12\n", "door")
    await wait(node, 0)
    ((alarm, series),) = (await on_home(http))["ringing"]
    assert (series["value"], series["display_value"], series["phase"]) == (None, r'"12\n"', "bad")
    assert (alarm["is_not_text"], series["wording"]["limit"]) == ("shut", '"shut"')
    assert not series["wording"]["is_limit_a_number"]


async def test_a_mute_shows_at_once_and_ends_when_it_is_taken_back(warm: httpx.AsyncClient) -> None:
    assert (await on_home(warm))["may_mute"]
    for fields, state in (({}, "muted"), ({"unmute": True}, "ringing"), ({"for_nano": MINUTE}, "muted")):
        assert (await warm.post(MUTE, json=WARM | fields)).status_code == 200
        assert (await ringing(warm, "muted"))["freezer"] is (state == "muted")
        assert (await rows(warm))[0]["alarm"] == state
    assert (await warm.post(MUTE, json={"name": "greenhouse", "sensor": "greenhouse"})).status_code == 200
    assert all((await ringing(warm, "muted")).values())


@pytest.mark.parametrize(
    ("changes", "status"),
    [
        ({"name": "nosuch"}, 404),
        ({"sensor": "nosuch"}, 404),
        ({"sensor": ""}, 401),
        ({"sensor": None}, 401),
        ({"name": 5}, 400),
        ({"for_nano": -2}, 400),
        ({"for_nano": 30 * 24 * 60 * MINUTE + 1}, 400),
    ],
)
async def test_an_invalid_mute_changes_nothing(warm: httpx.AsyncClient, changes: Any, status: int) -> None:
    answer = await warm.post(MUTE, json=WARM | changes)
    assert (answer.status_code, bool(answer.json()["error"])) == (status, True)
    assert not any((await ringing(warm, "muted")).values())


@pytest.mark.parametrize(
    "fields", ['"sensor": "a", "sensor": ""', '"sensor": "", "sensor": "a"', r'"sensor": "\ud800"']
)
async def test_an_unclear_sensor_mutes_nothing(warm: httpx.AsyncClient, fields: str) -> None:
    assert (await warm.post(MUTE, content=f'{{"name": "freezer", {fields}}}')).status_code in (400, 401)
    assert not any((await ringing(warm, "muted")).values())


async def test_an_alarm_that_does_not_ring_cannot_be_muted_until_it_is_over(node: MemoryNode) -> None:
    await node.commit(set_alarm(FREEZER))
    await read(node, -20.0)
    async with page(node) as http:
        answer = await http.post(MUTE, json=WARM)
    assert answer.status_code == 409
    assert "does not ring" in answer.json()["error"]


async def test_only_a_page_of_this_node_can_mute(warm: httpx.AsyncClient) -> None:
    assert (await warm.post(MUTE, json=WARM, headers={"origin": "http://other.example"})).status_code == 403
    del warm.headers["origin"]
    assert (await warm.post(MUTE, json=WARM)).status_code == 403
    assert not any((await ringing(warm, "muted")).values())


@pytest.mark.usefixtures("warm")
async def test_a_token_without_the_operator_right_can_see_alarms_but_not_mute_them(node: MemoryNode) -> None:
    async with page(node, needs_token=True) as http:
        assert (await http.post(MUTE, json=WARM)).status_code == 401
        assert (await http.get("/api/v1/home")).status_code == 401
        for name, is_operator, status in (("reader", False, 403), ("operator", True, 200)):
            await add_token(node, name, is_operator=is_operator)
            http.headers["authorization"] = f"Bearer secret-{name}"
            assert (await on_home(http))["may_mute"] is is_operator
            assert (await http.post(MUTE, json=WARM)).status_code == status


async def test_many_pages_look_through_the_instances_once(
    node: MemoryNode, warm: httpx.AsyncClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert (await on_home(warm))["ringing_count"] == 2
    monkeypatch.setattr(alarms, "LOOK_AGAIN_S", 3_600.0)
    await read(node, -20.0)
    await wait(node, 10 * MINUTE)
    assert (await on_home(warm))["ringing_count"] == 2
    assert [one["ringing_count"] for one in (await get(warm, "alarms"))["alarms"]] == [0, 1]


async def test_home_ignores_readings_of_the_future(node: MemoryNode, http: httpx.AsyncClient) -> None:
    now_ns = node.clock.wall_ns()
    await node.commit(set_alarm(FREEZER))
    await node.store("freezer", "temperature", {now_ns: -7.5, YEAR_2036: -19.0})
    await node.store("oracle", "temperature", {YEAR_2036: 1.0})
    await wait(node, 10 * MINUTE)
    freezer, oracle = await rows(http)
    assert (freezer["value"], freezer["time_ms"]) == (-7.5, now_ns / 1_000_000)
    assert await ringing(http, "value") == {"freezer": -7.5}
    assert oracle.keys().isdisjoint({"value", "time_ms"})
    assert oracle["future_ms"] == YEAR_2036 / 1e6


@pytest.mark.parametrize(
    ("value", "phase"), [(-5.0, "bad"), (-11.0, "was_bad"), (float("nan"), "was_bad"), (-20.0, "recovering")]
)
async def test_an_alarm_says_whether_its_value_is_still_bad(
    node: MemoryNode, http: httpx.AsyncClient, value: float, phase: str
) -> None:
    for rule in (FREEZER, SILENT):
        await node.commit(set_alarm(rule))
    await read(node, -7.5)
    await wait(node, 15 * MINUTE)
    await read(node, value)
    assert await ringing(http, "phase") == {"freezer": phase, "greenhouse": "never_heard"}


async def test_the_page_of_alarms_gets_the_same_records_with_all_episodes(warm: httpx.AsyncClient) -> None:
    answer = await get(warm, "alarms")
    of_home = await on_home(warm)
    assert [[one["alarm"], *one["ringing"]] for one in answer["alarms"]] == of_home["ringing"]
    assert [one["ringing"] for one in answer["episodes"]] == [True, True]
    assert answer["targets"][0]["address"] == "http://phone.example"
    assert answer["may_mute"] is True
    assert "/hook" not in f"{answer} {of_home}"
