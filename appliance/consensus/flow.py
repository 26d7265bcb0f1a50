"""Flow control: bounds how much of the log is on its way to each follower (H15).

Invariant: the bytes sent and not yet acknowledged stay below the bound plus one slice of the log. A follower at the
bound is paused until it has acknowledged enough: PySyncObj skips it, because it is reported as disconnected. No
follower stays paused for ever: entries that its send queue refused are offered again, and one at the bound is probed by
an AppendEntries without entries. Its ack resumes it, and its rejection shows what is missing. So no entry is sent twice
because a link or a disk is slow, and a follower with a stalled disk holds no more than the bound in memory (H45).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Set

from msgspec import Struct, field

from appliance.consensus.core import Core
from appliance.limits import PEER_IN_FLIGHT_BYTES_MAX
from appliance.model import MemberId, Position


class _Window(Struct):
    """The unacknowledged frames of one follower."""

    sent: deque[tuple[Position, int]] = field(default_factory=deque)
    """The last entry and the size of each frame, oldest first."""

    bytes: int = 0
    is_refused: bool = False


class Flow:
    """Pauses replication to followers that have too many unacknowledged bytes."""

    def __init__(
        self, core: Core, on_paused: Callable[[], None], send_probe: Callable[[MemberId, Position], None]
    ) -> None:
        self._core = core
        self._on_paused = on_paused
        self._send_probe = send_probe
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

    def sent(self, member: MemberId, last: Position, size: int) -> None:
        """Count a frame with `size` bytes of entries up to `last`, and pause the follower at the bound."""
        window = self._windows[member]
        window.sent.append((last, size))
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
        """Resume the followers whose queue was full, and probe those at the bound. Call once per heartbeat.

        Entries can be lost while the connection stays: a follower drops them while it installs a snapshot.
        """
        for member in sorted(connected & self.paused):
            window = self._windows[member]
            if window.is_refused and window.bytes < PEER_IN_FLIGHT_BYTES_MAX:
                self._resume(member, window)
            else:
                last_sent, _ = window.sent[-1]
                self._send_probe(member, last_sent)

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
        while window.sent and window.sent[0][0].index <= index:
            window.bytes -= window.sent.popleft()[1]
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
