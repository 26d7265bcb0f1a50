"""Takes a node's automatic backups when they are due, and says why the last one is too old. Loop thread."""

from __future__ import annotations

import asyncio
import errno
import logging
import math
from contextlib import aclosing, suppress
from typing import Final

from appliance.daemon.backups.folder import STALL_S_MAX, BackupFolder
from appliance.daemon.backups.size import TooLarge, will_exceed_soon
from appliance.errors import NoLeader, RaftberryError
from appliance.host.filesystem import FAT_ADVICE
from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.node.recovery.last_backup import is_of_the_future, last_backup, record_backup
from appliance.node.runtime import Node
from appliance.state.settings.backups import BackupSchedule
from appliance.util.plural import first_named
from appliance.util.shell import shell_command
from raftberry.v1 import reading_pb2

log = logging.getLogger(__name__)

POLL_EVERY_S: Final = 60.0
"""The polling interval: how late a due backup may begin. A poll costs one listing of the folder."""

RETRY_S: Final = 600.0
"""The delay after a due backup has failed. It is longer, because each attempt may read the whole store."""

RETRY_PER_ATTEMPT: Final = 3
"""The least delay after a failure, in durations of that attempt. With a large store, one may take hours."""

_FULL: Final = (errno.ENOSPC, errno.EDQUOT)


