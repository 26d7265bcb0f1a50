"""Conversion of the bytes of a WriteRequest to the Operation for the log, column by column.

Invariant: no reading becomes a Python object; packed columns stay bytes from the socket to encode_columns. The bytes
are parsed with an alias message (wire.proto) whose packed columns are declared as bytes. If a client sends a column
unpacked, the alias message has unknown fields, and the bytes are parsed again with the public message. Pure functions
on the loop thread. The only clock is the wall_ns that the caller passes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from appliance import limits
from appliance.api import validate
from appliance.api.message_parts import PART_BYTES, has_more_fields, parts_of
from appliance.errors import InvalidArgument
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.names.spelling import KeepsSpelling, kept_name
from appliance.tsdb.encoding.columns import CODEC_RAW, encode_columns
from raftberry.internal.v1 import command_pb2, wire_pb2
from raftberry.v1 import reading_pb2

_COLUMN_FIELDS: Final = frozenset((4, 5, 6))

_ENCODE_BYTES_MIN: Final = limits.ENCODE_READINGS_MIN * 8
"""The least size of a column for encode_columns. Smaller ones are passed on unchanged, without numpy: it would leave
them raw too."""

_FIELDS_MAX: Final = 1_000
"""The most fields of a Readings that is parsed with the alias message, which makes an object of each."""

Steps = Iterator[command_pb2.Operation | None]
"""The conversion of a request: None after each step, and the operation at the end."""


def write_operation(
    raw: bytes, wall_ns: Callable[[], int], keeps_spelling: KeepsSpelling
) -> command_pb2.Operation:
    """Return the Operation for the bytes of a WriteRequest or StreamWriteRequest.

    wall_ns gives the time of readings that have none. keeps_spelling tells which names stay as they are spelled.
    """
    request, written = _parse(raw, len(raw))
    _check_series_count(len(written))
    operation = _numbered(request)
    _add_columns(operation, written, 0, wall_ns, keeps_spelling)
    return operation


def write_steps(
    raw: bytes,
    wall_ns: Callable[[], int],
    keeps_spelling: KeepsSpelling,
    check_series: Callable[[str, str], None] | None,
) -> Steps:
    """Do the same as write_operation in steps of about a millisecond, and give each series to check_series."""
    whole = wire_pb2.WriteRequestColumns()
    parsed: list[Sequence[wire_pb2.ReadingsColumns]] = []
    series_count = 0
    try:
        for part in parts_of(raw):
            is_unpacked = len(part) > PART_BYTES and part[0] >> 3 == 1 and has_more_fields(part, _FIELDS_MAX)
            request, written = _parse(part, len(raw), is_unpacked=is_unpacked)
            whole.producer_id = request.producer_id or whole.producer_id
            whole.sequence = request.sequence or whole.sequence
            series_count += len(written)
            if series_count > limits.SERIES_PER_REQUEST_MAX:
                break
            parsed.append(written)
            yield None
    except DecodeError as error:
        raise _no_request(len(raw)) from error
    _check_series_count(series_count)
    operation = _numbered(whole)
    reading_count = 0
    for written in parsed:
        first = len(operation.write.columns)
        reading_count = _add_columns(operation, written, reading_count, wall_ns, keeps_spelling)
        if check_series is not None:
            for columns in operation.write.columns[first:]:
                check_series(columns.sensor, columns.metric)
        yield None
    yield operation


def _numbered(request: wire_pb2.WriteRequestColumns) -> command_pb2.Operation:
    sequence = request.sequence
    return command_pb2.Operation(
        producer_id=validate.producer(request.producer_id, sequence), sequence=sequence
    )


def _add_columns(
    operation: command_pb2.Operation,
    written: Sequence[wire_pb2.ReadingsColumns],
    reading_count: int,
    wall_ns: Callable[[], int],
    keeps_spelling: KeepsSpelling,
) -> int:
    """Add readings to an operation that has reading_count of them. Return the new count."""
    columns = operation.write.columns
    for position, readings in enumerate(written, len(columns)):
        sensor, metric, times, values, value_type = _columns(readings, position, wall_ns)
        if not (sensor.isascii() and metric.isascii()):
            sensor, metric = kept_name(keeps_spelling, sensor, metric)
        count = len(values) // 8
        reading_count += count
        _check_reading_count(reading_count)
        if len(values) < _ENCODE_BYTES_MIN:
            columns.add(
                sensor=sensor,
                metric=metric,
                codec=CODEC_RAW,
                count=count,
                integer=value_type is INTEGER_TYPE,
                times=times,
                values=values,
            )
        else:
            columns.append(encode_columns(sensor, metric, times, values, value_type=value_type))
    return reading_count


def sequence_of(raw: bytes) -> int:
    """Return the sequence of a refused request, for its response. 0 if the bytes don't parse."""
    try:
        return wire_pb2.WriteRequestSequence.FromString(raw).sequence
    except DecodeError:
        return 0


