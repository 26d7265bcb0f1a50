"""Checks large files after a crash in a thread, while the ports, the log and systemd say how far that is.

Invariant: the node neither votes nor reports readiness meanwhile. Called by serve.py and mending.py; loop thread.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar

from appliance.consensus import ConsensusEvent
from appliance.daemon.assembly import Serving
from appliance.daemon.background import background_task
from appliance.daemon.lifecycle import Lifecycle
from appliance.daemon.standing_by import stand_by_during
from appliance.host.notify import Notifier
from appliance.host.start_timeout import EXTENSION_US
from appliance.limits import MIB
from appliance.model import Role
from appliance.replication.core import NodeCore
from appliance.storage.directory import DataDirectory
from appliance.storage.lmdb_files import CheckDepth, FileCheck
from appliance.storage.wear import WRITTEN
from appliance.util.units import format_mib

log = logging.getLogger(__name__)

Result = TypeVar("Result")

REPORT_PERIOD_S: Final = 1.0
LOG_PERIOD_S: Final = 10.0

_REASONS: Final = {
    CheckDepth.RECENT: "starting: checking the structure and the newest data of its files after a crash or a power cut",
    CheckDepth.FULL: "starting: checking all its data, after a repeated crash or an unclean end of an earlier version",
}


def is_check_long(directory: DataDirectory) -> bool:
    return directory.check.depth is not CheckDepth.USUAL and directory.has_large_file()


async def check_files(lifecycle: Lifecycle, serving: Serving) -> bool:
    """Check and open journal and store. Return False if the phase ends first. Raises as their opening does."""
    directory = serving.directory
    began_s = time.monotonic()
    opened = await work_while_starting(
        lifecycle,
        serving,
        lambda: (directory.journal, directory.store),
        _REASONS[directory.check.depth],
        directory.check,
    )
    if opened:
        log.info("the check has found no damage seconds=%.1f", time.monotonic() - began_s)
    return bool(opened)


async def work_while_starting(
    lifecycle: Lifecycle,
    serving: Serving,
    work: Callable[[], Result],
    reason: str,
    check: FileCheck,
    *,
    quiet_s: float = 0,
) -> Result | None:
    """Run work on the files in a thread, and show its progress in `check`. Return None if the phase ends first.

    quiet_s: work that ends within this time opens no port, and logs nothing.
    """
    working = asyncio.create_task(asyncio.to_thread(work))
    lifecycle.is_checking_files = True
    try:
        if quiet_s and (await asyncio.wait([working], timeout=quiet_s))[0]:
            return working.result()
        log.info("%s", reason)
        lifecycle.notifier.status(reason)
        with background_task(_report(lifecycle.notifier, reason, check)):
            return await stand_by_during(
                lifecycle,
                serving.config,
                _result_of(working),
                Role.STARTING,
                reason,
                advice=partial(_progress_text, check),
                checked_bytes=lambda: check.read_bytes,
            )
    finally:
        if not working.done():
            # The thread must have left the directory before that is closed.
            check.is_cancelled = serving.directory.check.is_cancelled = True
            await asyncio.gather(working, return_exceptions=True)
        lifecycle.is_checking_files = False


def scrub_older_data(core: NodeCore, directory: DataDirectory) -> None:
    """Have the scrub verify what the check has left out. After that, another crash is no repeated one."""

    def on_event(event: ConsensusEvent) -> None:
        if event.kind == "scrubbed":
            core.workers.write("identity", directory.note_scrubbed, lambda _: None)

    core.events.listeners.append(on_event)
    core.scrub.follow_crash()


async def _result_of(working: asyncio.Task[Result]) -> Result:
    return await asyncio.shield(working)


async def _report(notifier: Notifier, reason: str, check: FileCheck) -> None:
    """Report the progress. Only progress extends systemd's timeout, so that it ends a check whose disk hangs."""

    def work_done() -> tuple[str, int, int]:
        # Opening the journal may also copy it, to shrink its file.
        return check.file, check.read_bytes, WRITTEN.total_bytes

    reported = work_done()
    logged_s = time.monotonic()
    while True:
        await asyncio.sleep(REPORT_PERIOD_S)
        if work_done() != reported:
            reported = work_done()
            notifier.extend(EXTENSION_US, f"{reason}; {_progress_text(check)}")
        if time.monotonic() - logged_s >= LOG_PERIOD_S:
            logged_s = time.monotonic()
            log.info("checking: %s", _progress_text(check))


def _progress_text(check: FileCheck) -> str:
    if not check.total_bytes:
        return "0% done"
    total_bytes = max(check.total_bytes, check.read_bytes)
    amount = f"{check.read_bytes // MIB:,} of about {format_mib(total_bytes)} to read"
    return f"{check.file} is {check.percent}% done ({amount})"
