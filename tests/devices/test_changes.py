"""Changes of devices under faults, at limits and in older clusters. The examples are in scenarios/devices/."""

from contextlib import asynccontextmanager

import pytest
from grpc.aio import AioRpcError

from appliance import limits
from appliance.devices.changes.conversions import conversion_between
from appliance.devices.description import Layer
from appliance.errors import NoLeader, OutcomeUnknown
from appliance.node.status.device_problems import device_problems
from appliance.rpc.methods import (
    APPLY_DEVICE_CHANGE,
    DELETE_SERIES,
    PREVIEW_REPLACEMENT,
    REPLACE_DEVICE,
    SET_PRICES,
    SET_VIEW,
    UNDO_DEVICE_CHANGE,
)
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.corrections import add_correction
from appliance.state.operations import delete_listed_series
from appliance.times.nanoseconds import HOUR_NS, SECOND_NS
from appliance.tsdb.corrections import Correction, CorrectionKind
from appliance.tsdb.encoding.series_keys import key_of
from tests.api.harness import serving
from tests.memory_node import memory_node
from tests.mqtt.recording import House, values_of
from tests.state.descriptions.changes import own, own_device

pytestmark = pytest.mark.slow

SHELLY = "shellies/shellyplug-s-6A1B2C"
RELAY = f"{SHELLY}/relay/0"
PLUG = "zigbee2mqtt/0xabc"
REPLACEMENT = {"old_device": "Freezer", "new_device": "0xabc"}
CONFIG = "homeassistant/sensor/0xabc/energy/config"


@asynccontextmanager
async def served_house(**options):
    async with memory_node(**options) as node, serving(node) as api:
        house = House(node)
        house.call = api.call
        yield house


@pytest.fixture
async def house():
    async with served_house() as house:
        yield house


async def send_each(house, *messages):
    for message in messages:
        await house.node.wait(120 * SECOND_NS)
        await house.send(message)


def announcement(unit):
    return CONFIG, {
        "stat_t": PLUG,
        "val_tpl": "{{ value_json.energy }}",
        "unit_of_meas": unit,
        "stat_cla": "total_increasing",
        "dev": {"ids": "0xabc", "name": "0xabc"},
    }


async def remove_a_plug(house):
    await send_each(house, announcement("Wh"), (PLUG, {"energy": 1}), (CONFIG, ""))


async def two_plugs(house):
    """Let a Shelly count in watt-minutes, and then a Zigbee plug in kWh. The Shelly has all that can follow."""
    await send_each(
        house, (f"{RELAY}/energy", 507_000_000), (f"{RELAY}/power", 90), (PLUG, {"energy": 9012, "power": 80})
    )
    for operation in (
        own_device(SHELLY, Layer(device_name="Freezer", room="Cellar")),
        own([(RELAY, "power")], Layer(pinned=True, name="Draw")),
        set_alarm(Rule("total", RELAY, "energy", Condition.ABOVE, 6e8, 6e8)),
        set_alarm(Rule("dead", f"{SHELLY}/*", "*", Condition.SILENT, for_ns=HOUR_NS)),
        set_alarm(Rule("any-dead", "*", "*", Condition.SILENT, for_ns=HOUR_NS)),
        set_alarm(Rule("any-high", "*", "power", Condition.ABOVE, 85, 85)),
    ):
        await house.node.commit(operation)
    meter = {"sensor": RELAY, "metric": "energy"}
    await house.call(SET_VIEW, view={"name": "Use", "series": [meter], "period": "month"})
    await house.call(SET_PRICES, meter=meter | {"prices": [{"from_date": "2026-01-01", "per_unit": 1}]})


def settings(house):
    """Return all that a change may touch, without the ids of corrections."""
    state = house.node.state
    records = {key: value for key, value in state.descriptions.records.values.items() if key[:1] != b"c"}
    corrections = [one.message_fields() | {"id": 0} for one in state.corrections.by_id.values()]
    rules = {name: each.rule for name, each in state.alarms.rules.items()}
    return records, corrections, rules, set(state.alarms.instances)


def problems(house):
    return [problem.code for problem in device_problems(house.node.state)]


@pytest.mark.parametrize(
    ("old", "new", "value", "converted"),
    [
        ("Wh", "kWh", 5100, 5.1),
        ("Wmin", "Wh", 120, 2),
        ("°C", "°F", -40, -40),
        ("°F", "K", 212, 373.15),
        ("hPa", "mmHg", 1013.25, 760),
        ("ft³", "L", 1, 28.316847),
    ],
)
def test_units_of_one_quantity_are_converted(old, new, value, converted):
    factor, offset = conversion_between(old, new)
    assert value * factor + offset == pytest.approx(converted)


@pytest.mark.parametrize(
    ("units", "before", "after", "values", "note"),
    [
        (("Wh", "kWh"), [5000, 5100], [5.2], [5, 5.1, 5.2], ""),
        (("Wh", "kWh"), [5000, 5.1, 5.2], [5.3], [5, 5.1, 5.2, 5.3], "2 readings before"),
        (("Wh", "kWh"), [5000], [5100, 0, 5.2], [5, 5.1, 0, 5.2], "2 readings after"),
        (("°C", "°F"), [-20, -2], [-1], [-4, -2, -1], "1 reading before"),
        (("Wh", "kWh"), [5000], [5100], [5, 5100], "no clear step"),
        (("Wh", "kWh"), [5200, 0, 5, 100, 2000], [0], [5.2, 0, 0.005, 0.1, 2, 0], "no clear step"),
        (("W", "kW"), [2, 2000, 2], [], [0.002, 2, 0.002], "no clear step"),
        (("W", "kW"), [2000, 2, 100], [0.9], [2, 0.002, 0.1, 0.9], ""),
    ],
)
async def test_a_new_unit_begins_where_the_readings_step(house, units, before, after, values, note):
    for unit, sent in zip(units, (before, after), strict=True):
        await send_each(house, announcement(unit), *((PLUG, {"energy": value}) for value in sent))
    notes = (await house.call(APPLY_DEVICE_CHANGE, id=1)).notes
    assert await values_of(house.node, PLUG, "energy") == pytest.approx(values)
    assert [note in one for one in notes] == [True] * bool(note)


