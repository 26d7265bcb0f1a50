"""The keys in which a forwarding keeps what belongs to its position beside the marks, and the name of that position."""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b
from typing import Final, Protocol

import msgspec

from appliance import errors
from appliance.forward.old_position import OldHead
from appliance.forwarding import KEY_PREFIX
from appliance.rpc.methods import DELETE, GET, LIST, PUT
from raftberry.v1 import key_value_pb2
from raftberry_grpc.connection import Connection

MARKED: Final = b'{"version":3}'
"""The key `forward/NAME` of a position that has marks. Deleting the key begins the position anew."""


class Keys(Protocol):
    """A replicated store of values of at most `limits.VALUE_BYTES_MAX`. Its methods raise RaftberryError."""

    def get(self, key: str) -> tuple[bytes, int] | None:
        """Return the value and its revision."""

    def list(self, prefix: str) -> dict[str, bytes]: ...

    def put(self, key: str, value: bytes, if_mod_revision: int | None = None) -> int:
        """Return the new revision. Raises ConditionFailed if the old one differs; that of a missing key is 0."""

    def delete(self, key: str) -> None: ...


class ClusterKeys:
    """The cluster's own keys."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def get(self, key: str) -> tuple[bytes, int] | None:
        try:
            item = self._connection.call(GET, key_value_pb2.GetRequest(key=key)).key_value
        except errors.NotFound:
            return None
        return item.value, item.mod_revision

    def list(self, prefix: str) -> dict[str, bytes]:
        responses = self._connection.collect(LIST, key_value_pb2.ListRequest(prefix=prefix))
        return {item.key: item.value for response in responses for item in response.key_values}

    def put(self, key: str, value: bytes, if_mod_revision: int | None = None) -> int:
        request = key_value_pb2.PutRequest(key=key, value=value, if_mod_revision=if_mod_revision)
        return self._connection.call(PUT, request).mod_revision

    def delete(self, key: str) -> None:
        self._connection.call(DELETE, key_value_pb2.DeleteRequest(key=key))


def stored_value(keys: Keys, key: str) -> bytes | None:
    found = keys.get(key)
    return None if found is None else found[0]


def find_head(keys: Keys, name: str) -> OldHead | bytes | None:
    """Return the key `forward/NAME`: MARKED, or an old position. Raises ConfigurationError if it is something else."""
    key = f"{KEY_PREFIX}{name}"
    content = stored_value(keys, key)
    try:
        return content if content in (None, MARKED) else msgspec.json.decode(content or b"", type=OldHead)
    except msgspec.DecodeError as error:
        raise errors.ConfigurationError(
            f"the key {key!r} holds something else: delete it, or give another --name"
        ) from error


def find_name(keys: Keys, name: str, destination: str) -> str:
    """Return the name under which the position for `destination` is stored, or would be.

    `destination` identifies the database and the selected readings. The first one gets `name` itself, which the key
    `forward/NAME/destination` records. Any other gets a hash as a suffix.
    """
    if stored_value(keys, destination_key(name)) in (None, destination.encode()):
        return name
    return f"{name}~{blake2b(destination.encode(), digest_size=6).hexdigest()}"


def claim_name(keys: Keys, name: str, destination: str, *, say: Callable[[str], None]) -> str:
    """Claim `name` if it is free, and return what `find_name` then does."""
    if keys.get(destination_key(name)) is None:
        try:
            keys.put(destination_key(name), destination.encode(), if_mod_revision=0)
        except errors.ConditionFailed:
            return find_name(keys, name, destination)
        if keys.get(f"{KEY_PREFIX}{name}") is not None:
            say(
                f"the stored position {name} names no database: continuing from it. If it was for another "
                "database or other readings, run once with --from 1970-01-01"
            )
    return find_name(keys, name, destination)


def destination_key(name: str) -> str:
    return f"{KEY_PREFIX}{name}/destination"
