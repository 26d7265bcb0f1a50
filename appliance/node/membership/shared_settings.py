"""Compares the settings that must be the same on all nodes. Nodes tell each other hashes. Loop thread only."""

from __future__ import annotations

from collections.abc import Mapping

from appliance.model import MemberId
from raftberry.internal.v1 import peer_pb2


class SharedSettings:
    """This node's settings, and those that each peer named when it last connected."""

    def __init__(self, own: Mapping[str, bytes]) -> None:
        """Take the hashes of this node's settings by name."""
        self._own = own
        self._heard: dict[MemberId, dict[str, bytes]] = {}

    def describe(self, hello: peer_pb2.Hello) -> None:
        """Add this node's settings to its Hello."""
        for name, digest in self._own.items():
            hello.shared_settings.add(name=name, hash=digest)

    def hear(self, frame: peer_pb2.Frame) -> None:
        """Store the settings of a peer that connects."""
        self._heard[MemberId(frame.from_member)] = {
            setting.name: setting.hash for setting in frame.hello.shared_settings
        }

    def hash_of(self, member: MemberId, name: str) -> bytes | None:
        """Return the hash that a peer named for a setting, or None if it named none."""
        return self._heard.get(member, {}).get(name)

    def differing(self, member: MemberId) -> tuple[str, ...]:
        """Return the names of the settings that both nodes know and that differ."""
        heard = self._heard.get(member, {})
        return tuple(name for name, digest in self._own.items() if heard.get(name, digest) != digest)
