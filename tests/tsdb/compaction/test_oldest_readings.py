"""Which readings a full store gives up first."""

from __future__ import annotations

import random
from unittest.mock import Mock

import pytest

from appliance.names.policies import Policy, RollUp
from appliance.state.operations import delete_series
from appliance.state.retention.policies import drop_readings, set_policy
from appliance.tsdb.compaction import oldest_readings
from appliance.tsdb.compaction.oldest_readings import Drop, Oldest, SeriesBytes, choose_oldest
from tests.state.fakes import Cluster, small_blocks, write
from tests.state.texts import write_texts

SECOND = 10**9
NOW = 1_800_000_000 * SECOND
YEAR = 366 * 86_400 * SECOND
HOUR = 3_600 * SECOND


def filled(*, outlier: int | None = None, sensors: int = 3, readings: int = 4_000) -> Cluster:
    """Return a cluster with one reading per second until NOW, whose values fill blocks."""
    node = Cluster(small_blocks(256))
    rng = random.Random(1)
    for sensor in range(sensors):
        if outlier is not None:
            node.apply(write([outlier], [1.0], f"s{sensor}"))
        for begin in range(0, readings, 100):
            times = [NOW - (readings - begin - index) * SECOND for index in range(100)]
            node.apply(write(times, [rng.random() for _ in times], f"s{sensor}"))
            if begin % 1_000 == 0:
                node.checkpoint()
    node.checkpoint()
    return node


def survey(node: Cluster) -> list[SeriesBytes]:
    capture = node.state.begin_survey()
    while not capture.capture_some(2):
        pass
    return list(capture.results())


def choose(node: Cluster, share: float = 0.05, *, other_bytes: int = 0, now: int = NOW) -> Oldest:
    return choose_oldest(survey(node), node.store.reader(), share=share, other_bytes=other_bytes, now=now)


def time_to_free(node: Cluster, share: float = 0.05) -> int:
    return choose(node, share).before


@pytest.mark.parametrize("outlier", [None, 5, NOW + YEAR, -YEAR], ids=["none", "1970", "ahead", "1969"])
@pytest.mark.slow
def test_one_reading_of_a_wrong_clock_does_not_move_the_time(outlier: int | None) -> None:
    before = time_to_free(filled(outlier=outlier))
    assert NOW - 3_950 * SECOND < before < NOW - 3_600 * SECOND, "5% of 4,000 seconds, to about a block"


@pytest.mark.slow
def test_rewritten_readings_count_at_their_own_times() -> None:
    node = filled()
    for begin in range(0, 4_000, 100):
        times = [NOW - (4_000 - begin - index) * SECOND for index in range(100)]
        node.apply(write(times, [index / 7 for index in times], "s0"))
        if begin % 1_000 == 0:
            node.checkpoint()
    node.checkpoint()
    for _ in range(3):
        size_bytes = sum(one.size_bytes for one in survey(node))
        before = time_to_free(node, 0.1)
        node.apply(drop_readings([(one.sensor, one.metric, before) for one in survey(node)]))
        node.checkpoint()
        while node.compact_some(bytes_max=10**9):
            pass
        freed = 1 - sum(one.size_bytes for one in survey(node)) / size_bytes
        assert 0.07 < freed < 0.13


@pytest.mark.parametrize("outlier", [None, NOW + YEAR])
def test_series_without_a_block_are_measured_by_their_tails(outlier: int | None) -> None:
    node = filled(outlier=outlier, readings=100, sensors=20)
    assert node.store.count("blocks") == 0 or outlier is None
    before = time_to_free(node)
    assert NOW - 100 * SECOND < before < NOW - 80 * SECOND


@pytest.mark.slow
def test_readings_that_wait_for_a_roll_up_are_neither_counted_nor_dropped() -> None:
    node = filled()
    node.apply(set_policy(Policy("s0", "*", 0, (RollUp(HOUR, 0),))))
    assert [drop.sensor for drop in choose(node).drops] == ["s1", "s2"]
    assert choose(node, 0.7) == Oldest(0, [], waits_for_roll_up=True)
    node.apply(set_policy(Policy("*", "*", 0, (RollUp(HOUR, 0),))))
    assert choose(node) == Oldest(0, [], waits_for_roll_up=True)


