"""Bodies with one reading of each of some series that exist, in any order: they are written by number.

Invariant: an operation made here has the effect of those that parser.py and ingest/builder.py make of the same
lines. Every other body is left to them. Loop thread only.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from typing import Final

from appliance import limits
from appliance.errors import PermissionDenied
from appliance.ingest.builder import SHORT_LIST_MAX, by_number, one_by_number
from appliance.ingest.influx.line_columns import Unusual, fields_of, slices_of, times_of, values_of
from appliance.ingest.influx.parser import number, time_of
from appliance.ingest.influx.series_cache import LineError, SeriesCache
from appliance.ingest.interfaces import State
from appliance.node.access.access import Caller
from appliance.node.budget import Budget
from appliance.tsdb.encoding.series_keys import key_of
from raftberry.internal.v1 import command_pb2

LEARNED_PER_TURN: Final = 32
KNOWN_BYTES_MAX: Final = 32 * limits.MIB
NAME_BYTES: Final = 130
"""The estimated memory of a known name, besides its text."""

_SINGLE: Final = re.compile(rb"([^ ]{1,1000}+ [^=]{1,1000}+)=([-+.\w]{1,40}+)(?: (\d{1,19}+))?\n?")

Numbers = dict[bytes, int]
"""Series as a write by number lists them, by `MEASUREMENT,TAGS FIELD`."""


class KnownLines:
    """The series that each caller has written, and so may write."""

    def __init__(self) -> None:
        self._numbers: dict[Caller, Numbers] = {}
        self._ref_generation: object = None
        self._size_bytes = 0

    async def operations(
        self, body: bytes, unit_ns: int, now_ns: Callable[[], int], caller: Caller, state: State
    ) -> list[command_pb2.Operation]:
        """Return the operations that write the body. Raises Unusual, and what now_ns raises."""
        numbers = self._numbers_of(caller, state)
        if single := _single(body, numbers, unit_ns, now_ns):
            return [single]
        seen: set[int] = set()
        field_count = 0
        budget = Budget()
        operations = []
        listed: list[int] = []
        times: list[int] = []
        values: list[float] = []
        for lines in slices_of(body):
            names, texts, stamps = fields_of(lines)
            try:
                found = list(map(numbers.__getitem__, names))
            except KeyError:
                found = await self._learn(names, numbers, caller, state)
            seen.update(found)
            field_count += len(found)
            if len(seen) < field_count:
                raise Unusual
            if len(listed) + len(found) > limits.SERIES_PER_REQUEST_MAX:
                operations.append(_operation(listed, times, values))
                listed.clear()
                times.clear()
                values.clear()
            listed += found
            values += values_of(texts)
            times += times_of(stamps, unit_ns) if stamps else [now_ns()] * len(found)
            await budget.pause()
        if len(listed) > SHORT_LIST_MAX:
            await asyncio.sleep(0)
        return [*operations, _operation(listed, times, values)]

    def _numbers_of(self, caller: Caller, state: State) -> Numbers:
        if self._ref_generation is not state.ref_generation or self._size_bytes > KNOWN_BYTES_MAX:
            self._numbers = {}
            self._ref_generation = state.ref_generation
            self._size_bytes = 0
        numbers = self._numbers.get(caller)
        if numbers is None:
            numbers = self._numbers[caller] = {}
            self._size_bytes += NAME_BYTES
        return numbers

    async def _learn(self, names: list[bytes], numbers: Numbers, caller: Caller, state: State) -> list[int]:
        """Look up the names that are not known yet, and return the numbers of all."""
        new = [name for name in names if name not in numbers]
        cache = SeriesCache()
        try:
            for start in range(0, len(new), LEARNED_PER_TURN):
                some = new[start : start + LEARNED_PER_TURN]
                listed = state.typed_refs_of([_key(name, cache, caller) for name in some])
                if listed is None or self._size_bytes > KNOWN_BYTES_MAX:
                    raise Unusual
                numbers.update(zip(some, listed.tolist(), strict=True))
                self._size_bytes += sum(map(len, some)) + NAME_BYTES * len(some)
                await asyncio.sleep(0)
        finally:
            cache.clear()
        return [numbers[name] for name in names]


def _single(
    body: bytes, numbers: Numbers, unit_ns: int, now_ns: Callable[[], int]
) -> command_pb2.Operation | None:
    """Return the write of a body that is one field of a known name, as most boards send it. Otherwise None."""
    found = _SINGLE.fullmatch(body)
    if found is None or found[1] not in numbers:
        return None
    name, text, stamp = found.groups()
    try:
        value = number(text)
        return one_by_number(numbers[name], time_of(stamp, unit_ns) if stamp else now_ns(), value)
    except LineError:
        return None


def _key(name: bytes, cache: SeriesCache, caller: Caller) -> bytes:
    """Return the key of a series that the caller may write."""
    head, _, field = name.partition(b" ")
    if head.startswith(b"#"):
        raise Unusual
    try:
        series = cache.head(head)[field]
        caller.check_write(*series)
    except (LineError, PermissionDenied):
        raise Unusual from None
    return key_of(*series)


def _operation(listed: list[int], times: list[int], values: list[float]) -> command_pb2.Operation:
    operation = by_number(listed, times, values) if listed else None
    if operation is None:
        raise Unusual
    return operation
