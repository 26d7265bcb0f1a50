"""Writes numbered batches, one at a time. Each is applied once, even if nodes fail in between.

Invariant: until a batch is acknowledged, it is sent again with the same producer and sequence. Later ones wait.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from msgspec import Struct

from appliance import errors
from appliance.rpc.methods import WRITE
from appliance.times.retry_delay import RetryDelay
from raftberry.v1 import reading_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.refusals import Refusals, may_try_elsewhere
from raftberry_grpc.watcher import PAUSE_S_MAX, PAUSE_S_MIN

RESPONSE_TIMEOUT_S: Final = 10.0
"""The longest wait for an answer. After that the next endpoint is tried."""


class Batch(Struct, frozen=True):
    """Readings that are applied together, under one sequence of the producer."""

    sequence: int
    readings: Sequence[reading_pb2.Readings]


def write_batches(
    connection: Connection, batches: Iterator[Batch], *, producer_id: str, on_trouble: Callable[[str], None]
) -> Generator[tuple[Batch, reading_pb2.WriteResponse], None, None]:
    """Write each batch, and yield it with its acknowledgement. A thread prepares the next one meanwhile.

    Raises a permanent refusal at once, and any other error after the connection's `timeout_s` without progress.
    """
    batch = next(batches, None)
    with ThreadPoolExecutor(1) as thread:
        while batch is not None:
            following = thread.submit(next, batches, None)
            request = WRITE.request(readings=batch.readings, producer_id=producer_id, sequence=batch.sequence)
            yield batch, _write(connection, request, on_trouble)
            batch = following.result()


def _write(
    connection: Connection, request: reading_pb2.WriteRequest, on_trouble: Callable[[str], None]
) -> reading_pb2.WriteResponse:
    """Unlike `Connection.call`, report each failure, and let no short timeout cut a large request off."""
    delay_s = RetryDelay(PAUSE_S_MIN, PAUSE_S_MAX)
    give_up_s = time.monotonic() + connection.timeout_s
    while True:
        refusals = Refusals()
        for address in connection.round(refusals):
            try:
                with connection.watching(address):
                    response = connection.call_at(address, WRITE, request, timeout_s=RESPONSE_TIMEOUT_S)
            except errors.RaftberryError as error:
                if time.monotonic() > give_up_s or not refusals.add(error):
                    raise
                if may_try_elsewhere(error, is_repeatable=True):
                    on_trouble(str(error))
            else:
                connection.prefer(address)
                return response
        if refusals.is_final and not refusals.may_pass:
            raise refusals.most_informative()
        time.sleep(delay_s.take())
