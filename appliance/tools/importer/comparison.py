"""Compares the readings of an import with what the cluster has.

A file does not say whether `export` wrote it, and an export differs from the stored readings: it has their corrections,
and for a spreadsheet its times are cut to the millisecond. Invariant: a reading that `export` would write now is
recognised, so importing a cluster's own export changes nothing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum, auto
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.errors import PermissionDenied
from appliance.names.roll_ups import rolled_from
from appliance.names.spelling import composed
from appliance.rpc.methods import LIST_CORRECTIONS, QUERY
from appliance.times.nanoseconds import MILLISECOND_NS, TIME_MAX
from appliance.times.text import format_time
from appliance.tools.importer.collected import CollectedSeries
from appliance.tools.importer.conversions import Conversions
from appliance.tools.importer.readings import Readings
from appliance.tools.importer.refusal import quoted
from appliance.tools.importer.text_spool import TextSpool
from appliance.tsdb.corrections import Correction
from raftberry.v1 import correction_pb2, reading_pb2
from raftberry_grpc.connection import Connection

Mask = NDArray[np.bool_]
Key = tuple[str, str, bool]
"""Sensor, metric, and whether the series holds text."""


class Values(Enum):
    """The form in which a file holds the readings that a correction converts."""

    RAW = auto()
    CONVERTED = auto()
    UNKNOWN = auto()


class Compared(NamedTuple):
    """For each reading of a file, how it relates to the cluster's. At most one of the masks is true."""

    is_stored: Mask
    is_exported: Mask
    """It is not stored like this, but an export would have it."""

    differs: Mask
    """Another value is stored for its time."""

    first_differing: str = ""
    between_count: int = 0
    """The stored readings that lie between those of the file."""


