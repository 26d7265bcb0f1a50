"""Makes the batch for the readings of some messages, from the state as it is now.

Invariant: the batch keeps the order of the readings, and gives each series values of the type that it holds. Each
reading that it lacks is in `left_out`.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

import numpy as np

from appliance import limits
from appliance.errors import InvalidArgument
from appliance.names.globs import check_name
from appliance.tsdb.encoding.batch import KIND_MASK, Batch, name_id
from appliance.tsdb.encoding.kinds import FLOAT_KIND, INTEGER_KIND, TEXT_KIND
from appliance.tsdb.encoding.series_keys import Names, SeriesKey, key_of, text_key

Row = tuple[Names, int, float | bytes]
"""A reading: sensor and metric as they are stored, the time, and a number or a text in UTF-8."""

_FLOAT: Final = struct.Struct("<d")
_INTEGER: Final = struct.Struct("<q")
_INTEGER_END: Final = 1 << 63


class LeftOut(NamedTuple):
    is_text: bool
    reason: str


class _Refused(Exception):
    """A reading can never be stored."""


class BatchMaker:
    def __init__(self, series_id: Callable[[SeriesKey], int], new_refused: Mapping[int, str]) -> None:
        """Begin a batch. new_refused: the reason why no series may be created, by the kind of series."""
        self._series_id = series_id
        self._new_refused = new_refused
        self._names: dict[SeriesKey, int] = {}
        self._texts: dict[bytes, int] = {}
        self.left_out: list[LeftOut] = []

    def make(self, rows: Iterable[Row]) -> Batch | None:
        """Return the batch, or None if no reading can be stored. Call it once."""
        ids: list[int] = []
        times: list[int] = []
        values: list[bytes] = []
        for names, time_ns, value in rows:
            try:
                if isinstance(value, bytes):
                    series_id, packed = self._text(names, value)
                else:
                    series_id, packed = self._number(names, value)
            except (_Refused, InvalidArgument) as error:
                self.left_out.append(LeftOut(isinstance(value, bytes), f"{'/'.join(names)}: {error}"))
            else:
                ids.append(series_id)
                times.append(time_ns)
                values.append(packed)
        if not ids:
            return None
        bits = np.frombuffer(b"".join(values), np.int64)
        return Batch(
            np.array(ids, np.int64), np.array(times, np.int64), bits, list(self._names), list(self._texts)
        )

    def _number(self, names: Names, value: float) -> tuple[int, bytes]:
        key = key_of(*names)
        series_id = self._series_id(key) or self._new_id(names, key, FLOAT_KIND)
        if series_id & KIND_MASK != INTEGER_KIND:
            return series_id, _FLOAT.pack(value)
        if not -_INTEGER_END <= value < _INTEGER_END or value != int(value):
            raise _Refused("it holds whole numbers of 64 bits")
        return series_id, _INTEGER.pack(int(value))

    def _text(self, names: Names, text: bytes) -> tuple[int, bytes]:
        if len(text) > limits.TEXT_BYTES_MAX:
            raise _Refused(f"a text has at most {limits.TEXT_BYTES_MAX} bytes")
        key = text_key(key_of(*names))
        series_id = self._series_id(key) or self._new_id(names, key, TEXT_KIND)
        return series_id, _INTEGER.pack(self._texts.setdefault(text, len(self._texts)))

    def _new_id(self, names: Names, key: SeriesKey, kind: int) -> int:
        if key not in self._names:
            check_name("sensor", names[0])
            check_name("metric", names[1])
            if kind in self._new_refused:
                raise _Refused(self._new_refused[kind])
            self._names[key] = len(self._names)
        return name_id(self._names[key], kind)
