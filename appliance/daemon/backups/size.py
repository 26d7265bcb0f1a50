"""Tells when automatic backups outgrow the largest file that their disk takes, as at FAT's 4 GiB."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from appliance.daemon.backups.folder import BackupFile, Disk
from appliance.times.nanoseconds import DAY_NS

WARN_AT_SHARE: Final = 0.75
WARN_AHEAD_NS: Final = 14 * DAY_NS
"""The owner must get to the disk. Fast sensors fill the last quarter of a file in a day."""

RETRY_BELOW_SHARE: Final = 0.95
"""The size to which a store must shrink for an early attempt. One under a policy shrinks a little all the time."""


class TooLarge(NamedTuple):
    """The circumstances in which a backup did not fit into one file."""

    disk: Disk
    store_bytes: int
    time_unix_nano: int

    def still_holds(self, disk: Disk, store_bytes: int, now_unix_nano: int) -> bool:
        """Return whether another attempt would be in vain. One a day is made: a share may get a new disk unseen."""
        has_shrunk = store_bytes < self.store_bytes * RETRY_BELOW_SHARE
        return disk == self.disk and not has_shrunk and 0 <= now_unix_nano - self.time_unix_nano < DAY_NS


def will_exceed_soon(limit_bytes: int, store_bytes: int, backups: Sequence[BackupFile]) -> bool:
    """Return whether backups will soon pass a limit, by the store's size or by their growth. backups: newest first."""
    if store_bytes >= limit_bytes * WARN_AT_SHARE:
        return True
    if not backups:
        return False
    newest, oldest = backups[0], backups[-1]
    # The growth of a few hours, as by an import, says little about weeks.
    passed_ns = max(newest.time_unix_nano - oldest.time_unix_nano, DAY_NS)
    growth_bytes = (newest.size_bytes - oldest.size_bytes) * WARN_AHEAD_NS // passed_ns
    return newest.size_bytes + growth_bytes > limit_bytes
