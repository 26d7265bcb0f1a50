"""The write routes of InfluxDB 1, 2 and 3: lines of its line protocol, answered when they are on disk.

Invariant: 204 means that every number and boolean of the body is on disk on a majority. A temporary failure is never
answered with JSON or a 4xx, because Telegraf drops such a batch. Loop thread only.
"""

from __future__ import annotations

from codecs import BOM_UTF8
from collections import Counter
from collections.abc import Callable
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
from appliance.ingest.appender import (
    SetAside,
    check_scope,
    check_values,
    compose_names,
    store,
    too_much_for_a_sequence,
    try_once,
)
from appliance.ingest.http.bodies import Bodies, TooLarge, Unreadable
from appliance.ingest.http.gathering import Gathering
from appliance.ingest.http.tokens import HttpAccess, RequestHead, authorization_of, check_may_write
from appliance.ingest.influx.known_lines import KnownLines
from appliance.ingest.influx.line_columns import Unusual
from appliance.ingest.influx.parser import LineReader, Steps
from appliance.ingest.influx.parsing_queue import PART_BYTES, ParsingQueue
from appliance.ingest.influx.responses import empty_response, json_response, text_response
from appliance.ingest.influx.series_cache import SeriesCache
from appliance.ingest.influx.write_options import WriteOptions, options_of
from appliance.ingest.interfaces import IngestNode
from appliance.ingest.left_out import REFUSED, TEXT, UNREADABLE, LeftOut
from appliance.node.access.access import Caller
from appliance.node.budget import Budget
from appliance.node.interfaces import Authorizer

STORE_NS: Final = 4_000_000_000
"""The time for which each operation of a write is tried. An election takes less, and clients wait 5 s."""

SOURCE: Final = "http"
LEFT_OUT_HEADER: Final = "X-Raftberry-Left-Out"
AUTHORIZATION_FAILED: Final = "authorization failed"
"""InfluxDB's words. Home Assistant looks for them to tell its user that the token is wrong."""

LINE_SHOWN_BYTES: Final = 200
_STORED: Final = empty_response(204)

ReadOptions = Callable[[RequestHead, Caller], WriteOptions]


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
    queue: ParsingQueue = field(default_factory=ParsingQueue)
    cache: SeriesCache = field(default_factory=SeriesCache)
    known: KnownLines = field(default_factory=KnownLines)


class _Arrival:
    """The time for a body's lines without one. Every attempt uses the same time, so that the lines count once."""

    def __init__(self, node: IngestNode) -> None:
        self._node = node
        self._time_ns = 0

    def time_ns(self) -> int:
        self._time_ns = self._time_ns or self._node.wall_ns()
        return self._time_ns


