"""Records the time of the newest backup in the replicated state, so that every node can remind the owner of it.

Invariant: a backup never fails because it could not be recorded. Loop thread.
"""

from __future__ import annotations

import logging
import time
from collections.abc import AsyncIterable, AsyncIterator, Iterable
from typing import Final

from appliance import features
from appliance.errors import RaftberryError
from appliance.node.standby import AnyNode
from appliance.state.settings.backups import LastBackup
from appliance.state.settings.operations import set_last_backup
from appliance.times.nanoseconds import SECOND_NS

log = logging.getLogger(__name__)

RECORD_WITHIN_NS: Final = 5 * SECOND_NS
REMIND_AFTER_NS: Final = 30 * 86_400 * SECOND_NS


async def record_backup(node: AnyNode, written_by: str = "", time_unix_nano: int | None = None) -> bool:
    """Record a backup, by default one that a client has fetched now. Return whether it was recorded."""
    if not node.has_quorum():
        return False
    try:
        operation = set_last_backup(LastBackup(time_unix_nano or node.wall_ns(), written_by))
        await node.commit(operation, deadline_ns=time.monotonic_ns() + RECORD_WITHIN_NS)
    except RaftberryError as error:
        log.debug("the time of a backup was not recorded: %s", error)
        return False
    return True


async def recorded_when_sent(node: AnyNode, backup: AsyncIterable[Iterable[bytes]]) -> AsyncIterator[bytes]:
    """Yield the pieces of a backup, and record it after the last one. The caller closes the backup."""
    async for pieces in backup:
        for piece in pieces:
            yield piece
    await record_backup(node)


def is_overdue(node: AnyNode, now_unix_nano: int) -> bool:
    """Return whether the owner shall be reminded of a backup. One that is dated far ahead has an unknown age."""
    settings = node.state.settings
    return (
        node.state.feature_level >= features.BACKUP_SETTINGS
        and settings.reminds_of_backups
        and abs(now_unix_nano - settings.last_backup.time_unix_nano) > REMIND_AFTER_NS
    )
