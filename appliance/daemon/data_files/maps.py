"""Divides the process' addresses among the journal, the store, and the second store that a snapshot builds.

Invariant: the quota and the log's limits are lowered to what these maps hold. Loop thread.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import cache
from typing import Final

from appliance.config.load import Config
from appliance.consensus import ConsensusEvent
from appliance.host.resources import read_resources
from appliance.limits import GIB
from appliance.replication.options import WRITE_LIMIT_PERCENT, NodeOptions
from appliance.replication.status import Problem
from appliance.storage.directory import DataDirectory, StorageOptions
from appliance.storage.lmdb_maps import free_address_bytes
from appliance.storage.lmdb_store import STORE_MAP_BYTES

log = logging.getLogger(__name__)

JOURNAL_PART: Final = 8
"""The journal's map is an eighth of the store's, which holds a log of a tenth of the quota."""

USED_PERCENT_MAX: Final = 90
"""The part of a map that content may fill. The rest is for free pages that are scattered, or that a reader holds."""


@cache
def store_map_bytes_max() -> int:
    """Return one store's share of the addresses. The first call measures them, so it precedes the node's maps."""
    return free_address_bytes() * JOURNAL_PART // (2 * JOURNAL_PART + 1)


def map_sizes(config: Config) -> StorageOptions:
    """Return the sizes of the maps for a configuration."""
    log_bytes = max(config.journal.base_bytes, config.watch.keep_bytes)
    wanted_bytes = max(
        STORE_MAP_BYTES,
        2 * config.storage.size_max_bytes,
        2 * log_bytes * JOURNAL_PART,
        # A node stores what the others accept, whatever its own quota. A reload may raise that quota, too.
        read_resources(config.data).disk_size_bytes or 0,
    )
    store_bytes = min(wanted_bytes, store_map_bytes_max())
    return StorageOptions(journal_map_bytes=store_bytes // JOURNAL_PART, store_map_bytes=store_bytes)


def mappable_quota_bytes(sizes: StorageOptions) -> int:
    return sizes.store_map_bytes * USED_PERCENT_MAX // WRITE_LIMIT_PERCENT


def mappable_log_bytes(sizes: StorageOptions) -> int:
    return sizes.journal_map_bytes * USED_PERCENT_MAX // 100


def needs_larger_maps(options: NodeOptions, opened: StorageOptions) -> bool:
    """Return whether reloaded options allow more than the open maps hold."""
    quota_bytes = min(options.store_bytes_max, options.mappable_quota_bytes)
    log_bytes = max(options.journal_bytes_max, options.watch_keep_bytes)
    return quota_bytes > mappable_quota_bytes(opened) or log_bytes > mappable_log_bytes(opened)


def lowered_size_problems(config: Config, options: NodeOptions) -> list[Problem]:
    """Return a problem for each size of the configuration that cannot be mapped."""
    sizes = (
        ("storage.size_max", options.store_bytes_max, options.mappable_quota_bytes),
        ("journal.size_max", config.journal.base_bytes, options.mappable_log_bytes),
        ("watch.keep_bytes", config.watch.keep_bytes, options.mappable_log_bytes),
    )
    return [
        Problem(
            "size_lowered",
            f"{key} is lowered from {wanted_bytes / GIB:.1f} to {mappable_bytes / GIB:.1f} GiB, because this process "
            "has too few addresses to map more. What is stored stays, and a higher setting has no effect. For more, "
            "lift a limit of `ulimit -v`, or use a Pi 5 or a PC",
        )
        for key, wanted_bytes, mappable_bytes in sizes
        if wanted_bytes > mappable_bytes
    ]


def remapping_listener(
    directory: DataDirectory, restart: Callable[[], None]
) -> Callable[[ConsensusEvent], None]:
    """Return a listener that calls `restart` before the store fills its map. The next serving phase maps more."""
    # A map that is nearly full from the beginning has all addresses already.
    can_grow = not directory.store.is_map_nearly_full()

    def on_event(event: ConsensusEvent) -> None:
        if can_grow and event.kind in ("checkpointed", "installed") and directory.store.is_map_nearly_full():
            log.warning("the store has nearly filled its map, and is reopened with a larger one")
            restart()

    return on_event