class Writing:
    """The write endpoints of one port."""

    def __init__(
        self, node: IngestNode, access: Authorizer, common: Common, gathering: Gathering | None = None
    ) -> None:
        """Create the endpoints. With `gathering`, plain requests wait for each other."""
        self._gathering = gathering
        self._node = node
        self._access = HttpAccess(access, "write")
        self._bodies = common.bodies
        self._queue = common.queue
        self._cache = common.cache
        self._tallies = common.tallies
        self._known = common.known

    async def respond(self, request: Request, read_options: ReadOptions = options_of) -> Response:
        """Answer a write."""
        try:
            return await self._write(request, read_options, self._bodies.read(request))
        except (NotApplied, OutcomeUnknown) as error:
            return self._refusal(error)

    async def respond_plain(self, head: RequestHead, body: bytes) -> Response:
        """Answer a small write that has arrived whole."""
        if self._gathering is not None and (released := self._gathering.join()):
            await released
        try:
            return await self._write(head, options_of, self._bodies.hold(body))
        except (NotApplied, OutcomeUnknown) as error:
            return self._refusal(error)

    async def _write(
        self, request: RequestHead, read_options: ReadOptions, reading: AbstractAsyncContextManager[bytes]
    ) -> Response:
        caller = self._access.authorize(authorization_of(request))
        check_may_write(caller)
        options = read_options(request, caller)
        async with reading as received:
            body = received.removeprefix(BOM_UTF8)
            now_ns = _Arrival(self._node).time_ns
            if await self._write_known(body, options, now_ns, caller):
                return _STORED
            if not options.accepts_partial and (fault := await self._fault_of(body, options, now_ns, caller)):
                return json_response(400, f"{fault}; nothing was written")
            return await self._write_in_parts(body, options, now_ns, caller)

    async def _fault_of(
        self, body: bytes, options: WriteOptions, now_ns: Callable[[], int], caller: Caller
    ) -> str:
        """Return why a part of the body would not be stored, or an empty text. Writes nothing.

        Raises PermissionDenied if the caller may write no reading of it.
        """
        reader = LineReader(body, options.unit_ns, self._cache, now_ns)
        steps = reader.read()
        set_aside = SetAside()
        has_allowed = False
        goes_on = True
        while goes_on:
            goes_on = await self._parse_part(reader, steps, len(body))
            with self._queue.storing(reader.size_bytes):
                columns = reader.take_columns()
                await compose_names(self._node, columns)
                await check_scope(caller, columns, set_aside)
                await check_values(self._node, columns, set_aside)
            has_allowed |= bool(columns)
        if reader.unreadable_count:
            return self._count_unreadable(reader)
        if set_aside.count and not has_allowed:
            raise PermissionDenied(set_aside.reason)
        self._tallies.left_out.add(SOURCE, REFUSED, set_aside.count, set_aside.reason)
        return set_aside.reason

    async def _write_known(
        self, body: bytes, options: WriteOptions, now_ns: Callable[[], int], caller: Caller
    ) -> bool:
        """Write a body by the numbers of its series. Return False if it must be read line by line."""
        state = self._node.state
        if not state.takes_refs:
            return False
        try:
            async with self._queue.turn(len(body)):
                operations = await self._known.operations(body, options.unit_ns, now_ns, caller, state)
        except Unusual:
            return False
        return await try_once(self._node, operations, STORE_NS, options.sequence)

    async def _write_in_parts(
        self, body: bytes, options: WriteOptions, now_ns: Callable[[], int], caller: Caller
    ) -> Response:
        """Parse and store one part of the body after the other."""
        reader = LineReader(body, options.unit_ns, self._cache, now_ns)
        steps = reader.read()
        set_aside = SetAside()
        has_allowed = False
        goes_on = True
        while goes_on:
            goes_on = await self._parse_part(reader, steps, len(body))
            if goes_on and options.sequence is not None:
                raise too_much_for_a_sequence()
            has_allowed |= await self._store_part(reader, options, caller, set_aside)
        if set_aside.count and not has_allowed:
            raise PermissionDenied(set_aside.reason)
        return self._outcome(reader, set_aside, has_readings=has_allowed)

    async def _parse_part(self, reader: LineReader, steps: Steps, body_bytes: int) -> bool:
        """Parse until the reader holds a whole part. Return False if the body has ended before."""
        async with self._queue.turn(body_bytes):
            budget = Budget()
            for _ in steps:
                if reader.size_bytes > PART_BYTES:
                    return True
                await budget.pause()
        return False

    async def _store_part(
        self, reader: LineReader, options: WriteOptions, caller: Caller, set_aside: SetAside
    ) -> bool:
        """Store the readings that the reader holds. Return whether the caller may write any of them."""
        with self._queue.storing(reader.size_bytes):
            columns = reader.take_columns()
            await compose_names(self._node, columns)
            await check_scope(caller, columns, set_aside)
            await store(self._node, columns, set_aside, timeout_ns=STORE_NS, sequence=options.sequence)
        return bool(columns)

    def _outcome(self, reader: LineReader, set_aside: SetAside, *, has_readings: bool) -> Response:
        """Say what was not stored. Everything else is on disk."""
        left_out = self._tallies.left_out
        left_out.add(SOURCE, TEXT, reader.text_count, _shown(reader.first_text))
        left_out.add(SOURCE, REFUSED, set_aside.count, set_aside.reason)
        headers = {LEFT_OUT_HEADER: str(reader.text_count)} if reader.text_count else {}
        reason = set_aside.reason
        if reader.first_unreadable is not None:
            reason = self._count_unreadable(reader)
            if not has_readings and not reader.text_count:
                return json_response(400, reason, headers)
        dropped_count = reader.unreadable_count + set_aside.count
        if dropped_count:
            return json_response(400, f"partial write: {reason} dropped={dropped_count}", headers)
        return empty_response(204, headers=headers)

    def _count_unreadable(self, reader: LineReader) -> str:
        """Count the unreadable lines for the metrics, and return what is wrong with the first."""
        assert reader.first_unreadable is not None
        line, complaint = reader.first_unreadable
        self._tallies.left_out.add(SOURCE, UNREADABLE, reader.unreadable_count, _shown(line))
        return f"unable to parse '{_shown(line)}': {complaint}"

    def _refusal(self, error: RaftberryError) -> Response:
        match error:
            case TooLarge():
                return json_response(413, error.message)
            case Unreadable() | InvalidArgument() | SequenceReused() | SequenceTooOld():
                return json_response(400, error.message)
            case PermissionDenied():
                return text_response(403, f"{AUTHORIZATION_FAILED}: {error.message}")
            case Unauthenticated() if self._node.is_serving():
                return text_response(401, f"{AUTHORIZATION_FAILED}: {error.message}")
            case Unauthenticated():
                # A node that was away, or stands by, may not know the present tokens.
                return text_response(503, f"this node is not serving now; {error.message}")
            case _:
                return text_response(503, error.message)


def _shown(line: bytes) -> str:
    """Return the beginning of a line for a message."""
    return line[:LINE_SHOWN_BYTES].decode("utf-8", "replace")
