"""Turns a sensor's message, a few numbers with their times, into its operation without numpy.

A sensor sends the same names in the same order each time. So one `struct` call cuts its next request into the times,
the values, and the bytes between them, which must be the same as before.

Invariant: the operation is the one that reading the request as a batch would give. Loop thread only.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Sequence
from functools import lru_cache
from itertools import chain
from typing import Final

import numpy as np
from msgspec import Struct

from appliance import limits
from appliance.api import validate
from appliance.api.write.early_times import check_early_times
from appliance.api.write.known_requests import Signature
from appliance.api.write.numbers import FewElements, read_rest
from appliance.ingest.influx.values import YEAR_1970_NS
from appliance.node.access.access import Caller
from appliance.node.standby import AnyNode
from appliance.node.status.arrivals import Sender
from appliance.tsdb.encoding.batch_codec import encode_series, encode_time_bytes
from appliance.tsdb.series.fingerprints import columns_header, part_header, times_checksum
from appliance.util.bounded_cache import BoundedCache
from raftberry.internal.v1 import command_pb2, wire_pb2

SMALL_BYTES_MAX: Final = 8 * limits.MIB
"""The size of the cache of forms: about 3,500 sensors with five values each."""

_OVERHEAD_BYTES: Final = 600
_ELEMENT_OVERHEAD_BYTES: Final = 250
"""The size of the Python objects of a form, and of each of its elements, with a layout that no other shares."""

_layout: Final = lru_cache(maxsize=256)(struct.Struct)
"""Sensors whose names have the same lengths share one."""


class _Form(Struct):
    """The elements of a request without their times and values. `caller` may write all its series.

    layout: cuts each element into four: the bytes up to its times, the times, a tag with a length, and the values.
    fixed: the first and third of these. series: the encoded column.
    headers: what the fingerprint holds besides times and values. If each element has one reading, there is one for all.
    numbering: what follows the elements up to the sequence's value, with the last producer. Empty if there was none.
    """

    layout: struct.Struct
    fixed: tuple[bytes, ...]
    count: int
    series: bytes
    headers: tuple[bytes, ...]
    caller: Caller
    producer_id: str = ""
    numbering: bytes = b""


class SmallRequests:
    """Converts requests of at least 2 and fewer than ENCODE_READINGS_MIN numbers of series that exist."""

    def __init__(self, node: AnyNode) -> None:
        self._node = node
        self._forms: BoundedCache[Signature, _Form] = BoundedCache(SMALL_BYTES_MAX)
        self._ref_generation: object = None

    def recognise(
        self, raw: bytes, signature: Signature, caller: Caller, sender: Sender | None
    ) -> command_pb2.Operation | None:
        """Return the operation of a request that differs from an earlier one only in times, values and producer.

        None for any other. Raises InvalidArgument for a wrong producer or unit of time.
        """
        form = self._forms.get(signature)
        if form is None or self._ref_generation is not self._node.state.ref_generation:
            return None
        parts = form.layout.unpack_from(raw)
        if parts[::2] != form.fixed or (caller.is_limited and caller is not form.caller):
            return None
        end = form.layout.size
        numbering = form.numbering
        if (
            numbering
            and raw.startswith(numbering, end)
            and (sequence := _sequence_in(raw[end + len(numbering) :]))
        ):
            return self._operation(form, parts, form.producer_id, sequence, sender)
        if (rest := read_rest(raw, end)) is None:
            return None
        producer_id = validate.producer(*rest)
        if rest[1]:
            form.producer_id, form.numbering = producer_id, _numbering(producer_id)
        return self._operation(form, parts, producer_id, rest[1], sender)

    def learn(
        self, raw: bytes, signature: Signature, few: FewElements, caller: Caller, sender: Sender | None
    ) -> command_pb2.Operation:
        """Remember the form of a valid and authorised request, and return its operation."""
        if (generation := self._node.state.ref_generation) is not self._ref_generation:
            self._forms.clear()
            self._ref_generation = generation
        layout = _layout(_format_of(few.places))
        parts = layout.unpack_from(raw)
        series = np.array(few.ids, np.int64)
        if max(few.counts) == 1:
            headers: tuple[bytes, ...] = (columns_header(few.keys, few.kinds),)
        else:
            headers = tuple(map(part_header, few.keys, few.counts, few.kinds))
            series = series.repeat(few.counts)
        form = _Form(layout, parts[::2], len(series), encode_series(series), headers, caller)
        size_bytes = _OVERHEAD_BYTES + _ELEMENT_OVERHEAD_BYTES * len(few.keys) + 2 * len(raw)
        self._forms.put(signature, form, size_bytes)
        return self._operation(form, parts, few.producer_id, few.sequence, sender)

    def _operation(
        self, form: _Form, parts: tuple[bytes, ...], producer_id: str, sequence: int, sender: Sender | None
    ) -> command_pb2.Operation:
        times, values = b"".join(parts[1::4]), b"".join(parts[3::4])
        # Read as unsigned, the times before 1970 are the largest.
        if min(memoryview(times).cast("Q")) < YEAR_1970_NS:
            check_early_times(self._node, sender, np.frombuffer(times, np.int64), producer_id)
        operation = command_pb2.Operation()
        write = operation.write_batch
        write.count = form.count
        write.series = form.series
        write.times = encode_time_bytes(times)
        write.values = values
        if producer_id:
            operation.producer_id = producer_id
        if sequence:
            is_columns = len(parts) == 4 * form.count
            write.fingerprint = zlib.crc32(form.headers[0] + values if is_columns else _by_part(form, parts))
            operation.sequence = sequence
            operation.times_checksum = times_checksum(times)
            operation.has_own_times = True
        return operation


def _format_of(places: Sequence[tuple[int, int, int]]) -> str:
    """Return the `struct` format of elements, from where the times and values of each begin, and where it ends."""
    codes = []
    begin = 0
    for time_at, value_at, end in places:
        size = end - value_at
        codes.append(f"{time_at - begin}s{size}s{value_at - time_at - size}s{size}s")
        begin = end
    return "".join(codes)


def _numbering(producer_id: str) -> bytes:
    return wire_pb2.WriteRequestParts(producer_id=producer_id.encode(), sequence=1).SerializeToString()[:-1]


def _sequence_in(rest: bytes) -> int:
    """Return the value of bytes that are exactly one varint of up to 63 bits, or else 0."""
    if not 0 < len(rest) < 10 or rest[-1] > 0x7F:
        return 0
    value = rest[-1]
    for byte in rest[-2::-1]:
        if byte < 0x80:
            return 0
        value = value << 7 | byte & 0x7F
    return value


def _by_part(form: _Form, parts: tuple[bytes, ...]) -> bytes:
    """Return the bytes that `fingerprint_parts` sums up. It leaves out the time of a single reading."""
    times = [column if len(column) > 8 else b"" for column in parts[1::4]]
    return b"".join(chain.from_iterable(zip(form.headers, times, parts[3::4], strict=True)))
