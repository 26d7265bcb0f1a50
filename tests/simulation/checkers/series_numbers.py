"""Series numbers, counted from the log: each new series gets the next number, and no number is used again."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from typing import NamedTuple

import numpy as np

from appliance.names.origins import Origin, decode_origin
from appliance.state.legacy_operations import batch_by_ref, batch_of
from appliance.tsdb.encoding.batch import KIND_BITS, KIND_MASK, Batch
from appliance.tsdb.encoding.batch_codec import decode_batch
from appliance.tsdb.encoding.kinds import FLOAT_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of, names_of
from raftberry.internal.v1 import command_pb2
from tests.simulation.failure import CheckFailed

Value = float | int | str
KeyedReading = tuple[SeriesKey, int, Value]


class LoggedWrite(NamedTuple):
    """The readings and origins of an operation in the order of the log, with the keys of their series."""

    readings: Sequence[KeyedReading] = ()
    origins: Sequence[tuple[SeriesKey, Origin]] = ()


class SeriesNumbers:
    def __init__(self) -> None:
        self._keys: dict[int, SeriesKey] = {}
        self._numbers: dict[SeriesKey, int] = {}
        self._next = 1

    def take(self, operation: command_pb2.Operation) -> LoggedWrite:
        """Return what an operation wrote. Call it for every operation that took effect, in the log's order."""
        match operation.WhichOneof("kind"):
            case "write":
                return self._write(batch_of(operation.write))
            case "write_one":
                return self._write(batch_by_ref(operation))
            case "write_batch":
                return self._write(decode_batch(operation.write_batch).batch)
            case "change_broker" if operation.change_broker.HasField("readings"):
                return self._write(decode_batch(operation.change_broker.readings).batch)
            case "roll_up":
                for columns in operation.roll_up.columns:
                    self._make(key_of(columns.sensor, columns.metric))
            case "set_series":
                self._make(key_of(operation.set_series.sensor, operation.set_series.metric))
            case "delete_series":
                for key in list(filter(lambda key: is_deleted(key, operation), self._numbers)):
                    del self._keys[self._numbers.pop(key)]
        return LoggedWrite()

    def _write(self, batch: Batch) -> LoggedWrite:
        series = batch.series.tolist()
        keys = {series_id: self._key(series_id, batch) for series_id in dict.fromkeys(series)}
        values = values_of([series_id & KIND_MASK for series_id in series], batch.bits.tobytes(), batch.texts)
        return LoggedWrite(
            list(zip(map(keys.__getitem__, series), batch.times.tolist(), values, strict=True)),
            [(keys[series_id], decode_origin(origin)) for series_id, origin in batch.origins],
        )

    def _key(self, series_id: int, batch: Batch) -> SeriesKey:
        number = series_id >> KIND_BITS
        if number < 0:
            self._make(batch.names[~number])
            return batch.names[~number]
        if number not in self._keys:
            raise CheckFailed("series_numbers", f"a write reached series {number}, deleted or never made")
        return self._keys[number]

    def _make(self, key: SeriesKey) -> None:
        if key not in self._numbers:
            self._numbers[key] = self._next
            self._keys[self._next] = key
            self._next += 1


def is_deleted(key: SeriesKey, operation: command_pb2.Operation) -> bool:
    """Return whether the patterns of a `delete_series` match a series."""
    sensor, metric = names_of(key)
    patterns = operation.delete_series
    return fnmatchcase(sensor, patterns.sensor or "*") and fnmatchcase(metric, patterns.metric or "*")


def values_of(kinds: Sequence[int], raw: bytes, texts: Sequence[bytes]) -> Iterator[Value]:
    """Yield the values of a raw column."""
    integers, floats = np.frombuffer(raw, np.int64).tolist(), np.frombuffer(raw, np.float64).tolist()
    for kind, integer, number in zip(kinds, integers, floats, strict=True):
        yield number if kind == FLOAT_KIND else texts[integer].decode() if kind == TEXT_KIND else integer
