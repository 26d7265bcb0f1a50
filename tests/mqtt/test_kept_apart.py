"""No series holds the values of two devices or items, on any node."""

from __future__ import annotations

import random
from collections import defaultdict
from uuid import UUID

import pytest

from appliance import features, limits
from appliance.errors import Overloaded
from appliance.mqtt.messages.item_labels import LABELS_MAX
from appliance.state.operations import delete_listed_series, raise_feature_level
from appliance.state.settings.operations import set_topic_keys
from appliance.state.settings.topic_keys import TopicKeys
from appliance.tsdb.encoding.series_keys import key_of
from tests.memory_node import NOW_NS
from tests.mqtt.recording import House, ticking_node, values_of

S = NOW_NS // 10**9
NAMES = ["freezer", "hall", "attic", "shed"]


def listed(item, wrap=lambda items: items):
    return lambda present, ts: [wrap([item(n, value, ts + at) for at, (n, value) in enumerate(present)])]


def each_alone(message):
    return lambda present, ts: [message(n, value) for n, value in present]


FORMS = {
    "boards": each_alone(lambda n, v: {"device_id": NAMES[n], "temperature": v}),
    "numbered boards": each_alone(lambda n, v: {"sensor": n, "data": {"temperature": v}}),
    "long serial numbers": each_alone(lambda n, v: {"sn": 123456789012345671 + n, "t": v}),
    "items with long serial numbers": listed(lambda n, v, ts: {"sn": 123456789012345671 + n, "value": v}),
    "boards with lists": each_alone(lambda n, v: {"mac": NAMES[n], "l": [{"kind": "t", "value": v}]}),
    "two identifiers": each_alone(lambda n, v: {"device": NAMES[n // 2], "sensor": NAMES[n % 2], "t": v}),
    "a nested meter": each_alone(lambda n, v: {"meter": {"SerialNumber": 70 + n, "kWh": v}}),
    "rtl_433": each_alone(lambda n, v: {"model": "Nexus-TH", "id": n, "temperature_C": v}),
    "Domoticz": each_alone(lambda n, v: {"idx": n, "svalue1": str(v)}),
    "rtlamr": each_alone(lambda n, v: {"Type": "SCM", "Message": {"ID": 7000 + n, "Consumption": v}}),
    "wmbusmeters": each_alone(lambda n, v: {"meter": "iperl", "id": f"1234567{n}", "total_m3": v}),
    "Tasmota's probes": lambda present, ts: [
        {f"DS18B20-{at}": {"Id": f"01153E249BA{n}", "Temperature": v} for at, (n, v) in enumerate(present)}
    ],
    "Kepware": listed(lambda n, v, ts: {"id": NAMES[n], "v": v, "q": True, "t": ts * 1_000}),
    "SenML": listed(lambda n, v, ts: {"bn": "dev/", "bt": ts, "n": NAMES[n], "v": v, "site": "north"}),
    "channels": listed(lambda n, v, ts: {"channel": n, "power": v}),
    "Telegraf": listed(
        lambda n, v, ts: {"fields": {"used": v}, "name": "disk", "tags": {"path": NAMES[n]}, "timestamp": ts},
        lambda items: {"metrics": items},
    ),
    "Telegraf without batches": each_alone(
        lambda n, v: {"fields": {"used": v}, "name": "disk", "tags": {"device": f"sda{n}", "path": NAMES[n]}}
    ),
    "Telegraf's measurements": each_alone(lambda n, v: {"fields": {"used": v}, "name": NAMES[n], "tags": {}}),
    "rooms": listed(lambda n, v, ts: {"room": NAMES[n], "ts": ts, "temperature": v, "humidity": 1}),
    "rooms with drawn ids": listed(
        lambda n, v, ts: {
            "id": str(UUID(int=ts + n)),
            "room": NAMES[n],
            "ts": ts,
            "temperature": v,
            "humidity": 1,
        }
    ),
    "nested rooms": listed(lambda n, v, ts: {"at": {"room": NAMES[n]}, "ts": ts, "temperature": v}),
    "value_type": listed(lambda n, v, ts: {"value_type": NAMES[n], "value": str(v)}),
    "numeric ids": listed(lambda n, v, ts: {"id": n, "value": v, "ts": ts}),
    "SenseCAP": listed(
        lambda n, v, ts: {"measurementValue": v, "measurementId": n, "type": "Measurement"},
        lambda items: {"messages": [items]},
    ),
}


async def stored(house) -> dict[str, list[float]]:
    names = house.node.state.series_names()
    return {" ".join(series): await values_of(house.node, *series) for series in list(names)}


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("form", FORMS)
async def test_no_series_holds_two_devices(house, form: str, seed: int) -> None:
    chance = random.Random(f"{form} {seed}")
    sent = []
    for turn in range(8):
        # The thousands of a value tell its device.
        present = [(n, 1_000 * (n + 1) + turn + 0.5) for n in chance.sample(range(4), chance.randint(1, 4))]
        sent += [value for _, value in present]
        await house.send(*(("site/data", each) for each in FORMS[form](present, S - 900 + 10 * turn)))
        if chance.random() < 0.5:
            house.move()
    found = defaultdict(list)
    for series, values in (await stored(house)).items():
        found[series] += [value for value in values if value % 1]
    assert sorted(value for values in found.values() for value in values) == sorted(sent)
    assert all(len({value // 1_000 for value in values}) <= 1 for values in found.values())
    assert not house.problems


async def test_each_series_belongs_to_its_first_identifier(house) -> None:
    await house.send(("s", {"t": 0}), ("s", {"mac": "a", "t": 1}), ("s", {"mac": "b", "t": 2, "h": 3}))
    house.move()
    await house.send(("s", {"mac": "c/d", "t": 4}), ("s", {"mac": "a", "t": 5, "h": 6}))
    assert await stored(house) == {
        "s t": [0, 1, 5],
        "s h": [3],
        "s@id:b t": [2],
        "s@id:c%2Fd t": [4],
        "s@id:a h": [6],
    }


@pytest.mark.slow
async def test_after_an_upgrade_a_series_goes_on_with_the_first_tags_that_come() -> None:
    def metric(name: str, used: int, **tags: str) -> tuple[str, dict]:
        return "t", {"fields": {"used": used}, "name": name, "tags": tags, "timestamp": S - 90 + used}

    async with ticking_node(level=features.V0_9) as node:
        house = House(node)
        await house.send(metric("disk", 0, path="/"), metric("mem", 1))
        await node.commit(raise_feature_level(features.V0_10))
        await house.send(*(metric("disk", used, path="/") for used in (2, 3, 4)), metric("mem", 5))
        await house.send(
            metric("disk", 6, path="/data", host="pi"), metric("disk", 7, host="pi", path="/data")
        )
        assert await stored(house) == {
            "t fields.used": [0, 1, 2, 3, 4],
            "t@id:mem fields.used": [5],
            "t@id:disk,pi,%2Fdata fields.used": [6, 7],
        }


async def test_identifiers_among_tags_are_no_problem_since_they_keep_things_apart(house) -> None:
    await house.send(*(("s", {"tags": {"device": name, "model": name}, name: 1}) for name in "aba"))
    assert not house.problems


async def test_a_declared_key_keeps_all_digits_of_a_number(house) -> None:
    await house.node.commit(set_topic_keys(TopicKeys("s", ("sn",))))
    await house.send(*(("s", {"sn": 10**18 + n, "t": n, "total": [2**60]}) for n in (1, 2)))
    assert await stored(house) == {
        f"s/sn={10**18 + n} {metric}": [value]
        for n in (1, 2)
        for metric, value in (("t", n), ("total.0", 2**60))
    }


async def test_an_identifier_splits_only_the_values_of_its_own_object(house) -> None:
    await house.send(*(("s", {"probe": {"serial": n, "t": n}, "volt": n}) for n in (1, 2)))
    assert await stored(house) == {"s probe.t": [1], "s volt": [1, 2], "s@id:2 probe.t": [2]}


async def test_identifiers_that_take_turns_beside_the_values_are_a_problem(house) -> None:
    await house.send(*(("s", {"meta": {"deviceId": name, "app": "x"}, "data": {"t": 1}}) for name in "aba"))
    assert "`raftberry mqtt keys set s --name deviceId`" in house.problems["sensors_mixed"]


async def test_a_known_device_writes_no_further_assignment(house) -> None:
    for value in range(3):
        await house.send(("s", {"mac": "a", "t": value}), ("s", {"mac": "b", "t": value}))
        house.move()
    assert house.write_count("set_feeds") == 1


async def test_a_deleted_series_goes_to_the_next_identifier(house) -> None:
    await house.send(("s", {"mac": "a", "t": 1}))
    await house.node.commit(delete_listed_series([key_of("s", "t")]))
    await house.send(("s", {"mac": "b", "t": 2}), ("s", {"mac": "a", "t": 3}))
    assert await stored(house) == {"s t": [2], "s@id:a t": [3]}


async def test_devices_stay_apart_when_the_table_of_assignments_is_full(house, monkeypatch) -> None:
    monkeypatch.setattr(limits, "ASSIGNMENTS_BYTES_MAX", 0)
    await house.send(("s", {"mac": "a", "t": 1}), ("s", {"mac": "b", "t": 2}))
    assert await stored(house) == {"s@id:a t": [1], "s@id:b t": [2]}


async def test_passing_identifiers_leave_room_for_other_series(node) -> None:
    house = House(node)
    house.converter._series_max = 100
    await house.send(*(("gate/cars", {"sn": 1_000 + n, "speed": n}) for n in range(150)))
    assert "series_dropped" in house.problems
    assert await house.send(("cellar/leak", {"wet": 1}))


async def test_a_logger_that_numbers_its_rows_gets_a_limited_number_of_names(house) -> None:
    async def send(numbers: range) -> None:
        house.move()
        await house.send(*(("log", [{"id": n, "ts": S - 900 + n, "value": n}]) for n in numbers))

    await send(range(LABELS_MAX - 1))
    await send(range(LABELS_MAX - 1, LABELS_MAX))
    assert not house.problems
    await send(range(LABELS_MAX, LABELS_MAX + 2))
    assert "`raftberry mqtt keys set log --name KEY`" in house.problems["sensors_mixed"]
    assert await values_of(house.node, "log", "value") == [LABELS_MAX, LABELS_MAX + 1]
    assert sum(metric.startswith("id=") for _, metric in house.node.state.series_names()) == LABELS_MAX
    await house.node.commit(set_topic_keys(TopicKeys("log")))
    assert not house.problems


@pytest.mark.parametrize("key", ["value", "temperature"])
@pytest.mark.parametrize("is_dated", [True, False])
async def test_a_backlog_is_stored_beyond_the_limit_on_names(house, key: str, is_dated: bool) -> None:
    def row(n: int) -> dict:
        return (
            {"id": n, "ts": S - 900 + n, key: n + 0.5} if is_dated else {"point": f"p{n}", "value": n + 0.5}
        )

    await house.send(*(("log", list(map(row, numbers))) for numbers in (range(600), range(600, 700))))
    found = await stored(house)
    assert sorted(value for values in found.values() for value in values) == [n + 0.5 for n in range(700)]
    assert not is_dated or len(found) == LABELS_MAX + 1


async def test_a_changing_text_leaves_a_named_item_in_its_series(house) -> None:
    for value, alarm in enumerate(("none", "high", "none")):
        await house.send(("s", {"l": [{"name": "freezer", "value": value, "alarm": alarm}]}))
    assert await stored(house) == {"s l.freezer": [0, 1, 2]}


async def test_the_state_of_an_alarm_leaves_a_dated_item_in_its_series(house) -> None:
    for value, alarm in enumerate(("none", "high", "none", "high")):
        await house.send(
            ("s", {"l": [{"name": "freezer", "ts": S - 9 + value, "value": value, "alarm": alarm}]})
        )
    assert await stored(house) == {"s l.freezer": [0, 1, 2, 3]}


@pytest.mark.parametrize(("name", "step_s"), [({"name": "plc"}, 0), ({"device": "plc"}, 1), ({}, 1)])
async def test_alarms_that_may_name_their_items_keep_them_apart(house, name: dict, step_s: int) -> None:
    for ts, alarms in ((S - 9, ("door", "smoke")), (S - 5, ("smoke", "door"))):
        rows = [
            {**name, "ts": ts + at * step_s, "alarm": alarm, "value": len(alarm)}
            for at, alarm in enumerate(alarms)
        ]
        await house.send(("s", rows))
    assert sorted((await stored(house)).values()) == [[4, 4], [5, 5]]


@pytest.mark.parametrize(("outer", "twin"), [({}, "s@id:top"), ({"mac": "a"}, "s@id:a,top")])
async def test_the_rows_of_a_named_item_with_another_text_go_to_a_twin(house, outer: dict, twin: str) -> None:
    for turn in (0, 2):
        rows = [
            {"name": "freezer", "ts": S - 9 + value, "value": value, "shelf": shelf}
            for value, shelf in enumerate(("bottom", "top"), start=turn)
        ]
        await house.send(("s", {**outer, "l": rows}))
        house.move()
    assert await stored(house) == {"s l.freezer": [0, 2], f"{twin} l.freezer": [1, 3]}


async def test_twins_count_towards_the_limit_on_names(house) -> None:
    for begin in (0, 200):
        rows = [
            {"name": "x", "ts": S - 900 + n, "value": n, "note": f"n{n}"} for n in range(begin, begin + 200)
        ]
        await house.send(("s", rows))
        house.move()
    found = await stored(house)
    assert (len(found), sum(map(len, found.values()))) == (LABELS_MAX + 1, 400)


def quantities(*names: str) -> dict:
    return {"l": [{"value_type": name, "value": len(name)} for name in names]}


def phases(*names: str) -> dict:
    return {"l": [{"name": "x", "phase": name, "value": len(name)} for name in names]}


UPGRADES = {
    "the same list": (
        [quantities("a", "bb"), quantities("a", "bb"), quantities("a")],
        {"s l.0.value": [1, 1, 1], "s l.1.value": [2, 2]},
    ),
    "a shorter list": (
        [quantities("a", "bb"), quantities("bb"), quantities("a", "bb")],
        {"s l.0.value": [1, 1], "s l.1.value": [2], "s l.bb": [2, 2]},
    ),
    "a list that is shorter for a while": (
        [quantities("a", "bb"), quantities("a", "bb"), quantities("bb"), quantities("a", "bb")],
        {"s l.0.value": [1, 1, 1], "s l.1.value": [2, 2, 2], "s l.bb": [2]},
    ),
    "a longer list": (
        [quantities("bb"), quantities("a", "bb")], {"s l.0.value": [2], "s l.a": [1], "s l.bb": [2]}
    ),
    "fewer namesakes": (
        [phases("a", "bb", "ccc"), phases("bb", "ccc")],
        {"s l.x.0": [1], "s l.x.1": [2], "s l.x.2": [3], "s l.x.bb": [2], "s l.x.ccc": [3]},
    ),
    "a single item with a changing text": (
        [quantities("a"), quantities("a"), quantities("bb")], {"s l.0.value": [1, 1], "s@id:bb l.0.value": [2]}
    ),
}  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize(("messages", "expected"), UPGRADES.values(), ids=UPGRADES)
async def test_after_an_upgrade_a_position_goes_on_only_in_a_list_of_the_same_length(
    messages, expected
) -> None:
    async with ticking_node(level=features.V0_9) as node:
        house = House(node)
        await house.send(("s", messages[0]))
        await node.commit(raise_feature_level(features.V0_10))
        await house.send(*(("s", message) for message in messages[1:]))
        assert await stored(house) == expected


async def test_a_row_with_a_text_does_not_join_the_rows_without_one(house) -> None:
    await house.send(("s", [{"ts": S - 9, "t": 1}]), ("s", [{"ts": S - 8, "room": "hall", "t": 2}]))
    assert await stored(house) == {"s t": [1], "s@id:hall t": [2]}


@pytest.mark.slow
async def test_after_an_upgrade_each_series_goes_on_with_the_first_thing_that_comes() -> None:
    async def send(turn: int, *rooms: str) -> None:
        house.move()
        rows = [
            {"room": room, "ts": S - 90 + 10 * turn + at, "x": len(room)} for at, room in enumerate(rooms)
        ]
        await house.send(("rows", rows), *(("boards", {"mac": room, "x": len(room)}) for room in rooms))

    async with ticking_node(level=features.V0_9) as node:
        house = House(node)
        await send(0, "hall", "attic")
        assert await stored(house) == {"rows x": [4, 5], "boards x": [4, 5]}
        with pytest.raises(Overloaded, match="needs feature level 20"):
            node.core.membership.levels.check(set_topic_keys(TopicKeys("rows")))
        await node.commit(raise_feature_level(features.V0_10))
        await send(1, "hall", "attic")
        await send(2, "attic", "hall")
        assert await stored(house) == {
            "rows x": [4, 5, 4, 4],
            "rows@id:attic x": [5, 5],
            "boards x": [4, 5, 4, 4],
            "boards@id:attic x": [5, 5],
        }


@pytest.mark.parametrize(
    ("topic", "key", "is_one_device"),
    [
        ("shellies/plug-A1/info", "serial", True),
        ("zigbee2mqtt/Radiator", "sensor", True),
        ("home/zigbee2mqtt_2/hall/Radiator", "sensor", True),
        ("owntracks/kim/phone", "address", True),
        ("espresense/devices/phone:kim/hall", "mac", True),
        ("home/OMG/BTtoMQTT/A4C138", "mac", True),
        ("ebusd/bai/FlowTemp", "sensor", True),
        ("shellies/announcements", "serial", False),
        ("espresense/rooms/hall", "mac", False),
        ("my_ebusd/data", "sensor", False),
    ],
)
async def test_an_identifier_makes_no_twin_at_a_topic_of_one_device(
    house, topic: str, key: str, is_one_device: bool
) -> None:
    await house.send(*((topic, {key: name, "t": 1, "l": [{"note": "x", "value": 2}]}) for name in "abab"))
    assert len(await stored(house)) == (2 if is_one_device else 4)
    assert not house.problems


@pytest.mark.parametrize(
    ("key", "values", "is_reported"),
    [
        *((key, "aba", True) for key in ("location", "room", "name", "deviceName", "client_id")),
        ("client_id", (1, 2, 1), True),
        ("location", "aaaabbb", False),
        ("location", "aaaabbba", True),
        ("room", (20.5, 21, 20.5), False),
        ("room", ("20.5", "21", "20.5"), False),
    ],
)
async def test_keys_that_may_be_places_name_nothing_but_are_reported_if_they_take_turns(
    house, key: str, values, is_reported: bool
) -> None:
    await house.send(*(("s", {key: value, "t": 1}) for value in values))
    assert len(await values_of(house.node, "s", "t")) == len(values)
    assert (
        f"`raftberry mqtt keys set s --name {key}`" in house.problems.get("sensors_mixed", "")
    ) is is_reported
