"""Trims a damaged log at a start, in a thread, while the node shows `starting` with its progress.

Invariant: the node neither votes nor reports readiness meanwhile. Called by serve.py; loop thread.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from appliance.daemon.assembly import Serving
from appliance.daemon.data_files.old_log import trim_damaged_log
from appliance.daemon.data_files.start_check import work_while_starting
from appliance.daemon.lifecycle import Lifecycle
from appliance.errors import CorruptData
from appliance.host.start_timeout import more_time
from appliance.storage.lmdb_files import CheckDepth, FileCheck

QUIET_S: Final = 1.0
"""Small files are done by then, and their node need not open its ports only to close them again."""

_REASON: Final = (
    "starting: checking its files after it has found corruption, to continue if only its old log has any"
)


async def check_old_log(lifecycle: Lifecycle, serving: Serving) -> bool:
    """Verify the whole log if the node has read damage in it. Return whether to start again. Raises CorruptData."""
    if not (finding := lifecycle.log_finding):
        return False
    directory = serving.directory

    def trim_or_verify(check: FileCheck) -> bool:
        if trim_damaged_log(directory, finding, check):
            lifecycle.log_finding = ""
            return True
        # Any damage is in entries that the node needs. This raises with its place.
        check.begin("", 0)
        directory.journal.recover()
        return False

    return await _mend(lifecycle, serving, trim_or_verify)


async def mend_log(lifecycle: Lifecycle, serving: Serving, error: CorruptData) -> bool:
    """Trim the log if the damage that a start found is only in its old part. Return whether to start again."""
    lifecycle.log_finding = ""
    return await _mend(lifecycle, serving, partial(trim_damaged_log, serving.directory, str(error)))


async def _mend(lifecycle: Lifecycle, serving: Serving, work: Callable[[FileCheck], bool]) -> bool:
    """Run the work. Return whether it has mended the log, or the phase has ended first."""
    check = FileCheck(CheckDepth.FULL)

    def work_with_more_time() -> bool:
        # Some steps count no bytes. The process' CPU time says nothing of them, since the loop serves the status.
        thread_ns = partial(time.clock_gettime_ns, time.pthread_getcpuclockid(threading.get_ident()))
        with more_time(lifecycle.notifier, _REASON, progress=thread_ns):
            return work(check)

    is_mended = await work_while_starting(
        lifecycle, serving, work_with_more_time, _REASON, check, quiet_s=QUIET_S
    )
    return is_mended is None or is_mended