def test_nothing_is_chosen_if_all_readings_would_not_be_enough() -> None:
    assert choose(filled(readings=100), 0.5, other_bytes=10**6) == Oldest(0, [], waits_for_roll_up=False)


@pytest.mark.slow
def test_readings_that_are_all_ahead_of_the_clock_can_go() -> None:
    assert NOW - 4_000 * SECOND < choose(filled(), now=5).before < NOW - 3_600 * SECOND


@pytest.mark.slow
def test_a_small_amount_is_met_closely_and_from_few_records(monkeypatch: pytest.MonkeyPatch) -> None:
    node = filled(readings=20_000)
    decode = Mock(wraps=oldest_readings.decode_block)
    monkeypatch.setattr(oldest_readings, "decode_block", decode)
    assert (time_to_free(node, 0.001) - NOW) / SECOND + 20_000 == pytest.approx(20, abs=4)
    assert decode.call_count < 12 < node.store.count("blocks") / 4


@pytest.mark.slow
def test_readings_that_were_dropped_since_the_checkpoint_do_not_count_again() -> None:
    node = filled()
    node.apply(drop_readings(choose(node, 0.25).drops))
    assert (time_to_free(node, 0.25) - NOW) / SECOND == pytest.approx(-2_000, abs=200)


@pytest.mark.parametrize(("limit_share", "dropped_share"), [(0.4, 0.4), (0.5, 0.5), (0.6, 0.5)])
@pytest.mark.slow
def test_one_round_has_a_limit(
    limit_share: float, dropped_share: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = filled()
    total_bytes = sum(one.size_bytes for one in survey(node))
    expected = time_to_free(node, dropped_share)
    monkeypatch.setattr(oldest_readings, "ROUND_BYTES_MAX", limit_share * total_bytes)
    assert time_to_free(node, 0.5) == expected


def test_a_deleted_series_does_not_count_and_the_reader_is_closed() -> None:
    node = filled()
    node.apply(delete_series("*", "*"))
    reader = node.store.reader()
    assert choose_oldest(survey(node), reader, share=0.05, other_bytes=0, now=NOW) == Oldest(0, [])
    assert reader.is_closed


def test_only_series_with_older_droppable_readings_are_chosen() -> None:
    node = filled(sensors=2)
    node.apply(write([NOW - SECOND], [1.0], "young"))
    node.apply(write([NOW - YEAR], [1.0], "old"))
    node.apply(write([NOW - YEAR], [1.0], "kept"))
    found = survey(node)
    index = next(index for index, one in enumerate(found) if one.sensor == "kept")
    found[index] = found[index]._replace(droppable_before=NOW - YEAR)
    chosen = choose_oldest(iter(found), node.store.reader(), share=0.05, other_bytes=0, now=NOW)
    assert chosen.drops == [Drop(sensor, "m", chosen.before) for sensor in ("s0", "s1", "old")]


@pytest.mark.parametrize("count", [600, 2_400], ids=["in a segment", "in blocks"])
@pytest.mark.slow
def test_texts_count_and_are_freed_like_readings(count: int) -> None:
    node = Cluster()
    rng = random.Random(1)
    node.apply(write([NOW - YEAR], [1.0]))
    node.apply(write_texts(node, [(NOW - age * SECOND, rng.randbytes(400).hex()) for age in range(count)]))
    node.checkpoint()
    size_bytes = survey(node)[1].size_bytes
    assert 400 * count < size_bytes < 500 * count
    chosen = choose(node, 0.3)
    assert [drop.is_text for drop in chosen.drops] == [False, True]
    node.apply(drop_readings(chosen.drops))
    node.checkpoint()
    while node.compact_some(bytes_max=10**9):
        pass
    (info,) = node.state.series("", "", include_text=True)
    assert 0.68 < info.size_bytes / size_bytes < 0.72
