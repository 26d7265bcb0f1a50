"""Golden bytes of segments, row groups and series stats, and invalid bytes."""

from __future__ import annotations

import zlib
from collections.abc import Callable

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pcodec import ChunkConfig

from appliance.errors import CorruptData, RaftberryError
from appliance.state.layouts import Meta, decode_meta, encode_meta
from appliance.tsdb.compaction.row_group_builder import _VALUE_CHOICES, cut_row_groups
from appliance.tsdb.encoding.text_ids import text_id
from appliance.tsdb.format.row_groups import (
    Readings,
    check_row_group,
    decode_row_group,
    decode_row_groups,
    decode_series_of,
    encode_row_group,
    row_group_key,
    sort_readings,
)
from appliance.tsdb.format.segments import Segment, decode_segment, segments_of
from appliance.tsdb.format.stats import StoredStats, loaded_progress, stats_record, stored_progress
from appliance.tsdb.format.texts import RECORD_BYTES_MAX, TextRecord, decode_texts, encode_texts
from appliance.tsdb.series.stats import COLUMNS, Extra, RollUpProgress

SEGMENT = Segment(1, 9, reading_count=3, size_bytes=70, reached=5, first_time=-1, last_time=8)
READINGS = Readings(np.array([4, 4, 7]), np.array([10, 12, 11]), np.array([1.5, -2.0, 0.25]).view(np.int64))
LINES = Readings(np.array([4, 4, 5, 5]), np.array([10, 12, 10, 12]), np.array([1, 2, text_id(b"on"), -1]))
TEXTS = TextRecord(5, -2, 7, [b"unavailable", b"not_home"])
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
    "sheets with text": (
        encode_row_group(LINES, is_text=LINES.refs == 5),
        "02 00000002 00000004 00000002 00000002 00 00000010 0400000000000000 0500000000000000"
        "00 00000010 0200000000000000 0200000000000000"
        "00 00000010 0a00000000000000 0200000000000000"
        "00 00000010 0100000000000000 0200000000000000"
        "00 00000010 0000000000000000 0300000000000000"
        "00 00000010 6f6e000000000002 ffffffffffffffff",
        lambda record: decode_row_group(row_group_key(1, 9, 5, 0), record),
    ),
    "texts": (
        encode_texts(TEXTS)[2],
        "01 fffffffffffffffe 00 756e617661696c61626c65 ff 6e6f745f686f6d65",
        lambda record: decode_texts(TEXTS.key, record),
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


@pytest.mark.parametrize("progress", [None, RollUpProgress(9, ((60, -1),))])
def test_imported_windows_follow_the_progress_with_the_width_0(progress: RollUpProgress | None) -> None:
    stored = stored_progress(Extra(roll_up=progress, imported=range(-2, 7)))
    golden = "0000000000000000 fffffffffffffffe 0000000000000000 0000000000000007"
    record = stats_record(0, figures(1), {5: stored})[2]
    assert record.hex().endswith(golden.replace(" ", ""))
    assert loaded_progress(StoredStats(bytes(8), record).roll_ups[5]) == (progress, range(-2, 7))


def test_keys_have_golden_bytes() -> None:
    assert SEGMENT.key.hex() == "01" + "0000000000000009"
    assert row_group_key(1, 9, 7, 2).hex() == "01" + "0000000000000009" + "0000000000000007" + "00000002"
    assert TEXTS.key.hex() == "0000000000000005" + "8000000000000007"


def test_the_ids_of_texts_never_change() -> None:
    assert [text_id(text) for text in (b"", b"\0", b"on", b"\xff" * 7)] == [
        0, 0x0100_0000_0000_0000, 0x0200_0000_0000_6E6F, 0x07FF_FFFF_FFFF_FFFF,
    ]  # fmt: skip
    assert text_id(b"unavailable") == -8395133719345467101


def test_deflated_texts_are_read_back_and_damage_is_refused() -> None:
    golden = bytes.fromhex("01 fffffffffffffffe 01 4b4c240efc4f22120000")
    texts = TEXTS._replace(texts=[b"a" * 40, b"b" * 40])
    assert decode_texts(TEXTS.key, golden) == texts == decode_texts(*encode_texts(texts)[1:])
    too_large = golden[:10] + zlib.compress(bytes(2 * RECORD_BYTES_MAX), wbits=-15)
    for damaged in (b"", golden[:5], golden[:-1], golden + b"\0", golden[:9] + b"\2", too_large):
        with pytest.raises(CorruptData):
            decode_texts(TEXTS.key, damaged)


@pytest.mark.parametrize("table", [table for table in GOLDEN if table != "texts"])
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


def lines_of(rng: np.random.Generator, sensor_count: int, count_max: int, time_max: int) -> Readings:
    """Return the readings of sensors with four fields each, which mostly come together. Odd refs hold text."""
    parts = []
    for ref in range(4 * sensor_count):
        if ref % 4 == 0 or rng.random() < 0.1:
            times = np.unique(rng.integers(-time_max, time_max, rng.integers(1, count_max)))
        ids = np.array([text_id(b"text %d of %d" % (state, ref)) for state in range(2)])
        numbers = rng.normal(20, 3, len(times)).round(1).view(np.int64)
        parts.append((np.full(len(times), ref), times, rng.choice(ids, len(times)) if ref % 2 else numbers))
    return Readings(*map(np.concatenate, zip(*parts, strict=True)))


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("time_max", [3, 1 << 63])
def test_row_groups_with_text_give_back_every_reading_to_each_decoder(seed: int, time_max: int) -> None:
    rng = np.random.default_rng(seed)
    readings = lines_of(rng, 12, [3, 80][seed % 2], time_max)
    is_text = (readings.refs % 2 == 1) & (readings.refs % 32 < 16)
    cut = cut_row_groups(readings, 150, is_text)
    records = [(row_group_key(0, 1, last, 0), record) for last, record in cut]
    assert {record[0] for _, record in records} == {1, 2}
    assert all(len(record) <= 300 for _, record in records)
    assert np.array_equal(np.hstack([decode_row_group(*one) for one in records]), readings)
    joined = decode_row_groups(records)
    assert np.array_equal((joined.refs.repeat(joined.counts), joined.times, joined.bits), readings)
    for ref in (0, 1, 7, 20, 47):
        found = np.hstack([decode_series_of(*one, ref) for one in records])
        assert np.array_equal(found, readings.select(readings.refs == ref)[1:])


def test_text_beside_numbers_costs_little_and_leaves_their_compression_alone() -> None:
    readings = lines_of(np.random.default_rng(1), 20, 2_000, 10**14)
    is_text = readings.refs % 2 == 1
    numbers = readings.select(~is_text)
    alone = sum(len(record) for _, record in cut_row_groups(numbers, 8_000))
    together = sum(len(record) for _, record in cut_row_groups(readings, 8_000, is_text))
    assert together < alone


@pytest.mark.parametrize("flags", [(2, 3), (0, 1), (1, 3), (0, 2)])
def test_flags_that_do_not_fit_the_columns_are_damage(flags: tuple[int, int]) -> None:
    record = GOLDEN["sheets with text"][0]
    with pytest.raises(CorruptData):
        decode_row_group(b"", record.replace(np.array([0, 3]).tobytes(), np.array(flags).tobytes()))


@pytest.mark.parametrize("time_max", [5, 1 << 59, 1 << 63])
def test_late_readings_are_sorted_and_the_last_of_equal_times_stays(time_max: int) -> None:
    rng = np.random.default_rng(1)
    times = rng.choice(rng.integers(-time_max, time_max, 30), 500)
    written = Readings(rng.integers(1, 9, 500), times, np.arange(500))
    expected = {(ref, time): bits for ref, time, bits in np.transpose(written).tolist()}
    assert np.transpose(sort_readings(written)).tolist() == [
        [*key, expected[key]] for key in sorted(expected)
    ]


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
