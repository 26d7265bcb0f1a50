"""Results of the state machine: outcomes of operations, records, and specifications of queries.

All are immutable values, so that any thread may hold them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, IntEnum

from msgspec import Struct

from appliance import features, limits
from appliance.calendar_windows import CalendarWindows
from appliance.errors import NotApplied
from appliance.model import Verdict
from appliance.state.columns import Times, Values
from appliance.state.listed_writes import NamedList
from appliance.state.segments import SegmentSizes
from raftberry.internal.v1 import command_pb2


@dataclass(frozen=True, slots=True)
class StateOptions:
    """Bounds of the replicated state. They decide what is refused, so they are the same on every member.

    Blocks are cut to fill the store's pages; `page_bytes` is used for a store without a page size. This and the
    sizes of segments may differ between members.
    """

    series_max: int = limits.SERIES_MAX
    keys_max: int = limits.KEYS_MAX
    key_value_bytes_max: int = limits.KEY_VALUE_BYTES_MAX
    producers_max: int = limits.PRODUCERS_MAX
    page_bytes: int = limits.PAGE_BYTES
    segments: SegmentSizes = field(default_factory=SegmentSizes)
    feature_level_max: int = features.LEVEL
    """The feature level that this software knows. Only tests set another."""


class OperationResult(Struct, frozen=True):
    """The result of one operation. Its place in Applied.results is the operation's ordinal.

    `index` and `term` are those of the applied entry. `error` is raised to the caller of a REFUSED operation. A Put
    sets `mod_revision`, a Delete that found its key sets `deleted`, and DeleteMatchingSeries sets `series_count`.

    A DUPLICATE has the index and numbers of the first application, if they are still known; otherwise its index is
    0.
    """

    verdict: Verdict
    index: int
    term: int
    error: NotApplied | None = None
    mod_revision: int = 0
    deleted: bool = False
    series_count: int = 0

    @property
    def is_duplicate(self) -> bool:
        return self.verdict is Verdict.DUPLICATE


class KeyChange(Struct, frozen=True, gc=False):
    """One change of one key, as far as the command itself does not tell it.

    `item` is its place in ExpireKeys.keys, or else 0. `create_revision` and `version` are 0 for a delete.
    """

    ordinal: int
    item: int
    mod_revision: int
    create_revision: int = 0
    version: int = 0


class EntryOutcome(Struct, frozen=True, gc=False):
    """The operations of an entry that took effect: all except the skipped ordinals, which ascend."""

    index: int
    skipped: tuple[int, ...] = ()
    key_changes: tuple[KeyChange, ...] = ()

    @property
    def is_plain(self) -> bool:
        """Everything took effect and no key changed: needs no record."""
        return not self.skipped and not self.key_changes


class Applied(Struct, frozen=True):
    """One applied entry. `command` is the decoded message, or None for a NO_OP or a skipped entry.

    `reading_count` is the number of readings that it wrote, including overwrites.
    """

    index: int
    term: int
    results: tuple[OperationResult, ...] = ()
    outcome: EntryOutcome = EntryOutcome(0)
    command: command_pb2.Command | None = None
    reading_count: int = 0
    has_only_writes: bool = False
    """True if every operation wrote readings, so that the entry need not be searched for other kinds."""


@dataclass(frozen=True, slots=True)
class SeriesLatest:
    """The reading with the greatest time; of equal times the one written later."""

    sensor: str
    metric: str
    integer: bool
    time: int
    value: float | int


@dataclass(frozen=True, slots=True)
class SeriesInfo:
    """The figures of one series.

    `reading_count` counts all written readings, including overwrites. `size_bytes` is the size of its blocks on this
    node, and may differ between nodes. The times and `integer` are None until the first reading.
    """

    sensor: str
    metric: str
    integer: bool | None
    unit: str
    labels: Mapping[str, str]
    reading_count: int
    first_time: int | None
    last_time: int | None
    size_bytes: int


class KeyRecord(Struct, frozen=True, gc=False):
    """A key with its value and revisions. `deadline_ns` is in the state's elapsed time, or None without a ttl."""

    key: str
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    ttl_seconds: int = 0
    deadline_ns: int | None = None


class KeyEventKind(Enum):
    PUT = "put"
    DELETE = "delete"
    EXPIRE = "expire"


@dataclass(frozen=True, slots=True)
class KeyEvent:
    """A change of a key. A delete or expiry has only key and mod_revision, the revision of the delete."""

    kind: KeyEventKind
    key: str
    mod_revision: int
    value: bytes = b""
    create_revision: int = 0
    version: int = 0
    ttl_seconds: int = 0


@dataclass(frozen=True, slots=True)
class EntryEffects:
    """The effects of an entry that watchers see, in the order of its operations."""

    readings: tuple[command_pb2.SeriesColumns | NamedList, ...] = ()
    key_events: tuple[KeyEvent, ...] = ()

    def columns(self) -> list[command_pb2.SeriesColumns]:
        """Return all readings as writes by name have them. It makes a message of each reading of a list."""
        parts = [
            written.columns() if isinstance(written, NamedList) else [written] for written in self.readings
        ]
        return [columns for part in parts for columns in part]


class Aggregation(IntEnum):
    """The numbers of raftberry.v1.Aggregation; RAW is its UNSPECIFIED."""

    RAW = 0
    MIN = 1
    MAX = 2
    MEAN = 3
    SUM = 4
    COUNT = 5
    FIRST = 6
    LAST = 7
    STDDEV = 8
    PERCENTILE = 9
    RATE = 10
    INCREASE = 11


@dataclass(frozen=True, slots=True)
class QuerySpec:
    """The parameters of a query.

    `sensor` and `metric` are globs; '' means '*'. The range [start, end) is in nanoseconds; None leaves an end open.
    `limit` is the most readings or windows per series, or 0 for all.

    Windows are `step_ns` wide and counted from the epoch, or follow `calendar`. Without either, the range is one
    window. `quantile`, from 0 to 1, is for PERCENTILE. `is_visible` says which series the caller may see; None
    allows all.
    """

    sensor: str
    metric: str
    start: int | None = None
    end: int | None = None
    limit: int = 0
    descending: bool = False
    aggregations: tuple[Aggregation, ...] = ()
    quantile: float = 0.5
    step_ns: int = 0
    is_visible: Callable[[str, str], bool] | None = None
    calendar: CalendarWindows | None = None

    @property
    def has_steps(self) -> bool:
        return bool(self.step_ns) or self.calendar is not None


@dataclass(frozen=True, slots=True, eq=False)
class QueryChunk:
    """A part of a result: at most QUERY_CHUNK_READINGS readings of one series. integer: the kind of the values."""

    sensor: str
    metric: str
    integer: bool
    times: Times
    values: Values
    aggregation: Aggregation = Aggregation.RAW
