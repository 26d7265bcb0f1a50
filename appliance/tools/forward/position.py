"""Stores the forwarding position as keys in the cluster, so that any node can resume from it.

Invariant: a position never claims more than the receiver has accepted.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from hashlib import blake2b
from typing import Final

import msgspec

from appliance import errors, limits
from appliance.rpc.methods import DELETE, GET, LIST, PUT
from appliance.times.nanoseconds import HOUR_NS
from raftberry.v1 import key_value_pb2
from raftberry_grpc.connection import Connection

PREFIX: Final = "forward/"

_ENTRY: Final = struct.Struct("<Qi")
"""A series: 8 bytes of a digest of its names, and the hour of the last reading that was sent."""

_ENTRIES_PER_KEY: Final = limits.VALUE_BYTES_MAX // _ENTRY.size


class Position(msgspec.Struct, frozen=True):
    """A place in the log of one cluster.

    All entries up to `after_index` were sent, unless `sensor` is set. Then stored readings are still being sent, and
    `sensor` is the last finished sensor. `start_ns` is the earliest time to send, if the user named one.
    `last_durable` is set by a run that ended before its last readings were durable: it is the position before those.
    """

    cluster_id: str
    after_index: int
    sensor: str | None = None
    start_ns: int | None = None
    last_durable: Position | None = msgspec.field(default=None, name="settled")


class SentTimes:
    """The hour of the last reading that was sent of each series."""

    def __init__(self) -> None:
        self._hours: dict[int, int] = {}
        self._last: dict[tuple[str, str], int] = {}

    def copy(self) -> SentTimes:
        other = SentTimes()
        other._hours = dict(self._merged_hours())
        return other

    def add(self, sensor: str, metric: str, last_time_ns: int) -> None:
        """Record that a series was sent up to `last_time_ns`."""
        name = sensor, metric
        if last_time_ns > self._last.get(name, -(1 << 63)):
            self._last[name] = last_time_ns

    def last_hour_ns(self, sensor: str, metric: str) -> int | None:
        """Return the beginning of the hour of the last reading sent, or None if none was."""
        hour = self._merged_hours().get(_digest(sensor, metric))
        return None if hour is None else hour * HOUR_NS

    def encode(self) -> Iterator[bytes]:
        """Serialise the entries into chunks that each fit one key's value.

        They are sorted, so that chunks change little.
        """
        entries = sorted(self._merged_hours().items())
        for first in range(0, len(entries), _ENTRIES_PER_KEY):
            part = entries[first : first + _ENTRIES_PER_KEY]
            yield b"".join(_ENTRY.pack(digest, hour) for digest, hour in part)

    def decode(self, content: bytes) -> None:
        """Merge in the entries of one chunk from `encode`."""
        whole = len(content) // _ENTRY.size * _ENTRY.size
        for digest, hour in _ENTRY.iter_unpack(content[:whole]):
            self._hours[digest] = max(hour, self._hours.get(digest, hour))

    def _merged_hours(self) -> dict[int, int]:
        for (sensor, metric), time_ns in self._last.items():
            digest = _digest(sensor, metric)
            hour = time_ns // HOUR_NS
            self._hours[digest] = max(hour, self._hours.get(digest, hour))
        self._last.clear()
        return self._hours


class PositionStore:
    """The keys of one forwarding: `forward/NAME`, and `forward/NAME/times/0` and so on. `claim_name` gives NAME."""

    def __init__(self, connection: Connection, name: str) -> None:
        self._connection = connection
        self._name = name
        self._key = f"{PREFIX}{name}"
        self._revision = 0
        self._unanswered: set[Position] = set()
        """The positions that were sent since the last answer. One of them may be stored."""

        self._times: dict[str, bytes] = {}

    def load(self) -> tuple[Position | None, SentTimes]:
        """Fetch the stored position, or None, and the last sent time of each series."""
        sent = SentTimes()
        request = key_value_pb2.ListRequest(prefix=f"{self._key}/times/")
        self._times = {
            item.key: item.value
            for response in self._connection.collect(LIST, request)
            for item in response.key_values
        }
        for content in self._times.values():
            sent.decode(content)
        position = self._stored()
        # Deleting the position starts anew.
        return position, sent if position else SentTimes()

    def save(self, position: Position) -> None:
        """Store the position by compare-and-swap.

        Raises ConditionFailed if another process forwards under this name.
        """
        content = msgspec.json.encode(position)
        self._unanswered.add(position)
        while True:
            request = key_value_pb2.PutRequest(key=self._key, value=content, if_mod_revision=self._revision)
            try:
                self._revision = self._connection.call(PUT, request).mod_revision
                break
            except errors.ConditionFailed as error:
                # The answer to an attempt may have been lost, also to one before an outage.
                stored = self._stored()
                if stored == position:
                    break
                if stored is None or stored not in self._unanswered:
                    raise errors.ConditionFailed(
                        f"another `raftberry forward` sends as {self._name!r}: end one of them, or give one --name"
                    ) from error
                self._unanswered.remove(stored)
        self._unanswered.clear()

    def save_times(self, sent: SentTimes) -> None:
        """Store the last sent time of every series in the cluster, writing only the keys that have changed."""
        parts = {f"{self._key}/times/{number}": part for number, part in enumerate(sent.encode())}
        for key in self._times.keys() - parts.keys():
            self._connection.call(DELETE, key_value_pb2.DeleteRequest(key=key))
        for key, content in parts.items():
            if self._times.get(key) != content:
                # The key's value is unknown if the call fails.
                self._times[key] = b""
                self._connection.call(PUT, key_value_pb2.PutRequest(key=key, value=content))
        self._times = parts

    def _stored(self) -> Position | None:
        try:
            item = self._connection.call(GET, key_value_pb2.GetRequest(key=self._key)).key_value
        except errors.NotFound:
            self._revision = 0
            return None
        self._revision = item.mod_revision
        try:
            return msgspec.json.decode(item.value, type=Position)
        except msgspec.DecodeError as error:
            raise errors.ConfigurationError(
                f"the key {self._key!r} holds something else: delete it, or give another --name"
            ) from error


def claim_name(connection: Connection, name: str, destination: str, *, say: Callable[[str], None]) -> str:
    """Return the key name under which the position for `destination` is stored, and claim `name` if it is free.

    `destination` identifies the database and the selected readings. The first one gets `name` itself, which the key
    `forward/NAME/destination` records. Any other gets a hash as a suffix.
    """
    key = f"{PREFIX}{name}/destination"
    owner = stored_value(connection, key)
    if owner is None:
        try:
            request = key_value_pb2.PutRequest(key=key, value=destination.encode(), if_mod_revision=0)
            connection.call(PUT, request)
        except errors.ConditionFailed:
            owner = stored_value(connection, key)
        else:
            owner = destination.encode()
            if stored_value(connection, f"{PREFIX}{name}") is not None:
                say(
                    f"the stored position {name} names no database: going on from it. If it was for another "
                    "database or other readings, run once with --from 1970-01-01"
                )
    if owner == destination.encode():
        return name
    return f"{name}~{blake2b(destination.encode(), digest_size=6).hexdigest()}"


def stored_value(connection: Connection, key: str) -> bytes | None:
    try:
        return connection.call(GET, key_value_pb2.GetRequest(key=key)).key_value.value
    except errors.NotFound:
        return None


def _digest(sensor: str, metric: str) -> int:
    return int.from_bytes(blake2b(f"{sensor}\0{metric}".encode(), digest_size=8).digest(), "little")
