"""Applies writes of readings, with series by name or by ref.

Invariant: both forms of the same readings have the same effect, and each is recognized as a retry of the other. Loop
thread.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from functools import partial
from typing import Final

from appliance import features
from appliance.model import Verdict
from appliance.state.alarms.instances import Now
from appliance.state.producers import Subject, check_sequence
from appliance.state.results import OperationResult
from appliance.state.tables import Tables
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of, names_of
from appliance.tsdb.series.fingerprints import (
    fingerprint_columns,
    fingerprint_list,
    fingerprint_single,
    fingerprint_singles,
    fingerprint_write,
)
from appliance.tsdb.series.ref_writes import decode_readings
from appliance.tsdb.series.table import decode_write, is_single
from raftberry.internal.v1 import command_pb2

_VALUE: Final = struct.Struct("<Q")
_BITS: Final = struct.Struct("<q")


class ReadingWrites:
    """Applies writes. reading_count: the number of readings written since it was set to 0."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self.reading_count = 0

    def write(self, operation: command_pb2.Operation, plain: OperationResult, now: Now) -> OperationResult:
        """Write columns of series by name. plain: the result to return if the write took effect."""
        write = operation.write
        if is_single(write):
            return self._write_single(operation, plain, now)
        columns = decode_write(write)

        def apply() -> None:
            self._tables.series.write(columns)
            self.reading_count += sum(message.count for message, _ in columns)

        duplicate = self._once(
            operation, plain, lambda: fingerprint_write(columns), None, partial(_first_key, write), apply
        )
        return duplicate or self._judged(write, plain, now)

    def _write_single(
        self, operation: command_pb2.Operation, plain: OperationResult, now: Now
    ) -> OperationResult:
        write = operation.write
        series = self._tables.series

        def apply() -> None:
            if not series.write_single(write.columns):
                series.write(decode_write(write))
            self.reading_count += len(write.columns)

        is_list = len(write.columns) > 1 and self._tables.feature_level >= features.SERIES_REFS
        duplicate = self._once(
            operation,
            plain,
            lambda: fingerprint_columns(write) if is_list else fingerprint_single(write),
            (lambda: fingerprint_single(write)) if is_list else None,
            partial(_first_key, write),
            apply,
        )
        return duplicate or self._judged(write, plain, now)

    def write_one(
        self, operation: command_pb2.Operation, plain: OperationResult, now: Now
    ) -> OperationResult:
        """Write one reading of a series that is named by its ref."""
        one = operation.write_one
        tables = self._tables
        row = tables.series.lists.row_of(one.series)
        key = tables.series.stats.keys[row]
        value = _VALUE.pack(one.value)
        if operation.sequence:
            fingerprint = partial(fingerprint_singles, [key], bytes([one.series & 1]), value)
            apply = partial(self._store_one, row, one.time_unix_nano, value)
            if duplicate := self._once(operation, plain, fingerprint, None, lambda: key, apply):
                return duplicate
        else:
            self._store_one(row, one.time_unix_nano, value)
        if tables.alarms.rules:
            tables.alarms.written([names_of(key)], now)
        return plain

    def write_listed(
        self, operation: command_pb2.Operation, plain: OperationResult, now: Now
    ) -> OperationResult:
        """Write one reading of each of a list of series, which are named by their refs."""
        write = operation.write_listed
        series = self._tables.series
        found = series.lists.find(write.series, write.count)
        readings = decode_readings(write)

        def apply() -> None:
            series.write_list(found, *readings)
            self.reading_count += write.count

        duplicate = self._once(
            operation,
            plain,
            lambda: fingerprint_list(found.checksum, write.values),
            lambda: fingerprint_singles(found.keys(), found.kinds, write.values),
            lambda: series.stats.keys[found.rows[0]],
            apply,
        )
        if duplicate is not None:
            return duplicate
        if self._tables.alarms.rules:
            self._tables.alarms.written_list(found, now)
        return plain

    def _store_one(self, row: int, time: int, value: bytes) -> None:
        self._tables.series.write_one(row, time, _BITS.unpack(value)[0])
        self.reading_count += 1

    def _once(
        self,
        operation: command_pb2.Operation,
        plain: OperationResult,
        fingerprint: Callable[[], int],
        earlier_fingerprint: Callable[[], int] | None,
        subject: Subject,
        apply: Callable[[], None],
    ) -> OperationResult | None:
        """Apply a write unless it was applied before, as its producer's sequence shows.

        Return the result for a duplicate, or None if the write was applied now.
        """
        producer_id = operation.producer_id
        sequence = operation.sequence
        if not check_sequence(producer_id, sequence):
            apply()
            return None
        producers = self._tables.producers
        checksum = fingerprint()
        token = operation.token
        first_time = producers.find_first_time(
            producer_id, sequence, checksum, earlier_fingerprint, token=token, subject=subject
        )
        if first_time is not None:
            return OperationResult(Verdict.DUPLICATE, first_time.index, plain.term)
        apply()
        producers.mark(
            producer_id,
            sequence,
            fingerprint=checksum,
            index=plain.index,
            result=0,
            token=token,
            subject=subject,
        )
        return None

    def _judged(self, write: command_pb2.WriteReadings, plain: OperationResult, now: Now) -> OperationResult:
        """Let the alarms judge the series that were written."""
        if self._tables.alarms.rules:
            self._tables.alarms.written([(one.sensor, one.metric) for one in write.columns], now)
        return plain


def _first_key(write: command_pb2.WriteReadings) -> SeriesKey:
    return key_of(write.columns[0].sensor, write.columns[0].metric)
