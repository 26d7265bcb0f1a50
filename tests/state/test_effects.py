"""Watchers see the readings that were written, in whichever form the log has them."""

from random import Random

import numpy as np
import pytest

from appliance.errors import InvalidArgument
from appliance.model import ValueType
from appliance.state import effects
from appliance.state.operations import delete_series, put_key, write_readings
from appliance.state.write_operations import with_names
from appliance.tsdb.encoding.batch_codec import encode_series
from appliance.tsdb.encoding.kinds import FLOAT_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import names_of
from tests.state.alarms.batches import Reading, as_listed, batch_of, write_batch
from tests.state.fakes import Cluster, columns, write

TYPES = {"f": float, "g": float, "i": int, "j": int, "t": str}


def seen(applied, find_keys):
    found = effects(applied.command, applied.outcome, find_keys)
    for run in (run for written in found.readings for run in written.runs()):
        times, values = run.raw_columns()
        values = np.frombuffer(values, np.float64 if run.kind == FLOAT_KIND else np.int64).tolist()
        assert len(values) == run.count
        for time, value in zip(np.frombuffer(times, np.int64).tolist(), values, strict=True):
            yield Reading(
                *names_of(run.key), time, run.texts[value].decode() if run.kind == TEXT_KIND else value
            )


def random_readings(rng, sensors):
    """Return runs of readings. Those of 64 and more are packed apart from the others."""
    runs = [
        sensor
        for sensor in rng.choices(sensors, k=rng.choice([1, 1, 2, 6]))
        for _ in range(rng.choice([1, 1, 3, 70]))
    ]
    return [Reading(sensor, "m", time, TYPES[sensor](-time)) for time, sensor in enumerate(runs, 1)]


@pytest.mark.slow
def test_a_write_is_seen_as_it_was_sent_by_ref_and_by_name():
    rng = Random(13)
    for _ in range(5):
        node = Cluster()

        def find_keys(refs, node=node):
            return node.state.find_keys(refs, node.store.snapshot())

        for _ in range(5):
            readings = random_readings(rng, "fgijt")
            operation = node.state.write_operation(batch_of(readings, node.state), has_sequence=True)
            named = with_names(operation, find_keys)
            for form in (operation, named):
                applied = node.apply_unchanged(form)
                assert (list(seen(applied, find_keys)), applied.has_only_writes) == (readings, True)
            assert named.write_batch.fingerprint == operation.write_batch.fingerprint


def test_a_list_in_a_stored_log_is_seen_too_and_names_each_series_once():
    node = Cluster()
    readings = [Reading(sensor, "m", 1, TYPES[sensor](2)) for sensor in "fij"]
    by_name = write_readings(
        [
            columns(
                [1], [2], one.sensor, value_type=ValueType.FLOAT if one.sensor == "f" else ValueType.INTEGER
            )
            for one in readings
        ]
    )
    node.commit(by_name)
    listed = as_listed(node.state, by_name)

    def find_keys(refs):
        return node.state.find_keys(refs, node.store.snapshot())

    for form in (listed, with_names(listed, find_keys)):
        assert list(seen(node.apply_unchanged(form), find_keys)) == readings
    assert with_names(listed, lambda refs: [None] * len(refs)) is None
    assert not node.commit(listed, put_key("k", b"")).has_only_writes
    listed.write_listed.series = encode_series(np.array([2, 5, 2]))
    assert isinstance(node.refusal(listed), InvalidArgument)


@pytest.mark.parametrize("value", [2.0, -2])
def test_a_single_reading_is_seen_with_its_type_also_after_its_series_is_deleted(value):
    node, readings = Cluster(), [Reading("s", "m", 1, value)]
    node.commit(write_batch(node.state, readings))
    applied = node.commit(write_batch(node.state, readings), delete_series("s", "m"))
    assert repr(list(seen(applied, lambda refs: node.state.find_keys(refs, node.store.snapshot())))) == repr(
        readings
    )


@pytest.mark.parametrize("count", [1, 2])
def test_a_write_by_name_is_proposed_by_ref(count):
    node = Cluster()
    by_name = write([1, 2][:count], [1.0] * count)
    node.commit(by_name)
    by_ref = node.state.with_refs(by_name).write_batch
    assert (by_ref.count, by_ref.names) == (count, [])


def test_the_loop_gets_a_turn_after_the_fingerprint_and_after_each_series_that_is_packed():
    batch = batch_of([Reading(sensor, "m", time, 1.0) for sensor in "abc" for time in range(70)])
    steps = Cluster().state.write_steps(batch, has_sequence=True)
    assert list(steps) == [None] * 4
