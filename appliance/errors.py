"""Errors of Raftberry. The class tells what became of the request, the text is the message for the user.

NotApplied: the write has no effect and never will; retry freely.
OutcomeUnknown: it may or may not be applied; retry with the same producer and sequence.
Fatal: the process must end (storage failed, data in doubt, a bug).

Errors of libraries are translated once, where they enter, with `raise ... from`.
"""

from __future__ import annotations

from typing import ClassVar


class RaftberryError(Exception):
    """Base of all errors of Raftberry. str(error) is complete: what failed, what was done, what to do."""

    leaves_doubt: ClassVar[bool] = False
    """Whether a write of the caller may have been applied, or may still be."""

    @property
    def message(self) -> str:
        return str(self)


class NotApplied(RaftberryError):
    """The request had no effect and never will have."""


class InvalidArgument(NotApplied):
    """A field of the request is wrong; field is its path as in the proto (`readings[0].sensor`)."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(f"{field}: {message}")
        self.field = field
        self.description = message


class NoLeader(NotApplied):
    """This node reaches no leader or no majority."""


class Overloaded(NotApplied):
    """A queue, a quota or a disk is full. Retry later."""


class OutOfSpace(Overloaded):
    """The quota or a disk is full, and no space is about to be freed."""


class SeriesLimitReached(Overloaded):
    """The limit of series is reached. Existing series still accept readings."""


class TextSeriesLimitReached(SeriesLimitReached):
    """The limit of series of text is reached. Series of numbers have their own."""


class ConditionFailed(NotApplied):
    """The condition of a Put or Delete does not hold, or a setting that can be made only once exists already."""


class SequenceTooOld(NotApplied):
    """The sequence's earlier use is forgotten. This request did nothing, but an earlier one with it may have."""

    leaves_doubt = True


class SequenceReused(NotApplied):
    """The producer's sequence was applied before with other content."""


class HistoryGone(NotApplied):
    """A watch asked to resume before the earliest retained index."""

    def __init__(self, message: str, earliest_index: int) -> None:
        super().__init__(message)
        self.earliest_index = earliest_index


class IndexNotReached(NotApplied):
    """A watch asked to resume after an index that the cluster's log does not have."""

    def __init__(self, message: str, last_index: int) -> None:
        super().__init__(message)
        self.last_index = last_index


class ClientStalled(NotApplied):
    """The client of a read has accepted no data for too long."""


class NotFound(NotApplied):
    """The named thing does not exist."""


class SeriesGone(NotApplied):
    """A series was deleted while a write referred to it by series ref. The node retries the write by name."""


class Quarantined(NotApplied):
    """This node does not trust its own data and does not serve."""


class Unauthenticated(NotApplied):
    """The request has no token, or an unknown, revoked or expired one."""


class PermissionDenied(NotApplied):
    """The token does not allow this."""


class RateLimited(Overloaded):
    """The token's rate is used up. retry_ms is the time until it allows a request again."""

    def __init__(self, message: str, retry_ms: int) -> None:
        super().__init__(message)
        self.retry_ms = retry_ms


class OutcomeUnknown(RaftberryError):
    """The deadline passed, or the node lost track of the request, which may still be applied."""

    leaves_doubt = True


class Fatal(RaftberryError):
    """The process cannot continue. It exits without answering."""


class StorageFailed(Fatal):
    """LMDB or the file system refused a read, a commit or an open."""


class CorruptData(Fatal):
    """A checksum, a size or an invariant on disk is wrong. `where` names the record."""

    is_in_log = False
    """Whether a read of log entries found it. The node may no longer need those."""

    def __init__(self, where: str, message: str) -> None:
        super().__init__(f"{where}: {message}")
        self.where = where


class ApplyFailed(Fatal):
    """A bug has broken off a committed entry, which leaves the state half changed. Every replay will fail there."""

    def __init__(self, index: int, error: Exception) -> None:
        super().__init__(
            f"log entry {index} cannot be applied ({type(error).__name__}: {error}). This is a bug, and the data on "
            "disk is intact. Install a version that mends it, or save all but that entry with "
            "`sudo raftberry backup --data DIRECTORY --salvage FILE`"
        )
        self.index = index


class Diverged(Fatal):
    """The leader's history contradicts an entry that is committed here. This node's data may be the only copy."""


class DataDirectoryRefused(Fatal):
    """The data directory cannot be used: it is of another node, machine, cluster or format, or in use."""


class InDoubt(DataDirectoryRefused):
    """No node may vote with this directory any more: it was moved to another machine, partly erased or damaged."""


class OnOtherMachine(InDoubt):
    """The directory is intact, but belongs to another machine: its SD card was moved or cloned."""


class WrittenByNewer(DataDirectoryRefused):
    """A later version wrote the data. It is sound, and that version can read it."""


class ConfigurationError(RaftberryError):
    """An option is missing, unknown or out of range."""
