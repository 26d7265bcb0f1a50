"""A watch that continues at the next endpoint when its node fails.

Invariant: the messages of one log entry are returned once and together. Parts of a split entry are held until the
part with the index has arrived, because a watch can resume only from that index.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Any, Final

from raftberry_client import Haste
from raftberry_grpc import errors, failures
from raftberry_grpc.connection import Connection, Method, Response
from raftberry_grpc.messages import GET_STATUS
from raftberry_grpc.refusals import Refusals, may_try_elsewhere

# The backoff between reconnects: fast for a simple failover, without spinning during a long outage.
PAUSE_S_MIN: Final = 0.05
PAUSE_S_MAX: Final = 1.0


def watch_log(
    connection: Connection,
    method: Method[Any, Response],
    request: Any,
    *,
    on_trouble: Callable[[str], None],
    tells_progress: bool = False,
    haste: Haste | None = None,
) -> Iterator[list[Response]]:
    """Watch committed readings or keys for ever, failing over between nodes, and yield the messages of each log entry.

    `after_index` 0 starts at the earliest retained entry. After each yield, the request's `after_index` is the resume
    point. With `tells_progress`, an empty list is yielded when only entries without a match have passed. With `haste`,
    the watch checks its node while it is idle. Otherwise only the keepalive notices one that hangs.
    """
    is_from_now = not request.HasField("after_index")
    if is_from_now or request.after_index == 0:
        # Fix the start index once. Otherwise the watch would miss entries that arrive while it changes nodes.
        status = connection.call(GET_STATUS, GET_STATUS.request())
        request.after_index = status.applied_index if is_from_now else status.earliest_index
    delay_s = PAUSE_S_MIN
    while True:
        refusals = Refusals()
        for address in connection.round(refusals, is_stream=True):
            was_served = False
            try:
                responses = _watched(
                    connection, address, connection.stream_at(address, method, request), haste
                )
                for entry in _entries(responses, request):
                    if not was_served:
                        was_served = True
                        connection.prefer(address)
                    if entry or tells_progress:
                        yield entry
                raise failures.Unfinished(f"{refusals.endpoint}: the watch ended")
            except errors.RaftberryError as error:
                if not refusals.add(error):
                    raise
                if may_try_elsewhere(error, is_repeatable=True):
                    on_trouble(f"{error}; resuming behind index {request.after_index}")
            if was_served:
                # What this round has looked up and heard may be months old.
                connection.prefer(address)
                connection.pass_over()
                refusals, delay_s = Refusals(), PAUSE_S_MIN
                break
        if refusals.is_final:
            raise_if_final(connection, refusals.most_informative())
        time.sleep(delay_s)
        delay_s = min(2 * delay_s, PAUSE_S_MAX)


def _watched(
    connection: Connection, address: str, responses: Iterator[Response], haste: Haste | None
) -> Iterator[Response]:
    while True:
        with connection.watching(address, haste):
            response = next(responses, None)
        if response is None:
            return
        yield response


def _entries(responses: Iterator[Any], request: Any) -> Iterator[list[Any]]:
    """Yield the messages of each whole entry, or none for progress, and move the request's resume point."""
    held = []
    for response in responses:
        if not response.progress:
            held.append(response)
        if response.index:
            request.after_index = response.index
            yield held
            held = []


def raise_if_final(connection: Connection, error: errors.RaftberryError) -> None:
    """Raise the error of a whole round, unless a watch may go on after it."""
    if isinstance(error, failures.TokenRefused):
        # A node also ends the streams of a token that gets other rights. Only a new call tells whether it is valid.
        try:
            connection.call(GET_STATUS, GET_STATUS.request())
            return
        except errors.RaftberryError as later:
            error = later
    if not may_try_elsewhere(error, is_repeatable=True):
        raise error
