"""Storing readings on a majority, through changes of the leader and refusals.

Invariant: when `store` returns, every reading is on disk on a majority or counted in `set_aside`. An operation can
safely be submitted again: its readings have their times by then, and the same series and time count once. Loop thread
only.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import Final

from appliance.errors import (
    ConditionFailed,
    InvalidArgument,
    NotApplied,
    OutcomeUnknown,
    PermissionDenied,
    Quarantined,
    RaftberryError,
    SequenceReused,
    SequenceTooOld,
    SeriesLimitReached,
)
from appliance.ingest.builder import (
    NAMED_SERIES_MAX,
    Columns,
    Item,
    build,
    build_by_number,
    is_whole,
    items_of,
    only_whole_numbers,
)
from appliance.ingest.interfaces import IngestNode
from appliance.ingest.series import Series
from appliance.limits import SERIES_PER_REQUEST_MAX
from appliance.model import FLOAT_TYPE, INTEGER_TYPE, ValueType
from appliance.names.spelling import kept_name
from appliance.node.access.access import Caller
from appliance.node.budget import Budget
from raftberry.internal.v1 import command_pb2

RETRY_S: Final = 0.05
"""The time between two tries while there is no leader."""

_FINAL: Final = (InvalidArgument, Quarantined, SequenceReused, SequenceTooOld)
"""Errors that another try would not change."""


@dataclass(slots=True)
class SetAside:
    """Values and lines that can never be stored, and the reason of the first."""

    count: int = 0
    reason: str = ""
    series_limit: str = ""
    """The refusal of new series, once there was one. Later new series of the request are not submitted at all."""

    def add(self, count: int, reason: str) -> None:
        self.count += count
        self.reason = self.reason or reason


@dataclass(frozen=True, slots=True)
class Sequence:
    """The producer name and sequence that a device gives a write, so that a retry without times counts once."""

    producer: str
    number: int
    token: str
    """The name of the device's token, which has its own sequences. Empty if it needs none."""

    def put_into(self, operation: command_pb2.Operation) -> None:
        operation.producer_id = self.producer
        operation.sequence = self.number
        operation.token = self.token


async def store(
    node: IngestNode,
    columns: Columns,
    set_aside: SetAside,
    *,
    deadline_ns: int = 0,
    timeout_ns: int = 0,
    sequence: Sequence | None = None,
) -> None:
    """Write all readings. Raises NotApplied or OutcomeUnknown if that fails.

    An operation is tried until the deadline (monotonic), and for at least `timeout_ns` after it was built. With a
    sequence everything must fit one operation, which has each series once. Otherwise it raises InvalidArgument.
    """
    _check_fits(columns, sequence)
    items = items_of(columns)
    if set_aside.series_limit:
        items = await _without_new_series(node, items, set_aside)
    series_max = NAMED_SERIES_MAX if sequence is None else SERIES_PER_REQUEST_MAX

    def type_of(series: Series) -> ValueType:
        found = node.state.find_series(*series)
        return FLOAT_TYPE if found is None or found.value_type is None else found.value_type

    start = 0
    is_retry = False
    while start < len(items):
        built = await build_by_number(items, start, node.state) or await build(
            items, start, type_of, series_max
        )
        if sequence is not None:
            sequence.put_into(built.operation)
        if not is_retry:
            deadline_ns = max(deadline_ns, time.monotonic_ns() + timeout_ns)
        is_retry = False
        try:
            if built.operation.write.columns or built.operation.HasField("write_listed"):
                await node.write(built.operation, deadline_ns=deadline_ns)
        except SeriesLimitReached as error:
            set_aside.series_limit = error.message
            items[start:] = await _without_new_series(node, items[start:], set_aside)
        except (NotApplied, OutcomeUnknown) as error:
            await _pause(error, deadline_ns)
            is_retry = True
        else:
            start += built.item_count
            if built.refused_count:
                set_aside.add(built.refused_count, built.refusal)


async def try_once(
    node: IngestNode, operations: list[command_pb2.Operation], timeout_ns: int, sequence: Sequence | None
) -> bool:
    """Write operations one after the other. Return False if `store` must take over.

    Raises NotApplied or OutcomeUnknown if one of them has used up its `timeout_ns`.
    """
    if sequence is not None:
        if len(operations) > 1:
            return False
        sequence.put_into(operations[0])
    for operation in operations:
        deadline_ns = time.monotonic_ns() + timeout_ns
        try:
            await node.write(operation, deadline_ns=deadline_ns)
        except (NotApplied, OutcomeUnknown):
            if time.monotonic_ns() >= deadline_ns:
                raise
            return False
    return True


async def compose_names(node: IngestNode, columns: Columns) -> None:
    """Move the readings of new series to composed names, after readings that have these names already."""
    renamed: list[tuple[Series, Series]] = []
    budget = Budget()
    for series in columns:
        kept = kept_name(node.state.keeps_spelling, *series)
        if kept != series:
            renamed.append((series, kept))
        await budget.pause()
    for series, kept in renamed:
        times, values = columns.pop(series)
        all_times, all_values = columns.setdefault(kept, ([], []))
        all_times += times
        all_values += values
        await budget.pause()


async def check_scope(caller: Caller, columns: Columns, set_aside: SetAside) -> None:
    """Remove the series that the caller's token may not write."""
    if not caller.is_limited:
        return
    budget = Budget()
    for series in list(columns):
        try:
            caller.check_write(*series)
        except PermissionDenied as error:
            set_aside.add(len(columns.pop(series)[0]), error.message)
        await budget.pause()


async def check_values(node: IngestNode, columns: Columns, set_aside: SetAside) -> None:
    """Count the values that `store` would refuse, because their series holds whole numbers."""
    budget = Budget()
    for series, (_, values) in items_of(columns):
        found = node.state.find_series(*series)
        holds_integers = found is not None and found.value_type is INTEGER_TYPE
        if holds_integers and (count := sum(not is_whole(value) for value in values)):
            set_aside.add(count, only_whole_numbers(series))
        await budget.pause()


def _check_fits(columns: Columns, sequence: Sequence | None) -> None:
    if sequence is None:
        return
    if len(columns) > SERIES_PER_REQUEST_MAX or any(len(times) > 1 for times, _ in columns.values()):
        raise too_much_for_a_sequence()


def too_much_for_a_sequence() -> InvalidArgument:
    """Return the error for a body with a sequence that does not fit one operation."""
    return InvalidArgument(
        "Sequence",
        f"a body with a Sequence names each series once, and at most {SERIES_PER_REQUEST_MAX}: nothing was written",
    )


async def _without_new_series(node: IngestNode, items: list[Item], set_aside: SetAside) -> list[Item]:
    """Set aside the series that do not exist yet, since the limit is reached. Return the others."""
    known = []
    budget = Budget()
    for item in items:
        series, (times, _) = item
        if node.state.find_series(*series) is None:
            set_aside.add(len(times), set_aside.series_limit)
        else:
            known.append(item)
        await budget.pause()
    return known


async def _pause(error: RaftberryError, deadline_ns: int) -> None:
    """Wait before the next try, or raise the error if there is none."""
    is_late = time.monotonic_ns() + int(RETRY_S * 1e9) >= deadline_ns
    if isinstance(error, _FINAL) or is_late:
        raise error
    # The series has changed its kind a moment ago. This node has applied the change, and can try again at
    # once.
    await asyncio.sleep(0 if isinstance(error, ConditionFailed) else RETRY_S)
