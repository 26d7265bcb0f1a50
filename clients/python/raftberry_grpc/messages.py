"""The messages and methods of the SDK, from the descriptor set that script/generate writes.

Generated stubs work only with a protobuf at least as new as their protoc. They also register their names for the whole
process, where they would collide with a program's own stubs. These classes live in a private pool.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_POOL: Final = descriptor_pool.DescriptorPool()
# importlib.resources would cost a sensor 0.7 MB of memory.
_DESCRIPTORS: Final = Path(__file__).with_name("messages.binpb").read_bytes()
for _file in descriptor_pb2.FileDescriptorSet.FromString(_DESCRIPTORS).file:
    _POOL.AddSerializedFile(_file.SerializeToString())

# GetMessageClass came with protobuf 4.22, and GetPrototype left with 6.
_class_of: Final[Any] = (
    getattr(message_factory, "GetMessageClass", None) or message_factory.MessageFactory(_POOL).GetPrototype  # type: ignore[attr-defined]
)


def message_class(full_name: str) -> Any:
    return _class_of(_POOL.FindMessageTypeByName(full_name))


def _packed_readings() -> Any:
    """Return a class for `Readings` that leaves its packed numbers as bytes. Their wire format is the same."""
    fields = _POOL.FindMessageTypeByName("raftberry.v1.Readings").fields_by_name
    file = descriptor_pb2.FileDescriptorProto(name="packed.proto", syntax="proto3")
    message, kinds = file.message_type.add(name="PackedReadings"), descriptor_pb2.FieldDescriptorProto
    for name in ("time_unix_nano", "value", "int_value"):
        message.field.add(
            name=name, number=fields[name].number, type=kinds.TYPE_BYTES, label=kinds.LABEL_OPTIONAL
        )
    _POOL.AddSerializedFile(file.SerializeToString())
    return message_class("PackedReadings")


PackedReadings: Final = _packed_readings()


def word(message: Any, field: str) -> Any:
    """Return the value of an enum as a word, such as `put` for KIND_PUT. A later node may know more of them."""
    known = message.DESCRIPTOR.fields_by_name[field].enum_type.values_by_number.get(getattr(message, field))
    return known.name.partition("_")[2].lower() if known else "unknown"


def packed_field(message: Any, name: str, data: bytes) -> bytes:
    """Return the wire format of a repeated field of a message, from the little-endian bytes of its numbers."""
    head, size = bytearray([message.DESCRIPTOR.fields_by_name[name].number << 3 | 2]), len(data)
    while size > 127:
        head.append(size & 127 | 128)
        size >>= 7
    return bytes([*head, size]) + data


class LoadedMethod:
    """The method `Service/Name`. Its messages are called `NameRequest` and `NameResponse`, after a `prefix`."""

    def __init__(self, name: str, *, is_read: bool = True, prefix: str = "") -> None:
        stem = f"raftberry.v1.{prefix}{name.partition('/')[2]}"
        self.name = name
        self.path = f"/raftberry.v1.{name}"
        self.is_read = is_read
        self.request = message_class(f"{stem}Request")
        self.response = message_class(f"{stem}Response")


WRITE: Final = LoadedMethod("ReadingService/Write", is_read=False)
SET_SERIES: Final = LoadedMethod("ReadingService/SetSeries", is_read=False)
GET_LATEST: Final = LoadedMethod("ReadingService/GetLatest")
QUERY: Final = LoadedMethod("ReadingService/Query")
WATCH: Final = LoadedMethod("ReadingService/Watch")
PUT_KEY: Final = LoadedMethod("KeyValueService/Put", is_read=False)
DELETE_KEY: Final = LoadedMethod("KeyValueService/Delete", is_read=False)
TRANSACT: Final = LoadedMethod("KeyValueService/Transact", is_read=False)
GET_KEY: Final = LoadedMethod("KeyValueService/Get")
LIST_KEYS: Final = LoadedMethod("KeyValueService/List")
WATCH_KEYS: Final = LoadedMethod("KeyValueService/Watch", prefix="KeyValueService")
GET_STATUS: Final = LoadedMethod("ClusterService/GetStatus")
LIST_ENDPOINTS: Final = LoadedMethod("ClusterService/ListEndpoints")
GET_LOCK_TOKEN: Final = LoadedMethod("LocalService/GetLockToken")
GET_AUTHORITY: Final = LoadedMethod("JoinService/GetAuthority")
