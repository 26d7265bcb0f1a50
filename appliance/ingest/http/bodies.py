"""The bodies of requests, plain or gzip, with limits on each, on all together and on their time.

Invariant: at most BODY_BYTES_MAX of one body and ALL_BODIES_BYTES_MAX of all are in memory, unpacked ones included.
Unpacking stops at the limit. Loop thread only.
"""

from __future__ import annotations

import asyncio
import mmap
import zlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from io import BytesIO
from typing import Final, TypeAlias

from starlette.requests import Request

from appliance import limits
from appliance.errors import NotApplied, Overloaded
from appliance.host import memory
from appliance.node.yielding import maybe_yield

BODY_BYTES_MAX: Final = 25_000_000
"""The limit of InfluxDB, whose clients send a whole table in one request."""

ALL_BODIES_BYTES_MAX: Final = 32 * limits.MIB
"""The memory for all bodies together, which a Pi must be able to spare."""

TRIM_EVERY_BYTES: Final = 5 * limits.MIB
"""A large body is mapped by itself and cannot reuse the free heap. So that goes back to the system as it grows."""

BODIES_MAX: Final = 64
"""The requests that are read and written at the same time. Others wait up to SLOT_WAIT_S with their bodies unread."""

SLOT_WAIT_S: Final = 2.0
"""How long a request waits for a slot. It is short, so that a client gets the refusal before its own timeout."""

BODY_S: Final = 10.0
"""The time within which a body must arrive, plus a second for each BYTES_PER_S_MIN that have."""

BYTES_PER_S_MIN: Final = 500_000
"""The rate of a poor Wi-Fi."""

UNPACK_BYTES: Final = 256 * limits.KIB
"""The bytes that are unpacked between two chances to yield to the event loop."""

MEMBERS_MAX: Final = 100
"""The number of gzip files that one body may hold, one after the other."""

_TOO_LARGE: Final = (
    f"the body has more than {BODY_BYTES_MAX} bytes: nothing was written; send smaller batches"
)
_GZIP: Final = 16 + zlib.MAX_WBITS

Body: TypeAlias = bytes | mmap.mmap
"""A large body is an anonymous memory map, so that `release_before` can free a part of it."""


class OversizedBody(NotApplied):
    """The body has more than BODY_BYTES_MAX."""


class UnreadableBody(NotApplied):
    """The body is not in the encoding that the request names."""


class Bodies:
    """The memory for bodies. All ports of a node share it."""

    def __init__(self) -> None:
        self._slots = asyncio.Semaphore(BODIES_MAX)
        self._size_bytes = 0

    @asynccontextmanager
    async def read(self, request: Request) -> AsyncIterator[Body]:
        """Yield the body, unpacked, and reserve its memory while the caller works on it.

        Raises Overloaded, OversizedBody, UnreadableBody; ClientDisconnect of starlette.
        """
        await self.acquire_slot()
        held = _Held(self)
        try:
            yield await _read_in_time(request, held)
        finally:
            held.give_back()
            self.release_slot()

    def hold(self, body: bytes) -> _Arrived:
        """Return a context that reserves a slot and memory like `read`, for a whole, uncompressed body."""
        return _Arrived(self, body)

    def release_slot(self) -> None:
        self._slots.release()

    async def acquire_slot(self) -> None:
        """Acquire one of the BODIES_MAX request slots. Raises Overloaded if none becomes free in time."""
        if not self._slots.locked():
            await self._slots.acquire()
            return
        try:
            async with asyncio.timeout(SLOT_WAIT_S):
                await self._slots.acquire()
        except TimeoutError:
            raise Overloaded(
                f"{BODIES_MAX} writes are under way here: nothing was written; retry later"
            ) from None

    @property
    def is_free(self) -> bool:
        """Whether no body is held."""
        return self._size_bytes == 0

    def take(self, size_bytes: int) -> None:
        if self._size_bytes + size_bytes > ALL_BODIES_BYTES_MAX:
            raise Overloaded(
                f"writes under way here have {self._size_bytes} bytes (limit {ALL_BODIES_BYTES_MAX}): nothing was "
                "written; retry later"
            )
        self._size_bytes += size_bytes

    def give_back(self, size_bytes: int) -> None:
        self._size_bytes -= size_bytes


class _Arrived:
    """The context that holds the slot and the memory of a body that has arrived whole."""

    def __init__(self, bodies: Bodies, body: bytes) -> None:
        self._bodies = bodies
        self._body = body

    async def __aenter__(self) -> bytes:
        await self._bodies.acquire_slot()
        try:
            self._bodies.take(len(self._body))
        except Overloaded:
            self._bodies.release_slot()
            raise
        return self._body

    async def __aexit__(self, *_: object) -> None:
        self._bodies.give_back(len(self._body))
        self._bodies.release_slot()


