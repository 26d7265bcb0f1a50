"""The forwarding process's end of its link to the node, and the records of a position behind it."""

from __future__ import annotations

import socket
import threading
from contextlib import suppress
from queue import SimpleQueue
from typing import Final

from appliance import errors
from appliance.forward.auto.messages import (
    LENGTH,
    Answer,
    Change,
    Read,
    Start,
    ToNode,
    ToProcess,
    decode_for_process,
    framed,
)
from appliance.forwarding import KEY_PREFIX, START_SUFFIX

POSITION_NAME: Final = "auto"
"""The name of every position here. Each receiver has records of its own, so none needs another."""

POSITION_KEY: Final = KEY_PREFIX + POSITION_NAME

_DESTINATION_KEY: Final = f"{POSITION_KEY}/destination"

_ERRORS: Final = {
    "conflict": errors.ConditionFailed,
    "refused": errors.Overloaded,
    "unknown": errors.OutcomeUnknown,
}
"""The three outcomes of a failed change that a forwarder tells apart."""


class NodeLink:
    """The link to the node. Any thread may send. One receives, and hands each answer to its receiver's thread."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._incoming = connection.makefile("rb")
        self._sending = threading.Lock()
        self._answers: dict[str, SimpleQueue[Answer]] = {}

    def read_start(self) -> Start:
        """Wait for the first message. Raises EOFError."""
        start = self._receive()
        assert isinstance(start, Start)
        return start

    def deliver_answers(self) -> None:
        """Receive until the node closes the link, or dies. Raises EOFError then."""
        while True:
            answer = self._receive()
            assert isinstance(answer, Answer)
            self._answers[answer.name].put(answer)

    def send(self, message: ToNode) -> None:
        with self._sending:
            self._connection.sendall(framed(message))

    def call(self, request: Read | Change) -> dict[str, tuple[int, bytes]]:
        """Send a request, and wait for its records. Raises those in _ERRORS."""
        answers = self._answers.setdefault(request.name, SimpleQueue())
        self.send(request)
        answer = answers.get()
        if answer.error:
            raise _ERRORS[answer.error_kind](answer.error)
        return answer.records

    def _receive(self) -> ToProcess:
        (size,) = LENGTH.unpack(self._read(LENGTH.size))
        return decode_for_process(self._read(size))

    def _read(self, size: int) -> bytes:
        content = self._incoming.read(size)
        if len(content) < size:
            raise EOFError
        return content


class PrivateKeys:
    """The records of one receiver's position, under the keys that a `forward` named POSITION_NAME would use."""

    def __init__(self, link: NodeLink, name: str, destination: str) -> None:
        self._link = link
        self._destination = destination
        self._name = name
        start = self.get(POSITION_KEY + START_SUFFIX)
        self.start_ns = None if start is None else int(start[0])
        """The time of a `--from` whose readings are not marked yet."""

        self._start_revision = None if start is None else start[1]

    def get(self, key: str) -> tuple[bytes, int] | None:
        if key == _DESTINATION_KEY:
            # The node has chosen the position by it already. Stored, it would keep the URL's path after `off`.
            return self._destination.encode(), 1
        for revision, value in self._link.call(Read(self._name, _suffix(key))).values():
            return value, revision
        return None

    def list(self, prefix: str) -> dict[str, bytes]:
        records = self._link.call(Read(self._name, _suffix(prefix), is_prefix=True))
        return {POSITION_KEY + suffix: value for suffix, (_, value) in records.items()}

    def put(self, key: str, value: bytes, if_mod_revision: int | None = None) -> int:
        suffix = _suffix(key)
        revision, _ = self._link.call(Change(self._name, suffix, value, if_mod_revision))[suffix]
        if key == POSITION_KEY and self._start_revision is not None:
            self._end_start()
        return revision

    def delete(self, key: str) -> None:
        self._link.call(Change(self._name, _suffix(key), None))

    def _end_start(self) -> None:
        """Delete the record of `--from`, since its readings are marked now."""
        # Another revision is a later `--from`, for which the node starts another process.
        with suppress(errors.ConditionFailed):
            self._link.call(Change(self._name, START_SUFFIX, None, self._start_revision))
        self._start_revision = None


def _suffix(key: str) -> str:
    assert key.startswith(POSITION_KEY)
    return key.removeprefix(POSITION_KEY)
