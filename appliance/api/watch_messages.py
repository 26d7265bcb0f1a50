"""The messages that a watcher of readings gets for a log entry.

Gateways write the same lists of series again and again. So a watcher's filter judges a list once, and the wanted
readings are joined as bytes. Loop thread.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import Final

import numpy as np
from numpy.typing import NDArray

from appliance.api import convert
from appliance.api.columns import MESSAGE_BYTES_TARGET, grouped
from appliance.api.interfaces import AppliedEffects
from appliance.api.single_readings import READING, TIME_TAG, join, value_tags_of
from appliance.limits import KIB, MIB, NAME_BYTES_MAX
from appliance.node.reads.series_search import SeriesFilter
from appliance.tsdb.encoding.series_keys import names_of
from appliance.tsdb.series.ref_writes import NamedList
from appliance.util.bounded_cache import BoundedCache
from raftberry.internal.v1 import wire_pb2

JUDGED_BYTES_MAX: Final = 4 * MIB
_JUDGED_OVERHEAD: Final = KIB

_READINGS_TAG: Final = b"\x12"
"""The tag of WatchResponse.readings."""

_JOINED_MAX: Final = MESSAGE_BYTES_TARGET // (2 * NAME_BYTES_MAX + 32)
"""The number of single readings that fit into a message, whatever their names."""

Response = wire_pb2.WatchResponseColumns


class WatchMessages:
    def __init__(self) -> None:
        self._judged: BoundedCache[Hashable, NDArray[np.intp]] = BoundedCache(JUDGED_BYTES_MAX)
        """The positions that a filter wants, per filter and list. Series numbers are not reused, so they stay valid."""

    def of(self, applied: AppliedEffects, is_wanted: SeriesFilter, filter_key: Hashable) -> list[Response]:
        """Return the messages of one entry. Only the last has the index.

        filter_key: equal only for filters that want the same series.
        """
        messages: list[Response] = []
        for first, *others in grouped(self._parts(applied, is_wanted, filter_key)):
            for part in others:
                first.MergeFrom(part)
            messages.append(first)
        if messages:
            messages[-1].index = applied.index
        return messages

    def _parts(
        self, applied: AppliedEffects, is_wanted: SeriesFilter, filter_key: Hashable
    ) -> Iterator[Response]:
        for written in applied.effects.readings:
            if isinstance(written, NamedList):
                indexes = self._wanted_indexes(written, is_wanted, filter_key)
                for begin in range(0, len(indexes), _JOINED_MAX):
                    yield _joined(written, indexes[begin : begin + _JOINED_MAX])
            elif is_wanted(written.sensor, written.metric):
                for piece in convert.series_columns(written):
                    yield Response(readings=[piece])

    def _wanted_indexes(
        self, written: NamedList, is_wanted: SeriesFilter, filter_key: Hashable
    ) -> NDArray[np.intp]:
        key = filter_key, written.packed, len(written.keys)
        indexes = self._judged.get(key)
        if indexes is None:
            indexes = np.flatnonzero([is_wanted(*names_of(series)) for series in written.keys])
            self._judged.put(key, indexes, _JUDGED_OVERHEAD + len(written.packed) + indexes.nbytes)
        return indexes


def _joined(written: NamedList, indexes: NDArray[np.intp]) -> Response:
    readings = np.empty(len(indexes), READING)
    readings["time_tag"] = TIME_TAG
    readings["time"] = written.times[indexes]
    readings["value_tag"] = value_tags_of(written.typed_refs[indexes])
    readings["value"] = written.bits[indexes]
    keys = [written.keys[index] for index in indexes.tolist()]
    return Response.FromString(join(_READINGS_TAG, keys, readings))
