"""Reads the elements of a WriteRequest one by one. An element is one Readings message.

It reads any request, and gives the error of a wrong one. Packed columns stay bytes, so long elements cost little.
The bytes are parsed with an alias message (wire.proto) whose packed columns are declared as bytes. If a client sends a
column unpacked, the alias message has unknown fields, and the bytes are parsed again with the public message.
Pure functions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet
from numpy.typing import NDArray

from appliance import limits
from appliance.api import validate
from appliance.api.write.message_parts import (
    PART_BYTES,
    content_of,
    has_more_fields,
    may_have_too_many,
    parts_by_trial,
    parts_of,
    varint_at,
)
from appliance.errors import InvalidArgument
from appliance.times.time_slice import Steps
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of, text_key
from raftberry.internal.v1 import wire_pb2
from raftberry.v1 import reading_pb2

_READINGS_FIELD: Final = 1
ELEMENT_FIELDS: Final = frozenset(reading_pb2.Readings.DESCRIPTOR.fields_by_number)
"""The field numbers of a Readings. They include those of a request's elements and producer."""
_COLUMN_FIELDS: Final = frozenset((4, 5, 6))

_FIELDS_MAX: Final = 1_000
"""The most fields of a Readings that is parsed with the alias message, which makes an object of each."""

Column = NDArray[np.int64]


class Elements(NamedTuple):
    """A parsed write request as columns. Its names and texts may still be unchecked."""

    producer_id: str
    sequence: int
    keys: list[SeriesKey]
    kinds: Column
    lengths: Column | None
    """Key, kind and number of readings of each element. None: each has one reading."""

    times: Column
    bits: Column
    untimed: NDArray[np.intp] | None
    """Time and value of each reading, and the positions of those that came without a time. None: all have one."""

    texts: Sequence[Sequence[bytes]]
    """The text of each reading that has one, in several lists. Their slots in `bits` are not filled yet."""


class _Element(NamedTuple):
    """One checked Readings. The columns have 8 bytes per reading. `times` is empty if the time is left out."""

    key: SeriesKey
    kind: int
    times: bytes
    values: bytes
    texts: Sequence[bytes]


def read_elements(raw: bytes) -> Steps[Elements]:
    """Parse and validate any WriteRequest into columns, in steps of about a millisecond. Raises InvalidArgument."""
    producer_id = b""
    sequence = 0
    parsed: list[Sequence[wire_pb2.ReadingsColumns]] = []
    element_count = 0
    try:
        for part in parts_of(raw):
            is_unpacked = (
                len(part) > PART_BYTES
                and varint_at(part, 0)[0] >> 3 == _READINGS_FIELD
                and has_more_fields(content_of(part), _FIELDS_MAX)
            )
            merged = (yield from _merge_pieces(part)) if is_unpacked else part
            request, written = _parse(merged, is_unpacked=is_unpacked)
            producer_id = request.producer_id or producer_id
            sequence = request.sequence or sequence
            element_count += len(written)
            if element_count > limits.SERIES_PER_REQUEST_MAX:
                break
            parsed.append(written)
            yield
    except DecodeError as error:
        raise InvalidArgument(
            "request",
            f"{len(raw)} bytes that are not a raftberry.v1.WriteRequest; see proto/raftberry/v1/reading.proto",
        ) from error
    _check_element_count(element_count)
    producer = validate.producer(producer_id, sequence)
    elements: list[_Element] = []
    reading_count = 0
    for written in parsed:
        for readings in written:
            element = _checked(readings, len(elements))
            elements.append(element)
            reading_count += len(element.values) >> 3
            _check_reading_count(reading_count)
        yield
    return _as_columns(producer, sequence, elements, reading_count)


def sequence_of(raw: bytes) -> int:
    """Return the sequence of a refused request, for its response. 0 if the bytes don't parse."""
    try:
        return wire_pb2.WriteRequestSequence.FromString(raw).sequence
    except DecodeError:
        return 0


def _merge_pieces(part: bytes) -> Steps[bytes]:
    """Re-encode an element in steps if it has too many pieces for one call of protobuf.

    Raises DecodeError, or InvalidArgument as soon as it has too many texts.
    """
    # The caller has just copied the part, and the count passes over it again.
    yield
    if not may_have_too_many(part, ELEMENT_FIELDS):
        return part
    request = reading_pb2.WriteRequest()
    element = request.readings.add()
    for some in parts_by_trial(content_of(part), reading_pb2.Readings):
        element.MergeFromString(some)
        _check_reading_count(len(element.text_value))
        yield
    return request.SerializeToString()


