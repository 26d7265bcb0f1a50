"""Judges whether a member that is behind gets closer, and estimates how long the rest will take.

The leader keeps one record for each such member, and a follower one for itself. Each sees what the other forgets: the
leader's record outlasts a restart of the member, and the member's a change of leader. Loop thread only.
"""

from __future__ import annotations

from collections import deque
from typing import Final, TypeVar

from appliance.replication.snapshots.sender import TransferProgress
from appliance.replication.space.log_sizes import LogSizes
from appliance.replication.status import CatchUpStatus, Obstacle
from appliance.times.nanoseconds import SECOND_NS

HISTORY_NS: Final = 60 * SECOND_NS
"""The time for which samples are kept. A rate over this time evens out checkpoints and short losses of the link."""

STALLED_AFTER_NS: Final = 60 * SECOND_NS

ATTEMPTS_MAX: Final = 3
"""A restart or an election makes a snapshot begin anew. After so many attempts that got no further than the first,
only bytes beyond the furthest one are progress."""

_Value = TypeVar("_Value")


def add_sample(samples: deque[tuple[int, _Value]], now_ns: int, value: _Value) -> None:
    """Append a sample, and keep only one that is older than HISTORY_NS."""
    samples.append((now_ns, value))
    while len(samples) > 1 and now_ns - samples[1][0] >= HISTORY_NS:
        samples.popleft()


def latest_sample(samples: deque[tuple[int, _Value]], until_ns: int, default: _Value) -> _Value:
    return next((value for at_ns, value in reversed(samples) if at_ns <= until_ns), default)


class _Gap:
    """The distance between a position and an end, which may both move."""

    def __init__(self, position: int) -> None:
        self.start = self.position = position
        self._missing: deque[tuple[int, int]] = deque()
        """Samples of the time and of the amount that was missing then, of which one may be older than HISTORY_NS."""

    def add(self, now_ns: int, position: int, end: int) -> None:
        self.position = position
        add_sample(self._missing, now_ns, max(end - position, 1))

    def percent(self) -> int:
        done = max(self.position - self.start, 0)
        return 100 * done // (done + self._missing[-1][1])

    def seconds_left(self) -> int | None:
        """Extrapolate how fast the gap closes. None if it does not."""
        (began_ns, missing_before), (now_ns, missing) = self._missing[0], self._missing[-1]
        if missing >= missing_before:
            return None
        return missing * (now_ns - began_ns) // (missing_before - missing) // SECOND_NS

    def has_full_history(self) -> bool:
        return self._missing[-1][0] - self._missing[0][0] >= HISTORY_NS


class _Stage:
    """The estimate for one snapshot, whose positions are bytes, or for one run through the log, with indexes."""

    def __init__(self, transfer_id: int | None) -> None:
        self.transfer_id = transfer_id
        self._partial_bytes = 0
        self._offset = 0
        self._bytes = _Gap(0)
        self._entries = _Gap(0)

    def add(self, now_ns: int, position: int, partial_bytes: int, end: int, sizes: LogSizes) -> None:
        if self.transfer_id is not None:
            self._bytes.add(now_ns, position, end)
            return
        if position != self._entries.position:
            self._offset += self._partial_bytes
        self._partial_bytes = partial_bytes
        # Until its first ack, the leader does not know where a member's log ends.
        if not self._entries.start or position < self._entries.start:
            self._entries = _Gap(position)
            self._offset = sizes.offset_of(position)
            self._bytes = _Gap(self._offset)
        # The estimate takes neighbouring entries for equally large, so more may have arrived.
        estimate = sizes.offset_of(position, earlier=(self._entries.position, self._offset))
        self._offset = max(self._offset, estimate)
        self._bytes.add(now_ns, self._offset + partial_bytes, sizes.offset_of(end))
        self._entries.add(now_ns, position, end)

    def percent(self) -> int:
        return self._bytes.percent()

    def seconds_left(self) -> int | None:
        """Extrapolate by bytes, since an import's entries are a thousand times as large as a sensor's.

        A member that works through tiny entries while large ones arrive gains only in their number.
        """
        seconds = self._bytes.seconds_left()
        if seconds is None and self.transfer_id is None:
            return self._entries.seconds_left()
        return seconds

    def is_outpaced(self) -> bool:
        """Return whether the log has grown as fast as the member has advanced in it, for all of HISTORY_NS."""
        return self.transfer_id is None and self._entries.has_full_history() and self.seconds_left() is None


