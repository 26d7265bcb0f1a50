"""Runs the spool in the process: opens its file, merges it through each serving phase, and writes it at the end.

Invariant: the file is touched only after this process has had the lock of the data directory. Loop thread only.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from appliance.errors import DataDirectoryRefused, StorageFailed, WrittenByNewer
from appliance.ingest.left_out import MQTT, LeftOut, Losses
from appliance.ingest.spool.merger import SpoolMerger
from appliance.ingest.spool.spool import Spool, scan
from appliance.limits import SPOOL_BYTES_MAX
from appliance.node.runtime import Node
from appliance.node.waiting import wait_until
from appliance.replication.core import NodeCore
from appliance.replication.status import Problem
from appliance.storage.directory import kept_from_others
from appliance.storage.spool_file import SPOOL_FILE, DiskSpoolFile
from appliance.times.clock import system_clock
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.plural import counted
from appliance.util.units import format_mib

log = logging.getLogger(__name__)

MERGE_S_MAX: Final = 1.0
WRITE_S_MAX: Final = 10.0
"""How long a stopping node waits for the merge, and then for its disk. The merge is optional: the file keeps the rest.
"""


class AsyncioSpoolLoop:
    def later(self, delay_ns: int, action: Callable[[], None]) -> None:
        asyncio.get_running_loop().call_later(max(delay_ns, 0) / SECOND_NS, action)

    def in_thread(self, job: Callable[[], Any], done: Callable[[Any], None]) -> None:
        def run() -> Any:
            try:
                return job()
            except StorageFailed as error:
                return error

        future = asyncio.get_running_loop().run_in_executor(None, run)
        future.add_done_callback(lambda _: done(future.result()))


class SpoolKeeper:
    def __init__(self, data: Path) -> None:
        self._data = data
        self._file = DiskSpoolFile(data)
        self._is_open = False
        self.spool = Spool(self._file, AsyncioSpoolLoop(), system_clock, writer=secrets.randbits(64))

    async def open(self) -> None:
        """Scan the spool file that an earlier process left, and start to use it.

        If that fails, the file stays as it is, and new records stay in memory.
        """
        if self._is_open:
            return
        try:
            contents = await asyncio.to_thread(scan, self._file)
        except (StorageFailed, WrittenByNewer) as error:
            log.error("the spool cannot be used: %s", error)
            self.spool.failure = f"{error}; then restart this node"
            return
        if contents.file_bytes:
            log.info("found a spool readings=%d retained=%d", contents.reading_count, len(contents.retained))
        self._is_open = True
        self.spool.failure = ""
        self.spool.begin(contents)

    async def close(self) -> int:
        """Flush the records in memory to the file at the end of the process, and return how many are lost.

        The data directory has been released by then, so this takes its lock again.
        """
        spool = self.spool
        if self._is_open and spool.durable_number < spool.last_number:
            with suppress(DataDirectoryRefused), kept_from_others(self._data):
                spool.write_within(0)
                await wait_until(
                    lambda: spool.durable_number == spool.last_number or bool(spool.failure), WRITE_S_MAX
                )
        if lost_count := spool.last_number - spool.durable_number:
            log.warning(
                "%d messages and samples are lost: the node ends before its spool has them", lost_count
            )
        return lost_count

    @contextmanager
    def merging(
        self, core: NodeCore, node: Node, left_out: LeftOut, count_wired: Callable[[Losses], None]
    ) -> Iterator[None]:
        """Merge the spool into the cluster through this node, for the duration of the `with` block.

        count_wired: gets the wired readings that the cluster refuses.
        """
        merger = SpoolMerger(core, self.spool, partial(left_out.add_losses, MQTT), count_wired)
        node.other_problems.append(self.problems)
        node.before_release.append(
            partial(wait_until, lambda: self.spool.is_empty or not node.has_quorum(), MERGE_S_MAX)
        )
        try:
            yield
        finally:
            merger.stop()

    def standby_problems(self) -> list[Problem]:
        """Return a problem if a spool file exists, for a node that is out of service and may not have opened it."""
        file = self._data / SPOOL_FILE
        text = (
            f"holding file: {file} has messages that are only on this disk. A rebuild, `join` and `recover` keep it, "
            "and the node then stores them. Do not delete it. `raftberry backup --local FILE` saves them"
        )
        return [Problem("spool_waiting", text)] if file.exists() else []

    def problems(self) -> list[Problem]:
        spool = self.spool
        contents = spool.contents
        found = []
        if contents.file_bytes and not spool.is_empty:
            retained = counted(len(contents.retained), "retained message", "retained messages", spec=",")
            text = (
                f"holding file: {counted(contents.reading_count, spec=',')} and {retained} are "
                f"only on this node's disk, until a majority takes them; {100 * spool.size_bytes // SPOOL_BYTES_MAX}% "
                f"of {format_mib(SPOOL_BYTES_MAX)} are used"
            )
            found.append(Problem("spool_waiting", text))
        if spool.failure:
            found.append(Problem("spool_failed", f"holding file: it cannot be used: {spool.failure}"))
        if spool.is_full:
            text = (
                "holding file: it is full, so new readings are lost and no message is acknowledged; "
                "start the other nodes"
            )
            found.append(Problem("spool_full", text))
        if contents.damaged_bytes:
            text = (
                f"holding file: {contents.damaged_bytes:,} bytes were corrupt, and their messages are lost; "
                "check the card"
            )
            found.append(Problem("spool_damaged", text))
        elif contents.cut_bytes:
            text = (
                "holding file: its last write is unfinished, "
                f"so the messages in {contents.cut_bytes:,} bytes may be lost"
            )
            found.append(Problem("spool_damaged", text))
        return found
