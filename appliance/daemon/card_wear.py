"""The bytes that a node has written to its disk in its lifetime. The file `wear` keeps them between starts.

Invariant: time alone never writes the file, so an idle node writes nothing. A file that cannot be read or written
costs only the count. The layout is in tsdb/format/README.md.

The count belongs to the disk and not to the state, so it outlasts a snapshot and a rebuild.
"""

from __future__ import annotations

import asyncio
import logging
import struct
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from appliance.daemon.background import background_task
from appliance.errors import Fatal
from appliance.limits import MIB
from appliance.node.aligned_timers import aligned_delay_s
from appliance.replication.status import NodeStatus
from appliance.storage.files import write_file
from appliance.storage.records import decode_record, encode_record
from appliance.storage.wear import WRITTEN, WriteCount
from appliance.times.clock import Clock, system_clock
from appliance.times.nanoseconds import SECOND_NS

log = logging.getLogger(__name__)

WEAR_FILE: Final = "wear"
SAVE_EVERY_BYTES: Final = 8 * MIB
"""The bytes written between two saves of the file. A power cut loses up to this much of the count."""

CHECK_EVERY_S: Final = 5.0
"""The polling interval for the count. A poll does no I/O unless a save is due."""

_KEY: Final = b"wear"
_RECORD: Final = struct.Struct(">QQ")


class CardWear:
    """The lifetime count of the bytes that this node has written, and of its running time."""

    def __init__(self, data: Path, written: WriteCount, clock: Clock) -> None:
        """Load the totals of earlier runs from the file `wear` in the data directory. Blocks."""
        self._path = data / WEAR_FILE
        self._written = written
        self._clock = clock
        self._total_bytes, seconds = _read(self._path)
        self._saved_bytes = self._total_bytes
        self._began_ns = clock.monotonic_ns() - seconds * SECOND_NS
        self._saving = threading.Lock()

    def add_to(self, status: NodeStatus) -> NodeStatus:
        """Return the status with the lifetime totals filled in."""
        total_bytes, seconds = self.totals()
        return replace(status, card_written_bytes=total_bytes, card_counted_seconds=seconds)

    async def save(self, *, unsaved_bytes_min: int = 0) -> None:
        """Write the totals to the file, if at least `unsaved_bytes_min` bytes were counted since the last save."""
        total_bytes, seconds = self.totals()
        if total_bytes - self._saved_bytes >= unsaved_bytes_min:
            self._saved_bytes = total_bytes
            await asyncio.to_thread(self._write, encode_record(_KEY, _RECORD.pack(total_bytes, seconds)))

    def totals(self) -> tuple[int, int]:
        """Return the bytes written and the seconds of running time, summed over all runs."""
        self._total_bytes += self._written.take()
        return self._total_bytes, (self._clock.monotonic_ns() - self._began_ns) // SECOND_NS

    def _write(self, content: bytes) -> None:
        # The thread of a cancelled save may still run.
        with self._saving:
            try:
                write_file(self._path, content)
            except Fatal as error:
                log.warning("the count of written bytes was not saved: %s", error)


def _read(path: Path) -> tuple[int, int]:
    """Return the bytes written and the seconds counted from the file, or zeros if it is missing or damaged."""
    try:
        total_bytes, seconds = _RECORD.unpack(decode_record(_KEY, path.read_bytes(), where=str(path)))
    except FileNotFoundError:
        return 0, 0
    except (OSError, Fatal, struct.error):
        log.warning("the count of written bytes restarts, because %s is unreadable", path)
        return 0, 0
    return total_bytes, seconds


@asynccontextmanager
async def counting_wear(
    data: Path, status_fields: list[Callable[[NodeStatus], NodeStatus]]
) -> AsyncIterator[None]:
    """Save the count of written bytes periodically while the body runs, and at its end.

    Appends a function to `status_fields` that adds the count to the node's status.
    """
    wear = await asyncio.to_thread(CardWear, data, WRITTEN, system_clock)
    status_fields.append(wear.add_to)
    with background_task(_save_periodically(wear), name="wear"):
        yield
    await wear.save()


async def _save_periodically(wear: CardWear) -> None:
    while True:
        await asyncio.sleep(aligned_delay_s(CHECK_EVERY_S))
        await wear.save(unsaved_bytes_min=SAVE_EVERY_BYTES)
