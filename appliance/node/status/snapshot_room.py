"""The problems of a disk that has no room for a snapshot beside its store, with the ways out.

A node never deletes its store to make that room: only the owner can know that no other disk is about to fail.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from appliance.replication.space.state import SpaceState
from appliance.storage.directory import QUARANTINE_FILE
from appliance.util.shell import shell_command
from appliance.util.units import format_mib

GROWTH_PART: Final = 8
"""The warning begins when growth by this fraction of the store would leave no room: weeks before, at a steady rate."""


def snapshot_room_problem(space: SpaceState) -> str:
    """Return a warning if a snapshot does not fit on the disk, or soon will not. Otherwise return an empty text."""
    free_bytes, store_bytes = space.disk.free_bytes, space.measured.store_bytes
    if free_bytes is None:
        return ""
    growth_bytes = min(store_bytes // GROWTH_PART, space.capacity_bytes)
    # Growth counts twice: it enlarges the snapshot, and takes free space once the file has no free pages.
    needed_bytes = store_bytes + growth_bytes + max(growth_bytes - space.disk.pages.free_bytes, 0)
    if free_bytes >= needed_bytes:
        return ""
    verdict = "no longer fits" if free_bytes < store_bytes else "will soon no longer fit"
    return (
        f"a snapshot {verdict} on this disk: the store has {format_mib(store_bytes)}, and {format_mib(free_bytes)} "
        "are free. This node needs one after an absence that outlasts the log (journal.size_max); remove other files, "
        "shorten retention, or use a larger disk"
    )


def snapshot_failed_problem(reason: str, data: str) -> str:
    """Add the ways out to the text of a snapshot that could not be written. data: the node's data directory."""
    if not reason:
        return ""
    marker = Path(data) / QUARANTINE_FILE
    return (
        f"{reason}. Remove other files, or give up this node's copy if the other nodes are well: after "
        f"`echo no room | {shell_command('sudo tee', marker)}` and a restart, they rebuild it"
    )
