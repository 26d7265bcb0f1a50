"""Flow control: bounds how much of the log is on its way to each follower (H15).

Invariant: the bytes sent and not yet acknowledged stay below the bound plus one slice of the log. A follower at the
bound is paused until it has acknowledged enough: PySyncObj skips it, because it is reported as disconnected. No
follower stays paused for ever: entries that its send queue refused, or that it did not acknowledge for ACK_TIMEOUT_NS,
are sent again, without those that follow them. So a follower with a stalled disk holds no more than the bound in
memory.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Set

from msgspec import Struct, field

from appliance.consensus.core import Core
from appliance.limits import PEER_IN_FLIGHT_BYTES_MAX
from appliance.model import MemberId

ACK_TIMEOUT_NS = 2_000_000_000
"""The time without an acknowledgement after which a paused follower's entries are sent again.

An ack can be lost while the connection stays (a full send queue), and a follower that is sent a snapshot only rejects.
"""


class _Window(Struct):
    """The unacknowledged frames of one follower."""

    sent: deque[tuple[int, int]] = field(default_factory=deque)
    """The last index and the size of each frame, oldest first."""

    bytes: int = 0
    is_refused: bool = False
    progress_ns: int = 0
    """When an ack last shrank the window, or when its first frame was sent."""


class Flow:
    """Pauses replication to followers that have too many unacknowledged bytes."""

    def __init__(self, core: Core, now_ns: Callable[[], int], on_paused: Callable[[], None]) -> None:
        self._core = core
        self._on_paused = on_paused
        self._now_ns = now_ns
        self._windows: dict[MemberId, _Window] = {}
        self.paused: set[MemberId] = set()
        """The followers that are hidden from PySyncObj."""

    def set_members(self, members: Iterable[MemberId]) -> None:
        """Set the followers whose bytes in flight are tracked.

        A paused member that leaves is resumed, because it may return on the same link (H38).
        """
        members = tuple(members)
        for member in sorted(self.paused.difference(members)):
            self.paused.remove(member)
            self._core.connect(member)
        self._windows = {member: self._windows.get(member, _Window()) for member in members}

    def sent(self, member: MemberId, last_index: int, size: int) -> None:
        """Count a frame with `size` bytes of entries up to `last_index`, and pause the follower at the bound."""
        window = self._windows[member]
        if not window.sent:
            window.progress_ns = self._now_ns()
        window.sent.append((last_index, size))
        window.bytes += size
        if window.bytes >= PEER_IN_FLIGHT_BYTES_MAX:
            self._pause(member)

    def refused(self, member: MemberId, next_index: int) -> None:
        """Pause a follower whose entries from `next_index` on could not be sent, and move its nextIndex back there.

        Otherwise PySyncObj would retry in a loop.
        """
        self._core.set_next_index(member, next_index)
        self._windows[member].is_refused = True
        self._pause(member)

    def retry(self, connected: Set[MemberId]) -> None:
        """Resume followers whose queue was full or whose acknowledgement is overdue. Call once per heartbeat."""
        for member in sorted(connected & self.paused):
            window = self._windows[member]
            if window.is_refused and window.bytes < PEER_IN_FLIGHT_BYTES_MAX:
                self._resume(member, window)
            elif self._now_ns() - window.progress_ns >= ACK_TIMEOUT_NS:
                self._core.set_next_index(member, self._core.match_index(member) + 1)
                self.forget(member, is_connected=True)

    def _pause(self, member: MemberId) -> None:
        if member not in self.paused:
            self.paused.add(member)
            self._core.disconnect(member)
            self._on_paused()

    def _resume(self, member: MemberId, window: _Window) -> None:
        self.paused.discard(member)
        window.is_refused = False
        self._core.connect(member)

    def acknowledged(self, member: MemberId, index: int) -> bool:
        """Remove the frames up to `index` from a follower's window. Return True if that has resumed the follower."""
        window = self._windows[member]
        while window.sent and window.sent[0][0] <= index:
            window.bytes -= window.sent.popleft()[1]
            window.progress_ns = self._now_ns()
        # Half the bound, so that a slow follower is not paused and resumed at every frame.
        if member in self.paused and window.bytes < PEER_IN_FLIGHT_BYTES_MAX // 2:
            self._resume(member, window)
            return True
        return False

    def forget(self, member: MemberId, *, is_connected: bool) -> None:
        """Empty a follower's window and end its pause, because the entries in flight were lost or rejected."""
        if member not in self._windows:
            return
        if member in self.paused and is_connected:
            self._core.connect(member)
        self.paused.discard(member)
        self._windows[member] = _Window()

    def reset(self, connected: Set[MemberId]) -> None:
        """Empty all windows after a change of role. A peer that stayed paused could never be asked for its vote."""
        for member in self._windows:
            self.forget(member, is_connected=member in connected)
