"""Interface between a node and the process that runs it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from msgspec import Struct, field

from appliance.model import ClusterId, Member, MemberId, ReturnedMember
from appliance.replication.serving.interfaces import AddressSetter, NoSetter
from appliance.storage.store import Store
from appliance.times.nanoseconds import MILLISECOND_NS
from raftberry.internal.v1 import peer_pb2

Send = Callable[[MemberId, peer_pb2.Frame, bool], bool]
"""A function that takes (peer, frame, is_bulk) and returns whether the frame was queued."""

SEND_RETRY_NS: Final = 20 * MILLISECOND_NS
"""The pause after a frame was not queued. No event says when there is room again, and a LAN empties a queue by then."""


def _ignore(*_: object) -> None:
    pass


def _reraise(_job: str, error: Exception) -> None:
    raise error


class NodeHooks(Struct, frozen=True, kw_only=True):
    """Callbacks of one node, called on the loop thread. A process leaves out those that it does not need."""

    send: Send
    """Queue a frame for a peer. Returns False if the peer is not connected, or its queue is full."""

    wake: Callable[[], None]
    """Call the scheduler's `run` soon."""

    address_setter: AddressSetter = field(default_factory=NoSetter)
    """Sets the shared address on this machine."""

    is_clock_synchronized: Callable[[], bool | None] = lambda: True
    """Returns whether a time service keeps the node's clock right, or None if that is not known."""

    cpu_ns: Callable[[], int] | None = None
    """Returns the CPU time that the process has used. With it, the node measures how long work waits for its loop."""

    on_job_failed: Callable[[str, Exception], None] = _reraise
    """Called with the name and the error of a job that only reads the state. If it returns, the node goes on."""

    on_store_replaced: Callable[[Store], None] = _ignore
    """Called with the new store after a snapshot was installed."""

    restart_for_log: Callable[[str], bool] = lambda _finding: False
    """Asks for a new start, which may trim a damaged entry. Returns whether one follows."""

    on_quarantined: Callable[[str], None] = _ignore
    """Called with the reason when the node enters quarantine. The next start needs it."""

    on_diverged: Callable[[str], None] = _ignore
    """Called with the reason when the node holds committed entries that its cluster lacks. The next start needs it."""

    on_removed: Callable[[str], None] = _ignore
    """Called with the reason when the node was removed from the cluster. The next start needs it."""

    on_outlived: Callable[[ClusterId], None] = _ignore
    """Called with the id of a cluster that superseded this one, if this one continues. The next start needs it."""

    on_returned: Callable[[tuple[ReturnedMember, ...]], None] = _ignore
    """Called with the old members that hold entries which a recovery left behind. The next start needs them."""

    on_reached: Callable[[Mapping[MemberId, str]], None] = _ignore
    """Called with the hints at which peers last answered. The next start needs them."""

    on_peers_changed: Callable[[Sequence[Member]], None] = _ignore
    """Called with the members to connect to."""

    on_members_heard: Callable[[Sequence[Member], int], None] = _ignore
    """Called with the newest committed members and the version of their configuration. The next start needs them."""
