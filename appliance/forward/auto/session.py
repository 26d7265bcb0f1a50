"""Serves one forwarding process: stores the records of its positions, and passes its reports on to the status.

Loop thread.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterable
from functools import partial
from typing import Final

from appliance.errors import ConditionFailed, Overloaded, RaftberryError
from appliance.forward.auto.messages import (
    LENGTH,
    Answer,
    Change,
    Down,
    Note,
    Read,
    Report,
    Start,
    ToNode,
    decode_for_node,
    framed,
)
from appliance.forward.auto.statuses import StatusKeeper
from appliance.node.runtime import Node
from appliance.state import OperationResult
from appliance.state.forward.receivers import StoredReceiver, store_progress
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.forwarding_pb2 import PositionChange

log = logging.getLogger(__name__)

SILENT_S_MAX: Final = 180.0
"""The time without a message after which the process counts as hung. It sends one every ten seconds once it runs."""

COMMIT_NS_MAX: Final = 30 * SECOND_NS


class Session:
    def __init__(
        self,
        node: Node,
        term: int,
        receivers: Iterable[StoredReceiver],
        statuses: StatusKeeper,
    ) -> None:
        self._node = node
        self._term = term
        self._receivers = {receiver.name: receiver for receiver in receivers}
        self._statuses = statuses

    async def run(self, start: Start, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve the process until it fails. Raises EOFError, OSError and TimeoutError."""
        writer.write(framed(start))
        while True:
            async with asyncio.timeout(SILENT_S_MAX):
                (size,) = LENGTH.unpack(await reader.readexactly(LENGTH.size))
                message = decode_for_node(await reader.readexactly(size))
            self._handle(message, writer)
            # A read from a full buffer does not yield.
            await asyncio.sleep(0)

    def _handle(self, message: ToNode, writer: asyncio.StreamWriter) -> None:
        receiver = self._receivers[message.name]
        match message:
            case Read():
                writer.write(framed(self._read(receiver, message)))
            case Change():
                self._change(receiver, message, writer)
            case Report():
                self._statuses.note(receiver.name, message.status, message.now_ns)
            case Down():
                self._statuses.note_down(receiver.name)
            case Note():
                log.info("auto-forward to %s: %s", receiver.name, message.text)

    def _read(self, receiver: StoredReceiver, read: Read) -> Answer:
        """Return records from the leader's state. A stale one only makes the next change fail its condition."""
        table = self._node.state.settings.forwarding
        suffixes = [
            suffix
            for suffix in table.suffixes(receiver.position_id)
            if suffix == read.suffix or (read.is_prefix and suffix.startswith(read.suffix))
        ]
        records = {suffix: table.record(receiver.position_id, suffix) for suffix in suffixes}
        return Answer(read.name, {suffix: record for suffix, record in records.items() if record})

    def _change(self, receiver: StoredReceiver, change: Change, writer: asyncio.StreamWriter) -> None:
        operation = store_progress(
            receiver,
            self._term,
            change=PositionChange(suffix=change.suffix, value=change.value, if_revision=change.if_revision),
        )
        done = partial(_answer_change, change, writer)
        try:
            self._node.submit(operation, done, deadline_ns=time.monotonic_ns() + COMMIT_NS_MAX)
        except RaftberryError as error:
            done(error)


def _answer_change(
    change: Change, writer: asyncio.StreamWriter, outcome: OperationResult | Exception
) -> None:
    if isinstance(outcome, ConditionFailed):
        answer = Answer(change.name, error=str(outcome), error_kind="conflict")
    elif isinstance(outcome, Overloaded):
        answer = Answer(change.name, error=str(outcome), error_kind="refused")
    elif isinstance(outcome, Exception):
        answer = Answer(change.name, error=str(outcome) or type(outcome).__name__)
    else:
        answer = Answer(change.name, {change.suffix: (outcome.index, b"")})
    if not writer.is_closing():
        writer.write(framed(answer))