class Comparison:
    """Asks the cluster for the readings of the same series and times."""

    def __init__(self, connection: Connection, texts: TextSpool, *, is_raw: bool) -> None:
        """Fetch the cluster's corrections. `is_raw`: the readings come from a backup, so none was applied to them."""
        self._connection = connection
        self._texts = texts
        self._is_raw = is_raw
        self._corrections: defaultdict[tuple[str, str], list[Correction]] = defaultdict(list)
        if not is_raw:
            # A token that may not read cannot compare anyway.
            with suppress(PermissionDenied):
                for part in connection.collect(LIST_CORRECTIONS, correction_pb2.ListCorrectionsRequest()):
                    for correction in part.corrections:
                        self._corrections[composed(correction.sensor), composed(correction.metric)].append(
                            Correction.of(correction)
                        )

    def compare(
        self,
        series: CollectedSeries,
        readings: Readings,
        *,
        listed: reading_pb2.Series | None,
        applied: Conversions | None = None,
    ) -> Compared:
        """Classify ascending readings of one series against the cluster's: already stored, exported or differing.

        listed: the series of that name in the cluster, if there is one. applied: what the readings were converted by.
        """
        is_stored, is_exported, differs = np.zeros((3, readings.size), np.bool_)
        step_ns = 1 if self._is_raw or (readings.times % MILLISECOND_NS).any() else MILLISECOND_NS
        # A series that only continues another has readings too.
        if self._corrections_of(series.key):
            for shown, indexes, rows in self._matches(series.key, readings, step_ns, is_raw=False):
                is_exported[rows[self._are_equal(readings.at(rows), shown, indexes)]] = True
        between_count = 0
        examples: dict[int, str] = {}
        # A query for each of thousands of series would take longer than the import itself.
        may_overlap = (
            listed is not None
            and listed.reading_count
            and listed.first_time_unix_nano < int(readings.times[-1]) + step_ns
            and listed.last_time_unix_nano >= int(readings.times[0])
        )
        for stored, indexes, rows in (
            self._matches(series.key, readings, step_ns, is_raw=True) if may_overlap else ()
        ):
            if applied:
                is_equal = self._are_converted(readings.at(rows), stored, indexes, applied)
            else:
                is_equal = self._are_equal(readings.at(rows), stored, indexes)
            is_exact = readings.times[rows] == np.array(stored.time_unix_nano, np.int64)[indexes]
            between_count += len(stored.time_unix_nano) - len(rows)
            is_stored[rows[is_equal & is_exact]] = True
            is_exported[rows[is_equal]] = True
            differs[rows[is_exact]] = True
            for index in np.flatnonzero(is_exact & ~is_exported[rows])[:1].tolist():
                value = (stored.text_value or stored.int_value or stored.value)[indexes[index]]
                examples[int(rows[index])] = quoted(str(value))
        differs &= ~is_exported
        first = next(
            (
                f"{value} of {series.name} at {format_time(int(readings.times[row]))}"
                for row, value in examples.items()
                if differs[row]
            ),
            "",
        )
        return Compared(is_stored, is_exported & ~is_stored, differs, first, between_count)

    def conversions_of(self, series: CollectedSeries) -> Conversions | None:
        """Return what converts the stored values of a series, if anything does."""
        corrections = () if series.is_text else self._corrections_of(series.key)
        return (Conversions(series.sensor, series.metric, corrections) or None) if corrections else None

    def evidence(self, series: CollectedSeries, readings: Readings, conversions: Conversions) -> set[Values]:
        """Return what the readings show that the cluster has too. UNKNOWN stands for a value that fits neither way."""
        found: set[Values] = set()
        for stored, indexes, rows in self._matches(series.key, readings, 1, is_raw=True):
            common = readings.at(rows)
            is_raw = self._are_equal(common, stored, indexes)
            is_converted = self._are_converted(common, stored, indexes, conversions)
            masks = {
                Values.RAW: is_raw & ~is_converted,
                Values.CONVERTED: is_converted & ~is_raw,
                Values.UNKNOWN: ~is_raw & ~is_converted & conversions.covers(common.times),
            }
            found.update(values for values, mask in masks.items() if mask.any())
        return found

    def _corrections_of(self, key: Key) -> list[Correction]:
        """Return the corrections of a series, and for a roll-up those of its source too."""
        sensor = composed(key[0])
        metrics = {key[1], rolled_from(key[1])[0]}
        return [
            correction
            for metric in metrics
            for correction in self._corrections.get((sensor, composed(metric)), ())
        ]

    def _matches(
        self, key: Key, readings: Readings, step_ns: int, *, is_raw: bool
    ) -> Iterator[tuple[reading_pb2.Readings, NDArray[np.intp], NDArray[np.intp]]]:
        """Query the readings' time range, and yield (message, indexes into it, indexes into `readings`) for equal
        times.

        The cluster's times are first truncated to a multiple of `step_ns`.
        """
        sensor, metric, is_text = key
        end = int(readings.times[-1]) + step_ns
        request = reading_pb2.QueryRequest(
            sensor=sensor,
            metric=metric,
            start_time_unix_nano=int(readings.times[0]),
            end_time_unix_nano=end if end <= TIME_MAX else None,
            include_text=is_text,
            raw=is_raw,
        )
        for response in self._connection.stream(QUERY, request):
            for found in response.readings:
                if bool(found.text_value) == is_text:
                    times = np.array(found.time_unix_nano, np.int64) // step_ns * step_ns
                    rows = np.minimum(np.searchsorted(readings.times, times), readings.size - 1)
                    indexes = np.flatnonzero(readings.times[rows] == times)
                    yield found, indexes, rows[indexes]

    @staticmethod
    def _are_converted(
        readings: Readings, stored: reading_pb2.Readings, indexes: NDArray[np.intp], conversions: Conversions
    ) -> Mask:
        """Return which readings are the stored ones after their conversion, or were imported as such before."""
        values = np.array(stored.int_value or stored.value, np.float64)[indexes]
        shown, ours = conversions.applied(readings.times, values), readings.numbers()
        is_equal: Mask = (ours == shown) | (np.isnan(ours) & np.isnan(shown))
        rest = ~is_equal
        is_equal[rest] = conversions.shown_after_import(readings.times[rest], ours[rest]) == shown[rest]
        return is_equal

    def _are_equal(self, readings: Readings, found: reading_pb2.Readings, indexes: NDArray[np.intp]) -> Mask:
        if found.text_value:
            pairs = zip(readings.bits.tolist(), indexes.tolist(), strict=True)
            return np.array(
                [self._texts.text(ours) == found.text_value[index] for ours, index in pairs], np.bool_
            )
        is_equal: Mask
        if found.int_value:
            is_equal = readings.are_whole() & (
                readings.integers() == np.array(found.int_value, np.int64)[indexes]
            )
        else:
            ours, theirs = readings.numbers(), np.array(found.value, np.float64)[indexes]
            is_equal = (ours == theirs) | (np.isnan(ours) & np.isnan(theirs))
        return is_equal