class Backups:
    """Takes and rotates the backups of one schedule."""

    def __init__(self, schedule: BackupSchedule, folder: BackupFolder, node: Node) -> None:
        self.folder = folder
        self._schedule = schedule
        self._node = node
        self._clock = node.cluster_clock
        self._newest_ns: int | None = None
        """The time of the folder's newest complete backup, 0 if it has none. None until the folder has answered."""

        self._recorded_ns: int | None = None
        """The backup time that this object last had committed to the replicated state."""

        self._failure = ""
        """Why the last poll failed. That is no problem while the last backup is fresh: a NAS may sleep."""

        self._has_made_space = False
        """Whether backups were deleted for one that is not written yet. No more go then: a NAS's snapshots may hold
        their space."""

        self._is_at_quota = False
        """Whether older backups had to go for the last one, although the disk shows space for another."""

        self._too_large: TooLarge | None = None
        self._is_near_file_limit = False

    async def run(self) -> None:
        """Poll until cancelled, taking a backup whenever one is due."""
        loop = asyncio.get_running_loop()
        while True:
            began_s = loop.time()
            await self.poll()
            retry_s = max(RETRY_S, RETRY_PER_ATTEMPT * (loop.time() - began_s))
            is_retry = self._failure and not self._is_fresh(self._newest_ns or 0)
            await asyncio.sleep(retry_s if is_retry else POLL_EVERY_S)

    async def poll(self) -> None:
        """Take a backup if one is due, and commit the newest backup's time to the replicated state.

        Does nothing while the clock is not set.
        """
        if self._clock.wall_ns() < CLOCK_EARLIEST_UNIX_NANO:
            return
        failure = await self._back_up_if_due()
        if failure and failure != self._failure:
            log.warning("the folder for backups fails: %s", failure)
        self._failure = failure
        # Each time is recorded once. Otherwise two nodes whose clocks differ would overwrite each other for ever.
        newest_ns = self._newest_ns
        if newest_ns is None or newest_ns == self._recorded_ns:
            return
        if await record_backup(self._node, newest_ns, written_by=self._node.name):
            self._recorded_ns = newest_ns

    def follows(self, schedule: BackupSchedule | None) -> bool:
        """Return whether this is its schedule, and its last poll has not failed."""
        return schedule == self._schedule and not self._failure

    def problem(self) -> str:
        """Return the status text for an overdue, ahead, future or damaged backup, or for a disk's limits, or ""."""
        # The record knows manual backups, and this node's last one before its start. Another node's backups would
        # hide for ever that this one writes none.
        last = last_backup(self._node)
        recorded_ns = last.time_unix_nano if last.written_by in ("", self._node.name) else 0
        if self._failure and not self._is_fresh(max(self._newest_ns or 0, recorded_ns)):
            return f"no fresh backup: {self._failure}"
        if ahead := self.folder.ahead():
            return (
                "a backup has writes that this cluster lacks, as after a start from an old image: "
                f"{first_named(ahead, 1)}; `sudo raftberry import FILE` adds its readings, "
                "then delete it or move it away"
            )
        if future := self.folder.future(self._clock.wall_ns()):
            return f"a backup has a date of the future: {first_named(future, 1)}; check the clock, or move it away"
        if damaged := self.folder.damaged():
            return (
                f"a backup was found corrupt: {first_named(damaged, 1)}; its disk may be failing: check or replace it. "
                f"`{shell_command('sudo rm -f', damaged[0], self.folder.damage_marker)}` ends this warning"
            )
        if self._is_near_file_limit:
            return f"backups will soon be too large for {self._schedule.folder}. {FAT_ADVICE}"
        count, keep = self.folder.count(), self._schedule.keep
        if count < keep and (self._is_at_quota or self.folder.is_full()):
            return f"only {count} of {keep} backups fit, so the oldest go early: {self._describe_full()}"
        return ""

    def _is_fresh(self, made_ns: int) -> bool:
        """Return whether a backup made at `made_ns` is younger than the interval, and not dated in the future."""
        now_ns = self._clock.wall_ns()
        return now_ns < made_ns + self._schedule.every_ns and not is_of_the_future(made_ns, now_ns)

    async def _back_up_if_due(self) -> str:
        """Scan the folder, then take a backup and rotate if one is due. Return the error's text, or an empty string."""
        try:
            await self.folder.scan(self._node.cluster_id)
            await self._mark_lost_history()
            self._newest_ns = await self.folder.newest_ns(self._clock.wall_ns())
            limit_bytes = self.folder.disk.file_bytes_max
            self._is_near_file_limit = limit_bytes is not None and will_exceed_soon(
                limit_bytes, self._store_bytes(), self.folder.past(self._clock.wall_ns())
            )
            if not self._is_fresh(self._newest_ns) and not await self._take_if_it_fits():
                return f"it is too large for {self._schedule.folder}. {FAT_ADVICE}"
        except TimeoutError:
            return f"{self._schedule.folder} does not answer for {STALL_S_MAX:g} s"
        except OSError as error:
            return self._describe_full() if error.errno in _FULL else str(error)
        except RaftberryError as error:
            return str(error)
        return ""

    async def _mark_lost_history(self) -> None:
        """Take the backups with entries beyond the cluster's commit index out of the rotation.

        After a start from an old disk image, they may be the only copy of those entries.
        """
        if self.folder.beyond(self._node.state.position.index):
            # Only a majority can tell an old image from a node that is still catching up.
            with suppress(NoLeader):
                position = await self._node.read_barrier(
                    reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=None
                )
                await self.folder.mark_ahead(self.folder.beyond(position.index))

    async def _take_if_it_fits(self) -> bool:
        """Take a backup and rotate. Return False if the disk takes no file of its size."""
        disk, store_bytes, now_ns = self.folder.disk, self._store_bytes(), self._clock.wall_ns()
        if self._too_large and self._too_large.still_holds(disk, store_bytes, now_ns):
            return False
        self._too_large = None
        limit_bytes = disk.file_bytes_max or math.inf
        # A backup lacks the unused parts of the store's pages, so that of a larger store may still fit.
        if store_bytes <= limit_bytes or await self._measure(up_to_bytes=limit_bytes) <= limit_bytes:
            try:
                await self._take_and_rotate()
                return True
            except OSError as error:
                # A share does not tell its limit beforehand.
                if error.errno != errno.EFBIG:
                    raise
        self._too_large = TooLarge(disk, store_bytes, now_ns)
        return False

    def _store_bytes(self) -> int:
        return self._node.status().store_size_bytes

    async def _take_and_rotate(self) -> None:
        """Take a backup and delete the surplus ones. If the disk is full, make space, and try once more."""
        try:
            await self._take()
        except OSError as error:
            if error.errno not in _FULL or self._has_made_space or not await self._make_space():
                raise
            self._has_made_space = True
            await self._take()
        keep = self._schedule.keep
        await self.folder.keep(keep, self._clock.wall_ns(), index=self._node.state.position.index)
        self._is_at_quota = self._has_made_space and not self.folder.is_full()
        self._has_made_space = False

    async def _measure(self, *, up_to_bytes: float = math.inf) -> int:
        """Return the size of a backup without writing it. The count ends once it has passed `up_to_bytes`."""
        size_bytes = 0
        async with aclosing(
            await self._node.backup(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)
        ) as backup:
            async for chunks in backup:
                size_bytes += sum(map(len, chunks))
                if size_bytes > up_to_bytes:
                    break
        return size_bytes

    async def _make_space(self) -> bool:
        """Delete old backups for a new one. Return whether any was deleted."""
        size_bytes = await self._measure()
        index = self._node.state.position.index
        return await self.folder.make_space(size_bytes, self._clock.wall_ns(), index=index)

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
            count = sum(cluster.count for cluster in others)
            text += f". It also has {count} of other cluster ids, such as {others[0].newest_file}"
        return text
