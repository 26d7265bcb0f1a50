"""The sentences with which a node refuses writes for lack of space, and reports that it drops old readings."""

from __future__ import annotations

from typing import Final

from appliance.replication.options import WRITE_LIMIT_PERCENT
from appliance.replication.space.quota import DROP_AT_PERCENT
from appliance.replication.space.state import SpaceState
from appliance.util.units import format_mib

POLICY_AT_WORK: Final = "a policy is at work, and frees the space of old readings step by step"

_DROPPING: Final = "the oldest readings are being dropped, retry later"


def refusal_text(space: SpaceState) -> str:
    """Return why operations that need space are refused. Empty if they are accepted."""
    measured, disk = space.measured, space.disk
    if space.quota.is_full:
        return (
            f"store is {_used_percent(space)}% full ({measured.used_bytes} bytes, limit {WRITE_LIMIT_PERCENT}%): "
            f"refusing writes; {_remedy_for_quota(space)}"
        )
    if not disk.is_full:
        return ""
    free_bytes = disk.free_bytes or 0
    limit = f"{format_mib(measured.options.disk_free_bytes_min)}, storage.disk_free_min"
    if free_bytes + disk.missing_bytes == measured.floor_bytes:
        limit = f"{format_mib(measured.floor_bytes)}, a quarter of storage.disk_free_min"
    return (
        f"the disk has {format_mib(free_bytes)} free (limit {limit}): refusing writes; "
        f"Raftberry uses {format_mib(measured.used_bytes)} of it, {_remedy_for_disk(space)}"
    )


def quota_problem(space: SpaceState) -> str:
    """Return the status text for a store at its quota, where new readings replace the oldest. Otherwise empty."""
    if not space.is_held_at_quota or space.quota.is_full:
        return ""
    return (
        f"the store is {_used_percent(space)}% full: from {DROP_AT_PERCENT}% on, "
        f"new readings replace the oldest on all nodes; to keep more, {_way_to_larger_quota(space)}"
    )


def low_disk_problem(space: SpaceState) -> str:
    """Return the status text for a disk so full that new readings replace the oldest. Otherwise empty."""
    if not space.is_held_at_disk_limit or space.disk.is_full:
        return ""
    return (
        f"readings and other files leave only {format_mib(space.disk.free_bytes or 0)} of the disk free: "
        "remove some; while a voter's disk is so full, new readings replace the oldest on all nodes"
    )


def _used_percent(space: SpaceState) -> int:
    return 100 * space.measured.used_bytes // space.quota.size_bytes


def _way_to_larger_quota(space: SpaceState) -> str:
    options = space.measured.options
    is_lowered = options.store_bytes_max > options.mappable_quota_bytes
    return "give this node more address space" if is_lowered else "raise storage.size_max"


def _remedy_for_quota(space: SpaceState) -> str:
    measured = space.measured
    if measured.is_policy_at_work:
        return f"{POLICY_AT_WORK}, retry later"
    if space.log.checkpoint_allows_trim:
        what = "a checkpoint is making room in the log, retry later"
    elif measured.drops_oldest:
        what = measured.refusal_reason or _DROPPING
    else:
        what = "delete series, or set storage.when_full = drop_oldest"
    return f"{_way_to_larger_quota(space)} or shorten retention; {what}"


def _remedy_for_disk(space: SpaceState) -> str:
    measured, disk = space.measured, space.disk
    if disk.waits_for_reader:
        return "and a backup or a snapshot holds the space of deleted readings, retry later"
    if space.excess_bytes:
        return (
            f"remove other files; {measured.refusal_reason}"
            if measured.refusal_reason
            else f"and {_DROPPING}"
        )
    what = "remove other files"
    if disk.can_delete_help:
        if measured.holds_deleted_readings:
            # No amount is named, because an outdated one would make the owner delete more.
            return "and the space of deleted readings is being freed, retry later"
        if measured.is_policy_at_work:
            return f"and {POLICY_AT_WORK}, retry later"
        what += " or delete series"
    return f"and {format_mib(disk.missing_bytes, rounds_up=True)} must be freed: {what}"
