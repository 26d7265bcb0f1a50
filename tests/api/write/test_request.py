"""Columns pass from the wire to the operation as bytes, however a client encodes them."""

from __future__ import annotations

import math
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance import limits
from appliance.api.write.elements import sequence_of
from appliance.errors import InvalidArgument, NotApplied
from appliance.tsdb.encoding.batch import KIND_MASK
from appliance.tsdb.encoding.batch_codec import decode_batch
from appliance.tsdb.encoding.kinds import INTEGER_KIND
from raftberry.internal.v1 import command_pb2
from raftberry.v1 import reading_pb2
from tests.api.write.writing import NOW, WritingNode, delimited

TIMES = [-5, 0, 2**63 - 1, -(2**63)]


def write_operation(raw: bytes) -> command_pb2.Operation:
    return WritingNode().convert(raw)


def operation(*readings: reading_pb2.Readings, **fields: str | int) -> command_pb2.Operation:
    return write_operation(reading_pb2.WriteRequest(readings=readings, **fields).SerializeToString())


def one(**fields: object) -> reading_pb2.Readings:
    return reading_pb2.Readings(**({"sensor": "s", "metric": "m"} | fields))  # type: ignore[arg-type]


def columns_of(operation: command_pb2.Operation) -> tuple[list[int], list[float]]:
    batch = decode_batch(operation.write_batch).batch
    is_integer = batch.series.item(0) & KIND_MASK == INTEGER_KIND
    return batch.times.tolist(), batch.bits.view("<i8" if is_integer else "<f8").tolist()


def test_packed_columns_arrive_as_they_were_sent() -> None:
    got = operation(one(time_unix_nano=TIMES, value=[1.5, -0.0, math.inf, 2.5]), producer_id="p", sequence=3)
    assert columns_of(got) == (TIMES, [1.5, -0.0, math.inf, 2.5])
    assert (got.producer_id, got.sequence) == ("p", 3)


def test_integers_stay_integers() -> None:
    got = operation(one(time_unix_nano=[1, 2], int_value=[2**63 - 1, -(2**63)]))
    assert columns_of(got) == ([1, 2], [2**63 - 1, -(2**63)])


def test_nan_is_kept_bit_for_bit() -> None:
    pattern = struct.pack("<Q", 0x7FF8000000000123)
    raw = delimited(1, b"\n\x01s\x12\x01m" + delimited(4, bytes(8)) + delimited(5, pattern))
    assert decode_batch(write_operation(raw).write_batch).batch.bits.tobytes() == pattern


@pytest.mark.parametrize(
    "fields",
    [
        pytest.param(
            [
                delimited(4, struct.pack("<q", 1)),
                delimited(5, struct.pack("<dd", 0.5, 1.5)),
                delimited(4, struct.pack("<q", 2)),
            ],
            id="in several pieces",
        ),
        pytest.param(
            [
                struct.pack("<BqBd", 0x21, 1, 0x29, 0.5),
                delimited(4, struct.pack("<q", 2)),
                struct.pack("<Bd", 0x29, 1.5),
            ],
            id="unpacked",
        ),
        pytest.param(
            [
                delimited(4, struct.pack("<qq", 1, 2)),
                delimited(5, struct.pack("<dd", 0.5, 1.5)),
                delimited(9, b"later"),
            ],
            id="with a field of a later version",
        ),
    ],
)
def test_columns_are_understood_in_every_encoding(fields: list[bytes]) -> None:
    assert columns_of(write_operation(delimited(1, b"\n\x01s\x12\x01m" + b"".join(fields)))) == (
        [1, 2],
        [0.5, 1.5],
    )


def test_long_columns_are_encoded_where_they_enter() -> None:
    count = limits.ENCODE_READINGS_MIN
    times, values = list(range(count)), [20.0 + n / 4 for n in range(count)]
    got = operation(one(time_unix_nano=times, value=values))
    assert got.ByteSize() < 8 * count
    assert columns_of(got) == (times, values)


def test_a_single_value_without_time_gets_the_time_of_the_node() -> None:
    assert columns_of(operation(one(value=[1.0]))) == ([NOW], [1.0])


def test_a_clock_that_is_not_set_refuses_the_stamp() -> None:
    node = WritingNode()
    node.is_clock_set = False

    raw = reading_pb2.WriteRequest(readings=[one(value=[1.0])]).SerializeToString()
    with pytest.raises(NotApplied, match="clock"):
        node.convert(raw)


@pytest.mark.parametrize(
    ("readings", "field", "words"),
    [
        ([], "readings", "at least one reading"),
        ([one()], "readings[0].value", "neither value nor int_value"),
        ([one(time_unix_nano=[1])], "readings[0].value", "neither value nor int_value"),
        ([one(time_unix_nano=[1], value=[1], int_value=[1])], "readings[0].int_value", "both set"),
        ([one(time_unix_nano=[1, 2, 3], value=[1, 2])], "readings[0].time_unix_nano", "3 times for 2 values"),
        ([one(value=[1, 2])], "readings[0].time_unix_nano", "empty for 2 values"),
        ([one(value=[1]), one(value=[1], sensor="")], "readings[1].sensor", "empty"),
        ([one(value=[1], metric="m*")], "readings[0].metric", "none of * ? ["),
        ([one(value=[1])] * 10_001, "readings", "at most 10000"),
        ([one(int_value=[0] * 200_001, time_unix_nano=[0] * 200_001)], "readings", "split it"),
    ],
)
def test_an_invalid_reading_is_refused_with_its_field(
    readings: list[reading_pb2.Readings], field: str, words: str
) -> None:
    with pytest.raises(InvalidArgument) as caught:
        operation(*readings)
    assert caught.value.field == field
    assert words in caught.value.description


def test_the_largest_request_is_taken() -> None:
    count = limits.READINGS_PER_REQUEST_MAX
    got = operation(one(time_unix_nano=range(count), int_value=[1] * count))
    assert len(columns_of(got)[0]) == count


def test_a_request_of_too_many_series_is_refused() -> None:
    count = limits.SERIES_PER_REQUEST_MAX + 1
    with pytest.raises(InvalidArgument, match=f"{count} elements.*split it"):
        write_operation(delimited(1, b"") * count)


def test_a_column_that_is_not_a_multiple_of_eight_bytes_is_refused() -> None:
    body = b"\n\x01s\x12\x01m" + delimited(4, bytes(12)) + delimited(5, bytes(12))
    with pytest.raises(InvalidArgument, match="not a packed column"):
        write_operation(delimited(1, body))


def test_a_name_that_is_not_utf8_is_named() -> None:
    body = b"\n\x01\xff\x12\x01m" + delimited(4, bytes(8)) + delimited(5, bytes(8))
    with pytest.raises(InvalidArgument, match=r"readings\[0\].sensor: not UTF-8"):
        write_operation(delimited(1, body))


def test_a_sequence_needs_a_producer() -> None:
    with pytest.raises(InvalidArgument, match="producer_id"):
        operation(one(value=[1.0]), sequence=4)
    assert operation(one(value=[1.0]), producer_id="p").sequence == 0


@given(st.binary(max_size=200))
def test_any_bytes_give_an_operation_or_a_refusal(raw: bytes) -> None:
    try:
        got = write_operation(raw)
    except InvalidArgument:
        sequence_of(raw)
        return
    decode_batch(got.write_batch)


def test_bytes_that_do_not_parse_say_what_was_expected() -> None:
    with pytest.raises(InvalidArgument, match=r"2 bytes that are not a raftberry.v1.WriteRequest"):
        write_operation(b"\xff\xff")
