"""The readings that an entry wrote, with the keys of their series, as watchers need them.

Values stay as the log has them, so a write that no watcher wants is never decompressed. Loop thread.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

import numpy as np
from msgspec import Struct

from appliance.tsdb.encoding.batch import KIND_MASK, SeriesIds
from appliance.tsdb.encoding.batch_codec import Column, decode_times
from appliance.tsdb.encoding.columns import CODEC_RAW, unpack
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, TEXT_KIND, VALUE_TYPES
from appliance.tsdb.encoding.series_keys import SeriesKey, key_of, names_of
from appliance.util.cached_property import cached_property
from raftberry.internal.v1 import command_pb2

ITEM_BYTES: Final = 64
"""About the memory of a part of a batch, or of a bytes object in a list, besides the content."""

_RUN_BYTES: Final = 4 * ITEM_BYTES


class WrittenRun(Struct, frozen=True, gc=False):
    """Readings of one series, as two encoded columns. The values of a series of text are positions in `texts`."""

    key: SeriesKey
    kind: int
    codec: int
    count: int
    times: bytes
    values: bytes
    texts: Sequence[bytes] = ()

    def raw_columns(self) -> tuple[bytes, bytes]:
        """Return times and values with 8 bytes per reading."""
        if self.codec == CODEC_RAW:
            return self.times, self.values
        columns = unpack(
            codec=self.codec,
            count=self.count,
            value_type=VALUE_TYPES[self.kind],
            times=self.times,
            values=self.values,
        )
        return columns.times.tobytes(), columns.values.tobytes()

    def runs(self) -> Iterator[WrittenRun]:
        yield self


class WrittenBatch(Struct, frozen=True, eq=False, dict=True):
    """A batch in parts. A part is the readings of one series that follow each other.

    series, keys, begins, lengths: of each part. A part in `long_runs` has length 0, and the others lie in the columns
    `packed_times` and `values`. identity: equal only for batches whose parts have the same series.
    """

    identity: tuple[bytes, ...]
    series: SeriesIds
    keys: list[SeriesKey]
    begins: Column
    lengths: Column
    long_runs: dict[int, WrittenRun]
    packed_times: bytes
    values: bytes
    texts: Sequence[bytes]

    @cached_property
    def times(self) -> Column:
        return decode_times(self.packed_times, len(self.values) >> 3)

    def run(self, part: int) -> WrittenRun:
        """Return the readings of one part."""
        if part in self.long_runs:
            return self.long_runs[part]
        begin = self.begins.item(part)
        count = self.lengths.item(part)
        return WrittenRun(
            self.keys[part],
            self.series.item(part) & KIND_MASK,
            CODEC_RAW,
            count,
            self.times[begin : begin + count].tobytes(),
            self.values[8 * begin : 8 * (begin + count)],
            self.texts,
        )

    def runs(self) -> Iterator[WrittenRun]:
        return map(self.run, range(len(self.keys)))

    @property
    def bits(self) -> Column:
        return np.frombuffer(self.values, np.int64)


Written = WrittenRun | WrittenBatch


def decoding_overhead_bytes(readings: Sequence[Written]) -> int:
    """Estimate by how much an entry's decoded readings are larger than its command.

    An entry with one reading of each series takes five times the size of its command.
    """
    size_bytes = len(readings) * _RUN_BYTES
    texts: Sequence[bytes] = ()
    for written in readings:
        # The runs of one operation share their texts.
        if written.texts is not texts:
            texts = written.texts
            size_bytes += len(texts) * ITEM_BYTES
        if isinstance(written, WrittenBatch):
            size_bytes += (len(written.keys) + len(written.identity)) * ITEM_BYTES
            size_bytes += len(written.long_runs) * _RUN_BYTES
            # The decoded times are as large as the values.
            size_bytes += len(written.values)
    return size_bytes


def run_of(columns: command_pb2.SeriesColumns) -> WrittenRun:
    """Return the columns of a write by name as a run."""
    key = key_of(columns.sensor, columns.metric)
    return WrittenRun(
        key, FLOAT_KIND + columns.integer, columns.codec, columns.count, columns.times, columns.values
    )


def number_columns(written: Written) -> Iterator[command_pb2.SeriesColumns]:
    """Yield the written numbers as columns by name, one message for each run of one series. Texts are left out."""
    for run in written.runs():
        if run.kind != TEXT_KIND:
            sensor, metric = names_of(run.key)
            yield command_pb2.SeriesColumns(
                sensor=sensor,
                metric=metric,
                codec=run.codec,
                count=run.count,
                integer=run.kind == INTEGER_KIND,
                times=run.times,
                values=run.values,
            )
