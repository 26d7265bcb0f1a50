"""Asynchronous tests of pauses and timeouts, on a loop that never sleeps."""

import asyncio
from contextlib import closing
from functools import wraps

from tests.scenarios.runner.virtual_time import VirtualClock, VirtualLoop, run_at_once


def in_virtual_time(test):
    """Run a test on a loop whose clock jumps to its next timer. Jobs for threads take no time."""

    @wraps(test)
    def run(*arguments, **fixtures):
        clock = VirtualClock(0)
        with closing(VirtualLoop(clock)) as loop:
            loop.time = lambda: clock.monotonic_ns / 1e9
            loop.run_in_executor = lambda *job: asyncio.wrap_future(run_at_once(*job))
            loop.wait(test(*arguments, **fixtures))

    return run


async def timed(awaitable):
    """Return the seconds that it takes by the loop's clock, and its result."""
    began_s = asyncio.get_running_loop().time()
    result = await awaitable
    return round(asyncio.get_running_loop().time() - began_s, 2), result
