"""The addresses at which sensors reach the members.

Invariant: nothing is stored. The configuration has only peer addresses, so a peer's Hello names its client port.
Loop thread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from appliance.model import Member, MemberId


class ClientAddresses:
    def __init__(self, own_id: MemberId, find_own: Callable[[], str]) -> None:
        self.own_id = own_id
        self._find_own = find_own
        self._of_peers: dict[MemberId, str] = {}

    def own(self) -> str:
        return self._find_own()

    def note(self, member_id: MemberId, address: str) -> None:
        self._of_peers[member_id] = address

    def of(self, members: Iterable[Member]) -> list[str]:
        """Return each member's address, and its port at the host of its peer address: a name outlasts a DHCP lease.

        A peer that has named no port since this node started most likely has the same as this node.
        """
        own = self.own()
        found = set()
        for member in members:
            named = own if member.member_id == self.own_id else self._of_peers.get(member.member_id, "")
            if named:
                found.add(named)
            if port := (named or own).rpartition(":")[2]:
                found.add(f"{member.peer_address.rpartition(':')[0]}:{port}")
        return sorted(found)
