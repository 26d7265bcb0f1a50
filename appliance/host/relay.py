"""A TCP relay between nodes on this machine, whose links can be cut and slowed. For drills.

Invariant: within a connection, bytes are never changed, dropped or reordered, as TCP promises. A cut link holds its
bytes like an unplugged cable, and neither side notices. All nodes use the same address for a target, so the relay
asks the kernel which process holds the other end of a connection. One asyncio loop in a thread of its own.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil
from msgspec import Struct

HOST: Final = "127.0.0.1"
PIECE_BYTES: Final = 64 << 10
PIECES_MAX: Final = 64
"""The most pieces in transit in one direction. After that the sender has to wait."""

POLL_S: Final = 0.005
"""The interval at which a cut or delayed link is checked. It is the resolution of a delay."""
CALL_TIMEOUT_S: Final = 30.0
"""The longest wait for the relay's thread. Only a bug reaches it."""


class Link(Struct):
    """The link between two nodes, in both directions."""

    delay_s: float = 0.0
    is_cut: bool = False


class Relay:
    """Listens on one extra port per node and forwards to its peer port."""

    def __init__(self, find_dialler: Callable[[int], str]) -> None:
        """Start the relay's thread.

        `find_dialler` returns the name of the node that holds a local port of loopback, or an empty string. It may
        block.
        """
        self._find_dialler = find_dialler
        self._targets: list[str] = []
        self._links: dict[frozenset[str], Link] = {}
        self._servers: list[asyncio.Server] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="relay", daemon=True)
        self._thread.start()

    def link(self, one: str, other: str) -> Link:
        """Return the link between two nodes. Changes to its attributes apply to all bytes from then on."""
        return self._links.setdefault(frozenset((one, other)), Link())

    def cut_off(self, name: str) -> None:
        """Cut a node off from all others. Clients still reach it."""
        for link in self._links_of(name):
            link.is_cut = True

    def delay(self, name: str, delay_s: float) -> None:
        """Delay all bytes between a node and the others, in each direction."""
        for link in self._links_of(name):
            link.delay_s = delay_s

    def mend(self) -> None:
        """Restore every link to its initial state."""
        for link in list(self._links.values()):
            link.delay_s = 0.0
            link.is_cut = False

    def listen(self, target: str, port: int) -> str:
        """Open a relay port that forwards to node `target` at its local `port`, and return that port as HOST:PORT."""
        self._targets.append(target)
        return asyncio.run_coroutine_threadsafe(self._listen(target, port), self._loop).result(CALL_TIMEOUT_S)

    def close(self) -> None:
        """End all connections and the thread."""
        asyncio.run_coroutine_threadsafe(self._end(), self._loop).result(CALL_TIMEOUT_S)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(CALL_TIMEOUT_S)
        self._loop.close()

    def _links_of(self, name: str) -> list[Link]:
        return [self.link(name, other) for other in self._targets if other != name]

    async def _end(self) -> None:
        for server in self._servers:
            server.close()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    async def _listen(self, target: str, port: int) -> str:
        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = self._loop.create_task(self._serve(target, port, reader, writer))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

        server = await asyncio.start_server(accept, HOST, 0, limit=PIECE_BYTES)
        self._servers.append(server)
        return f"{HOST}:{server.sockets[0].getsockname()[1]}"

    async def _serve(
        self, target: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        far_writer: asyncio.StreamWriter | None = None
        try:
            source = await asyncio.to_thread(self._find_dialler, writer.get_extra_info("peername")[1])
            if not source:
                return
            link = self.link(source, target)
            while link.is_cut:
                await asyncio.sleep(POLL_S)
            far_reader, far_writer = await asyncio.open_connection(HOST, port, limit=PIECE_BYTES)
            async with asyncio.TaskGroup() as ways:
                ways.create_task(_carry(reader, far_writer, link))
                ways.create_task(_carry(far_reader, writer, link))
        except* OSError:
            # The target does not listen or one side has left. Both connections end.
            pass
        finally:
            for end in (writer, far_writer):
                if end is not None:
                    end.transport.abort()


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, link: Link) -> None:
    """Forward bytes in one direction, delayed or held as `link` says.

    It raises ConnectionError at the end of the stream, so that the other direction ends too.
    """
    pieces: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(PIECES_MAX)
    loop = asyncio.get_running_loop()

    async def take() -> None:
        # A reset ends the stream too. It crosses the link like any other end, behind the bytes in transit.
        with suppress(OSError):
            while data := await reader.read(PIECE_BYTES):
                await pieces.put((loop.time() + link.delay_s, data))
        await pieces.put((loop.time() + link.delay_s, b""))

    taking = asyncio.create_task(take())
    try:
        while True:
            due_s, data = await pieces.get()
            while link.is_cut or loop.time() < due_s:
                await asyncio.sleep(POLL_S)
            if not data:
                raise ConnectionResetError
            writer.write(data)
            await writer.drain()
    finally:
        taking.cancel()
        with suppress(asyncio.CancelledError):
            await taking


def holder_of(port: int, processes: Mapping[str, int]) -> str:
    """Return the name of the process that has a TCP connection from this local port, itself or by a child, or "".

    Finding children reads all of /proc, so it comes last. On a busy machine, diallers would otherwise give up and
    return faster than they are looked up.
    """
    sockets = _sockets_at(port)
    if not sockets:
        return ""
    for name, process in processes.items():
        if sockets & _open_files(process):
            return name
    for name, process in processes.items():
        with suppress(psutil.Error):
            children = psutil.Process(process).children(recursive=True)
            if any(sockets & _open_files(child.pid) for child in children):
                return name
    return ""


def _sockets_at(port: int) -> set[str]:
    """Return the open TCP sockets with this local port, as /proc/PID/fd names them."""
    found = set()
    for table in Path("/proc/net").glob("tcp*"):
        for line in table.read_text("ascii").splitlines()[1:]:
            fields = line.split()
            address, inode = fields[1], fields[9]
            if address.endswith(f":{port:04X}") and inode != "0":
                found.add(f"socket:[{inode}]")
    return found


def _open_files(process: int) -> set[str]:
    found = set()
    # The process may end, or close a file, at any time.
    with suppress(OSError):
        for link in Path(f"/proc/{process}/fd").iterdir():
            with suppress(OSError):
                found.add(str(link.readlink()))
    return found
