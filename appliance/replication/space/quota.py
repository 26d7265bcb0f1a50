"""The quota of journal and store, and the sizes within it at which readings are dropped and writes refused."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from appliance.limits import GIB
from appliance.replication.options import WRITE_LIMIT_PERCENT, NodeOptions
from appliance.replication.space.measurements import SpaceMeasurements

QUOTA_BYTES_MIN: Final = 8 * GIB
"""The quota on small disks. There `storage.disk_free_min` refuses writes before the quota does."""

QUOTA_BYTES_MAX: Final = 48 * GIB
"""The quota on large disks."""


def quota_of_disk(disk_bytes: int | None) -> int:
    """Return the default quota: half of the disk's size, within bounds. A received snapshot needs the other half.

    It depends on the size of the disk and not on its free space: what other programs store must not move
    the quota.
    """
    return min(max((disk_bytes or 0) // 2, QUOTA_BYTES_MIN), QUOTA_BYTES_MAX)


DROP_AT_PERCENT: Final = 80
"""Part of the quota at which `drop_oldest` starts. It is below the limit at which writes are refused."""

LOG_PART: Final = 8
LOG_SLACK_PART: Final = 32
"""The fractions of a nearly full quota for the log's size and for its growth. Readings matter more than history."""


def allowed_quotas_bytes(measured: SpaceMeasurements) -> list[int]:
    """Return the configured quota, or else those that the disks of the voters allow, as far as they can be mapped."""
    options = measured.options
    quotas = options.store_bytes_max, *(measured.disk_quotas_bytes if options.is_quota_of_disk else ())
    return [min(quota, options.mappable_quota_bytes) for quota in quotas]


def drop_limit_bytes(options: NodeOptions, quota_bytes: int) -> int:
    """Return the store size at which `drop_oldest` begins under a quota, leaving room for the log."""
    # The log counts at its usual size, so that its ups and downs cost no readings.
    log_bytes = min(options.watch_keep_bytes, quota_bytes // LOG_PART + quota_bytes // LOG_SLACK_PART)
    return DROP_AT_PERCENT * quota_bytes // 100 - log_bytes


class Quota(Struct, frozen=True, kw_only=True):
    size_bytes: int
    """The configured quota, or else the one that all disks of the cluster allow."""

    write_limit_bytes: int
    """The size of store and journal at which writes are refused."""

    drop_limit_bytes: int
    """The size of the store at which `drop_oldest` begins by the quota alone."""

    is_full: bool
    is_tight: bool
    """Whether store and journal use so much that the log is kept short and `drop_oldest` begins."""


def evaluate_quota(measured: SpaceMeasurements, *, kept_bytes: int, drop_at_bytes: int) -> Quota:
    """Choose the quota, and compare the used space with it.

    A disk or map that is too small for the store must not make the cluster refuse. With `drop_oldest` the quota is
    therefore never less than the kept size needs. Otherwise such a disk does not count, unless all are too small.
    """
    options, used_bytes = measured.options, measured.used_bytes
    allowed = allowed_quotas_bytes(measured)
    if measured.drops_oldest:
        size_bytes = max(min(allowed), (kept_bytes + measured.journal_bytes) * 100 // DROP_AT_PERCENT)
        if not options.is_quota_of_disk:
            size_bytes = min(size_bytes, options.store_bytes_max)
    else:
        size_bytes = min((quota for quota in allowed if quota >= used_bytes), default=max(allowed))
    return Quota(
        size_bytes=size_bytes,
        write_limit_bytes=WRITE_LIMIT_PERCENT * size_bytes // 100,
        drop_limit_bytes=drop_at_bytes,
        is_full=100 * used_bytes >= WRITE_LIMIT_PERCENT * size_bytes,
        is_tight=100 * used_bytes >= DROP_AT_PERCENT * size_bytes,
    )
