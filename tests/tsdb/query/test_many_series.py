"""Queries of many series, and of text."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from appliance.model import ValueType
from appliance.tsdb.encoding.series_keys import key_of, text_key
from appliance.tsdb.query import engine, many
from appliance.tsdb.query.spec import QUERY_CHUNK_TEXTS, Aggregation, QueryChunk, QuerySpec
from tests.state.fakes import Cluster, seeds, write
from tests.state.texts import write_texts
from tests.tsdb.query.random_store import SERIES_COUNT, RandomStore, sensor_of

PLAIN = tuple(one for one in Aggregation if one and one not in engine._READING_OUTSIDE)
LONG = "a text that is too long to be its own id "


def listed(chunks: list[QueryChunk]) -> list[tuple[object, ...]]:
    return [
        (chunk.sensor, chunk.aggregation, chunk.value_type, chunk.is_text, *reading)
        for chunk in chunks
        for reading in zip(chunk.times.tolist(), chunk.values.tolist(), strict=True)
    ]


@pytest.mark.parametrize("seed", seeds(6, 16))
@pytest.mark.slow
def test_series_have_the_same_results_together_and_alone(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed % 3:
        monkeypatch.setattr(engine, "PIECE_READINGS", 50)
        monkeypatch.setattr(engine, "RAW_PIECE_READINGS", 50)
        monkeypatch.setattr(engine, "WAITING_RESULTS", 1_000)
        monkeypatch.setattr(many, "LONG_READINGS", 120)
        monkeypatch.setattr(engine, "CHOSEN_SERIES_MAX", 5)
    store = RandomStore(seed)
    random = store.random
    for aggregations in ((), (), (), PLAIN, PLAIN, (Aggregation.MEAN, Aggregation.RATE)):
        start, end = store.span() if random.random() < 0.6 else (None, None)
        step = random.choice([0, 1, 30])
        spec = QuerySpec(
            "*", "m", start, end, random.choice([0, 0, 1, 5]), random.random() < 0.5, aggregations, 0.9, step
        )
        alone = [store.node.query(replace(spec, sensor=sensor_of(number))) for number in range(SERIES_COUNT)]
        assert repr(listed(store.node.query(spec))) == repr(
            [one for chunks in alone for one in listed(chunks)]
        )


def test_a_sum_beyond_64_bits_leaves_the_sums_of_other_series_exact() -> None:
    node = Cluster()
    for sensor, value in (("a", 1 << 62), ("b", (1 << 60) + 1), ("c", 1)):
        node.apply(write([1, 2, 3], [value] * 3, sensor, value_type=ValueType.INTEGER))
    chunks = node.query(QuerySpec("*", "m", aggregations=(Aggregation.SUM,)))
    assert [chunk.values.tolist() for chunk in chunks] == [[3.0 * 2**62], [3 * (1 << 60) + 3], [3.0]]


@pytest.fixture(params=[False, True], ids=["in memory", "stored"])
def node(request: pytest.FixtureRequest) -> Cluster:
    node = Cluster()
    for sensor in "abc":
        node.apply(write_texts(node, [(1, "on"), (5, LONG + sensor), (12, LONG), (13, "12")], sensor))
    node.apply(write([2, 3], [1.0, 2.0], "b"))
    if request.param:
        node.checkpoint()
    return node


@pytest.mark.parametrize("sensor", ["b", "*"])
def test_text_comes_only_when_it_is_asked_for(node: Cluster, sensor: str) -> None:
    def of_b(**options: object) -> list[tuple[object, ...]]:
        return [one[1:] for one in listed(node.query(QuerySpec(sensor, "m", **options))) if one[0] == "b"]

    numbers = [(Aggregation.RAW, ValueType.FLOAT, False, *reading) for reading in ((2, 1.0), (3, 2.0))]
    written = ((1, "on"), (5, LONG + "b"), (12, LONG), (13, "12"))
    texts = [(Aggregation.RAW, ValueType.TEXT, True, *reading) for reading in written]
    assert of_b() == numbers
    assert of_b(include_text=True) == numbers + texts
    assert of_b(include_text=True, include_numbers=False, descending=True, limit=3) == texts[:0:-1]
    assert of_b(include_text=True, aggregations=(Aggregation.MAX,)) == [
        (Aggregation.MAX, ValueType.FLOAT, False, 2, 2.0)
    ]
    aggregations = (Aggregation.MEAN, Aggregation.FIRST, Aggregation.LAST, Aggregation.COUNT)
    assert of_b(include_text=True, include_numbers=False, aggregations=aggregations, step_ns=10) == [
        (Aggregation.FIRST, ValueType.TEXT, True, 0, "on"),
        (Aggregation.FIRST, ValueType.TEXT, True, 10, LONG),
        (Aggregation.LAST, ValueType.TEXT, True, 0, LONG + "b"),
        (Aggregation.LAST, ValueType.TEXT, True, 10, "12"),
        (Aggregation.COUNT, ValueType.INTEGER, True, 0, 2),
        (Aggregation.COUNT, ValueType.INTEGER, True, 10, 2),
    ]


def test_a_chunk_holds_few_texts() -> None:
    node = Cluster()
    node.apply(write_texts(node, [(time, f"{LONG}{time}") for time in range(QUERY_CHUNK_TEXTS + 1)]))
    chunks = node.query(QuerySpec("s", "m", include_text=True))
    assert [len(chunk.values) for chunk in chunks] == [QUERY_CHUNK_TEXTS, 1]


def test_a_scan_gives_texts_and_breaks_a_tie_by_the_greater_text(node: Cluster) -> None:
    scan = node.state.begin_scan([text_key(key_of(sensor, "m")) for sensor in "acb"], node.store.reader())
    (piece,) = scan.readings(5, 13)
    assert scan.texts(piece.positions(), piece.times, piece.values) == [
        text for sensor in "abc" for text in (LONG + sensor, LONG)
    ]
    found = scan.statistics(0, 10, ["last", "last_time", "last_series"], groups=[0, 0, 0])
    assert scan.texts(found["last_series"], found["last_time"], found["last"]) == [LONG + "c"]
