"""The messages that a watcher of readings gets for a log entry.

A *part* is a run of readings of one series in a batch. A watcher's filter runs once for each series of a batch, and
its result is cached for later batches with the same series. The wanted readings are joined as bytes. Loop thread.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from itertools import starmap
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.api import readings_bytes
from appliance.api.columns import MESSAGE_BYTES_TARGET, READINGS_PER_PIECE_MAX, text_pieces
from appliance.api.corrected_runs import CorrectedRuns
from appliance.limits import KIB, MIB
from appliance.node.reads.series_search import SeriesFilter
from appliance.node.reads.watches import AppliedEffects
from appliance.state.written import ITEM_BYTES, WrittenBatch, WrittenRun
from appliance.tsdb.encoding.batch import KIND_MASK
from appliance.tsdb.encoding.kinds import TEXT_KIND
from appliance.tsdb.encoding.series_keys import Names, names_of, number_key, varint
from appliance.util.bounded_cache import BoundedCache

FILTERED_BYTES_MAX: Final = 4 * MIB
DECODED_BYTES_MAX: Final = 8 * MIB
"""The sizes of the two caches of WatchMessages. They trade memory for the CPU of filtering a batch again."""
_OVERHEAD_BYTES: Final = KIB
"""The estimated size of the Python objects of one cache entry."""
_NAMES_BYTES: Final = 200
"""The size of the decoded names of a series."""

_INDEX_TAG: Final = b"\x08"
_READINGS_TAG: Final = b"\x12"
"""The tags of WatchResponse."""

_JOINED_BYTES_MAX: Final = MESSAGE_BYTES_TARGET - 16
"""The most bytes of readings in a message. The rest is left for the index."""

_SHORT_MAX: Final = 256
"""The most readings of a part that fit into one piece, whatever their texts."""

Parts = NDArray[np.intp]


class WantedSeries(NamedTuple):
    """The series that a watcher wants. key: equal only for watchers that want the same."""

    is_wanted: SeriesFilter
    includes_text: bool
    key: Hashable


class _TextFields(dict[int, bytes]):
    """The texts of a batch as fields, by their position. Each is encoded when it is first wanted."""

    def __init__(self, texts: Sequence[bytes]) -> None:
        self.texts = texts

    def __missing__(self, position: int) -> bytes:
        field = self[position] = readings_bytes.text_field(self.texts[position])
        return field


_NO_TEXTS: Final = _TextFields(())


class WatchMessages:
    def __init__(self) -> None:
        self._filtered: BoundedCache[Hashable, Parts] = BoundedCache(FILTERED_BYTES_MAX)
        """The parts that a filter wants, per filter and list of series. Refs are not reused, so they stay valid."""

        self._decoded: BoundedCache[Hashable, tuple[list[Names], Parts]] = BoundedCache(DECODED_BYTES_MAX)
        """The distinct names in a list of series, and each part's index into them. All filters share them."""

    def of(
        self, applied: AppliedEffects, wanted: WantedSeries, corrected: CorrectedRuns | None = None
    ) -> list[bytes]:
        """Encode the wanted readings of one log entry as WatchResponse messages. Only the last has the log index."""
        fields: list[bytes] = []
        texts = _NO_TEXTS
        for written in applied.effects.readings:
            if written.texts and written.texts is not texts.texts:
                texts = _TextFields(written.texts)
            if isinstance(written, WrittenBatch):
                if len(parts := self._wanted_parts(written, wanted)):
                    fields += _batch_fields(written, parts, texts, corrected)
            elif (wanted.includes_text or written.kind != TEXT_KIND) and wanted.is_wanted(
                *names_of(written.key)
            ):
                fields += _run_fields(written, texts, corrected)
        if not any(fields):
            return []
        *groups, last = _grouped(fields)
        return [*map(b"".join, groups), b"".join([_INDEX_TAG, varint(applied.index), *last])]

    def _wanted_parts(self, written: WrittenBatch, wanted: WantedSeries) -> Parts:
        key = wanted.key, written.identity
        parts = self._filtered.get(key)
        if parts is None:
            names, indexes = self._names(written)
            is_wanted = np.fromiter(starmap(wanted.is_wanted, names), np.bool_, len(names))[indexes]
            if written.texts and not wanted.includes_text:
                is_wanted &= written.series & KIND_MASK != TEXT_KIND
            parts = np.flatnonzero(is_wanted)
            self._filtered.put(key, parts, _OVERHEAD_BYTES + _identity_bytes(written) + parts.nbytes)
        return parts

    def _names(self, written: WrittenBatch) -> tuple[list[Names], Parts]:
        found = self._decoded.get(written.identity)
        if found is None:
            _, firsts, indexes = np.unique(written.series, return_index=True, return_inverse=True)
            found = [names_of(written.keys[first]) for first in firsts.tolist()], indexes
            size_bytes = _identity_bytes(written) + _NAMES_BYTES * len(firsts) + indexes.nbytes
            self._decoded.put(written.identity, found, _OVERHEAD_BYTES + size_bytes)
        return found


