"""Requests by gRPC. Each text, list and map of each method is made as large as a message may be.

The cases come from the services' descriptors, so a new method or field gets its own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

import grpc
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor, MethodDescriptor

from api.v1 import key_value_pb2 as seed_key_value_pb2
from api.v1 import raft_pb2
from appliance import limits
from raftberry.v1 import (
    access_pb2,
    alarm_pb2,
    cluster_pb2,
    correction_pb2,
    device_change_pb2,
    device_pb2,
    join_pb2,
    key_value_pb2,
    maintenance_pb2,
    policy_pb2,
    price_pb2,
    reading_pb2,
    view_pb2,
)
from tests.limits.case import HANG_TIMEOUT_S, Case, Target, unique

BYTES: Final = limits.MESSAGE_BYTES_MAX - 1_000
SMALL_BYTES: Final = 65_000
"""The limit of requests without readings."""

FILES: Final = (
    *(access_pb2, alarm_pb2, cluster_pb2, join_pb2, key_value_pb2, maintenance_pb2, policy_pb2, reading_pb2),
    device_change_pb2,
    device_pb2,
    correction_pb2,
    *(price_pb2, view_pb2),
    *(seed_key_value_pb2, raft_pb2),
)
METHODS: Final = {
    method.full_name: method
    for file in FILES
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}
WRITE: Final = METHODS["raftberry.v1.ReadingService.Write"]

_READINGS: Final = {"readings": [{"sensor": "s", "metric": "m", "value": [1]}]}
_POLICY: Final = {"policy": {"sensor": "none", "metric": "m", "keep_nano": 10**15}}
_SERIES: Final = {"sensor": "none", "metric": "m"}
_REPLACEMENT: Final = {"replacement": {"old_device": "none", "new_device": "other"}}
VALID: Final[dict[str, dict[str, Any]]] = {
    "WriteRequest": _READINGS,
    "StreamWriteRequest": _READINGS,
    "SetSeriesRequest": _SERIES,
    "SetDescriptionRequest": _SERIES | {"pinned": True},
    "PreviewReplacementRequest": _REPLACEMENT,
    "ReplaceDeviceRequest": _REPLACEMENT,
    "SetDeviceRequest": {"device": "none", "hidden": True},
    "DeleteSeriesRequest": _SERIES,
    "DeleteReadingsRequest": _SERIES | {"start_time_unix_nano": 1},
    "PreviewDeleteRequest": _SERIES,
    "ListWarningsRequest": {"deletes": [_SERIES]},
    "QueryRequest": _SERIES | {"aggregations": [3], "step": "1d"},
    "PutRequest": {"key": "k"},
    "DeleteRequest": {"key": "k"},
    "TransactRequest": {"conditions": [{"key": "k", "mod_revision": 0}], "puts": [{"key": "k"}]},
    "SetValueRequest": {"key": "k"},
    "SetAlarmRequest": {"alarm": _SERIES | {"name": "a", "above": 1}},
    "PreviewAlarmRequest": {"alarm": _SERIES | {"is_text": "open"}},
    "MuteAlarmRequest": {"name": "a"},
    "SetPolicyRequest": _POLICY,
    "GetPolicyForecastRequest": _POLICY,
    "DeletePolicyRequest": _SERIES,
    "AddCorrectionRequest": {"correction": _SERIES | {"kind": "KIND_RANGE", "min": 0}},
    "SetViewRequest": {"view": {"name": "v", "series": [_SERIES], "period": "day"}},
    "SetPricesRequest": {"meter": _SERIES},
    "CreateTokenRequest": {"name": "t", "rights": {"read": ["*"]}},
}
"""Requests that pass the first checks, so that the large field is looked at. Others begin empty."""

ANSWERED: Final = (
    "OK INVALID_ARGUMENT NOT_FOUND FAILED_PRECONDITION PERMISSION_DENIED UNAUTHENTICATED UNIMPLEMENTED"
)


def call(target: Target, method: MethodDescriptor, request: bytes) -> str:
    """Call a method and return its status. A watch ends after its first message.

    As by HTTP, the target's timeout is for each part of an answer. Raises TimeoutError if a stream is silent for it.
    """
    path = f"/{method.containing_service.full_name}/{method.name}"
    # The node derives its own deadline from the caller's, so a unary call carries the target's.
    total_timeout_s = HANG_TIMEOUT_S if method.server_streaming else target.timeout_s
    responses = target.node.channel.stream_stream(path)(iter([request]), timeout=total_timeout_s)
    with ThreadPoolExecutor(1) as reader:
        try:
            while reader.submit(next, responses, None).result(target.timeout_s) is not None:
                if method.name.startswith("Watch"):
                    break
        except grpc.RpcError as error:
            return error.code().name
        finally:
            responses.cancel()
    return "OK"


def large_fields(message: Descriptor) -> Iterator[tuple[FieldDescriptor, ...]]:
    """Yield the path to each field that can be large."""
    for field in message.fields:
        if field.is_repeated or field.type in (field.TYPE_STRING, field.TYPE_BYTES):
            yield (field,)
        if field.message_type is not None and not field.message_type.GetOptions().map_entry:
            yield from ((field, *rest) for rest in large_fields(field.message_type))


def delimited(number: int, content: bytes) -> bytes:
    """Return a field with a length, as it is on the wire."""
    return varint(number << 3 | 2) + varint(len(content)) + content


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def enlarged(request: Any, path: tuple[FieldDescriptor, ...], size: int) -> bytes:
    """Return the bytes of a request in which the field at the end of the path takes `size` bytes."""
    field, *rest = path
    if rest:
        inner = getattr(request, field.name)
        inner = (inner[0] if inner else inner.add()) if field.is_repeated else inner
        large = delimited(field.number, enlarged(inner, tuple(rest), size))
        request.ClearField(field.name)
    elif not field.is_repeated:
        large = delimited(field.number, b"1" * size)
    elif field.message_type is not None and field.message_type.GetOptions().map_entry:
        keys = (delimited(1, b"%06d" % key) for key in range(size // 10))
        large = b"".join(delimited(field.number, key) for key in keys)
    elif field.message_type is not None or field.type == field.TYPE_STRING:
        item = delimited(field.number, b"" if field.message_type else b"a")
        large = item * (size // len(item))
    else:
        large = delimited(field.number, b"\x01" * (size // 8 * 8))
    return request.SerializeToString() + large


def valid(method: MethodDescriptor) -> Any:
    request = message_factory.GetMessageClass(method.input_type)()
    return json_format.ParseDict(VALID.get(method.input_type.name, {}), request)


def large_field(method: MethodDescriptor, path: tuple[FieldDescriptor, ...], size: int) -> Case:
    name = f"{method.full_name}: {'.'.join(field.name for field in path)} of {size} bytes"
    return Case(
        name, lambda target, size: call(target, method, enlarged(valid(method), path, size)), size, ANSWERED
    )


def write(name: str, make: Callable[[int], bytes], size: int, outcomes: str = "OK", **more: bool) -> Case:
    return Case(name, lambda target, size: call(target, WRITE, make(size)), size, outcomes, **more)


def series(count: int, length: int, name: str = "s") -> bytes:
    """Return a write of new series with `length` readings each."""
    house = unique()
    readings = (
        reading_pb2.Readings(
            sensor=f"{house}-{number}{name}",
            metric="m",
            time_unix_nano=range(1, length + 1),
            value=[(number + place * place) % 977 / 7 for place in range(length)],
        )
        for number in range(count)
    )
    return reading_pb2.WriteRequest(readings=readings).SerializeToString()


def one_series(rest: bytes) -> bytes:
    return delimited(1, delimited(1, b"s") + delimited(2, b"m") + rest)


_VALUE: Final = delimited(5, bytes(8))

CASES: Final = [
    *(
        large_field(method, path, size)
        for method in METHODS.values()
        for path in large_fields(method.input_type)
        for size in (SMALL_BYTES, BYTES)
    ),
    *(
        large_field(METHODS["raftberry.v1.KeyValueService.Transact"], path, limits.TRANSACTION_BYTES_MAX)
        for path in large_fields(key_value_pb2.TransactRequest.DESCRIPTOR)
    ),
    write("new series", lambda count: series(count, 1), limits.SERIES_PER_REQUEST_MAX, makes_series=True),
    write("series of 20 readings", lambda count: series(count, 20), 10_000, makes_series=True),
    write("series of 64 readings", lambda count: series(count, 64), 3_000, makes_series=True),
    write("names to compose", lambda count: series(count, 1, "a\u0308" * 60), 10_000, makes_series=True),
    write("one long series", lambda count: series(1, count), limits.READINGS_PER_REQUEST_MAX),
    write("one series again and again", lambda count: one_series(_VALUE) * count, 10_000),
    write("unknown fields", lambda size: one_series(_VALUE + b"\x78\x01" * (size // 2)), BYTES, ANSWERED),
    write("empty pieces", lambda size: one_series(_VALUE + delimited(5, b"") * (size // 2)), BYTES, ANSWERED),
    write(
        "a repeated name among many series",
        lambda size: one_series(_VALUE) * 2_000 + one_series(delimited(2, b"m") * (size // 3) + _VALUE),
        BYTES - 40_000,
        ANSWERED,
    ),
    write(
        "unpacked columns",
        lambda count: one_series((b"\x21" + bytes(8) + b"\x29" + bytes(8)) * count),
        200_000,
    ),
]
