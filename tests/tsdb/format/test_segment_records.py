"""Golden bytes of segments, row groups and series stats, and invalid bytes."""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pcodec import ChunkConfig

from appliance.errors import CorruptData, RaftberryError
from appliance.state.layouts import Meta, decode_meta, encode_meta
from appliance.tsdb.format.row_groups import (
    _VALUE_CHOICES,
    Readings,
    check_row_group,
    cut_row_groups,
    decode_row_group,
    decode_series_of,
    encode_row_group,
    row_group_key,
    sort_readings,
)
from appliance.tsdb.format.segments import Segment, decode_segment, segments_of
from appliance.tsdb.format.stats import StoredStats, stats_record
from appliance.tsdb.series.stats import COLUMNS, RollUpProgress

SEGMENT = Segment(1, 9, reading_count=3, size_bytes=70, reached=5, first_time=-1, last_time=8)
READINGS = Readings(np.array([4, 4, 7]), np.array([10, 12, 11]), np.array([1.5, -2.0, 0.25]).view(np.int64))
ROLL_UPS = {5: RollUpProgress(9, ((60, -1),))}


def figures(count: int) -> np.ndarray:
    """Return the columns of some series; each figure is another one."""
    return np.arange(len(COLUMNS) * count).reshape(len(COLUMNS), count) + 5


GOLDEN: dict[str, tuple[bytes, str, Callable[[bytes], object]]] = {
    "meta": (
        encode_meta(Meta(1, 2, 3, 4, has_stats=True)),
        "02 0000000000000001 0000000000000002 0000000000000003 0000000000000004",
        decode_meta,
    ),
    "segments": (
        SEGMENT.record[2],
        "01 0000000000000003 0000000000000046 0000000000000005 ffffffffffffffff 0000000000000008",
        lambda record: decode_segment(SEGMENT.key, record),
    ),
    "sheets": (
        encode_row_group(READINGS),
        "01 00000002 00000003 00 00000010 0400000000000000 0700000000000000"
        "00 00000010 0200000000000000 0100000000000000"
        "00 00000018 0a00000000000000 0200000000000000 0100000000000000"
        "00 00000018 000000000000f83f 00000000000000c0 000000000000d03f",
        lambda record: decode_row_group(row_group_key(1, 9, 7, 0), record),
    ),
    "facts": (
        stats_record(0, figures(1), ROLL_UPS)[2],
        "01 0001"
        + "00 00000008" * len(COLUMNS)
        + "".join(f"{5 + index:02x}" + "00" * 7 for index in range(len(COLUMNS)))
        + "0001 0000000000000005 0000000000000009 0001 000000000000003c ffffffffffffffff",
        lambda record: ((stats := StoredStats(bytes(8), record)).columns(), stats.roll_ups),
    ),
}


@pytest.mark.parametrize("table", GOLDEN)
def test_records_have_golden_bytes(table: str) -> None:
    record, golden, _ = GOLDEN[table]
    assert record.hex() == golden.replace(" ", "")


def test_keys_have_golden_bytes() -> None:
    assert SEGMENT.key.hex() == "01" + "0000000000000009"
    assert row_group_key(1, 9, 7, 2).hex() == "01" + "0000000000000009" + "0000000000000007" + "00000002"


@pytest.mark.parametrize("table", GOLDEN)
def test_a_record_that_is_cut_short_or_too_long_is_refused(table: str) -> None:
    record, _, decode = GOLDEN[table]
    for damaged in (b"", record[:-1], record[:3], record + b"\0", b"\x63" + record[1:]):
        with pytest.raises(RaftberryError):
            decode(damaged)


def test_records_are_read_back() -> None:
    assert decode_segment(SEGMENT.key, SEGMENT.record[2]) == SEGMENT
    stats = StoredStats(bytes(8), stats_record(0, figures(40), ROLL_UPS)[2])
    assert stats.columns().tolist() == figures(40).tolist()
    assert (stats.roll_ups, stats.index_of(6), stats.index_of(99)) == (ROLL_UPS, 1, None)


anything = st.integers(-(1 << 63), (1 << 63) - 1)


@given(
    st.dictionaries(st.tuples(st.integers(1, 9), anything), anything, min_size=1, max_size=90),
    st.integers(60, 900),
)
def test_row_groups_give_back_every_time_and_every_bit(
    written: dict[tuple[int, int], int], size_max: int
) -> None:
    rows = [(number, time, bits) for (number, time), bits in sorted(written.items())]
    readings = Readings(*np.array(rows, np.int64).T)
    found: list[tuple[int, int, int]] = []
    for last, record in cut_row_groups(readings, size_max):
        check_row_group(row_group_key(0, 1, last, 0), record)
        row_group = decode_row_group(b"", record)
        assert len(record) <= size_max or len(row_group.refs) == 1
        found += zip(*(column.tolist() for column in row_group), strict=True)
    assert found == rows


def test_a_row_group_under_the_key_of_another_is_damage() -> None:
    with pytest.raises(CorruptData, match="it holds other series"):
        check_row_group(row_group_key(1, 9, 8, 0), encode_row_group(READINGS))


def test_a_running_compaction_counts_up_to_its_last_finished_series() -> None:
    old, new, compacted = Segment(0, 3), Segment(0, 5), Segment(1, 4, reached=20)
    segments = [old, compacted, new]
    assert list(segments_of(segments, 20, 0)) == [compacted, new]
    assert list(segments_of(segments, 21, 0)) == [old, new]
    assert list(segments_of(segments, 21, compacted_index=3)) == [new]


@pytest.mark.parametrize("config", _VALUE_CHOICES)
def test_every_way_to_encode_values_keeps_all_bits(config: ChunkConfig) -> None:
    rng = np.random.default_rng(0)
    special = np.array([0.0, -0.0, np.inf, -np.inf, np.nan, 5e-324, 1.7e308, -1.7e308]).view(np.int64)
    bits = np.concatenate(
        [
            rng.uniform(0, 90, 9_000).round(1).view(np.int64),
            rng.integers(-(1 << 63), (1 << 63) - 1, 2_000),
            special,
            special + 1,
            np.arange(-100, 100),
        ]
    )
    readings = Readings(np.ones(len(bits), np.int64), np.arange(len(bits)), bits)
    record = encode_row_group(readings, config)
    assert len(record) < bits.nbytes
    assert (decode_row_group(b"", record).bits == bits).all()


@pytest.mark.parametrize("count", [1, 5, 300, 2_000])
@pytest.mark.parametrize("time_max", [10**6, 1 << 63])
def test_each_series_of_a_row_group_can_be_decoded_alone(count: int, time_max: int) -> None:
    rng = np.random.default_rng(count)
    refs = 2 * rng.integers(1, 40, size=count)
    bits = rng.normal(20, 3, count).round(1).view(np.int64)
    readings = sort_readings(Readings(refs, rng.integers(-time_max, time_max, size=count), bits))
    record = encode_row_group(readings)
    for number in range(82):
        expected = readings.select(readings.refs == number)
        assert np.array_equal(decode_series_of(b"", record, number), expected[1:])
