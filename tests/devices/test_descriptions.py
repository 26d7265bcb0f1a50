"""The merging of well-known names, discovery and the owner's fields."""

from __future__ import annotations

import pytest

from appliance import errors, limits
from appliance.devices.changes.steps import series_fields, steps_to
from appliance.devices.description import Description, Kind, Layer
from appliance.devices.descriptions import TEXTS_READ_EVERY_NS, Descriptions
from appliance.devices.discovered import discovery_operations, storable
from appliance.model import MeterKind
from appliance.state.operations import set_series
from tests.state.descriptions.changes import discover, own, own_device
from tests.state.fakes import Cluster, delete_without_roll_ups, write
from tests.tsdb.index.stores import Store

SENSOR = "zigbee2mqtt/Hall"
TEMPERATURE = (SENSOR, "temperature")
CONTACT = (SENSOR, "contact")


def describe(node: Cluster, names: tuple[str, str] = TEMPERATURE) -> Description:
    return Descriptions(node.state).describe(*names)


def test_each_layer_wins_field_by_field() -> None:
    node = Cluster()
    known = describe(node)
    assert (known.device_name, known.name, known.device_class) == ("Hall", "Temperature", "temperature")
    seen = []
    for change in (
        discover("t", {TEMPERATURE: Layer(name="Air", unit="°F", diagnostic=True)}),
        set_series(*TEMPERATURE, unit="Cel", labels={}),
        own([TEMPERATURE], Layer(unit="K", diagnostic=False), replace=True),
    ):
        node.commit(change)
        one = describe(node)
        seen.append((one.device_name, one.name, one.unit, one.diagnostic))
    assert seen == [("Hall", "Air", "°F", True), ("Hall", "Air", "Cel", True), ("Hall", "Air", "K", False)]
    assert Descriptions(node.state).describe(*TEMPERATURE, without_owner=True).unit == "Cel"


def test_name_room_and_hiding_of_a_device_reach_all_its_series() -> None:
    node = Cluster()
    device = describe(node).device
    node.commit(discover("t", {TEMPERATURE: Layer(device=device, device_name="Aqara", room="Hall")}))
    other = describe(node, CONTACT)
    assert (other.device_name, other.room, other.hidden) == ("Aqara", "Hall", False)
    node.commit(own_device(device, Layer(device_name="Door", room="", hidden=True)))
    other = describe(node, CONTACT)
    assert (other.device, other.device_name, other.room, other.hidden) == (device, "Door", "", True)


@pytest.mark.parametrize(
    ("names", "joined"),
    [
        (("dsmr/reading", "phase_voltage_l1"), "dsmr"),
        (("N/0123456789ab/battery/512/Dc/0/Voltage", "value"), "N/0123456789ab/battery/512"),
        (("evcc/loadpoints/1/chargeCurrents", "1"), "evcc/loadpoints/1"),
    ],
)
def test_a_sensor_that_the_owner_has_described_as_a_device_stays_one(names, joined: str) -> None:
    node = Cluster()
    assert describe(node, names).device == joined
    node.commit(own_device(names[0], Layer(device_name="Mine", room="Cellar", hidden=True)))
    one = describe(node, names)
    assert (one.device, one.device_name, one.room, one.hidden) == (names[0], "Mine", "Cellar", True)


def test_a_moved_series_leaves_the_name_and_room_of_its_device_behind() -> None:
    node = Cluster()
    node.commit(discover("t", {TEMPERATURE: Layer(room="Hall")}), own([TEMPERATURE], Layer(device="Probe")))
    moved = describe(node)
    assert (moved.device, moved.device_name, moved.room, moved.name) == ("Probe", "Probe", "", "Temperature")


def test_a_state_that_becomes_a_measurement_loses_its_words() -> None:
    node = Cluster()
    assert describe(node, CONTACT).words
    node.commit(own([CONTACT], Layer(kind=Kind.MEASUREMENT)))
    assert describe(node, CONTACT).words is None


def test_text_is_a_state_unless_its_name_has_numbers_too() -> None:
    store = Store('m,sensor=s value="on"')
    assert describe(store, ("s", "m")).kind is Kind.STATE
    store.write("m,sensor=s value=1")
    assert describe(store, ("s", "m")).kind is Kind.MEASUREMENT