class _Attempts:
    """Counts the snapshots that a member has begun in vain."""

    def __init__(self) -> None:
        self._latest: TransferProgress | None = None
        self._is_installed = False
        self._vain_count = 0
        self._furthest_bytes = 0
        """The most that an attempt before the latest has got."""

        self._was_any_installed = False

    def add(self, index: int, transfer: TransferProgress | None) -> None:
        latest = self._latest
        self._is_installed = latest is not None and index >= latest.position.index
        if transfer is None or not transfer.stored_bytes:
            return
        if latest is not None and transfer.transfer_id != latest.transfer_id:
            self._vain_count += 0 if self._is_further(latest) else 1
            self._furthest_bytes = max(self._furthest_bytes, latest.stored_bytes)
            self._was_any_installed |= self._is_installed
            self._is_installed = False
        self._latest = transfer

    def _is_further(self, attempt: TransferProgress) -> bool:
        # After a whole snapshot that the log has outrun, the next one is larger only because the store has grown.
        return 0 < self._furthest_bytes < attempt.stored_bytes and not self._was_any_installed

    def are_in_vain(self) -> bool:
        if self._latest is None or self._is_installed:
            return False
        return self._vain_count >= ATTEMPTS_MAX and not self._is_further(self._latest)


class CatchUpProgress:
    """The record of one member, from the time at which it is behind until it has caught up."""

    def __init__(self, now_ns: int) -> None:
        self._index = 0
        self._partial_bytes = 0
        """The most that has arrived of the frame after `_index`. A lost link makes that frame begin anew."""

        self._transfer: TransferProgress | None = None
        self._attempts = _Attempts()
        self._stage: _Stage | None = None
        self._moved_ns = now_ns
        self.active_ns = now_ns
        """When it last advanced, or was seen with a snapshot to install. The log is kept for GIVE_UP_NS more."""

        self.snapshot_index = 0
        """The index of the last snapshot that it was sent."""

        self.outrun_limit = ""
        """The place that had no room for the log that the member needed after a snapshot."""

    def add(self, now_ns: int, index: int, partial_bytes: int, transfer: TransferProgress | None) -> None:
        """Record the member's applied index, the bytes of the frame after it, and its snapshot."""
        has_moved = (index, partial_bytes) > (self._index, self._partial_bytes)
        if transfer is not None:
            self.snapshot_index = transfer.position.index
            has_moved = transfer.stored_bytes > 0 and transfer != self._transfer
        if has_moved:
            self._moved_ns = self.active_ns = now_ns
        self._partial_bytes = (
            max(self._partial_bytes, partial_bytes) if index == self._index else partial_bytes
        )
        self._index = index
        self._transfer = transfer
        self._attempts.add(index, transfer)

    def estimate(self, now_ns: int, commit_index: int, sizes: LogSizes) -> None:
        """Measure what the member lacks after `add`. Only the leader knows the sizes of that."""
        transfer = self._transfer
        transfer_id = transfer.transfer_id if transfer else None
        if self._stage is None or self._stage.transfer_id != transfer_id:
            self._stage = _Stage(transfer_id)
        if transfer:
            self._stage.add(now_ns, transfer.stored_bytes, 0, transfer.total_bytes, sizes)
        else:
            index = max(self._index, self.snapshot_index)
            self._stage.add(now_ns, index, self._partial_bytes, commit_index, sizes)

    def status(self, now_ns: int, obstacle: str, free_bytes: int | None = None) -> CatchUpStatus:
        """Return the verdict. `obstacle` and `free_bytes` are what the member knows of itself and its disk."""
        transfer, stage = self._transfer, self._stage
        if not obstacle and self._attempts.are_in_vain():
            obstacle = Obstacle.RESTARTS
        is_stalled = now_ns - self._moved_ns >= STALLED_AFTER_NS or (
            stage is not None and stage.is_outpaced()
        )
        is_progressing = not (obstacle or is_stalled)
        # The new store may be smaller than the leader's, so the attempt goes on. But no time is promised.
        if transfer and free_bytes is not None and free_bytes < transfer.total_bytes - transfer.stored_bytes:
            obstacle = obstacle or Obstacle.LOW_SPACE
        return CatchUpStatus(
            progressing=is_progressing,
            snapshot_bytes=transfer.stored_bytes if transfer else None,
            percent=stage.percent() if stage else None,
            seconds_left=stage.seconds_left() if stage and not obstacle else None,
            obstacle=str(obstacle),
        )
