"""A node's disk space as a pure function of its measurements: the limits, and whether writes fit.

Invariant: writes that need space are refused long before the disk is full, and accepted again when there is space.
Deletes, elections and retention continue. With `drop_oldest`, a full store keeps its size instead, and only a lower
`storage.size_max` shrinks it.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from appliance.replication.options import WRITE_LIMIT_PERCENT
from appliance.replication.space.disk import DiskSpace, evaluate_disk
from appliance.replication.space.log_limits import LogLimits, evaluate_log_limits
from appliance.replication.space.measurements import SpaceMeasurements
from appliance.replication.space.quota import (
    DROP_AT_PERCENT,
    LOG_SLACK_PART,
    Quota,
    allowed_quotas_bytes,
    drop_limit_bytes,
    evaluate_quota,
)

KEPT_MIN_PART: Final = 16
"""The fraction of `disk_free_bytes_min` to which any store may grow. An empty one would otherwise keep no reading."""


class SpaceState(Struct, frozen=True, kw_only=True):
    measured: SpaceMeasurements
    quota: Quota
    disk: DiskSpace
    log: LogLimits
    capacity_bytes: int
    """How much the store may grow before writes are refused or readings dropped."""

    kept_bytes: int
    """The measured kept size, raised to the part of the store that fits within the limits."""

    high_watermark_bytes: int
    """The size of the store above which the oldest readings are dropped."""

    excess_bytes: int
    """The bytes above that, which the leader should drop. 0 without `drop_oldest`, and where no drop helps."""

    own_excess_bytes: int
    """The bytes to drop if this node leads: `excess_bytes`, or more if `storage.size_max` was lowered."""

    must_displace: bool
    """Whether new entries must displace old readings, instead of raising the kept size."""

    is_drop_urgent: bool
    """Whether quota or disk may fill before the next regular checkpoint removes the dropped readings."""

    is_held_at_quota: bool
    is_held_at_disk_limit: bool
    """Whether `drop_oldest` holds the store at this limit, which the status reports."""

    segment_bytes_max: int | None
    """The total size of segments above which all are compacted to save space. None while space is ample."""

    may_free_soon: bool
    """Whether a drop, a checkpoint or the end of a reader may soon end a refusal."""

    @property
    def is_full(self) -> bool:
        """Whether operations that need space are refused. texts.py says why."""
        return self.quota.is_full or self.disk.is_full

    @property
    def is_short(self) -> bool:
        """Whether so little space is left that any entry may change what is to be done."""
        return self.quota.is_tight or self.disk.is_full or self.is_drop_urgent

    @property
    def is_replacing_oldest(self) -> bool:
        return self.is_held_at_quota or self.is_held_at_disk_limit


def evaluate_space(measured: SpaceMeasurements) -> SpaceState:
    options, store_bytes, drops_oldest = measured.options, measured.store_bytes, measured.drops_oldest
    drop_at_bytes = drop_limit_bytes(options, min(allowed_quotas_bytes(measured)))
    full_bytes = _full_store_bytes(measured, by_quota=drop_at_bytes)
    # Until the disk is observed, nothing is known to fit.
    fitting_bytes = 0 if measured.free_bytes is None else min(store_bytes, full_bytes)
    kept_bytes = max(measured.kept_bytes, fitting_bytes)
    high_watermark_bytes = max(full_bytes, kept_bytes)
    quota = evaluate_quota(measured, kept_bytes=kept_bytes, drop_at_bytes=drop_at_bytes)
    disk = evaluate_disk(measured, high_watermark_bytes=high_watermark_bytes)
    log = evaluate_log_limits(measured, quota, disk)
    # Below the floor no drop helps, so what the other nodes accept meanwhile is kept, also when space returns.
    can_drop = drops_oldest and not disk.is_below_floor
    own_excess_bytes = excess_bytes = max(store_bytes - high_watermark_bytes, 0) if can_drop else 0
    if drops_oldest and not options.is_quota_of_disk:
        # Only the owner's own figure shrinks a store, not one that was lowered to fit the map.
        own_excess_bytes = max(excess_bytes, store_bytes - drop_limit_bytes(options, options.store_bytes_max))
    # A store that keeps its size hovers around the limit. This begins a little earlier, so that it does not flap.
    is_near_quota = store_bytes + log.slack_bytes >= quota.drop_limit_bytes
    is_above_disk_limit = disk.store_bytes_max is not None and store_bytes > disk.store_bytes_max
    will_drop = own_excess_bytes > 0 and not measured.refusal_reason
    is_freeing = measured.holds_deleted_readings or log.checkpoint_allows_trim or will_drop
    return SpaceState(
        measured=measured,
        quota=quota,
        disk=disk,
        log=log,
        capacity_bytes=_capacity_bytes(measured, quota),
        kept_bytes=kept_bytes,
        high_watermark_bytes=high_watermark_bytes,
        excess_bytes=excess_bytes,
        own_excess_bytes=own_excess_bytes,
        must_displace=can_drop and store_bytes >= full_bytes,
        is_drop_urgent=own_excess_bytes > _drop_reserve_bytes(measured, quota, log),
        is_held_at_quota=drops_oldest and is_near_quota,
        is_held_at_disk_limit=drops_oldest and is_above_disk_limit,
        segment_bytes_max=_segment_bytes_max(quota, disk, log, has_excess=excess_bytes > 0),
        may_free_soon=disk.can_delete_help and (disk.waits_for_reader or is_freeing),
    )


def _full_store_bytes(measured: SpaceMeasurements, *, by_quota: int) -> int:
    """Return the store size at which `drop_oldest` begins: by the quota or by the disk, whichever is lower."""
    if (by_disk := measured.disk_limit_bytes) is None:
        return by_quota
    return min(by_quota, max(by_disk, measured.options.disk_free_bytes_min // KEPT_MIN_PART))


def _capacity_bytes(measured: SpaceMeasurements, quota: Quota) -> int:
    percent = DROP_AT_PERCENT if measured.drops_oldest else WRITE_LIMIT_PERCENT
    capacity_bytes = percent * quota.size_bytes // 100 - measured.used_bytes
    if (by_disk := measured.disk_limit_bytes) is not None:
        capacity_bytes = min(capacity_bytes, by_disk - measured.pages.used_bytes)
    return max(capacity_bytes, 0)


def _drop_reserve_bytes(measured: SpaceMeasurements, quota: Quota, log: LogLimits) -> int:
    """Return the excess that quota and disk can bear until the next regular checkpoint."""
    reserve_bytes = (WRITE_LIMIT_PERCENT - DROP_AT_PERCENT) * quota.size_bytes // 100 - log.slack_bytes
    if (free_bytes := measured.free_bytes) is not None:
        # Writes stop halfway to the floor.
        writable_bytes = (free_bytes - measured.floor_bytes) // 2
        # That checkpoint cannot reuse the pages that it frees, so the file grows by up to twice the excess.
        reserve_bytes = min(reserve_bytes, writable_bytes // 2)
    return max(reserve_bytes, 0)


def _segment_bytes_max(quota: Quota, disk: DiskSpace, log: LogLimits, *, has_excess: bool) -> int | None:
    if has_excess or disk.is_full:
        return min(log.slack_bytes, disk.pages.file_bytes // LOG_SLACK_PART)
    return log.slack_bytes if quota.is_tight else None