def _parse(
    raw: bytes, *, is_unpacked: bool
) -> tuple[wire_pb2.WriteRequestColumns, Sequence[wire_pb2.ReadingsColumns]]:
    """Parse a WriteRequest, or a part of one, with the alias message. Return it, and its elements as a list.

    Access through the field would take twice as long. With `is_unpacked`, protobuf packs the columns first.
    """
    request = _repacked(raw) if is_unpacked else wire_pb2.WriteRequestColumns.FromString(raw)
    written = request.readings[:]
    for readings in written:
        unknown = UnknownFieldSet(readings)
        if len(unknown) and any(
            unknown[index].field_number in _COLUMN_FIELDS for index in range(len(unknown))
        ):
            request = _repacked(raw)
            return request, request.readings
    return request, written


def _repacked(raw: bytes) -> wire_pb2.WriteRequestColumns:
    return wire_pb2.WriteRequestColumns.FromString(in_usual_form(raw))


def in_usual_form(raw: bytes) -> bytes:
    """Serialise a WriteRequest anew, with only known fields, in order, and packed columns. Raises DecodeError."""
    request = reading_pb2.WriteRequest.FromString(raw)
    request.DiscardUnknownFields()
    return request.SerializeToString()


def _checked(readings: wire_pb2.ReadingsColumns, position: int) -> _Element:
    try:
        key = key_of(
            validate.name_bytes("sensor", readings.sensor), validate.name_bytes("metric", readings.metric)
        )
        times = _joined("time_unix_nano", readings.time_unix_nano)
        floats = _joined("value", readings.value)
        integers = _joined("int_value", readings.int_value)
        texts = readings.text_value
        if floats and integers:
            raise InvalidArgument(
                "int_value", "value and int_value are both set; a Readings holds one of them"
            )
        if texts and (floats or integers):
            raise InvalidArgument(
                "text_value",
                f"{'value' if floats else 'int_value'} and text_value are both set; a Readings holds one of "
                "them: send the texts in a Readings of their own",
            )
        values = floats or integers or bytes(8 * len(texts))
        if not values:
            raise InvalidArgument("value", "neither value nor int_value holds anything; set one of them")
        _check_times(len(times) >> 3, len(values) >> 3)
    except InvalidArgument as error:
        raise in_element(position, error) from None
    if texts:
        return _Element(text_key(key), TEXT_KIND, times, values, texts)
    return _Element(key, INTEGER_KIND if integers else FLOAT_KIND, times, values, ())


def in_element(position: int, error: InvalidArgument) -> InvalidArgument:
    """Return a copy of `error` whose field has the prefix `readings[position].`."""
    return InvalidArgument(f"readings[{position}].{error.field}", error.description)


def _joined(field: str, pieces: Sequence[bytes]) -> bytes:
    """Join the pieces in which an encoder sent a packed column. Raises InvalidArgument unless each is whole."""
    if not pieces:
        return b""
    if len(pieces) == 1:
        column = pieces[0]
        is_whole = not len(column) & 7
    else:
        column = b"".join(pieces)
        is_whole = not any(len(piece) & 7 for piece in pieces)
    if not is_whole:
        raise InvalidArgument(field, f"{len(column)} bytes are not a packed column of 8 bytes a reading")
    return column


def _as_columns(producer_id: str, sequence: int, elements: list[_Element], reading_count: int) -> Elements:
    keys, kinds, times, values, texts = zip(*elements, strict=True)
    lengths = None
    if reading_count > len(elements):
        lengths = np.array([len(column) >> 3 for column in values], np.int64)
    untimed = None
    if not all(times):
        untimed = np.flatnonzero([not column for column in times])
        if lengths is not None:
            untimed = lengths.cumsum()[untimed] - 1
        times = tuple(column or bytes(8) for column in times)
    return Elements(
        producer_id,
        sequence,
        list(keys),
        np.array(kinds, np.int64),
        lengths,
        np.frombuffer(b"".join(times), np.int64),
        np.frombuffer(b"".join(values), np.int64),
        untimed,
        list(filter(None, texts)),
    )


def _check_times(time_count: int, value_count: int) -> None:
    if not time_count and value_count != 1:
        raise InvalidArgument(
            "time_unix_nano",
            f"empty for {value_count} values; only a single value may come without its time",
        )
    if time_count and time_count != value_count:
        raise InvalidArgument(
            "time_unix_nano",
            f"{time_count} times for {value_count} values; the columns must be equally long",
        )


def _check_element_count(element_count: int) -> None:
    if not element_count:
        raise InvalidArgument("readings", "empty; a write holds at least one reading")
    if element_count > limits.SERIES_PER_REQUEST_MAX:
        raise InvalidArgument(
            "readings",
            f"{element_count} elements or more; at most {limits.SERIES_PER_REQUEST_MAX} in a request: split it",
        )


def _check_reading_count(reading_count: int) -> None:
    if reading_count > limits.READINGS_PER_REQUEST_MAX:
        raise InvalidArgument(
            "readings", f"more than {limits.READINGS_PER_REQUEST_MAX} readings in a request: split it"
        )
