"""Free space for this node: the quota of journal and store, and the free space of the disk.

Invariant: writes that need space are refused long before the disk is full, and accepted again when there is space.
Deletes, elections and retention continue. Loop thread.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from typing import Final

from appliance.limits import MIB
from appliance.node.disk_quota import QUOTA_BYTES_MAX
from appliance.node.disk_space import DiskSpace
from appliance.node.options import DROP_OLDEST, WRITE_LIMIT_PERCENT, NodeOptions
from appliance.state.broker.table import grows
from appliance.tsdb.compaction.oldest_readings import Oldest
from raftberry.internal.v1 import command_pb2

DROP_AT_PERCENT: Final = 80
"""Part of the quota at which `drop_oldest` starts. It is below the limit at which writes are refused."""

LOG_PART: Final = 8
LOG_SLACK_PART: Final = 32
"""The fractions of a nearly full quota for the log's size and for its growth. Readings matter more than history."""

_DROPPING: Final = "the oldest readings are being dropped, retry later"

_OFF_LIMITS_WHEN_FULL: Final = frozenset(
    {"write", "write_batch", "write_listed", "write_one", "put", "set_series", "set_discovery", "set_feeds"}
)


_DELETE_READINGS: Final = frozenset(
    {"delete_series", "delete_listed_series", "delete_readings", "drop_readings"}
)
_FREE_WITH_CHECKPOINT: Final = _DELETE_READINGS | {"delete", "expire"}


def deletes_readings(operation: command_pb2.Operation) -> bool:
    return operation.WhichOneof("kind") in _DELETE_READINGS


def frees_space(operation: command_pb2.Operation) -> bool:
    """Return whether an operation frees space, with the checkpoint that covers it."""
    kind = operation.WhichOneof("kind")
    return not grows(operation.change_broker) if kind == "change_broker" else kind in _FREE_WITH_CHECKPOINT


def needs_space(operation: command_pb2.Operation) -> bool:
    kind = operation.WhichOneof("kind")
    return grows(operation.change_broker) if kind == "change_broker" else kind in _OFF_LIMITS_WHEN_FULL


