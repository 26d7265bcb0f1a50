"""Copies the fields that a record and a protobuf message have in common. A record's `_ns` is a message's `_nano`.

A field that a message may leave unset is not copied, because its absence has a meaning. The type checker does not see
these copies, so a test must compare the fields of each pair. Pure functions.
"""

from __future__ import annotations

from functools import cache
from typing import Any, NamedTuple, TypeVar

from google.protobuf.message import Message
from msgspec import Struct

RecordT = TypeVar("RecordT", bound=Struct)
MessageT = TypeVar("MessageT", bound=Message)


class _CommonField(NamedTuple):
    in_record: str
    in_message: str
    is_repeated: bool


def record_of(kind: type[RecordT], message: Message, /, **converted: object) -> RecordT:
    """Make a record from a message. `converted` has the record's fields that are no plain copies."""
    copied: dict[str, Any] = {}
    for in_record, in_message, is_repeated in _common_fields(kind, message.DESCRIPTOR):
        value = getattr(message, in_message)
        copied[in_record] = tuple(value) if is_repeated else value
    return kind(**copied | converted)


def message_of(kind: type[MessageT], record: Struct, /, **converted: object) -> MessageT:
    """Make a message from a record. `converted` has the message's fields that are no plain copies."""
    fields = _common_fields(type(record), kind.DESCRIPTOR)
    copied = {in_message: getattr(record, in_record) for in_record, in_message, _ in fields}
    return kind(**copied | converted)


def name_in_record(name_in_message: str) -> str:
    stem = name_in_message.removesuffix("_nano")
    return stem if stem == name_in_message else f"{stem}_ns"


@cache
def _common_fields(record: type[Struct], descriptor: Any) -> tuple[_CommonField, ...]:
    return tuple(
        _CommonField(name_in_record(field.name), field.name, field.is_repeated)
        for field in descriptor.fields
        if name_in_record(field.name) in record.__struct_fields__ and not field.has_presence
    )
