"""Runs a blocking call that cannot be cancelled, such as the lookup of a name, without delaying the end of the process.

asyncio's own threads are joined when its loop ends, and are few.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

Result = TypeVar("Result")


def start_in_daemon_thread(call: Callable[[], Result], *, name: str) -> Future[Result]:
    """Start `call` in a new thread. Its future cannot be cancelled, so callers with timeouts can share it."""
    future: Future[Result] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except BaseException as error:  # noqa: BLE001 - raised to the callers
            future.set_exception(error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return future


async def in_daemon_thread(call: Callable[..., Result], *arguments: object) -> Result:
    """Do as `asyncio.to_thread`, for a call that changes nothing on this machine and may be abandoned."""
    return await asyncio.wrap_future(start_in_daemon_thread(lambda: call(*arguments), name="blocking call"))
