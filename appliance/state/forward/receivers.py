"""The receivers of `auto-forward` with their positions, as records of the table `settings`.

    key            value, after the format byte 1
    f NAME         StoredReceiver
    g ID SUFFIX    a record of a position: the index of its last change <u64>, and its value. ID is a <u64> too
    r NAME         raftberry.v1.ForwardStatus

Beside its marks (table.py), a position has the records that a `forward` keeps in keys. Here no token can reach them.

Invariant: only a process that the present leader has started changes a position, and only that of a receiver which is
on. Loop thread only.
"""

from __future__ import annotations

from typing import Final, NamedTuple
from urllib.parse import urlsplit

from msgspec import Struct
from msgspec.structs import asdict

from appliance.errors import ConditionFailed, InvalidArgument, NotFound, limit_reached
from appliance.forwarding import KEY_PREFIX, START_SUFFIX, ForwardStatus
from appliance.limits import (
    FORWARD_OLD_POSITIONS_MAX,
    FORWARD_POSITION_BYTES_MAX,
    FORWARD_RECEIVERS_MAX,
    FORWARD_SETTING_BYTES_MAX,
    NAME_BYTES_MAX,
    VALUE_BYTES_MAX,
)
from appliance.model import Position
from appliance.names.globs import check_name, check_pattern, matcher
from appliance.names.roll_ups import glob_applies_to
from appliance.names.sites import REACHES_CHARACTERS_MAX, REACHES_SUFFIX
from appliance.names.twins import without_device
from appliance.state.broker.record_set import RecordSet
from appliance.state.forward.table import MarkTable
from appliance.state.keys import KeyTable
from appliance.state.record_format import FORMAT, record_of
from raftberry.internal.v1 import forwarding_pb2
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.forwarding_pb2 import ChangeForwarding, PositionChange
from raftberry.v1 import forward_report_pb2

_RECEIVER: Final = b"f"
POSITION_KIND: Final = b"g"
_STATUS: Final = b"r"
FORWARDING_KINDS: Final = (_RECEIVER, POSITION_KIND, _STATUS)

_NUMBER_BYTES: Final = 8


class StoredReceiver(Struct, frozen=True):
    """A receiver, and the readings that it gets. forwarding.proto explains the fields."""

    name: str
    url: str
    token: str = ""
    password: str = ""
    ca: str = ""
    sensor: str = "*"
    metric: str = "*"
    tags: tuple[str, ...] = ()
    as_written: bool = False
    interval_nano: int = 0
    position_id: int = 0
    raw: bool | None = None

    def __repr__(self) -> str:
        return f"StoredReceiver({self.name!r})"

    @classmethod
    def of(cls, message: forwarding_pb2.StoredReceiver) -> StoredReceiver:
        """Return the receiver of a message. Raises InvalidArgument."""
        check_name("name", message.name)
        check_pattern("sensor", message.sensor)
        check_pattern("metric", message.metric)
        if not message.url.startswith(("http://", "https://")):
            raise InvalidArgument("url", "it begins with neither http:// nor https://")
        if message.ByteSize() > FORWARD_SETTING_BYTES_MAX:
            raise InvalidArgument(
                "receiver",
                f"its URL, secret, certificates and options have more than {FORWARD_SETTING_BYTES_MAX} bytes",
            )
        fields = {name: getattr(message, name) for name in cls.__struct_fields__}
        fields["tags"] = tuple(message.tags)
        fields["raw"] = message.raw if message.HasField("raw") else None
        return cls(**fields)

    def message(self) -> forwarding_pb2.StoredReceiver:
        return forwarding_pb2.StoredReceiver(**asdict(self))

    @property
    def address(self) -> str:
        """Scheme, host and port: the part of the URL that holds no secret."""
        parts = urlsplit(self.url)
        return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"

    def gets(self, sensor: str, metric: str) -> bool:
        """Return whether a new position of this receiver sends all readings of a series."""
        if not glob_applies_to(self.metric, metric):
            return False
        sensors = sensor, without_device(sensor)
        return any(map(matcher(self.sensor), sensors)) and bool(matcher(self.metric)(metric))


class PositionRecord(NamedTuple):
    revision: int
    value: bytes