def _parse(
    raw: bytes, whole_bytes: int, *, is_unpacked: bool = False
) -> tuple[wire_pb2.WriteRequestColumns, Sequence[wire_pb2.ReadingsColumns]]:
    """Return a request or a part of one, and its readings as a list: access through the field takes twice as long."""
    try:
        request = _repacked(raw) if is_unpacked else wire_pb2.WriteRequestColumns.FromString(raw)
        written = request.readings[:]
        for readings in written:
            unknown = UnknownFieldSet(readings)
            if len(unknown) and any(
                unknown[index].field_number in _COLUMN_FIELDS for index in range(len(unknown))
            ):
                request = _repacked(raw)
                return request, request.readings
    except DecodeError as error:
        raise _no_request(whole_bytes) from error
    return request, written


def _no_request(size_bytes: int) -> InvalidArgument:
    return InvalidArgument(
        "request",
        f"{size_bytes} bytes that are not a raftberry.v1.WriteRequest; see proto/raftberry/v1/reading.proto",
    )


def _repacked(raw: bytes) -> wire_pb2.WriteRequestColumns:
    """Return the request of a client that sends columns value by value. This is correct, but not fast."""
    request = reading_pb2.WriteRequest.FromString(raw)
    columns = wire_pb2.WriteRequestColumns(
        producer_id=request.producer_id.encode(), sequence=request.sequence
    )
    for readings in request.readings:
        # The public message writes its columns packed.
        readings.DiscardUnknownFields()
        columns.readings.add().MergeFromString(readings.SerializeToString())
    return columns


def _columns(
    readings: wire_pb2.ReadingsColumns, position: int, wall_ns: Callable[[], int]
) -> tuple[str, str, bytes, bytes, ValueType]:
    """Return sensor, metric, times, values and their type, all checked.

    The columns are little-endian, 8 bytes per reading.
    """
    try:
        sensor = validate.name_bytes("sensor", readings.sensor)
        metric = validate.name_bytes("metric", readings.metric)
        times = _joined("time_unix_nano", readings.time_unix_nano)
        floats = _joined("value", readings.value)
        integers = _joined("int_value", readings.int_value)
        if floats and integers:
            raise InvalidArgument(
                "int_value", "value and int_value are both set; a Readings holds one of them"
            )
        values = floats or integers
        if not values:
            raise InvalidArgument("value", "neither value nor int_value holds anything; set one of them")
        if not times:
            times = _stamp(len(values) // 8, wall_ns)
        if len(times) != len(values):
            raise InvalidArgument(
                "time_unix_nano",
                f"{len(times) // 8} times for {len(values) // 8} values; the columns must be equally long",
            )
    except InvalidArgument as error:
        raise InvalidArgument(f"readings[{position}].{error.field}", error.description) from None
    return sensor, metric, times, values, INTEGER_TYPE if integers else FLOAT_TYPE


def _joined(field: str, pieces: Sequence[bytes]) -> bytes:
    """Return a packed column as one piece. Encoders may send it in several."""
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


def _stamp(value_count: int, wall_ns: Callable[[], int]) -> bytes:
    if value_count != 1:
        raise InvalidArgument(
            "time_unix_nano",
            f"empty for {value_count} values; only a single value may come without its time",
        )
    return wall_ns().to_bytes(8, "little", signed=True)


def _check_series_count(series_count: int) -> None:
    if not series_count:
        raise InvalidArgument("readings", "empty; a write holds at least one reading")
    if series_count > limits.SERIES_PER_REQUEST_MAX:
        raise InvalidArgument(
            "readings",
            f"{series_count} elements or more; at most {limits.SERIES_PER_REQUEST_MAX} in a request: split it",
        )


def _check_reading_count(reading_count: int) -> None:
    if reading_count > limits.READINGS_PER_REQUEST_MAX:
        raise InvalidArgument(
            "readings", f"more than {limits.READINGS_PER_REQUEST_MAX} readings in a request: split it"
        )
