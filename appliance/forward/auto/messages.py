"""The messages between the leader and its forwarding process, on a socket pair that is the process's stdin.

Both ends are the same program, so the form may change in any release. Each message is MessagePack behind its length.
Secrets take this way because other users can read a process's arguments, and its children its environment.
"""

from __future__ import annotations

import struct
from typing import Final, Literal, TypeAlias

import msgspec
from msgspec import Struct

from appliance.forwarding import ForwardStatus

LENGTH: Final = struct.Struct("<I")

REPORT_S_MAX: Final = 10.0
"""The longest time between two reports of a receiver. The leader takes them as the sign of life of the process."""


class Start(Struct, frozen=True, tag=True):
    """The first message to the process. A change of any field needs a new process."""

    endpoint: str
    receivers: list[bytes]
    """The receivers, each as a serialised StoredReceiver of forwarding.proto."""

    allows_loopback: bool

    def __repr__(self) -> str:
        return f"Start({self.endpoint!r})"


class Answer(Struct, frozen=True, tag=True):
    """The answer to a receiver's one open call: the revision and the value of records by suffix, or an error."""

    name: str
    records: dict[str, tuple[int, bytes]] = {}
    error: str = ""
    error_kind: Literal["conflict", "refused", "unknown"] = "unknown"


class Read(Struct, frozen=True, tag=True):
    """Asks for the record of a receiver's position that has this suffix, or for all whose suffix begins so."""

    name: str
    suffix: str
    is_prefix: bool = False


class Change(Struct, frozen=True, tag=True):
    """Stores a record of a receiver's position. Without a value, it deletes it."""

    name: str
    suffix: str
    value: bytes | None
    if_revision: int | None = None


class Report(Struct, frozen=True, tag=True):
    name: str
    status: ForwardStatus
    now_ns: int


class Down(Struct, frozen=True, tag=True):
    """Says that the forwarding to a receiver does not run."""

    name: str


class Note(Struct, frozen=True, tag=True):
    """A line for the node's log, without a secret or a text of the receiver."""

    name: str
    text: str


ToProcess: TypeAlias = Start | Answer
ToNode: TypeAlias = Read | Change | Report | Down | Note

decode_for_process: Final = msgspec.msgpack.Decoder[ToProcess](ToProcess).decode
decode_for_node: Final = msgspec.msgpack.Decoder[ToNode](ToNode).decode


def framed(message: ToProcess | ToNode) -> bytes:
    content = msgspec.msgpack.encode(message)
    return LENGTH.pack(len(content)) + content
