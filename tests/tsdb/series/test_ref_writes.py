"""Writes by ref: their bytes, which are durable, and what apply refuses."""

from __future__ import annotations

import numpy as np
import pytest

from appliance import errors, limits
from appliance.model import ValueType
from appliance.state.operations import delete_series, write_readings
from appliance.tsdb.encoding.batch_codec import (
    decode_series,
    decode_times,
    decode_values,
    encode_series,
    encode_times,
)
from appliance.tsdb.encoding.series_keys import key_of, names_of
from appliance.tsdb.format.deleted_series import decode_gone, gone_record
from raftberry.internal.v1 import command_pb2
from tests.state.fakes import Cluster, columns

PACKED = (
    "0270636f21030006100401043f00001001018000000000000000c00301000000000000800001c18050301c1009c582d1703c"
    "2011c98452b15c3019cd86d3f17c4021d18854329d5029d58ad572bd6031d98c56b3dd7039dd8ed7f30100"
)
"""The squares of 0 to 63, plus 1."""

NUMBERS = np.array([2, 7, 4, 1 << 40], np.int64)


def test_lists_and_times_have_golden_bytes() -> None:
    raw = "0002000000000000000700000000000000040000000000000000000000000100" + "00"
    assert encode_series(NUMBERS).hex() == raw
    assert encode_series(np.arange(10, 2, -2)).hex() == "010a00000000000000feffffffffffffff"
    assert encode_times(np.array([5, 5, 5])).hex() == "010500000000000000"
    assert encode_times(np.array([5, -1])).hex() == "000500000000000000ffffffffffffffff"
    packed = bytes.fromhex(PACKED)
    assert decode_series(packed, 64).tolist() == [index * index + 1 for index in range(64)]


@pytest.mark.parametrize("count", [1, 2, 63, 64, 5_000])
def test_an_encoded_write_decodes_to_the_same_readings(count: int) -> None:
    rng = np.random.default_rng(count)
    for series in (rng.integers(2, 1 << 50, count), 3 + 2 * np.arange(count), 3 + 2 * np.arange(count)[::-1]):
        times, bits = rng.integers(-(1 << 63), (1 << 63) - 1, count), rng.integers(-5, 5, count)
        packed = encode_series(series)
        assert decode_series(packed, count).tolist() == series.tolist()
        assert decode_times(encode_times(times), count).tolist() == times.tolist()
        assert decode_values(bits.tobytes(), count).tolist() == bits.tolist()


def test_a_deleted_series_has_golden_bytes() -> None:
    key = key_of("kitchen", "°C")
    record = gone_record(7, key, 300)
    assert (record[0], record[1].hex(), record[2].hex()) == (
        "gone", "0000000000000007", "01000000000000012c00076b69746368656e0003c2b043",
    )  # fmt: skip
    assert decode_gone(record[1], record[2]) == (key, 300)


@pytest.mark.parametrize("sensor", ["s", "s" * 127, "s" * 128, "é" * 100])
@pytest.mark.parametrize("metric", ["m", "m" * 128, "°" * 100])
def test_a_key_holds_both_names(sensor: str, metric: str) -> None:
    assert names_of(key_of(sensor, metric)) == (sensor, metric)


def test_names_that_are_too_long_match_no_series() -> None:
    assert key_of("s" * (limits.NAME_BYTES_MAX + 1), "m") == key_of("s", "m" * 300) == b""


@pytest.fixture
def node() -> Cluster:
    """Return a cluster with two series of floats and one of integers, with the refs 1 to 3."""
    node = Cluster()
    node.apply(
        write_readings(
            [
                columns([1], [1.0], "a"),
                columns([1], [1.0], "b"),
                columns([1], [1], "c", value_type=ValueType.INTEGER),
            ]
        )
    )
    return node


def by_ref(refs: list[int], *, count: int | None = None) -> command_pb2.Operation:
    size = len(refs)
    write = command_pb2.WriteListed(
        series=encode_series(np.array(refs)),
        times=encode_times(np.arange(size)),
        values=np.arange(size).tobytes(),
    )
    write.count = size if count is None else count
    return command_pb2.Operation(write_listed=write)


@pytest.mark.parametrize(
    ("operation", "fields", "error"),
    [
        (by_ref([2, 5]), {}, errors.SeriesGone),
        (by_ref([2, 6]), {}, errors.InvalidArgument),
        (by_ref([2, 2]), {}, errors.InvalidArgument),
        (by_ref([2, 4], count=3), {}, errors.InvalidArgument),
        (by_ref([2, 4]), {"write_listed": {"values": b"123"}}, errors.InvalidArgument),
        (by_ref([2, 4]), {"write_listed": {"series": b"\x09"}}, errors.InvalidArgument),
        (by_ref([2, 8]), {}, errors.SeriesGone),
        (by_ref([2, 1 << 40]), {}, errors.SeriesGone),
        (command_pb2.Operation(), {"write_one": {"series": 8}}, errors.SeriesGone),
        (command_pb2.Operation(), {"write_one": {"series": 1 << 40}}, errors.SeriesGone),
        (command_pb2.Operation(), {"write_one": {"series": 3}}, errors.SeriesGone),
    ],
)
def test_a_write_to_an_unknown_series_or_the_wrong_kind_is_refused(
    node: Cluster, operation, fields, error
) -> None:
    node.commit(by_ref([2, 4, 7]))
    operation.MergeFrom(command_pb2.Operation(**fields))
    assert isinstance(node.refusal(operation), error)


def test_a_number_is_never_given_again(node: Cluster) -> None:
    node.commit(by_ref([2, 4]))
    node.apply(delete_series("a", "*"))
    node.apply(write_readings([columns([1], [1.0], "a")]))
    assert isinstance(node.refusal(by_ref([2, 4])), errors.SeriesGone)
    node.commit(by_ref([8, 4]))


def test_names_of_deleted_series_are_forgotten_when_the_log_is_trimmed(node: Cluster) -> None:
    node.apply(delete_series("a", "*"))
    index = node.state.position.index

    def names() -> list[object]:
        return list(node.state.find_keys([1, 2], node.store.reader()))

    known = [key_of("a", "m"), key_of("b", "m")]
    for _ in range(2):
        assert names() == known
        node.reopen()
    node.state.forget_outcomes_to(index - 1)
    assert names() == known
    node.state.forget_outcomes_to(index)
    node.apply(write_readings([columns([2], [1.0], "b")]))
    node.checkpoint()
    assert names() == [None, known[1]]
    assert not node.store.count("gone")


def test_evenly_spaced_lists_with_one_start_differ_by_their_length(node: Cluster) -> None:
    for refs in ([2], [2, 4], [2], [2, 4]):
        operation = by_ref(refs)
        operation.write_listed.series = encode_series(np.array([2, 4]))
        node.commit(operation)
    assert [info.reading_count for info in node.state.series("", "")] == [5, 3, 1]
