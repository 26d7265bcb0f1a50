"""Takes a result from the node on behalf of a slow reader.

A node ends a stream that makes no progress for 30 s, and gRPC shows it progress only in steps of megabytes. A new query
could not go on at that place, as it would see other data. So the rest of a slow reader's result goes to a temporary
file, which also frees the node.
"""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import suppress
from typing import IO, Any, Final, NamedTuple

from raftberry_grpc.records import log

CHECK_S: Final = 5.0
FAST_BYTES: Final = 8 << 20
"""A reader that takes this much between two checks keeps gRPC's window moving by itself."""

_FOLDER: Final = "/var/tmp"


class _Extent(NamedTuple):
    offset: int
    size_bytes: int


class ReadAhead(Iterator[Any]):
    """The messages of a stream, in order. A fast reader gets them directly, and causes no write."""

    def __init__(self, stream: Generator[Any, None, None], message_class: Any) -> None:
        self._stream = stream
        self._message_class = message_class
        self._stream_lock = threading.Lock()
        self._ahead: deque[Any] = deque()
        """What was read ahead: extents of the file, and at last the error or a message that the file did not take."""

        self._file: IO[bytes] | None = None
        self._taken_bytes = 0
        self._is_closed = threading.Event()
        # Python 3.12 starts no thread at the end of a program.
        with suppress(RuntimeError):
            threading.Thread(target=self._run, name="raftberry-read-ahead", daemon=True).start()

    def __next__(self) -> Any:
        while not self._ahead:
            # The other thread may take the lock again and again, and meanwhile provide a message.
            if self._stream_lock.acquire(timeout=0.05):
                try:
                    if not self._ahead:
                        message = next(self._stream)
                        self._taken_bytes += message.ByteSize()
                        return message
                finally:
                    self._stream_lock.release()
        found = self._ahead.popleft()
        if isinstance(found, Exception):
            raise found
        if isinstance(found, _Extent):
            assert self._file
            return self._message_class.FromString(
                os.pread(self._file.fileno(), found.size_bytes, found.offset)
            )
        return found

    def close(self) -> None:
        self._is_closed.set()
        # If the other thread is waiting for the node, it does this afterwards.
        if self._stream_lock.acquire(blocking=False):
            try:
                self._stream.close()
                if self._file:
                    self._file.close()
            finally:
                self._stream_lock.release()

    def _run(self) -> None:
        while not self._is_closed.wait(CHECK_S):
            # A reader that holds the lock is waiting for the node.
            if self._taken_bytes < FAST_BYTES and not self._stream_lock.locked():
                while self._read_one():
                    pass
                break
            self._taken_bytes = 0
        if self._is_closed.is_set():
            self.close()

    def _read_one(self) -> bool:
        """Move a message from the stream to the file, and return whether to go on."""
        with self._stream_lock:
            if self._is_closed.is_set():
                return False
            try:
                message = next(self._stream)
            except Exception as error:  # noqa: BLE001 - the reader raises it in its place, also StopIteration
                self._ahead.append(error)
                return False
            try:
                self._ahead.append(self._store(message.SerializeToString()))
            except OSError as error:
                log.warning(
                    "a result that is read slowly cannot wait in a file, so its node may end it: %s", error
                )
                self._ahead.append(message)
                return False
            return True

    def _store(self, data: bytes) -> _Extent:
        if not hasattr(os, "pread"):
            raise OSError("this system cannot read a file while it is written")
        if self._file is None:
            import tempfile  # noqa: PLC0415 - with the libraries that it loads, it would cost each sensor memory

            is_ours = "TMPDIR" not in os.environ and os.access(_FOLDER, os.W_OK)
            self._file = tempfile.TemporaryFile(dir=_FOLDER if is_ours else None, buffering=0)  # noqa: SIM115
        offset, disk = self._file.tell(), os.fstatvfs(self._file.fileno())
        # A node may have its data on the same disk.
        if offset > disk.f_bavail * disk.f_frsize or self._file.write(data) != len(data):
            raise OSError("the temporary file takes half of the free space")
        return _Extent(offset, len(data))
