"""Columns: exact round trips, and bytes that are not what they claim."""

from __future__ import annotations

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.model import ValueType
from appliance.tsdb.encoding.chunks import pack_chunk
from appliance.tsdb.encoding.columns import (
    CODEC_PCODEC,
    CODEC_RAW,
    Columns,
    decode_columns,
    encode_columns,
    sort_keep_last,
    unpack_chunks,
)
from appliance.tsdb.encoding.pcodec_join import join_columns
from raftberry.internal.v1 import command_pb2


@pytest.mark.parametrize("count", [1, limits.ENCODE_READINGS_MIN - 1, limits.ENCODE_READINGS_MIN, 1000])
@pytest.mark.parametrize("value_type", [ValueType.FLOAT, ValueType.INTEGER])
def test_columns_come_back_bit_for_bit(count: int, *, value_type: ValueType) -> None:
    times = np.arange(count, dtype=np.int64) * 10**9
    values = (
        times if value_type is ValueType.INTEGER else np.resize([np.nan, np.inf, -np.inf, -0.0, 0.1], count)
    )
    message = encode_columns("s", "m", times, values, value_type=value_type)
    assert message.codec == (CODEC_PCODEC if count >= limits.ENCODE_READINGS_MIN else CODEC_RAW)
    decoded = decode_columns(message)
    assert decoded.times.tobytes() == times.tobytes()
    assert decoded.values.tobytes() == values.tobytes()
    assert encode_columns("s", "m", times.tobytes(), values.tobytes(), value_type=value_type) == message


def test_raw_columns_are_little_endian() -> None:
    message = encode_columns("s", "m", np.array([1], np.int64), np.array([1.0]), value_type=ValueType.FLOAT)
    assert message.times == bytes.fromhex("0100000000000000")
    assert message.values == bytes.fromhex("000000000000f03f")


def test_evenly_spaced_times_take_a_few_bytes() -> None:
    times = 1_766_000_000 * 10**9 + np.arange(1_000) * 10**9
    assert len(encode_columns("s", "m", times, times, value_type=ValueType.INTEGER).times) < 50


def test_uneven_whole_milliseconds_are_not_stored_as_nanoseconds() -> None:
    times = np.random.default_rng(0).integers(1, 1_000, 1_000).cumsum() * 10**6
    assert len(encode_columns("s", "m", times, times, value_type=ValueType.INTEGER).times) < 1_800


@pytest.mark.parametrize("counts", [(100, 1_023, 1_024), (300_000, 100), (100, 2, 100)])
def test_chunks_that_are_decoded_together_come_back_bit_for_bit(counts: tuple[int, ...]) -> None:
    rng = np.random.default_rng(0)
    parts = [Columns(np.arange(count), rng.normal(size=count).round(count % 3)) for count in counts]
    chunks = list(map(pack_chunk, parts))
    is_joined = join_columns([chunk.values for chunk in chunks]) is not None
    assert is_joined == (min(counts) >= limits.ENCODE_READINGS_MIN)
    found = unpack_chunks(chunks, value_type=ValueType.FLOAT)
    assert found.times.tobytes() == b"".join(part.times.tobytes() for part in parts)
    assert found.values.tobytes() == b"".join(part.values.tobytes() for part in parts)


@pytest.mark.parametrize("index", [0, 4, 5, 8, 9, -1])
def test_a_column_of_another_format_is_not_joined(index: int) -> None:
    other = bytearray(packed().times)
    other[index] += 1
    assert join_columns([packed().times, bytes(other)]) is None


def packed(count: int = 100) -> command_pb2.SeriesColumns:
    return encode_columns("s", "m", np.arange(count), np.arange(count) * 0.5, value_type=ValueType.FLOAT)


@pytest.mark.parametrize("count", [0, 99, 101, limits.READINGS_PER_REQUEST_MAX + 1, (1 << 32) - 1])
def test_a_count_that_is_not_true_is_refused(count: int) -> None:
    message = packed()
    message.count = count
    with pytest.raises(InvalidArgument, match="readings"):
        decode_columns(message)


def test_other_kinds_codecs_and_cut_bytes_are_refused() -> None:
    for change in ({"integer": True}, {"codec": 7}, {"codec": CODEC_RAW}, {"times": b""}):
        message = packed()
        message.MergeFrom(command_pb2.SeriesColumns(**change))
        if "times" in change:
            message.times = message.times[:-3]
        if change == {"codec": CODEC_RAW}:
            message.codec = CODEC_RAW
        with pytest.raises(InvalidArgument, match="s/m"):
            decode_columns(message)


@given(st.binary(max_size=200), st.binary(max_size=200), st.integers(0, 70), st.integers(0, 2))
def test_any_bytes_are_decoded_or_refused(times: bytes, values: bytes, count: int, codec: int) -> None:
    message = command_pb2.SeriesColumns(codec=codec, count=count, times=times, values=values)
    try:
        decoded = decode_columns(message)
    except InvalidArgument:
        return
    assert len(decoded.times) == len(decoded.values) == count


@given(st.lists(st.tuples(st.integers(-5, 5), st.integers()), min_size=1, max_size=20))
def test_the_last_reading_of_a_time_wins(written: list[tuple[int, int]]) -> None:
    times = np.array([time for time, _ in written], np.int64)
    kept = sort_keep_last(Columns(times, np.arange(len(written))))
    expected = {time: index for index, (time, _) in enumerate(written)}
    assert list(zip(kept.times.tolist(), kept.values.tolist(), strict=True)) == sorted(expected.items())


@pytest.mark.parametrize(("unit_ns", "bytes_max"), [(0, 50), (1, 2_400), (1_000, 1_200)])
def test_times_take_little_more_than_the_jitter_of_their_clock(unit_ns: int, bytes_max: int) -> None:
    jitter = np.random.default_rng(1).integers(0, 200_000 // max(unit_ns, 1), 1_000) * unit_ns
    times = 10**18 + np.arange(1_000) * 10**7 + jitter
    assert len(pack_chunk(Columns(times, np.zeros(1_000))).times) <= bytes_max


def test_intervals_that_change_smoothly_are_not_taken_for_jitter() -> None:
    times = 10**18 + (10**7 + 37 * np.arange(8_000)).cumsum()
    assert len(pack_chunk(Columns(times, np.zeros(len(times)))).times) <= 4_000
