"""A watch that continues at the next endpoint when its node fails.

Invariant: the messages of one log entry are returned once and together. Parts of a split entry are held until the
part with the index has arrived, because a watch can resume only from that index.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Any, Final

from raftberry_grpc import errors, failures
from raftberry_grpc.connection import Connection, Method, Response, may_try_elsewhere
from raftberry_grpc.messages import GET_STATUS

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
) -> Iterator[list[Response]]:
    """Watch committed readings or keys for ever, failing over between nodes, and yield the messages of each log entry.

    `after_index` 0 starts at the earliest retained entry. After each yield, the request's `after_index` is the resume
    point. With `tells_progress`, an empty list is yielded when only entries without a match have passed.
    """
    is_from_now = not request.HasField("after_index")
    if is_from_now or request.after_index == 0:
        # Fix the start index once. Otherwise the watch would miss entries that arrive while it changes nodes.
        status = connection.call(GET_STATUS, GET_STATUS.request())
        request.after_index = status.applied_index if is_from_now else status.earliest_index
    delay_s = PAUSE_S_MIN
    while True:
        endpoint = connection.in_order()[0]
        try:
            held: list[Response] = []
            responses: Iterator[Any] = connection.stream_at(endpoint, method, request)
            for response in responses:
                delay_s = PAUSE_S_MIN
                if not response.progress:
                    held.append(response)
                if response.index:
                    request.after_index = response.index
                    if held or tells_progress:
                        yield held
                        held = []
            raise failures.Unfinished(f"{endpoint}: the watch ended")
        except errors.RaftberryError as error:
            if not may_try_elsewhere(error, is_repeatable=True):
                raise
            on_trouble(f"{error}; resuming behind index {request.after_index}")
            connection.prefer_after(endpoint)
            time.sleep(delay_s)
            delay_s = min(2 * delay_s, PAUSE_S_MAX)
