"""Watchers get the same messages for a write by number as for the write by name."""

from __future__ import annotations

from functools import partial

import pytest

from appliance import features
from appliance.api.columns import MESSAGE_BYTES_TARGET
from appliance.api.watch_messages import WatchMessages
from appliance.model import ValueType
from appliance.node.reads.watches import AppliedEffects
from appliance.state import effects
from appliance.state.operations import raise_feature_level, write_readings
from tests.state.fakes import Cluster, columns


def both_forms(count, metric="m"):
    """Return the effects of one reading of each of some series: written by name, and by number."""
    cluster = Cluster()
    cluster.apply(raise_feature_level(features.SERIES_REFS))
    write = write_readings(
        [
            columns(
                [one], [-one], f"s{one}", metric, value_type=ValueType.FLOAT if one % 3 else ValueType.INTEGER
            )
            for one in range(count)
        ]
    )
    by_name = cluster.apply(write)
    by_number = cluster.apply(cluster.state.with_refs(write))
    assert by_number.command.operations[0].HasField("write_listed")
    find_keys = partial(cluster.state.find_keys, reader=cluster.store.reader())
    return [AppliedEffects(9, effects(one.command, one.outcome, find_keys)) for one in (by_name, by_number)]


@pytest.mark.parametrize("metric", ["m", "ä" * 80])
def test_each_filter_gets_its_readings_in_both_forms(metric):
    by_name, by_number = both_forms(20, metric)
    messages = WatchMessages()
    for prefix, count in {"s": 20, "s1": 11, "none": 0}.items():

        def is_wanted(sensor, _, prefix=prefix):
            return sensor.startswith(prefix)

        told = messages.of(by_number, is_wanted, prefix)
        assert told == messages.of(by_name, is_wanted, prefix)
        assert sum(len(message.readings) for message in told) == count


def test_a_filter_judges_a_list_once():
    _, by_number = both_forms(20)
    messages = WatchMessages()
    asked = []
    for _ in range(3):
        messages.of(by_number, lambda *names: asked.append(names), "filter")
    assert len(asked) == 20


def test_a_long_list_is_divided_and_only_its_end_has_the_index():
    _, by_number = both_forms(6_000, "m" * 160)
    told = WatchMessages().of(by_number, lambda *_: True, "all")
    assert [message.index for message in told] == [0, 9]
    assert sum(len(message.readings) for message in told) == 6_000
    assert all(message.ByteSize() <= MESSAGE_BYTES_TARGET for message in told)