class _Held:
    """One body as it arrives, and the memory that it takes."""

    def __init__(self, bodies: Bodies) -> None:
        self._bodies = bodies
        # Joining a list of parts at the end would need the body's memory twice.
        self._buffer: BytesIO | mmap.mmap = BytesIO()
        self.size_bytes = 0

    def add(self, part: bytes) -> None:
        size_bytes = len(part)
        if self.size_bytes + size_bytes > BODY_BYTES_MAX:
            raise OversizedBody(_TOO_LARGE)
        self._bodies.take(size_bytes)
        if self.size_bytes % TRIM_EVERY_BYTES + size_bytes >= TRIM_EVERY_BYTES:
            asyncio.get_running_loop().run_in_executor(None, memory.give_back)
        self.size_bytes += size_bytes
        if isinstance(self._buffer, BytesIO) and self.size_bytes > memory.MMAP_BYTES:
            mapped = mmap.mmap(-1, BODY_BYTES_MAX, mmap.MAP_PRIVATE)
            mapped.write(self._buffer.getvalue())
            self._buffer = mapped
        self._buffer.write(part)

    def finish(self) -> Body:
        if isinstance(self._buffer, BytesIO):
            return self._buffer.getvalue()
        self._buffer.resize(self.size_bytes)
        self._buffer.seek(0)
        return self._buffer

    def give_back(self) -> None:
        self._bodies.give_back(self.size_bytes)
        self.size_bytes = 0


def release_before(body: Body, offset: int) -> None:
    """Free a large body's memory before `offset`. Those bytes must not be read again.

    The body keeps its whole reservation, because its readings now take that memory until the next checkpoint.
    """
    if isinstance(body, mmap.mmap):
        body.madvise(mmap.MADV_DONTNEED, 0, offset - offset % mmap.PAGESIZE)


async def _read_in_time(request: Request, held: _Held) -> Body:
    try:
        async with asyncio.timeout(BODY_S) as timeout:
            return await _read_all(request, held, timeout)
    except TimeoutError:
        raise Overloaded(f"the body did not come within {BODY_S:g} s: nothing was written; retry") from None


async def _read_all(request: Request, held: _Held, timeout: asyncio.Timeout) -> Body:
    encoding = request.headers.get("content-encoding", "identity").strip().lower()
    if encoding not in ("", "identity", "gzip", "x-gzip"):
        raise UnreadableBody(f"Content-Encoding {encoding[:40]} is not known here: send gzip, or no encoding")
    unpacker = _Unpacker() if "gzip" in encoding else None
    packed_bytes = 0
    async for part in request.stream():
        timeout.reschedule((timeout.when() or 0) + len(part) / BYTES_PER_S_MIN)
        if unpacker is None:
            held.add(part)
            continue
        packed_bytes += len(part)
        if packed_bytes > BODY_BYTES_MAX:
            raise OversizedBody(_TOO_LARGE)
        unpacker.feed(part)
        while piece := unpacker.next_piece():
            held.add(piece)
            await maybe_yield()
    if unpacker is not None:
        unpacker.check_end()
    return held.finish()


class _Unpacker:
    """Unpacks gzip, also of several members one after the other."""

    def __init__(self) -> None:
        self._stream = zlib.decompressobj(_GZIP)
        self._packed = b""
        self._member_count = 0

    def feed(self, part: bytes) -> None:
        self._packed += part

    def next_piece(self) -> bytes:
        """Return up to UNPACK_BYTES of unpacked data, or no bytes if more input is needed. Raises UnreadableBody."""
        while self._packed:
            if self._stream.eof or not self._member_count:
                self._begin_member()
            try:
                piece = self._stream.decompress(self._packed, UNPACK_BYTES)
            except zlib.error as error:
                raise UnreadableBody(f"the body is no gzip: {error}; nothing was written") from None
            self._packed = self._stream.unused_data if self._stream.eof else self._stream.unconsumed_tail
            if piece:
                return piece
        return b""

    def _begin_member(self) -> None:
        self._member_count += 1
        if self._member_count > MEMBERS_MAX:
            raise UnreadableBody(f"the body has more than {MEMBERS_MAX} gzip files: nothing was written")
        self._stream = zlib.decompressobj(_GZIP)

    def check_end(self) -> None:
        if self._member_count and not self._stream.eof:
            raise UnreadableBody("the gzip of the body is cut off: nothing was written")
