"""A write with text waits for the feature level of a new cluster."""

from __future__ import annotations

import asyncio

import pytest

from appliance import features
from appliance.api.write import conversions, request
from appliance.errors import ConditionFailed
from appliance.node.access.access import EVERYONE
from appliance.state.operations import raise_feature_level
from raftberry.v1.reading_pb2 import Readings
from tests.api.write.writing import WritingNode, request_of

TEXT = request_of(Readings(sensor="door", metric="state", text_value=["open"]))
NUMBER = request_of(Readings(sensor="door", metric="angle", value=[90]))


def later(converter, raw):
    outcome = asyncio.get_running_loop().create_future()
    converter.convert_later(raw, EVERYONE, lambda result: outcome.set_result([result]))
    return outcome


async def test_text_waits_for_the_first_rise_of_the_level_and_numbers_do_not():
    node = WritingNode(level=0)
    converter = conversions.Conversions(node)
    assert converter.convert_now(TEXT, EVERYONE) is None
    text = later(converter, TEXT)
    await later(converter, NUMBER)
    assert not text.done()
    node.cluster.apply(raise_feature_level(features.LEVEL))
    (operation,) = await text
    assert operation.write_batch.texts == [b"open"]
    assert converter._waiting_bytes == 0


async def test_text_is_refused_if_the_level_does_not_rise(monkeypatch):
    monkeypatch.setattr(conversions, "LEVEL_POLL_S", 0)
    (error,) = await later(conversions.Conversions(WritingNode(level=0)), TEXT)
    assert isinstance(error, ConditionFailed)


def test_text_is_refused_at_once_in_a_cluster_with_an_older_node():
    with pytest.raises(ConditionFailed):
        conversions.Conversions(WritingNode(features.V0_1)).convert_now(TEXT, EVERYONE)


def long_runs(count):
    numbers = range(count)
    return request_of(
        *(Readings(sensor="press", metric=metric, time_unix_nano=numbers, value=numbers) for metric in "abcd")
    )


@pytest.mark.parametrize("excess", [-1, 0, 1])
def test_long_runs_of_a_few_series_are_compressed_in_steps_above_a_size(monkeypatch, excess):
    node = WritingNode()
    node.write(long_runs(1))
    raw = long_runs(1_000)
    expected = node.requests.at_once(raw, EVERYONE)
    monkeypatch.setattr(request, "FEW_AT_ONCE_BYTES_MAX", len(raw) - excess)
    monkeypatch.delattr(request, "read_together")
    assert (node.requests.at_once(raw, EVERYONE) is None) == (excess > 0)
    assert node.convert(raw) == expected
