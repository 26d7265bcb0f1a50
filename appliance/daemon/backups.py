"""Takes automatic backups and reports failures. Loop thread; files are written in a thread of their own."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, Protocol, TypeVar

from appliance.daemon.backup_folder import BackupFolder
from appliance.errors import NoLeader, RaftberryError
from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.node.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.node.reads.scan import RunningScan
from appliance.state.settings.backups import BackupSchedule
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS
from raftberry.v1 import reading_pb2

log = logging.getLogger(__name__)

LOOK_EVERY_S: Final = 60.0
RETRY_S: Final = 600.0
STALL_S_MAX: Final = 120.0
"""The longest time without progress. After it the backup ends, so that the store can free the space that it holds."""

Result = TypeVar("Result")


class BackupSource(Protocol):
    async def backup(self, consistency: int, *, deadline_ns: int | None) -> RunningScan[bytes]: ...

    async def tell_targets(self, text: str, is_wanted: Callable[[str], bool]) -> dict[str, Delivery]:
        """Send a message from this node to alarm targets, by name. Returns the delivery for each."""


class Backups:
    """Takes the backups of one node.

    `problem` says why there is no recent one. Empty if there is. `record` gets the time of the newest one at each
    look.
    """

    def __init__(
        self,
        schedule: BackupSchedule,
        folder: BackupFolder,
        node: BackupSource,
        clock: Clock,
        record: Callable[[int], Awaitable[None]],
    ) -> None:
        self._schedule = schedule
        self._record = record
        self._folder = folder
        self._node = node
        self._clock = clock
        self._files = ThreadPoolExecutor(1, "backup")
        self._told: set[str] = set()
        """The alarm targets that were told of the problem."""

        self._future: list[Path] = []
        self.problem = ""

    async def run(self) -> None:
        """Check repeatedly whether a backup is due. Never returns."""
        while True:
            await self.look()
            await asyncio.sleep(RETRY_S if self.problem else LOOK_EVERY_S)

    async def look(self) -> None:
        """Take a backup if one is due. Tell the alarm targets about a lasting problem, and about its end."""
        problem = await self._cycle()
        if problem and problem != self.problem:
            log.warning("no backup: %s", problem)
        # A disk may be missing for a moment. Only a problem that lasts is reported.
        is_lasting = bool(problem and self.problem)
        self.problem = problem
        if is_lasting or (self._told and not problem):
            await self._tell()

    def describe(self) -> str:
        """Return the problem for the node's status."""
        if self.problem:
            return f"no fresh backup: {self.problem}"
        if not self._future:
            return ""
        more = f" and {len(self._future) - 1} more" if len(self._future) > 1 else ""
        return f"a backup has a date of the future: {self._future[0]}{more}; check the clock, or move it away"

    def close(self) -> None:
        self._files.shutdown(wait=False, cancel_futures=True)

    async def _cycle(self) -> str:
        """Return why there is no recent backup, or an empty string."""
        now_ns = self._clock.wall_ns()
        if now_ns < CLOCK_EARLIEST_UNIX_NANO:
            return self.problem
        try:
            if trouble := await self._in_thread(self._folder.trouble):
                return trouble
            listing = await self._in_thread(partial(self._folder.listing, now_ns))
            self._note_future(listing.future)
            if listing.past and now_ns < max(listing.past) + self._schedule.every_ns:
                await self._record(max(listing.past))
                return ""
            await self._take(now_ns)
            # The name of a file has whole seconds.
            await self._record(now_ns - now_ns % SECOND_NS)
        except TimeoutError:
            return f"{self._schedule.folder} takes nothing for {STALL_S_MAX:g} s"
        except (OSError, RaftberryError) as error:
            return str(error)
        return ""

    def _note_future(self, files: list[Path]) -> None:
        for file in sorted(set(files) - set(self._future)):
            log.warning("a backup has a date of the future and is left alone file=%s", file)
        self._future = files

    async def _take(self, now_ns: int) -> None:
        """Write a backup, read it back, and delete the oldest ones."""
        await self._in_thread(self._folder.delete_unfinished)
        scan = await self._begin()
        try:
            file, writing = self._folder.begin(now_ns)
            out = await self._in_thread(writing.__enter__)
            try:
                async for chunks in scan:
                    data = b"".join(chunks)
                    await self._in_thread(partial(out.write, data))
            except BaseException as error:
                # A disk that fails here too must not hide the first error, which may be a cancellation.
                with suppress(OSError):
                    await self._in_thread(partial(writing.__exit__, type(error), error, None))
                raise
            await self._in_thread(partial(writing.__exit__, None, None, None))
        finally:
            await scan.aclose()
        await self._in_thread(partial(self._folder.check, file), bound_s=None)
        await self._in_thread(partial(self._folder.keep, self._schedule.keep, now_ns))
        log.info("wrote a backup file=%s", file)

    async def _begin(self) -> RunningScan[bytes]:
        """Start a backup of all acknowledged data, or of this node's data if there is no majority."""
        try:
            return await self._node.backup(reading_pb2.CONSISTENCY_LINEARIZABLE, deadline_ns=None)
        except NoLeader:
            return await self._node.backup(reading_pb2.CONSISTENCY_LOCAL, deadline_ns=None)

    async def _tell(self) -> None:
        """Tell each alarm target once that there is no recent backup, and once when there is one again."""
        if self.problem:
            found = await self._node.tell_targets(
                f"There is no fresh backup: {self.problem}", lambda name: name not in self._told
            )
            self._told |= _sent(found)
        else:
            found = await self._node.tell_targets("There is a fresh backup again.", self._told.__contains__)
            self._told -= _sent(found)

    async def _in_thread(self, work: Callable[[], Result], *, bound_s: float | None = STALL_S_MAX) -> Result:
        async with asyncio.timeout(bound_s):
            return await asyncio.get_running_loop().run_in_executor(self._files, work)


def _sent(found: Mapping[str, Delivery]) -> set[str]:
    return {name for name, delivery in found.items() if delivery.verdict is DeliveryVerdict.SENT}
