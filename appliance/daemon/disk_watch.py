"""Passes the machine's metrics to a running node every few seconds: bytes written, free space, SD card wear.

Reads small files of /proc and /sys in a thread, because statvfs(2) may wait for a disk. Called by serve.py.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from appliance.daemon.background import background_task
from appliance.errors import Fatal
from appliance.host.filesystem import RECOMMENDED_TYPES, memory_below, mount_of
from appliance.host.kernel import counts_memory_of_services, memory_total_bytes
from appliance.host.memory import give_back
from appliance.host.memory_bound import MAX_PERCENT, MemoryBound
from appliance.host.resources import card_life_used_percent, read_resources
from appliance.model import Resources
from appliance.node.aligned_timers import aligned_delay_s
from appliance.replication.core import NodeCore
from appliance.replication.status import Problem
from appliance.storage.wear import CHANGE_TIME_INTERVAL_S, WRITTEN
from appliance.util.units import format_mib

log = logging.getLogger(__name__)

EVERY_S: Final = CHANGE_TIME_INTERVAL_S
"""The polling interval. Each poll also ends an interval of the count of written bytes, which needs this length."""


def memory_problems(data: Path) -> list[Problem]:
    """Return and log a problem if the data directory lies in RAM, as on tmpfs or an overlay file system.

    One check is enough, because an open directory does not move.
    """
    if not (memory := memory_below(data)):
        return []
    text = (
        f"the data directory is in memory ({memory}): this node loses all new readings when its machine restarts; "
        "put the directory on a disk, or disable the overlay file system"
    )
    log.warning("%s", text)
    return [Problem("data_in_memory", text)]


@contextmanager
def watching_disk(core: NodeCore, data: Path, end: Callable[[BaseException], None]) -> Iterator[None]:
    """Poll free space, written bytes, SD card wear and memory for the node, while the body runs.

    `end` ends the process. It is called if the process exceeds a memory limit that the kernel does not enforce.
    """
    mount = mount_of(data)
    core.housekeeping.budget.is_count_uncertain = mount is None or mount.type not in RECOMMENDED_TYPES
    total_bytes = memory_total_bytes()
    is_bounded = counts_memory_of_services() is not False
    bound = None if is_bounded or not total_bytes else MemoryBound(total_bytes)
    with background_task(_watch(core, data, bound, end), name="vitals"):
        yield


async def _watch(
    core: NodeCore, data: Path, bound: MemoryBound | None, end: Callable[[BaseException], None]
) -> None:
    while True:
        WRITTEN.end_interval()
        memory_bytes = await observe(core, data)
        if bound is not None and not bound.observe(memory_bytes):
            end(
                Fatal(
                    f"it uses {format_mib(memory_bytes)}, more than {MAX_PERCENT}% of this machine's memory"
                )
            )
        await asyncio.sleep(aligned_delay_s(EVERY_S))


async def observe(core: NodeCore, data: Path) -> int:
    """Pass free space, written bytes and SD card wear to the node once. Return the memory in use, or 0 if unknown."""
    life_used_percent, found = await asyncio.get_running_loop().run_in_executor(None, _read, data)
    housekeeping = core.housekeeping
    housekeeping.observe_disk(found.disk_free_bytes)
    housekeeping.budget.card_life_used_percent = life_used_percent or 0
    if found.written_bytes is not None:
        housekeeping.budget.observe(found.written_bytes, core.pipeline.durations.count)
    return found.memory_bytes or 0


def _read(data: Path) -> tuple[int | None, Resources]:
    """Release freed heap memory to the system, then read the SD card's used life in percent and the resources."""
    give_back()
    life_used_percent = card_life_used_percent(data)
    # The free space is read last, because it must fit the present size of the store.
    return life_used_percent, read_resources(data)
