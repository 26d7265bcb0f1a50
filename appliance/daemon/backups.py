"""Takes a node's automatic backups when they are due, and says why the last one is too old. Loop thread."""

from __future__ import annotations

import asyncio
import errno
import logging
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Final

from appliance.daemon.backup_folder import STALL_S_MAX, BackupFolder
from appliance.errors import NoLeader, RaftberryError
from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.node.recovery.last_backup import is_of_the_future, last_backup, record_backup
from appliance.node.runtime import Node
from appliance.state.settings.backups import BackupSchedule
from raftberry.v1 import reading_pb2

log = logging.getLogger(__name__)

LOOK_EVERY_S: Final = 60.0
RETRY_S: Final = 600.0

_FULL: Final = (errno.ENOSPC, errno.EDQUOT)


class Backups:
    """Follows one schedule."""

    def __init__(self, schedule: BackupSchedule, folder: BackupFolder, node: Node) -> None:
        self.folder = folder
        self._schedule = schedule
        self._node = node
        self._clock = node.cluster_clock
        self._newest_ns: int | None = None
        """The time of the folder's newest complete backup, 0 if it has none. None until the folder has answered."""

        self._recorded_ns: int | None = None
        self._failure = ""
        """Why the last look has failed. That is no problem while the last backup is fresh: a NAS may sleep."""

    async def run(self) -> None:
        """Check repeatedly whether a backup is due. Never returns."""
        while True:
            await self.look()
            is_retry = self._failure and not self._is_fresh(self._newest_ns or 0)
            await asyncio.sleep(RETRY_S if is_retry else LOOK_EVERY_S)

    async def look(self) -> None:
        """Take a backup if one is due, and have the cluster record the newest."""
        if self._clock.wall_ns() < CLOCK_EARLIEST_UNIX_NANO:
            return
        failure = await self._cycle()
        if failure and failure != self._failure:
            log.warning("the folder for backups fails: %s", failure)
        self._failure = failure
        # Each is recorded once. Otherwise two nodes whose clocks differ would overwrite each other for ever.
        if self._newest_ns not in (None, self._recorded_ns) and await record_backup(
            self._node, self._newest_ns or 0, written_by=self._node.name
        ):
            self._recorded_ns = self._newest_ns

    def problem(self) -> str:
        """Return the text for the node's status, or an empty string."""
        # The record knows manual backups, and this node's last one before its start. Another node's backups would
        # hide for ever that this one writes none.
        last = last_backup(self._node)
        recorded_ns = last.time_unix_nano if last.written_by in ("", self._node.name) else 0
        if self._failure and not self._is_fresh(max(self._newest_ns or 0, recorded_ns)):
            return f"no fresh backup: {self._failure}"
        if ahead := self.folder.ahead():
            return (
                f"a backup has writes that this cluster lacks, as after a start from an old image: {_listed(ahead)}; "
                "`sudo raftberry import FILE` adds its readings, then delete it or move it away"
            )
        if future := self.folder.future(self._clock.wall_ns()):
            return f"a backup has a date of the future: {_listed(future)}; check the clock, or move it away"
        return ""

    def _is_fresh(self, made_ns: int) -> bool:
        now_ns = self._clock.wall_ns()
        return now_ns < made_ns + self._schedule.every_ns and not is_of_the_future(made_ns, now_ns)

    async def _cycle(self) -> str:
        """Return what has failed, or an empty string."""
        try:
            await self.folder.scan(self._node.cluster_id)
            await self._mark_lost_history()
            self._newest_ns = await self.folder.newest_ns(self._clock.wall_ns())
            if not self._is_fresh(self._newest_ns):
                await self._take_making_space()
                await self._keep(self._schedule.keep)
        except TimeoutError:
            return f"{self._schedule.folder} does not answer for {STALL_S_MAX:g} s"
        except OSError as error:
            return self._describe_full() if error.errno in _FULL else str(error)
        except RaftberryError as error:
            return str(error)
        return ""

    async def _mark_lost_history(self) -> None:
        """Protect the backups that are ahead of the cluster. After an old image, they may be the only copy."""
        if self.folder.beyond(self._node.state.position.index):
            # Only a majority can tell an old image from a node that is still catching up.
            with suppress(NoLeader):
                position = await self._node.read_barrier(
                    reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=None
                )
                await self.folder.mark_ahead(self.folder.beyond(position.index))

    async def _keep(self, count: int, *, reads_again: bool = False) -> bool:
        index = self._node.state.position.index
        return await self.folder.keep(count, self._clock.wall_ns(), index=index, reads_again=reads_again)

    async def _take_making_space(self) -> None:
        """Take a backup. On a full disk, first delete the one that it would replace, unless that is the only one.

        More is never deleted: whatever else fills the disk is for the owner to judge.
        """
        try:
            await self._take()
        except OSError as error:
            count = max(self._schedule.keep - 1, 1)
            if error.errno not in _FULL or not await self._keep(count, reads_again=True):
                raise
            await self._take()

    async def _take(self) -> None:
        """Write a backup of all acknowledged data, or of this node's data if there is no majority."""
        try:
            backup = await self._node.backup(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=None)
        except NoLeader:
            backup = await self._node.backup(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
        async with aclosing(backup):
            path = await self.folder.write(backup, self._clock.wall_ns())
        self._newest_ns = await self.folder.accept(path)
        log.info("wrote a backup file=%s", path)

    def _describe_full(self) -> str:
        fewer = "keep fewer backups" if self._schedule.keep > 2 else "use a disk with space for two backups"
        text = f"{self._schedule.folder} is full; make space, or {fewer}"
        if others := self.folder.others():
            count = sum(one.count for one in others)
            text += f". It also has {count} of other cluster ids, such as {others[0].newest_file}"
        return text


def _listed(paths: list[Path]) -> str:
    return f"{paths[0]} and {len(paths) - 1} more" if len(paths) > 1 else str(paths[0])