@pytest.mark.parametrize(
    ("ending", "name", "unit", "kind"),
    [
        ("1h.max", "Door (1h max)", "V", Kind.STATE),
        ("1mo-Europe.Rome.mean", "Door (1mo mean)", "V", Kind.MEASUREMENT),
        ("1h.count", "Door (1h count)", "", Kind.MEASUREMENT),
    ],
)
def test_a_roll_up_has_the_description_of_its_source(ending: str, name: str, unit: str, kind: Kind) -> None:
    node = Cluster()
    node.commit(own([CONTACT], Layer(name="Door", unit="V", pinned=True)))
    one = describe(node, (SENSOR, f"contact@{ending}"))
    assert (one.metric, one.device_name, one.pinned) == (f"contact@{ending}", "Hall", False)
    assert (one.name, one.unit, one.kind) == (name, unit, kind)


@pytest.mark.parametrize(
    ("declared", "figure", "expected"),
    [
        (MeterKind.NET, "max", (Kind.METER, MeterKind.NET)),
        (MeterKind.NET, "count", (Kind.MEASUREMENT, MeterKind.METER)),
        (MeterKind.AMOUNT, "max", (Kind.MEASUREMENT, MeterKind.METER)),
    ],
)
def test_a_roll_up_of_totals_keeps_their_kind_also_without_its_source(declared, figure, expected) -> None:
    node = Cluster()
    node.commit(*(write([0], [1.0], "s", metric) for metric in ("m", f"m@1h.{figure}")))
    node.commit(
        own([("s", "m")], Layer(kind=Kind.METER, meter_kind=declared)), delete_without_roll_ups("s", "m")
    )
    one = describe(node, ("s", f"m@1h.{figure}"))
    assert (one.kind, one.meter_kind) == expected


def test_a_step_that_sets_a_plain_meter_names_no_field_that_older_nodes_refuse() -> None:
    (step,) = steps_to(Cluster().state, series_fields(CONTACT, kind=Kind.METER, meter_kind=None))
    assert b"kind" in step.after
    assert b"meter_kind" not in step.before + step.after


@pytest.mark.parametrize(
    ("device_name", "name", "title"),
    [
        ("Freezer", "Temperature", "Freezer Temperature"),
        ("Gas meter", "Gas meter", "Gas meter"),
        ("Front door", "Door", "Front door"),
        ("Outdoor", "Door", "Outdoor Door"),
        ("Office", "Office CO2", "Office CO2"),
    ],
)
def test_a_title_says_no_name_twice(device_name: str, name: str, title: str) -> None:
    assert Description(sensor="s", metric="m", device="d", device_name=device_name, name=name).title == title


def test_the_version_follows_new_series_and_time_but_not_readings() -> None:
    node = Cluster()
    versions = [Descriptions(node.state).version]
    for elapsed_ns in (0, 1, TEXTS_READ_EVERY_NS):
        node.apply(write([1], [1.0]), elapsed_ns=elapsed_ns)
        versions.append(Descriptions(node.state).version)
    assert versions[0] != versions[1] == versions[2] != versions[3]


def test_only_changed_topics_make_operations_and_each_is_within_the_limit() -> None:
    node = Cluster()
    table = node.state.descriptions
    topics = [
        (str(number), storable("t", [(str(number), "m", Layer(name="N"))]))
        for number in range(limits.DESCRIBED_PER_OPERATION_MAX + 1)
    ]
    operations = list(discovery_operations(table, topics))
    assert [len(one.set_discovery.topics) for one in operations] == [limits.DESCRIBED_PER_OPERATION_MAX, 1]
    node.commit(*operations)
    assert list(discovery_operations(table, [*topics, ("never stored", {})])) == []


@pytest.mark.parametrize("text", ["ä" * 1_000, "a\0b\n", "\ud800", "x" * 201, "a\u0308" * 150])
def test_any_text_of_a_discovery_message_is_stored_once(text: str) -> None:
    node = Cluster()
    layer = Layer(device=text, name=text, unit=text, room=text, words=(text, text), rank=1_000)
    topics = [("t", storable("t", [(*TEMPERATURE, layer)]))]
    node.commit(*discovery_operations(node.state.descriptions, topics))
    assert describe(node).rank == 100
    assert list(discovery_operations(node.state.descriptions, topics)) == []


def test_a_topic_that_describes_too_many_series_is_refused() -> None:
    series = [("s", str(number), Layer()) for number in range(limits.DESCRIBED_PER_OPERATION_MAX + 1)]
    assert len(storable("t", series[1:])) == limits.DESCRIBED_PER_OPERATION_MAX
    with pytest.raises(errors.InvalidArgument):
        storable("t", series)