class ForwardingTable:
    """The receivers, their positions and their statuses. Other modules may read `receivers` and `statuses` by name."""

    def __init__(self, record_set: RecordSet) -> None:
        self._record_set = record_set
        self.receivers: dict[str, StoredReceiver] = {}
        self.statuses: dict[str, ForwardStatus] = {}
        self._positions: dict[int, set[str]] = {}
        """The suffixes of each position's records. The values are only in the record set, since they may be large."""

    def has_position(self, position_id: int) -> bool:
        return self.record(position_id, "") is not None

    def suffixes(self, position_id: int) -> list[str]:
        return sorted(self._positions.get(position_id, ()))

    def record(self, position_id: int, suffix: str) -> PositionRecord | None:
        stored = self._record_set.values.get(_position_key(position_id, suffix))
        if stored is None:
            return None
        value_at = len(FORMAT) + _NUMBER_BYTES
        return PositionRecord(self._revision(position_id, suffix), stored[value_at:])

    def _revision(self, position_id: int, suffix: str) -> int:
        stored = self._record_set.values.get(_position_key(position_id, suffix), b"")
        return int.from_bytes(stored[len(FORMAT) : len(FORMAT) + _NUMBER_BYTES])

    def apply(
        self, change: ChangeForwarding, entry: Position, keys: KeyTable, marks: MarkTable, caller: str
    ) -> None:
        """Apply a change in the entry at this position of the log. Raises NotApplied, with nothing changed."""
        match change.WhichOneof("change"):
            case "set_receiver":
                self._set_receiver(change.set_receiver, entry.index, keys, marks)
            case "delete_receiver":
                self._delete_receiver(change.delete_receiver, entry.index)
            case "progress":
                self._apply_progress(change.progress, entry)
            case "add_marks":
                marks.add(change.add_marks, entry.index, caller)
            case "confirm_marks":
                marks.confirm(change.confirm_marks, entry.index)
            case _:
                raise InvalidArgument("change", "it holds nothing to do; nothing was done")
        in_use = {receiver.position_id for receiver in self.receivers.values()}
        for position_id in marks.receivers_ids() - in_use - self._positions.keys():
            marks.delete(position_id)

    def _set_receiver(
        self, change: forwarding_pb2.SetReceiver, index: int, keys: KeyTable, marks: MarkTable
    ) -> None:
        receiver = StoredReceiver.of(change.receiver)
        before = self.receivers.get(receiver.name)
        if before is None and len(self.receivers) >= FORWARD_RECEIVERS_MAX:
            raise limit_reached(
                f"the cluster can forward to {FORWARD_RECEIVERS_MAX} receivers: nothing was changed; end one with "
                "`sudo raftberry auto-forward off --name NAME`"
            )
        position_id = receiver.position_id
        if change.adopt_key and not self.has_position(position_id):
            self._adopt(position_id, change.adopt_key, index, keys)
            marks.adopt(change.adopt_key.removeprefix(KEY_PREFIX), position_id)
        if change.HasField("start_unix_nano"):
            self._put(position_id, START_SUFFIX, b"%d" % change.start_unix_nano, index)
        if change.reaches:
            self._put(position_id, REACHES_SUFFIX, change.reaches[:REACHES_CHARACTERS_MAX].encode(), index)
        if before is not None and before.position_id != position_id:
            self._retire(before, index)
        self.receivers[receiver.name] = receiver
        self._record_set.put(_RECEIVER + receiver.name.encode(), record_of(receiver.message()))
        self._delete_oldest_positions()

    def _adopt(self, position_id: int, key: str, index: int, keys: KeyTable) -> None:
        """Copy the position of a `forward` in one step, since that may still run and change its keys."""
        if key not in keys.records:
            return
        records = [keys.records[key], *keys.list_prefix(f"{key}/", limit=0)]
        values = {record.key.removeprefix(key): record.value for record in records}
        # That one names the database, whose URL may hold a secret. Here the position's id stands for it.
        values.pop("/destination", None)
        values.pop(START_SUFFIX, None)
        _check_size(sum(len(suffix.encode()) + len(value) for suffix, value in values.items()))
        for suffix in self.suffixes(position_id):
            if suffix != START_SUFFIX:
                self._delete(position_id, suffix)
        for suffix, value in values.items():
            self._put(position_id, suffix, value, index)

    def _delete_receiver(self, name: str, index: int) -> None:
        receiver = self.receivers.pop(name, None)
        if receiver is None:
            raise NotFound(f"there is no receiver {name}; `sudo raftberry auto-forward` shows them all")
        self._record_set.delete(_RECEIVER + name.encode())
        self._retire(receiver, index)
        self._delete_oldest_positions()

    def _retire(self, receiver: StoredReceiver, index: int) -> None:
        """Delete a receiver's status, and make its position the newest: that of a quiet cluster seldom moves."""
        if self.statuses.pop(receiver.name, None) is not None:
            self._record_set.delete(_STATUS + receiver.name.encode())
        if record := self.record(receiver.position_id, ""):
            self._put(receiver.position_id, "", record.value, index)

    def _delete_oldest_positions(self) -> None:
        """Delete the positions beyond the limit that no receiver uses, those that were in use longest ago."""
        unused = self._positions.keys() - {receiver.position_id for receiver in self.receivers.values()}
        newest_first = sorted(unused, key=lambda one: (self._revision(one, ""), one), reverse=True)
        for position_id in newest_first[FORWARD_OLD_POSITIONS_MAX:]:
            for suffix in self.suffixes(position_id):
                self._delete(position_id, suffix)

    def _apply_progress(self, progress: forwarding_pb2.ForwardProgress, entry: Position) -> None:
        receiver = self.receivers.get(progress.name)
        if receiver is None or receiver.position_id != progress.position_id or progress.term != entry.term:
            raise ConditionFailed("the leader or the receiver has changed: the progress was not stored")
        status = ForwardStatus.of(progress.status).as_stored() if progress.HasField("status") else None
        if progress.HasField("change"):
            self._change_position(progress.position_id, progress.change, entry.index)
        if status is not None:
            self.statuses[receiver.name] = status
            self._record_set.put(_STATUS + receiver.name.encode(), record_of(status.message()))

    def _change_position(self, position_id: int, change: PositionChange, index: int) -> None:
        suffix = change.suffix
        if len(suffix.encode()) > NAME_BYTES_MAX or len(change.value) > VALUE_BYTES_MAX:
            raise InvalidArgument("change", "a record of a position has the limits of a key")
        if change.HasField("if_revision") and change.if_revision != self._revision(position_id, suffix):
            raise ConditionFailed("the position has changed meanwhile: it was not stored")
        if not change.HasField("value"):
            self._delete(position_id, suffix)
            return
        others_bytes = sum(
            len(other.encode()) + len(self._record_set.values[_position_key(position_id, other)])
            for other in self._positions.get(position_id, ())
            if other != suffix
        )
        _check_size(others_bytes + len(change.value))
        self._put(position_id, suffix, change.value, index)

    # Records

    def _put(self, position_id: int, suffix: str, value: bytes, index: int) -> None:
        self._positions.setdefault(position_id, set()).add(suffix)
        self._record_set.put(
            _position_key(position_id, suffix), FORMAT + index.to_bytes(_NUMBER_BYTES) + value
        )

    def _delete(self, position_id: int, suffix: str) -> None:
        suffixes = self._positions.get(position_id, set())
        if suffix in suffixes:
            suffixes.remove(suffix)
            self._record_set.delete(_position_key(position_id, suffix))
            if not suffixes:
                del self._positions[position_id]

    def load(self, key: bytes, content: bytes) -> None:
        """Take in a record of a checkpoint, without its format byte. Raises DecodeError and InvalidArgument."""
        kind, rest = key[:1], key[1:]
        if kind == _RECEIVER:
            receiver = StoredReceiver.of(forwarding_pb2.StoredReceiver.FromString(content))
            self.receivers[receiver.name] = receiver
        elif kind == _STATUS:
            self.statuses[rest.decode()] = ForwardStatus.of(
                forward_report_pb2.ForwardStatus.FromString(content)
            )
        elif min(len(rest), len(content)) < _NUMBER_BYTES:
            raise InvalidArgument("position", "its record is too short")
        else:
            suffixes = self._positions.setdefault(int.from_bytes(rest[:_NUMBER_BYTES]), set())
            suffixes.add(rest[_NUMBER_BYTES:].decode())


