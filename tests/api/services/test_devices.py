"""DeviceService as a client sees it."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import grpc
import pytest
from grpc import aio

from appliance import features, limits
from appliance.api.services.devices import SERIES_PER_OPERATION
from appliance.errors import NoLeader
from appliance.node.membership import new_cluster
from appliance.rpc.methods import (
    LIST_DESCRIPTIONS,
    LIST_DEVICES,
    SET_DESCRIPTION,
    SET_DEVICE,
    SET_SERIES,
)
from appliance.state.operations import raise_feature_level, set_series
from raftberry.v1 import device_pb2
from tests.api.harness import Api, serving
from tests.api.test_access import secured  # noqa: F401 a fixture
from tests.memory_node import memory_node
from tests.tsdb.index.test_search import write_lines

HOUSE = (
    "temperature,sensor=zigbee2mqtt/Hall value=1",
    "humidity,sensor=zigbee2mqtt/Hall value=1",
    'humidity,sensor=zigbee2mqtt/Hall value="unknown"',
    "temperature@1h.mean,sensor=zigbee2mqtt/Hall value=1",
    "temperature,sensor=zigbee2mqtt/Attic value=1",
    "temperature,sensor=greenhouse value=1",
)


@pytest.fixture
async def house(api: Api) -> Api:
    await api.node.commit(write_lines(api.node.state, *HOUSE))
    api.node.operations.clear()
    return api


async def described(api: Api, **fields: Any) -> list[device_pb2.Description]:
    return [one for response in await api.call(LIST_DESCRIPTIONS, **fields) for one in response.descriptions]


async def devices(api: Api, search: str = "") -> list[tuple[str, str, int]]:
    responses = await api.call(LIST_DEVICES, search=search)
    return [(one.name, one.room, one.series_count) for response in responses for one in response.devices]


async def describe(api: Api, sensor: str, metric: str, /, **fields: Any) -> Any:
    return await api.call(SET_DESCRIPTION, sensor=sensor, metric=metric, **fields)


async def set_device(api: Api, device: str, **fields: Any) -> Any:
    return await api.call(SET_DEVICE, device=device, **fields)


async def test_devices_count_each_name_once_and_no_roll_ups(house: Api) -> None:
    assert [(name.lower(), count) for name, _, count in await devices(house)] == [
        ("greenhouse", 1),
        ("attic", 1),
        ("hall", 2),
    ]


async def test_a_search_finds_stored_names_display_names_and_rooms(house: Api) -> None:
    await set_device(house, "hall", name="Wine rack", room="Ku\u0308che")
    for search in ("WINE humid", "hall humidity", "küche rack humidity"):
        assert [one.metric for one in await described(house, search=search)] == ["humidity"]
        assert await devices(house, search) == [("Wine rack", "Küche", 2)]
    assert len(await described(house, device="Wine rack")) == 3


async def test_globs_reach_each_source_once_and_the_room_reaches_its_device(house: Api) -> None:
    response = await describe(house, "zigbee*", "temp*", name="Air", kind="KIND_METER", room="Upstairs")
    assert (response.series_count, response.device_count) == (2, 2)
    found = await described(house, sensor="*Hall")
    assert [(one.name, one.room, one.owner_fields) for one in found] == [
        ("Humidity", "Upstairs", []),
        ("Air", "Upstairs", ["name", "kind"]),
        ("Air (1h mean)", "Upstairs", ["name", "kind"]),
    ]
    await describe(house, "*", "*", name="", reset=["kind", "room"])
    assert house.node.state.descriptions.records.values == {}


async def test_a_moved_series_shares_the_name_of_its_device_until_it_is_reset(house: Api) -> None:
    await set_device(house, "Attic", name="Loft")
    await describe(house, "*Hall", "humidity", device="loft", room="Roof")
    assert (await devices(house))[1:] == [("Loft", "Roof", 2), ("Hall", "", 1)]
    await set_device(house, "Loft", reset=["name"])
    assert {one.device_name for one in await described(house, search="roof")} == {"Attic"}
    await describe(house, "*Hall", "humidity", device="New", replace=True)
    assert (await devices(house))[0] == ("New", "", 1)
    await describe(house, "*Hall", "humidity", reset=["device"], room="Ground")
    assert (await devices(house))[1:] == [("Attic", "Roof", 1), ("Hall", "Ground", 2)]


async def test_a_name_that_two_devices_have_is_refused_with_their_ids(house: Api) -> None:
    await set_device(house, "Attic", name="Hall")
    with pytest.raises(aio.AioRpcError, match=r"several devices.*Attic.*Hall"):
        await set_device(house, "Hall", hidden=True)


@pytest.mark.parametrize(
    ("sensor", "fields", "text"),
    [
        ("", {"name": "N"}, "sensor: empty"),
        ("*", {}, "no field"),
        ("none", {"name": "N"}, "no series matches"),
        ("*", {"name": "x" * 201}, "name: 201 bytes"),
        ("*", {"room": "a\nb"}, "room: control character"),
        ("*", {"kind": 9}, "kind: 9 is not known"),
        ("*", {"reset": ["rank"]}, "reset: it takes"),
        ("*", {"hidden": False, "reset": ["hidden"]}, "both set and reset"),
    ],
)
async def test_a_wrong_request_proposes_nothing(house: Api, sensor: str, fields: Any, text: str) -> None:
    with pytest.raises(aio.AioRpcError, match=text):
        await describe(house, sensor, "*", **fields)
    assert house.node.operations == []


async def test_a_large_change_is_checked_whole_and_says_how_far_it_came(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    count = SERIES_PER_OPERATION + 1
    await api.node.commit(write_lines(api.node.state, *(f"m,sensor=s{n:03} value=1" for n in range(count))))
    await api.node.commit(set_series(f"s{count - 1}", "m", unit="C", labels={}))
    api.node.operations.clear()
    api.node.write_errors += [None, None, None, NoLeader("no leader")]
    with pytest.raises(aio.AioRpcError, match="--replace"):
        await describe(api, "*", "*", unit="K")
    monkeypatch.setattr(limits, "OWNER_DESCRIPTIONS_MAX", count - 1)
    with pytest.raises(aio.AioRpcError, match="the globs match more than"):
        await describe(api, "*", "*", name="N")
    assert api.node.operations == []
    monkeypatch.setattr(limits, "OWNER_DESCRIPTIONS_MAX", count)
    assert (await describe(api, "*", "*", unit="K", room="R", replace=True)).device_count == count
    assert {(one.unit, one.room) for one in await described(api)} == {("K", "R")}
    with pytest.raises(aio.AioRpcError, match=f"only the first {SERIES_PER_OPERATION} series were changed"):
        await describe(api, "*", "*", name="N")


async def test_set_series_minds_the_owners_unit_only_when_asked(house: Api) -> None:
    await describe(house, "greenhouse", "*", unit="K")
    fields = {"sensor": "greenhouse", "metric": "temperature", "unit": "C"}
    await house.call(SET_SERIES, **fields)
    assert (
        "has unit set already" in (await house.refusal(SET_SERIES, check_owner_unit=True, **fields)).details()
    )


async def test_a_token_sees_the_devices_of_the_series_that_it_may_read(secured: Api) -> None:  # noqa: F811
    await secured.node.commit(write_lines(secured.node.state, *HOUSE))
    reader = secured.using("reader")
    (response,) = await reader.call(LIST_DEVICES)
    assert [one.device for one in response.devices] == ["greenhouse"]
    assert (await reader.refusal(LIST_DESCRIPTIONS, device="Hall")).code() is grpc.StatusCode.NOT_FOUND
    change = {"sensor": "greenhouse", "metric": "temperature", "name": "N"}
    refusal = await secured.using("writer").refusal(SET_DESCRIPTION, **change)
    assert refusal.code() is grpc.StatusCode.PERMISSION_DENIED
    await secured.using("operator").call(SET_DESCRIPTION, **change)


async def test_a_change_waits_for_the_level_of_a_new_cluster() -> None:
    async with memory_node(level=features.FIRST) as node, serving(node) as api:
        await node.store("greenhouse", "temperature", {1: 1.0})
        with patch.object(
            new_cluster, "asyncio", sleep=lambda _: node.commit(raise_feature_level(features.LEVEL))
        ):
            await set_device(api, "greenhouse", name="Glass house")
        assert await devices(api) == [("Glass house", "", 1)]


async def test_the_owner_corrects_the_words_of_a_state(house: Api) -> None:
    await describe(house, "greenhouse", "temperature", words=["cold ", "warm"])
    (one,) = await described(house, sensor="greenhouse")
    assert (one.words, one.kind, one.owner_fields) == (["cold", "warm"], device_pb2.KIND_STATE, ["words"])
    for words in (["one"], ["a", "b", "c"], ["a", "\n"], ["same", "Same"]):
        with pytest.raises(aio.AioRpcError) as refusal:
            await describe(house, "greenhouse", "temperature", words=words, replace=True)
        assert refusal.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    await describe(house, "greenhouse", "temperature", reset=["words"])
    assert not (await described(house, sensor="greenhouse"))[0].words


async def test_the_owner_gives_any_number_a_word(house: Api) -> None:
    async def set_words(
        *pairs: tuple[float, str], **fields: Any
    ) -> tuple[list[str], list[tuple[float, str]]]:
        number_words = [{"number": number, "word": word} for number, word in pairs]
        await describe(house, "greenhouse", "temperature", number_words=number_words, **fields)
        (one,) = await described(house, sensor="greenhouse")
        return one.words, [(each.number, each.word) for each in one.number_words]

    assert await set_words((23, "shut "), (0, "idle"), (-1, "odd")) == (
        ["idle", ""],
        [(-1, "odd"), (23, "shut")],
    )
    with pytest.raises(aio.AioRpcError, match="set already"):
        await set_words(words=["idle", ""])
    most = [(2.0 + at, "a") for at in range(limits.NUMBER_WORDS_MAX)]
    assert await set_words(*most, words=["off", "on"], replace=True) == (["off", "on"], most)
    for pairs in ([*most, (99, "a")], [(2, "a"), (2, "b")], [(float("nan"), "a")], [(2, "\n")]):
        with pytest.raises(aio.AioRpcError) as refusal:
            await set_words(*pairs, replace=True)
        assert refusal.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    assert await set_words(reset=["words"]) == ([], [])
