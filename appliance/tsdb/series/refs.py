"""Converts writes between two forms: series by name, as clients send them, and by ref, as in the log.

Invariant: a ref is taken from the applied state only. So the entry that created the series comes before the write
in every log that can win an election. Called on the loop thread.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import numpy as np

from appliance.tsdb.encoding.series_keys import SeriesKey
from appliance.tsdb.head import Rows
from appliance.tsdb.series.ref_writes import (
    NamedList,
    TypedRefs,
    decode_readings,
    decode_series,
    encode_series,
    list_write,
    single_column,
)
from appliance.tsdb.series.stats import INTEGER_KIND, KIND, NO_KIND, REF, SeriesStats
from appliance.tsdb.series.table import SeriesTable, is_single
from raftberry.internal.v1 import command_pb2

WRITES_BY_REF: Final = frozenset({"write_one", "write_listed"})
"""The kinds of operation that name series by ref."""

FindKeys = Callable[[Sequence[int]], list[SeriesKey | None]]
"""Returns the keys of series by their refs, deleted ones included. None: there was no such series."""


def typed_refs_at(stats: SeriesStats, rows: Rows) -> TypedRefs | None:
    """Return series as a write by ref lists them, or None if one was never written.

    Such a series may take either kind of value.
    """
    kinds = stats.array[KIND][rows]
    if (kinds == NO_KIND).any():
        return None
    typed_refs: TypedRefs = stats.array[REF][rows] * 2 + (kinds == INTEGER_KIND)
    return typed_refs


def with_refs(table: SeriesTable, operation: command_pb2.Operation) -> command_pb2.Operation:
    """Return a write of single readings with refs instead of names, and any other operation as it is."""
    write = operation.write
    if not is_single(write):
        return operation
    messages = list(write.columns)
    found = [table.row_of(message) for message in messages]
    rows = [row for row in found if row is not None]
    if len(set(rows)) < len(messages):
        return operation
    by_ref = command_pb2.Operation(
        producer_id=operation.producer_id, sequence=operation.sequence, token=operation.token
    )
    if len(rows) == 1:
        one = by_ref.write_one
        message = messages[0]
        one.series = table.stats.ref[rows[0]] * 2 + message.integer
        one.time_unix_nano = int.from_bytes(message.times, "little", signed=True)
        one.value = int.from_bytes(message.values, "little")
        return by_ref
    times = np.frombuffer(b"".join([message.times for message in messages]), np.int64)
    bits = np.frombuffer(b"".join([message.values for message in messages]), np.int64)
    typed_refs = typed_refs_at(table.stats, np.array(rows, np.intp))
    assert typed_refs is not None, "row_of finds series that have a kind"
    series = encode_series(typed_refs)
    by_ref.write_listed.CopyFrom(list_write(series, times, bits))
    return by_ref


def with_names(operation: command_pb2.Operation, find_keys: FindKeys) -> command_pb2.Operation | None:
    """Return the same write as clients send it, or None if a series never existed."""
    named = named_readings(operation, find_keys)
    if named is None:
        return None
    columns = named.columns() if isinstance(named, NamedList) else [named]
    return command_pb2.Operation(
        producer_id=operation.producer_id,
        sequence=operation.sequence,
        token=operation.token,
        write=command_pb2.WriteReadings(columns=columns),
    )


def named_readings(
    operation: command_pb2.Operation, find_keys: FindKeys
) -> command_pb2.SeriesColumns | NamedList | None:
    """Return the readings of a write by ref with their names, or None if a series never existed."""
    if operation.HasField("write_one"):
        one = operation.write_one
        (key,) = find_keys([one.series >> 1])
        return None if key is None else single_column(key, one.series, one.time_unix_nano, one.value)
    write = operation.write_listed
    typed_refs = decode_series(write.series, write.count)
    keys = [key for key in find_keys((typed_refs >> 1).tolist()) if key is not None]
    return (
        NamedList(write.series, typed_refs, keys, *decode_readings(write))
        if len(keys) == len(typed_refs)
        else None
    )
