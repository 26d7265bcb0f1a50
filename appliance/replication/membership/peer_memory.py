"""The boot count and high index that each peer has shown, to notice one that lost data (amnesia).

Invariant: a peer is refused if its hello has a lower boot count or a lower high index than it ever showed. So is a
second live process with the same identity. The memory is written along with journal commits, and may be a little old.
Then it may miss a loss, but it never accuses a peer wrongly. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final

from msgspec.structs import replace

from appliance.consensus import LogImage
from appliance.model import ClusterId, MemberId, PeerMemory, hex_id
from appliance.times.clock import Clock
from appliance.times.nanoseconds import MILLISECOND_NS
from raftberry.internal.v1 import peer_pb2

PROTOCOL = 1

PEER_MEMORY_EVERY_NS: Final = 50 * MILLISECOND_NS
"""The least time between two commits that store how far the peers are. That spares most commits of a flood."""

_Reason = peer_pb2.Refusal.Reason

_NOTHING = PeerMemory()

_STRANGERS = frozenset({_Reason.REASON_NOT_A_MEMBER, _Reason.REASON_REMOVED, _Reason.REASON_OTHER_CLUSTER})
"""Refusals of nodes that are not members. They are no problem."""


class PeerHistory:
    """Remembers each peer's highest boot count and log index, and refuses a peer that comes back with less."""

    def __init__(
        self,
        cluster_id: ClusterId,
        self_id: MemberId,
        introduce: Callable[[peer_pb2.Frame], peer_pb2.Refusal | None],
        memory: Mapping[MemberId, PeerMemory],
    ) -> None:
        """Take introduce, which returns why a peer of this cluster is refused as a member (contacts.py)."""
        self._cluster_id = cluster_id
        self._self_id = self_id
        self._introduce = introduce
        self._memory = dict(memory)
        self._nonces: dict[MemberId, tuple[int, int]] = {}
        """The boot count and the random nonce of each peer's last accepted hello. They identify its process."""
        self.refused: dict[MemberId, str] = {}
        """The reason for which each peer is refused, for the status."""

        self.is_dirty = False
        """True if the memory has changed since it was last taken for the journal."""

        self._commit_due_ns = 0

    def add_to_commit(self, log: LogImage, clock: Clock) -> None:
        """Add the peers' latest boot counts and indexes to the next journal commit, at a limited rate."""
        if self.is_dirty and (now_ns := clock.monotonic_ns()) >= self._commit_due_ns:
            self._commit_due_ns = now_ns + PEER_MEMORY_EVERY_NS
            log.remember_peers(self.memory())

    def memory(self) -> dict[MemberId, PeerMemory]:
        """Return the memory of all peers for the journal, and clear `is_dirty`."""
        self.is_dirty = False
        return self._memory

    def memory_of(self, member: MemberId) -> PeerMemory:
        """Return the highest boot count and index that the peer has shown."""
        return self._memory.get(member, _NOTHING)

    def remember(self, member: MemberId, known: PeerMemory) -> None:
        self._memory[member] = known
        self.is_dirty = True

    def observe(self, frame: peer_pb2.Frame) -> bool:
        """Record the boot count and high index in a frame. Return whether it is the first of the peer's boot.

        A hello does not count: its sender has not recorded the link yet (divergence.py).
        """
        member = MemberId(frame.from_member)
        known = self._memory.get(member, _NOTHING)
        if frame.high_index > known.high_index or frame.boot_count > known.boot_count:
            boot = max(frame.boot_count, known.boot_count)
            high = max(frame.high_index, known.high_index)
            self.remember(member, replace(known, boot_count=boot, high_index=high))
        return frame.boot_count > known.boot_count

    def keep(self, members: Collection[MemberId]) -> None:
        """Forget all peers but `members`. The others were removed, and their ids never come back."""
        gone = [member for member in (*self._memory, *self.refused) if member not in members]
        for member in gone:
            self._memory.pop(member, None)
            self.refused.pop(member, None)
            self._nonces.pop(member, None)
            self.is_dirty = True

    def check_hello(self, frame: peer_pb2.Frame, *, may_have_less: bool = False) -> peer_pb2.Refusal | None:
        """Return why a peer that connects is refused, or None to accept it.

        may_have_less: lost data is no reason, because the peer checks for that itself.
        """
        refusal = self._check_identity(frame) or (None if may_have_less else self._check_amnesia(frame))
        member = MemberId(frame.from_member)
        if refusal is None:
            self.refused.pop(member, None)
            self._nonces[member] = (frame.boot_count, frame.hello.boot_nonce)
        elif refusal.reason not in _STRANGERS:
            self.refused[member] = refusal.message
        return refusal

    def _check_identity(self, frame: peer_pb2.Frame) -> peer_pb2.Refusal | None:
        """Return a refusal if the peer has another protocol or cluster, wants another node, or is no member."""
        hello = frame.hello
        if hello.protocol != PROTOCOL:
            text = (
                f"{hello.name} speaks peer protocol {hello.protocol}, this node {PROTOCOL}: upgrade the older"
            )
            return peer_pb2.Refusal(reason=_Reason.REASON_VERSION, message=text)
        if hello.cluster_id != self._cluster_id or hello.to_member != self._self_id:
            text = (
                f"{hello.name} is of cluster {hex_id(hello.cluster_id)} and looks for member "
                f"{hex_id(hello.to_member)}; "
                f"this is member {hex_id(self._self_id)} of cluster {hex_id(self._cluster_id)}"
            )
            return peer_pb2.Refusal(reason=_Reason.REASON_OTHER_CLUSTER, message=text)
        return self._introduce(frame)

    def _check_amnesia(self, frame: peer_pb2.Frame) -> peer_pb2.Refusal | None:
        """Return a refusal if the peer has a lower boot count or index than before, or is a second process of one
        boot.
        """
        hello = frame.hello
        member = MemberId(frame.from_member)
        if self._nonces.get(member) == (frame.boot_count, hello.boot_nonce):
            # The same process: this hello may only have been overtaken by a frame on another stream.
            return None
        known = self.memory_of(member)
        if frame.boot_count < known.boot_count or frame.high_index < known.high_index:
            text = (
                f"{hello.name} acknowledged up to index {known.high_index} in boot {known.boot_count} and comes back "
                f"with index {frame.high_index} in boot {frame.boot_count}: its data directory is older than what it "
                "promised (restored image, cloned card, or a card that lost flushed data). It must not vote"
            )
            return peer_pb2.Refusal(reason=_Reason.REASON_AMNESIA, message=text)
        boot, nonce = self._nonces.get(member, (0, 0))
        if boot == frame.boot_count and nonce != hello.boot_nonce:
            text = (
                f"a second process says that it is {hello.name} ({hex_id(member)}) in boot {boot}: a copy of the data "
                "directory runs as well, or the card lost a boot that it had said was stored. Of two that run stop one "
                "permanently; it must not vote"
            )
            return peer_pb2.Refusal(reason=_Reason.REASON_TWO_HOLDERS, message=text)
        return None
