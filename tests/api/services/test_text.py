"""Text and origins as a client sees them."""

from __future__ import annotations

import pytest

from appliance import limits
from appliance.api.columns import MESSAGE_BYTES_TARGET
from appliance.names.origins import FieldType, Origin
from appliance.rpc.methods import (
    DELETE_READINGS,
    DELETE_SERIES,
    GET_LATEST,
    LIST_SERIES,
    QUERY,
    WRITE,
)
from raftberry.v1 import reading_pb2 as pb
from tests.api.harness import Api

NUMBERS = pb.Readings(sensor="oven", metric="state", time_unix_nano=[1, 4], value=[180.0, 200.0])
TEXTS = pb.Readings(sensor="oven", metric="state", time_unix_nano=[2, 3, 5], text_value=["21.5", "", "ü"])


@pytest.fixture
async def stored(api: Api) -> Api:
    """The API of a node that has the numbers and texts of one name."""
    await api.call(WRITE, readings=[TEXTS, NUMBERS])
    return api


async def latest(api, **fields):
    responses = await api.call(GET_LATEST, **fields)
    return [(*one.time_unix_nano, *one.value, *one.text_value) for each in responses for one in each.readings]


@pytest.mark.parametrize("globs", [{}, {"sensor": "oven", "metric": "state"}])
async def test_latest_readings_and_lists_have_text_only_on_request(stored, globs):
    assert await latest(stored, **globs) == [(4, 200.0)]
    assert await latest(stored, include_text=True, **globs) == [(4, 200.0), (5, "ü")]
    for include_text, expected in ((False, [(False, 2)]), (True, [(False, 2), (True, 3)])):
        (response,) = await stored.call(LIST_SERIES, include_text=include_text, **globs)
        assert [(one.text, one.reading_count) for one in response.series] == expected


async def test_a_list_has_origins_only_on_request(stored):
    await stored.node.store(
        "disk", "m", {1: 1.0}, Origin("disk", (("host", "pi"), ("path", "/")), "ok", FieldType.BOOLEAN)
    )
    (plain,) = await stored.call(LIST_SERIES)
    assert not any(one.origins for one in plain.series)
    (response,) = await stored.call(LIST_SERIES, include_origins=True)
    origin = pb.Origin(
        measurement="disk", tags={"host": "pi", "path": "/"}, field="ok", field_type="FIELD_TYPE_BOOLEAN"
    )
    assert [list(one.origins) for one in response.series] == [[origin], []]


async def test_the_largest_origins_are_spread_over_messages(stored):
    tags = (("tag", "v" * (limits.ORIGIN_BYTES_MAX - 100)),)
    origins = [Origin(f"m{number}", tags, "f", FieldType.FLOAT) for number in range(limits.ORIGINS_MAX)]
    for number in range(40):
        await stored.node.store(f"s{number}", "m", {1: 1.0}, *origins)
    responses = await stored.call(LIST_SERIES, sensor="s*", include_origins=True)
    assert [len(one.origins) for each in responses for one in each.series] == [limits.ORIGINS_MAX] * 40
    assert max(each.ByteSize() for each in responses) < MESSAGE_BYTES_TARGET


async def test_deleting_a_series_takes_its_numbers_and_its_texts(stored):
    assert (await stored.call(DELETE_SERIES, sensor="oven", metric="state")).series_count == 2
    assert await latest(stored, include_text=True) == []


async def queried(api, **fields):
    """Return aggregation, whether of text, and the values of each Readings."""
    responses = await api.call(QUERY, **fields)
    return [
        (each.aggregation, each.text, [*one.value, *one.int_value, *one.text_value])
        for each in responses
        for one in each.readings
    ]


async def test_a_query_has_text_only_on_request(stored):
    assert await queried(stored) == [(0, False, [180.0, 200.0])]
    assert await queried(stored, include_text=True) == [
        (0, False, [180.0, 200.0]),
        (0, True, ["21.5", "", "ü"]),
    ]


async def test_text_has_first_last_and_count_and_no_mean(stored):
    wanted = [pb.AGGREGATION_FIRST, pb.AGGREGATION_LAST, pb.AGGREGATION_MEAN, pb.AGGREGATION_COUNT]
    found = await queried(stored, include_text=True, aggregations=wanted)
    assert [values for _, is_text, values in found if not is_text] == [[180.0], [200.0], [190.0], [2]]
    assert {aggregation: values for aggregation, is_text, values in found if is_text} == {
        pb.AGGREGATION_FIRST: ["21.5"],
        pb.AGGREGATION_LAST: ["ü"],
        pb.AGGREGATION_COUNT: [3],
    }


async def test_long_texts_are_spread_over_messages(stored):
    texts = [f"{number:0{limits.TEXT_BYTES_MAX}}" for number in range(3_000)]
    for first in (0, 3_000):
        await stored.node.store("log", "m", dict(enumerate(texts, start=first)))
    found = await queried(stored, sensor="log", include_text=True)
    assert [text for *_, values in found for text in values] == texts * 2


@pytest.mark.parametrize(
    ("start", "end", "counts", "left"),
    [
        (3, 9, (2, 3), [(1, 180.0), (2, "21.5")]),
        (5, 9, (1, 1), [(4, 200.0), (3, "")]),
        (4, 5, (1, 1), [(1, 180.0), (5, "ü")]),
        (2, 9, (2, 4), [(1, 180.0)]),
        (0, 5, (2, 4), [(5, "ü")]),
    ],
)
async def test_deleting_a_span_takes_its_numbers_and_its_texts(stored, start, end, counts, left):
    response = await stored.call(
        DELETE_READINGS, sensor="oven", metric="state", start_time_unix_nano=start, end_time_unix_nano=end
    )
    assert (response.series_count, response.reading_count) == counts
    assert await latest(stored, include_text=True) == left
    assert sum(len(values) for *_, values in await queried(stored, include_text=True)) == 5 - counts[1]
