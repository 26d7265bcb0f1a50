"""Tasmota's own discovery names its devices and relays."""

from __future__ import annotations

import json
from typing import Any

import pytest

from appliance.devices.description import Layer
from tests.fuzz.discovery_messages import TASMOTA_MESSAGES, describe_tasmota_message
from tests.state.descriptions.changes import own_device

TOPIC = "tasmota/discovery/020000ABCDEF/config"
CONFIG = json.loads(TASMOTA_MESSAGES[0])


async def titles(house, stat: str, tele: str, **fields: Any) -> dict[str, str]:
    """Return the main values of a device with two relays, each with its unit."""
    await house.send(
        (TOPIC, CONFIG | fields),
        (f"{tele}/LWT", "Online"),
        (f"{tele}/STATE", {"UptimeSec": 5, "Heap": 25, "POWER1": "ON", "POWER2": "OFF"}),
        (f"{stat}/RESULT", {"POWER1": "ON"}),
        (f"{stat}/POWER1", "ON"),
        (f"{stat}/POWER2", "OFF"),
        (f"{tele}/SENSOR", {"ENERGY": {"Power": 5}, "Lid": "ON"}),
    )
    found = [house.describe(*names) for names in house.node.state.series_names()]
    assert len({one.device for one in found}) == 1
    main = [one for one in found if not one.diagnostic]
    assert len(main) == 4
    return {one.title: one.unit or "/".join(one.words or ()) for one in main}


@pytest.mark.parametrize(
    ("full_topic", "stat", "tele"),
    [
        ("%prefix%/%topic%/", "stat/plug", "tele/plug"),
        ("%topic%/%prefix%/", "plug/stat", "plug/tele"),
        ("home/garden/%prefix%/%hostname%/", "home/garden/stat/plug-1", "home/garden/tele/plug-1"),
        ("things/%id%/", "things/ABCDEF", "things/ABCDEF"),
    ],
)
async def test_all_topics_of_a_tasmota_are_one_named_device(
    house, full_topic: str, stat: str, tele: str
) -> None:
    assert await titles(house, stat, tele, ft=full_topic) == {
        "Pond Pump": "off/on",
        "Pond Light 2": "off/on",
        "Pond Power": "W",
        "Pond Lid": "off/on",
    }


async def test_the_default_name_does_not_replace_the_one_that_tells_devices_apart(house) -> None:
    assert "Plug Power" in await titles(house, "stat/plug", "tele/plug", dn="Tasmota")


async def test_the_owners_fields_stay_and_follow_a_new_topic(house) -> None:
    await house.node.commit(own_device("tele/plug", Layer(room="Garden")))
    await house.send((TOPIC, CONFIG))
    assert house.describe("stat/plug", "POWER1").room == "Garden"
    await house.send((TOPIC, CONFIG | {"t": "pond"}))
    assert house.describe("tele/pond/SENSOR", "ENERGY.Power").room == "Garden"
    await house.send((TOPIC, ""))
    assert not house.node.state.descriptions.discovery.topics()


@pytest.mark.parametrize(
    "odd", [None, True, -1, "", "/", "#", "\0", "a" * 600, [], [[]], [{}] * 40, {"30": []}]
)
def test_a_value_of_any_type_at_any_key_does_no_harm(odd: object) -> None:
    for key in CONFIG:
        describe_tasmota_message(json.dumps(CONFIG | {key: odd}).encode())