class Space:
    def __init__(self, options: Callable[[], NodeOptions]) -> None:
        """Watch the space. options: returns the present options, which an operator may change while the node runs."""
        self._options = options
        self.store_bytes = 0
        """Size without the pages that can be reused. The size of the journal excludes them too."""

        self.journal_bytes = 0
        self.disk = DiskSpace(options)
        self.others_excess_bytes = 0
        """The most that another voter asks to be dropped for its disk, as far as the leader knows. 0 on followers."""

        self.disk_quotas_bytes: Collection[int] = ()
        """The quotas that the disks of the other members allow, as far as the leader knows them. Empty on followers."""

        self.log_can_shrink = False
        """True if a checkpoint will allow the log to be trimmed. This happens before readings are dropped."""

        self.waits_for_compaction = False
        """True while the store may hold dropped readings. The used space is known after they are compacted."""

        self.holds_deleted_readings = False
        """True from a deletion of readings until its space is known."""

        self._waits_for_checkpoint = False
        self._obstacle = ""
        """Reason why no readings are dropped although space is needed."""

        self.freed_bytes = 0
        """Bytes that the last checkpoint after a drop of readings freed."""

    @property
    def used_bytes(self) -> int:
        return self.store_bytes + self.journal_bytes

    @property
    def quota_bytes(self) -> int:
        """Return the configured quota, or else the one that all disks of the cluster allow.

        A disk whose quota is below the size of the store does not count, not even this node's own. Its node must not
        make the others refuse, nor drop their history when it leads. A store that fits no disk is full, unless
        `drop_oldest` would then cut it down. There the disk's free space is the limit.
        """
        options = self._options()
        if not options.is_quota_of_disk:
            return options.store_bytes_max
        quotas = (options.store_bytes_max, *self.disk_quotas_bytes)
        largest = QUOTA_BYTES_MAX if options.when_full == DROP_OLDEST else max(quotas)
        return min((quota for quota in quotas if quota >= self.used_bytes), default=largest)

    def capacity_bytes(self) -> int:
        """Return how much the store may grow before writes are refused or readings dropped."""
        options = self._options()
        percent = DROP_AT_PERCENT if options.when_full == DROP_OLDEST else WRITE_LIMIT_PERCENT
        capacity = percent * self.quota_bytes // 100 - self.used_bytes
        if (bytes_max := self.disk.store_bytes_max) is not None:
            capacity = min(capacity, bytes_max - self.disk.pages.used_bytes)
        return max(capacity, 0)

    @property
    def limit_bytes(self) -> int:
        """Used bytes at which writes are refused."""
        return WRITE_LIMIT_PERCENT * self.quota_bytes // 100

    def refusal(self) -> str:
        """Return why operations that need space are refused. Empty if they are accepted."""
        options = self._options()
        percent = 100 * self.used_bytes // self.quota_bytes
        if self.is_quota_full:
            what = "delete series, or set storage.when_full = drop_oldest"
            if options.when_full == DROP_OLDEST:
                what = self._obstacle or _DROPPING
            if self.log_can_shrink:
                what = "a checkpoint is making room in the log, retry later"
            return (
                f"store is {percent}% full ({self.used_bytes} bytes, limit {WRITE_LIMIT_PERCENT}%): refusing writes; "
                f"raise storage.size_max or shorten retention; {what}"
            )
        if self.disk.is_full:
            free = self.disk.free_bytes or 0
            limit = f"{options.disk_free_bytes_min // MIB} MiB, storage.disk_free_min"
            if self.disk.is_floor_the_limit:
                limit = f"{self.disk.floor_bytes // MIB} MiB, a quarter of storage.disk_free_min"
            return (
                f"the disk has {free // MIB} MiB free (limit {limit}): refusing writes; "
                f"Raftberry uses {self.used_bytes // MIB} MiB of it, {self._remedy_for_disk()}"
            )
        return ""

    def low_disk_problem(self) -> str:
        """Return the problem of a disk that takes writes only because of `drop_oldest`, or an empty text."""
        if not self.disk.is_low or self.disk.is_full:
            return ""
        free_mib = (self.disk.free_bytes or 0) // MIB
        return (
            f"other files leave only {free_mib} MiB of the disk free: remove some; "
            "while a voter's disk is so full, new readings replace the oldest on all nodes"
        )

    @property
    def may_free_soon(self) -> bool:
        """Whether a drop, a checkpoint or the end of a reader may soon end the refusal."""
        if not self.disk.can_delete_help:
            return False
        if self.disk.waits_for_reader:
            return True
        return self.holds_deleted_readings or self.log_can_shrink or (self.has_excess and not self._obstacle)

    def _remedy_for_disk(self) -> str:
        if self.disk.waits_for_reader:
            return "and a backup or a snapshot holds the space of deleted readings, retry later"
        if self._options().when_full == DROP_OLDEST and self.disk.excess_bytes:
            return f"remove other files; {self._obstacle}" if self._obstacle else f"and {_DROPPING}"
        what = "remove other files"
        if self.disk.can_delete_help:
            if self.holds_deleted_readings:
                return "and the space of deleted readings is being freed, retry later"
            what += " or delete series"
        return f"and {math.ceil(self.disk.missing_bytes / MIB)} MiB must be freed: {what}"

    def wants_less(self) -> bool:
        """Return whether to drop the oldest readings now."""
        is_size_known = not (self._waits_for_checkpoint or self.log_can_shrink or self.waits_for_compaction)
        return is_size_known and self.has_excess

    @property
    def has_excess(self) -> bool:
        """Whether `drop_oldest` is on, and the store is too large for the quota or for a voter's disk."""
        if self._options().when_full != DROP_OLDEST:
            return False
        return self.is_tight or self.disk.excess_bytes > 0 or self.others_excess_bytes > 0

    @property
    def is_quota_full(self) -> bool:
        return 100 * self.used_bytes >= WRITE_LIMIT_PERCENT * self.quota_bytes

    @property
    def is_tight(self) -> bool:
        return 100 * self.used_bytes >= DROP_AT_PERCENT * self.quota_bytes

    def log_bytes_kept(self) -> int:
        """Return how much log to keep after a checkpoint, for watches and followers."""
        options = self._options()
        keep = options.watch_keep_bytes
        # The store cannot use pages that the journal has once had, so the log must stay short from the beginning.
        if (bytes_max := self.disk.store_bytes_max) is not None:
            share_bytes = max(bytes_max, self.disk.pages.file_bytes) // LOG_PART
            keep = min(keep, max(share_bytes, options.checkpoint_bytes_min))
        return min(keep, self.quota_bytes // LOG_PART) if self.is_tight else keep

    def log_slack_bytes(self) -> int:
        """Return the growth of the log after which a checkpoint is due while the quota is nearly used up."""
        return self.quota_bytes // LOG_SLACK_PART

    def segment_bytes_max(self) -> int | None:
        """Return the size of segments above which all of them are compacted. None: no limit."""
        if self.disk.excess_bytes or self.disk.is_full:
            return min(self.log_slack_bytes(), self.disk.pages.file_bytes // LOG_SLACK_PART)
        return self.log_slack_bytes() if self.is_tight else None

    def dropped(self) -> None:
        """Wait for the checkpoint that removes the dropped readings. Only then is the used space known."""
        self._waits_for_checkpoint = True
        self._obstacle = ""

    def weigh(self, oldest: Oldest, key_bytes: int) -> bool:
        """Return whether dropping all readings that may be dropped would free enough space.

        If not, none are dropped, and `refusal` says why. The next checkpoint is waited for in this case too, because
        it frees the space of deleted data. key_bytes: size of the keys and their values.
        """
        droppable_bytes = oldest.droppable_bytes
        waiting_bytes = oldest.waiting_bytes
        if oldest.drops and self._reaches_mark(droppable_bytes, waiting_bytes + key_bytes):
            return True
        if waiting_bytes and self._reaches_mark(droppable_bytes + waiting_bytes, key_bytes):
            self._obstacle = "no reading may be dropped before it is rolled up"
        else:
            self._obstacle = (
                f"dropping readings cannot make room enough, keys have {key_bytes} bytes: delete some"
            )
        self._waits_for_checkpoint = True
        return False

    def _reaches_mark(self, droppable_bytes: int, kept_bytes: int) -> bool:
        """Return whether enough would be freed. Pages and indexes count in proportion to their content."""
        quota_excess_bytes = self.used_bytes - DROP_AT_PERCENT * self.quota_bytes // 100
        excess_bytes = max(quota_excess_bytes, self.disk.excess_bytes, self.others_excess_bytes)
        content_bytes = max(droppable_bytes + kept_bytes, 1)
        return excess_bytes <= self.store_bytes * droppable_bytes // content_bytes

    @property
    def needs_checkpoint(self) -> bool:
        return self._waits_for_checkpoint

    def checkpointed(self, freed_bytes: int) -> None:
        self._waits_for_checkpoint = False
        self.freed_bytes = freed_bytes
