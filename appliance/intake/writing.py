"""`POST /write` and `POST /api/v2/write`: lines of InfluxDB's line protocol, answered when they are on disk.

Invariant: 204 means that every number and boolean of the body is on disk on a majority. A temporary failure is never
answered with JSON or a 4xx, because Telegraf drops such a batch. Loop thread only.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from appliance.errors import (
    InvalidArgument,
    NotApplied,
    OutcomeUnknown,
    PermissionDenied,
    RaftberryError,
    SequenceReused,
    SequenceTooOld,
    Unauthenticated,
)
from appliance.intake.answers import answer, json_answer, text_answer
from appliance.intake.bodies import Bodies, TooLarge, Unreadable
from appliance.intake.gathering import Gathering
from appliance.intake.known_lines import KnownLines
from appliance.intake.left_out import REFUSED, TEXT, UNREADABLE, LeftOut
from appliance.intake.line_columns import Unusual
from appliance.intake.line_protocol import PRECISIONS, LineReader
from appliance.intake.port import Access, Node
from appliance.intake.series_cache import SeriesCache
from appliance.intake.storing import Sequence, SetAside, check_scope, compose_names, store, try_once
from appliance.intake.tokens import RequestHead, authorization_of
from appliance.node.access.access import Caller
from appliance.series_names import sensor_name

STORE_NS: Final = 4_000_000_000
"""The time from the body's end to the last try. An election takes less, and clients wait 5 s."""

SOURCE: Final = "http"
LEFT_OUT_HEADER: Final = "X-Raftberry-Left-Out"
LINE_SHOWN_BYTES: Final = 200
SEQUENCE_DIGITS_MAX: Final = 20
_SEQUENCE_MAX: Final = (1 << 64) - 1
_STORED: Final = answer(204)


@dataclass(frozen=True, slots=True)
class Tallies:
    """The counts of this package for the metrics."""

    requests: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The number of requests by path and status."""

    left_out: LeftOut = field(default_factory=LeftOut)


@dataclass(frozen=True, slots=True)
class Common:
    """The objects that all ports of a node share."""

    tallies: Tallies = field(default_factory=Tallies)
    bodies: Bodies = field(default_factory=Bodies)
    cache: SeriesCache = field(default_factory=SeriesCache)
    known: KnownLines = field(default_factory=KnownLines)


class _Arrival:
    """The time for a body's lines without one. Every attempt uses the same time, so that the lines count once."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._time_ns = 0

    def time_ns(self) -> int:
        self._time_ns = self._time_ns or self._node.wall_ns()
        return self._time_ns


class Writing:
    """The write endpoints of one port."""

    def __init__(
        self, node: Node, access: Access, common: Common, gathering: Gathering | None = None
    ) -> None:
        """Create the endpoints. With `gathering`, plain requests wait for each other."""
        self._gathering = gathering
        self._node = node
        self._access = access
        self._bodies = common.bodies
        self._cache = common.cache
        self._tallies = common.tallies
        self._known = common.known

    async def respond(self, request: Request) -> Response:
        """Answer a write."""
        try:
            return await self._write(request, self._bodies.read(request))
        except (NotApplied, OutcomeUnknown) as error:
            return self._refusal(error)

    async def respond_plain(self, head: RequestHead, body: bytes) -> Response:
        """Answer a small write that has arrived whole."""
        if self._gathering is not None and (released := self._gathering.join()):
            await released
        try:
            return await self._write(head, self._bodies.hold(body))
        except (NotApplied, OutcomeUnknown) as error:
            return self._refusal(error)

    async def _write(self, request: RequestHead, reading: AbstractAsyncContextManager[bytes]) -> Response:
        caller = self._access.authorize(authorization_of(request))
        unit_ns = PRECISIONS.get(request.query_params.get("precision", ""))
        if unit_ns is None:
            raise InvalidArgument("precision", f"it is one of {' '.join(filter(None, PRECISIONS))}")
        sequence = _sequence_of(request)
        async with reading as body:
            deadline_ns = time.monotonic_ns() + STORE_NS
            now_ns = _Arrival(self._node).time_ns
            state = self._node.state
            if state.takes_numbers:
                try:
                    operations = await self._known.operations(body, unit_ns, now_ns, caller, state)
                except Unusual:
                    operations = []
                if operations and await try_once(self._node, operations, deadline_ns, sequence):
                    return _STORED
            reader = LineReader(body, unit_ns, self._cache, now_ns)
            for _ in reader.read():
                await asyncio.sleep(0)
            set_aside = await self._store(reader, caller, deadline_ns, sequence)
        return self._outcome(reader, set_aside)

    async def _store(
        self, reader: LineReader, caller: Caller, deadline_ns: int, sequence: Sequence | None
    ) -> SetAside:
        set_aside = SetAside()
        await compose_names(self._node, reader.columns)
        await check_scope(caller, reader.columns, set_aside)
        await store(self._node, reader.columns, set_aside, deadline_ns=deadline_ns, sequence=sequence)
        return set_aside

    def _outcome(self, reader: LineReader, set_aside: SetAside) -> Response:
        """Say what was not stored. Everything else is on disk."""
        left_out = self._tallies.left_out
        left_out.add(SOURCE, TEXT, reader.text_count, _shown(reader.first_text))
        left_out.add(SOURCE, REFUSED, set_aside.count, set_aside.reason)
        headers = {LEFT_OUT_HEADER: str(reader.text_count)} if reader.text_count else {}
        reason = set_aside.reason
        if reader.first_unreadable is not None:
            line = _shown(reader.first_unreadable[0])
            complaint = reader.first_unreadable[1]
            reason = f"unable to parse '{line}': {complaint}"
            left_out.add(SOURCE, UNREADABLE, reader.unreadable_count, line)
            if not reader.columns and not reader.text_count:
                return json_answer(400, reason, headers)
        dropped_count = reader.unreadable_count + set_aside.count
        if dropped_count:
            return json_answer(400, f"partial write: {reason} dropped={dropped_count}", headers)
        return answer(204, headers=headers)

    def _refusal(self, error: RaftberryError) -> Response:
        match error:
            case TooLarge():
                return json_answer(413, error.message)
            case Unreadable() | InvalidArgument() | SequenceReused() | SequenceTooOld():
                return json_answer(400, error.message)
            case PermissionDenied():
                return text_answer(403, error.message)
            case Unauthenticated() if self._node.is_serving():
                return text_answer(401, error.message)
            case Unauthenticated():
                # A node that was away, or stands by, may not know the present tokens.
                return text_answer(503, f"this node is not serving now; {error.message}")
            case _:
                return text_answer(503, error.message)


def _shown(line: bytes) -> str:
    """Return the beginning of a line for a message."""
    return line[:LINE_SHOWN_BYTES].decode("utf-8", "replace")


def _sequence_of(request: RequestHead) -> Sequence | None:
    """Return name and number of a write by a board without a clock, so that a retry counts once.

    Raises InvalidArgument.
    """
    producer = request.headers.get("producer", "")
    number = request.headers.get("sequence", "")
    if not producer and not number:
        return None
    if not producer or sensor_name(producer) != producer:
        raise InvalidArgument("Producer", "it has 1 to 200 bytes, and none of * ? [")
    is_number = number.isascii() and number.isdigit() and len(number) <= SEQUENCE_DIGITS_MAX
    if not is_number or not 0 < int(number) <= _SEQUENCE_MAX:
        raise InvalidArgument("Sequence", "it is a whole number from 1 on, another one for each write")
    return Sequence(producer, int(number))
