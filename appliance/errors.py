"""Errors of Raftberry. The class tells what became of the request, the text is the message for the user.

NotApplied: the write has no effect and never will; retry freely.
OutcomeUnknown: it may or may not be applied; retry with the same producer and sequence.
Fatal: the process must end (storage failed, data in doubt, a bug).

Errors of libraries are translated once, where they enter, with `raise ... from`.
"""

from __future__ import annotations

from raftberry_grpc.errors import ClientStalled as ClientStalled
from raftberry_grpc.errors import ConditionFailed as ConditionFailed
from raftberry_grpc.errors import ConfigurationError as ConfigurationError
from raftberry_grpc.errors import HistoryGone as HistoryGone
from raftberry_grpc.errors import IndexNotReached as IndexNotReached
from raftberry_grpc.errors import InvalidArgument as InvalidArgument
from raftberry_grpc.errors import NoLeader as NoLeader
from raftberry_grpc.errors import NotApplied as NotApplied
from raftberry_grpc.errors import NotFound as NotFound
from raftberry_grpc.errors import OutcomeUnknown as OutcomeUnknown
from raftberry_grpc.errors import Overloaded as Overloaded
from raftberry_grpc.errors import PermissionDenied as PermissionDenied
from raftberry_grpc.errors import Quarantined as Quarantined

# Those that reach a client are defined in the SDK.
from raftberry_grpc.errors import RaftberryError as RaftberryError
from raftberry_grpc.errors import SequenceReused as SequenceReused
from raftberry_grpc.errors import SequenceTooOld as SequenceTooOld
from raftberry_grpc.errors import SeriesLimitReached as SeriesLimitReached


def limit_reached(message: str) -> Overloaded:
    """Return the refusal of a request past a fixed limit. Its field tells clients that no retry or other node helps."""
    return Overloaded(message).with_fields(limit="fixed")


class OutOfSpace(Overloaded):
    """The quota or a disk is full, and no space is about to be freed."""


class TextSeriesLimitReached(SeriesLimitReached):
    """The limit of series of text is reached. Series of numbers have their own."""


class SeriesGone(NotApplied):
    """A series was deleted while a write referred to it by series ref. The node retries the write by name."""


class Unauthenticated(NotApplied):
    """The request has no token, or an unknown, revoked or expired one."""


class RateLimited(Overloaded):
    """The token's rate is used up. retry_ms is the time until it allows a request again."""

    def __init__(self, message: str, retry_ms: int) -> None:
        super().__init__(message)
        self.retry_ms = retry_ms


class Fatal(RaftberryError):
    """The process cannot continue. It exits without answering."""


class StorageFailed(Fatal):
    """LMDB or the file system refused a read, a commit or an open."""


class DiskFull(StorageFailed):
    """A write has failed for lack of space, which says nothing against the disk or its data."""


class CorruptData(Fatal):
    """A checksum, a size or an invariant on disk is wrong. `where` names the record."""

    is_in_log = False
    """Whether a read of log entries found it. The node may no longer need those."""

    log_index: int | None = None
    """The entry at which that read failed, if the journal recovers once it is trimmed."""

    def __init__(self, where: str, message: str) -> None:
        super().__init__(f"{where}: {message}")
        self.where = where


class ApplyFailed(Fatal):
    """A bug has broken off a committed entry, which leaves the state half changed. Every replay will fail there."""

    def __init__(self, index: int, error: Exception) -> None:
        super().__init__(
            f"log entry {index} cannot be applied ({type(error).__name__}: {error}). This is a bug, and the data on "
            "disk is intact. Install a version that fixes it, or save all but that entry with "
            "`sudo raftberry backup --data DIRECTORY --salvage FILE`"
        )


class Diverged(Fatal):
    """The leader's history contradicts an entry that is committed here. This node's data may be the only copy."""


class DataDirectoryRefused(Fatal):
    """The data directory cannot be used: it is of another node, machine, cluster or format, or in use."""


class InDoubt(DataDirectoryRefused):
    """No node may vote with this directory any more: it was moved to another machine, partly erased or damaged."""


class OnOtherMachine(InDoubt):
    """The directory is intact, but belongs to another machine: its SD card was moved or cloned."""


class WrittenByOlder(DataDirectoryRefused):
    """The data is of a feature level whose rules this version lacks. It is sound, and needs a migration."""


class WrittenByNewer(DataDirectoryRefused):
    """A later version wrote the data. It is sound, and that version can read it."""