def _identity_bytes(written: WrittenBatch) -> int:
    return sum(map(len, written.identity)) + len(written.identity) * ITEM_BYTES


def _batch_fields(
    written: WrittenBatch, parts: Parts, texts: _TextFields, corrected: CorrectedRuns | None
) -> list[bytes]:
    """Encode the parts of a batch with the indexes `parts` as Readings fields, in order.

    Parts with a single number are encoded together, by numpy. Such a number has an empty field if it is hidden.
    """
    kinds = written.series[parts] & KIND_MASK
    is_single = (written.lengths[parts] == 1) & (kinds != TEXT_KIND)
    if corrected:
        # The correction of a window needs its other statistics.
        is_single[corrected.roll_ups_among([written.keys[part] for part in parts.tolist()])] = False
    singles = parts[is_single]
    fields: list[bytes] = []
    if len(singles):
        keys = list(map(written.keys.__getitem__, singles.tolist()))
        at = written.begins[singles]
        columns = kinds[is_single], written.times[at], written.bits[at]
        hidden = corrected.correct_singles(keys, *columns) if corrected else []
        fields += readings_bytes.single_numbers(_READINGS_TAG, keys, *columns)
        for index in hidden:
            fields[index] = b""
    if len(singles) == len(parts):
        return fields
    others = np.flatnonzero(~is_single)
    other_fields = _part_fields(written, parts[others], texts, corrected)
    merged: list[bytes] = []
    done = 0
    for single_count, some in zip((others - np.arange(len(others))).tolist(), other_fields, strict=True):
        merged += fields[done:single_count]
        merged += some
        done = single_count
    return merged + fields[done:]


def _part_fields(
    written: WrittenBatch, parts: Parts, texts: _TextFields, corrected: CorrectedRuns | None
) -> Iterator[list[bytes]]:
    """Yield a list of encoded Readings fields for each of the `parts` of a batch."""
    times = written.times.tobytes()
    values = written.values
    positions = memoryview(values).cast("q")
    columns = parts, written.series[parts] & KIND_MASK, written.begins[parts], written.lengths[parts]
    for part, kind, begin, length in np.array(columns).T.tolist():
        key = written.keys[part]
        own = slice(8 * begin, 8 * (begin + length))
        if not 0 < length <= _SHORT_MAX or (corrected and corrected.concerns(key)):
            yield _run_fields(written.run(part), texts, corrected)
        elif kind == TEXT_KIND:
            fields = list(map(texts.__getitem__, positions[begin : begin + length]))
            yield [readings_bytes.texts(_READINGS_TAG, number_key(key), times[own], fields)]
        else:
            yield [readings_bytes.numbers(_READINGS_TAG, key, kind, times[own], values[own])]


def _run_fields(run: WrittenRun, texts: _TextFields, corrected: CorrectedRuns | None) -> list[bytes]:
    """Encode a run of one series' readings as Readings fields, each at most half as large as a message."""
    if corrected and corrected.concerns(run.key):
        run = corrected.of(run)
        if not run.count:
            return []
    times, values = run.raw_columns()
    if run.kind == TEXT_KIND:
        key = number_key(run.key)
        fields = list(map(texts.__getitem__, memoryview(values).cast("q")))
        return [readings_bytes.texts(_READINGS_TAG, key, *piece) for piece in text_pieces(times, fields)]
    if run.count <= READINGS_PER_PIECE_MAX:
        return [readings_bytes.numbers(_READINGS_TAG, run.key, run.kind, times, values)]
    step = 8 * READINGS_PER_PIECE_MAX
    return [
        readings_bytes.numbers(
            _READINGS_TAG, run.key, run.kind, times[at : at + step], values[at : at + step]
        )
        for at in range(0, len(times), step)
    ]


def _grouped(fields: list[bytes]) -> Iterator[list[bytes]]:
    """Yield the fields in lists that each fit into a message."""
    if sum(map(len, fields)) <= _JOINED_BYTES_MAX:
        yield fields
        return
    ends = np.fromiter(map(len, fields), np.int64, len(fields)).cumsum()
    begin = 0
    while begin < len(fields):
        end = int(ends.searchsorted(ends[begin] - len(fields[begin]) + _JOINED_BYTES_MAX, "right"))
        yield fields[begin:end]
        begin = end