def _position_key(position_id: int, suffix: str) -> bytes:
    return POSITION_KIND + position_id.to_bytes(_NUMBER_BYTES) + suffix.encode()


def _check_size(size_bytes: int) -> None:
    if size_bytes > FORWARD_POSITION_BYTES_MAX:
        raise limit_reached(f"a position has at most {FORWARD_POSITION_BYTES_MAX} bytes: it was not stored")


def set_receiver(
    receiver: StoredReceiver, *, adopt_key: str = "", start_ns: int | None = None, reaches: str = ""
) -> Operation:
    change = forwarding_pb2.SetReceiver(
        receiver=receiver.message(), adopt_key=adopt_key, start_unix_nano=start_ns, reaches=reaches
    )
    return Operation(change_forwarding=ChangeForwarding(set_receiver=change))


def delete_receiver(name: str) -> Operation:
    return Operation(change_forwarding=ChangeForwarding(delete_receiver=name))


def store_progress(
    receiver: StoredReceiver,
    term: int,
    *,
    change: PositionChange | None = None,
    status: ForwardStatus | None = None,
) -> Operation:
    """Return an operation that stores a record of a receiver's position, its status, or both."""
    progress = forwarding_pb2.ForwardProgress(
        name=receiver.name,
        position_id=receiver.position_id,
        term=term,
        change=change,
        status=None if status is None else status.message(),
    )
    return Operation(change_forwarding=ChangeForwarding(progress=progress))


def is_progress(operation: Operation) -> bool:
    """Return whether an operation is the routine traffic of the forwarding process, and no change by the owner."""
    return operation.change_forwarding.WhichOneof("change") in ("progress", "confirm_marks")
