"""Reads of the state that depend on clocks, upgrades and deletes."""

from appliance import features
from appliance.state.alarms.operations import set_alarm
from appliance.state.alarms.rules import Condition, Rule
from appliance.state.descriptions.layer import Layer
from appliance.state.operations import delete_series
from raftberry.internal.v1.command_pb2 import Operation
from tests.state.alarms.batches import Reading, write_batch
from tests.state.alarms.home import MINUTE, YEAR_2036, Home
from tests.state.descriptions.changes import own_device
from tests.state.fakes import NOW, Cluster, write
from tests.state.random_operations import span_delete

HIGH = Rule("high", "*", "m", Condition.ABOVE, 5, 5)


def firing(node):
    return [key[1] for key, instance in sorted(node.state.alarms.instances.items()) if instance.is_firing]


def test_a_reading_after_a_clock_was_set_back_is_the_latest():
    node = Cluster()
    for time, values in (
        (NOW + 60 * MINUTE, {"a": 1.0, "b": "early", "c": 3.0}),
        (NOW, {"a": 2.0, "b": "late"}),
    ):
        node.unix_ns = time
        node.commit(
            write_batch(node.state, [Reading(sensor, "m", time, value) for sensor, value in values.items()])
        )
    for reader, text in ((node.store.snapshot(), "late"), (None, "early")):
        assert [one.value for one in node.state.latest("", "", include_text=True, reader=reader)] == [
            2.0,
            text,
            3.0,
        ]


def test_a_reading_of_the_future_from_before_the_first_raise_fires_no_alarm_and_hides_none():
    node = Cluster(level=features.FIRST)
    node.commit(write([YEAR_2036], [9.0]))
    node.raise_level()
    node.commit(set_alarm(HIGH), write([NOW], [1.0]))
    assert [instance.is_bad for instance in node.state.alarms.instances.values()] == [False]
    node.commit(write([NOW + 1], [9.0]))
    assert [instance.is_bad for instance in node.state.alarms.instances.values()] == [True]


def test_an_alarm_ends_with_the_last_span_of_its_series():
    home = Home(HIGH)
    home.commit(write([1], [9.0], "a"), write([1], [9.0], "b"))
    home.commit(span_delete(home, ("a", "m"), 0, 9))
    assert len(home.state.alarms.instances) == 1


def test_no_alarm_watches_a_replaced_and_hidden_series_until_it_is_deleted_and_written_anew():
    home = Home()
    home.commit(write([1], [9.0], "a"), write([1], [9.0], "b"))
    change = {"id": 1, "series": [{"sensor": "a", "metric": "m"}], "old_device": "d", "steps": [{}]}
    home.commit(
        Operation(set_device_change={"change": change}), own_device("d", Layer(hidden=True)), set_alarm(HIGH)
    )
    home.commit(write([2], [9.0], "a"))
    home.wait(1)
    assert firing(home) == ["b"]
    home.commit(delete_series("a", "m"))
    home.commit(write([3], [9.0], "a"))
    assert firing(home) == ["a", "b"]


def test_a_silence_is_named_by_a_measurement_of_its_sensor():
    home = Home(Rule("silent", "s", "*", Condition.SILENT, for_ns=MINUTE))
    (instance,) = home.state.alarms.instances.values()
    for metric, naming in (("availability", "availability"), ("volts", "volts"), ("watts", "volts")):
        home.commit(write([NOW], [1.0], "s", metric))
        assert home.state.alarms.naming_series_of(instance).metric == naming


def test_a_sample_of_series_is_spread_over_all_that_exist():
    node = Cluster()
    node.commit(write_batch(node.state, [Reading(f"s{number}", "m", 1, 1.0) for number in range(13)]))
    node.commit(delete_series("s0", "m"))
    assert node.state.sample_series_keys(3) == list(node.state.series_keys())[::5]