async def test_a_preview_and_a_repetition_change_nothing(house):
    await two_plugs(house)
    before = settings(house)
    await house.call(PREVIEW_REPLACEMENT, replacement=REPLACEMENT)
    assert settings(house) == before
    await house.call(REPLACE_DEVICE, replacement=REPLACEMENT)
    count = len(house.node.operations)
    again = await house.call(REPLACE_DEVICE, replacement=REPLACEMENT)
    assert (again.id, len(house.node.operations)) == (1, count)
    assert not any(pair.reason for pair in again.plan.pairs)


async def test_a_renamed_series_keeps_two_equal_conversions_that_are_stored(house):
    await send_each(house, announcement("Wh"), (PLUG, {"energy": 5000}))
    for _ in range(2):
        await house.node.commit(
            add_correction(Correction(PLUG, "energy", CorrectionKind.CONVERT, factor=1.0, offset=1.0))
        )
    topic, config = announcement("Wh")
    renamed = config | {"stat_t": "zigbee2mqtt/B", "dev": {"ids": "0xabc", "name": "B"}}
    await send_each(house, (topic, renamed), ("zigbee2mqtt/B", {"energy": 5100}))
    await house.call(APPLY_DEVICE_CHANGE, id=1)
    assert await values_of(house.node, "zigbee2mqtt/B", "energy") == [5002, 5102]


async def test_a_replacement_can_be_finished_or_undone_after_an_interruption(house):
    await two_plugs(house)
    await house.node.commit(add_correction(Correction(RELAY, "power", CorrectionKind.RANGE, min=0.0)))
    before, count = settings(house), len(house.node.operations)
    await house.call(REPLACE_DEVICE, replacement=REPLACEMENT)
    after, write_count = settings(house), len(house.node.operations) - count
    await house.call(UNDO_DEVICE_CHANGE, id=1)
    for done_count in (1, 2, 3, write_count // 2, write_count - 1):
        for repeats in False, True:
            assert settings(house) == before
            house.node.write_errors += [*[None] * done_count, NoLeader("no leader")]
            with pytest.raises(AioRpcError, match="is unfinished"):
                await house.call(REPLACE_DEVICE, replacement=REPLACEMENT)
            assert problems(house) == ["device_change_unfinished"]
            if repeats:
                await house.call(REPLACE_DEVICE, replacement=REPLACEMENT)
                assert (settings(house), problems(house)) == (after, [])
            await house.call(UNDO_DEVICE_CHANGE, id=house.node.state.descriptions.changes.last_id)


@pytest.mark.parametrize(
    ("limit", "enough"), [("CORRECTIONS_MAX", 3), ("REPLACED_SERIES_MAX", 2), ("DEVICE_CHANGES_MAX", 1)]
)
async def test_a_replacement_past_a_limit_changes_nothing(house, monkeypatch, limit, enough):
    await two_plugs(house)
    before = settings(house)
    monkeypatch.setattr(limits, limit, enough - 1)
    with pytest.raises(AioRpcError, match="nothing was changed"):
        await house.call(REPLACE_DEVICE, replacement=REPLACEMENT)
    assert settings(house) == before
    monkeypatch.setattr(limits, limit, enough)
    await house.call(REPLACE_DEVICE, replacement=REPLACEMENT)


@pytest.mark.parametrize(("most", "unit"), [(2, "kWh"), (4, "Wh")])
async def test_former_descriptions_leave_half_of_the_space(house, monkeypatch, most, unit):
    monkeypatch.setattr(limits, "DISCOVERED_SERIES_MAX", most)
    await remove_a_plug(house)
    assert house.describe(PLUG, "energy").unit == unit


@pytest.mark.parametrize("error", [NoLeader, OutcomeUnknown])
async def test_a_former_description_that_outlasts_its_deleted_series_goes_with_the_next(
    house, error, monkeypatch
):
    other = "homeassistant/sensor/shed/config"
    await send_each(house, (other, {"stat_t": "shed/level", "unit_of_meas": "L"}), ("shed/level", 1))
    await remove_a_plug(house)
    commit = house.node.commit

    async def commit_only_deletions(operation, **options):
        if not operation.HasField("delete_series"):
            raise error("the leader is gone")
        return await commit(operation, **options)

    with monkeypatch.context() as patches:
        patches.setattr(house.node, "commit", commit_only_deletions)
        assert (await house.call(DELETE_SERIES, sensor=PLUG, metric="*")).series_count == 1
    assert house.describe(PLUG, "energy").unit == "Wh"
    await send_each(house, (other, ""))
    assert (house.describe(PLUG, "energy").unit, house.describe("shed", "level").unit) == ("kWh", "L")


async def test_an_alarm_that_watches_the_newest_twin_is_not_blind_without_an_earlier_one(house):
    await send_each(house, *(("gate", {"sn": name, "bar": 1}) for name in ("old", "visitor", "new")))
    await house.node.commit(set_alarm(Rule("high", "gate", "bar", Condition.ABOVE, 5, 5)))
    before = problems(house)
    await house.node.commit(delete_listed_series([key_of("gate@id:visitor", "bar")]))
    assert house.node.state.find_series("gate@id:visitor", "bar") is None
    assert problems(house) == before != []
