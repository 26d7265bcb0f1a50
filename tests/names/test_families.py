"""Families of series, and the filters that are proposed for them."""

from __future__ import annotations

import pytest

from appliance.names.families import MANY_KEYS, MANY_NAMES, family_of, filter_like


def family(name: str) -> bytes:
    sensor, _, metric = name.encode().partition(b" ")
    return family_of(sensor, metric)


@pytest.mark.parametrize(
    ("one", "alike", "other"),
    [
        ("home/gw/BTtoMQTT/7A01BC rssi", "home/gw/BTtoMQTT/C2D4E6 txpower", "home/cellar leak"),
        ("rtl_433/pi/events/Toyota/f1a2 kPa", "rtl_433/pi/events/Toyota/77 C", "rtl_433/pi/events/Nexus-TH/4/1 C"),
        ("espresense/devices/apple:1005:9-26/hall d", "espresense/devices/md:004c:2/bath d", "espresense/rooms/hall s"),
        ("evcc/site/forecast/solar/1 value", "evcc/site/forecast/solar/192 ts", "evcc/site pvPower"),
        ("frigate/stats cpu_usages.733.mem", "frigate/stats cpu_usages.19200.cpu", "frigate/stats service.uptime"),
        ("mac=AA:BB:1C rssi", "mac=04:FF:FE rssi", "attic temperature"),
        ("sensor-00001 a", "sensor-99999 b", "zigbee2mqtt/Cellar water_leak"),
        ("ble/qwerty rssi", "ble/asdfgh rssi", "ble/1a2b rssi"),
    ],
)  # fmt: skip
def test_names_that_differ_only_in_ids_are_one_family(one: str, alike: str, other: str) -> None:
    assert family(one) == family(alike) != family(other)


@pytest.mark.parametrize(
    ("sensors", "proposed"),
    [
        (["home/OMG_ESP32/BTtoMQTT/7A01BC22F0E1"], "home/OMG_ESP32/BTtoMQTT/#"),
        (["home/gw1/BTtoMQTT/A1", "home/gw2/BTtoMQTT/B2", "home/gw2/BTtoMQTT/C3"], "home/+/BTtoMQTT/#"),
        (["rtl_433/events/Schrader-EG53/a1", "rtl_433/events/Schrader-EG53/b2", "rtl_433/events/Acurite-606/3"],
         "rtl_433/events/Schrader-EG53/#"),
        (["espresense/devices/md:1/hall", "espresense/devices/md:2/bath", "espresense/devices/md:3/bath"],
         "espresense/devices/#"),
        (["tele/plug1/SENSOR", "tele/plug2/SENSOR"], "tele/+/SENSOR/#"),
        (["zigbee2mqtt/Kitchen", "zigbee2mqtt/Cellar"], "zigbee2mqtt/Kitchen/#"),
        (["sensor-1", "sensor-2"], "sensor-1/#"),
        (["a/b#c"], "a/+/#"),
        ([f"ble/{'x' * count}" for count in range(MANY_NAMES + 1)], "ble/#"),
    ],
)  # fmt: skip
def test_a_filter_leaves_open_only_what_varies(sensors: list[str], proposed: str) -> None:
    assert filter_like(sensors[0], [(sensor, "m") for sensor in sensors]) == proposed


@pytest.mark.parametrize(
    ("count", "proposed"), [(MANY_KEYS - 1, "frigate/stats/#"), (MANY_KEYS, "frigate/stats/cpu_usages/#")]
)
def test_a_filter_names_the_key_under_which_ids_are(count: int, proposed: str) -> None:
    names = [("frigate/stats", f"cpu_usages.{pid}.mem") for pid in range(count)]
    assert filter_like("frigate/stats", [*names, ("frigate/stats", "service.uptime")]) == proposed


@pytest.mark.parametrize(
    ("name", "golden"),
    [
        ("home/OMG_ESP32/BTtoMQTT/7A01 rssi", b"home/+/BTtoMQTT/+"),
        ("rtl_433/pi/events/Schrader-EG53MA4/f1a2 kPa", b"rtl_+/pi/events/Schrader+/+"),
        ("rtl_433/pi/events/Fineoffset-WH55/77 leak", b"rtl_+/pi/events/Fineoffset+/+"),
        ("rtl_433/devices/Acurite-5n1/A/12 wind", b"rtl_+/devices/Acurite+/A/+"),
        ("rtl_433/events/Nexus-TH/4/1 C", b"rtl_+/events/Nexus-TH/+/+"),
        ("rtl_433/events/Citroen/abdcaffa kPa", b"rtl_+/events/Citroen/+"),
        ("zigbee2mqtt/facade t", b"zig+/*"),
        ("ble/Abc-12/7 rssi", b"ble/+/+"),
        ("ble/Phone-12/hall rssi", b"ble/+/*"),
        ("zigbee2mqtt/Hall t", b"zig+/*"),
        ("mac=AA:BB:1C rssi", b"mac=+"),
        ("frigate/stats cpu_usages.733.mem", b"frigate/stats\n"),
        ("frigate/stats cpu_usages.73.mem", b"frigate/*"),
        ("ble/1 m.733", b"ble/+"),
        ("attic t", b"attic"),
    ],
)
def test_families_stay_as_apply_knows_them(name: str, golden: bytes) -> None:
    assert family(name) == golden
