"""The lookups of dead members' names delay neither other names nor the end of the process."""

import asyncio
import socket
import subprocess
import sys
import threading
from collections import Counter

import pytest

from appliance.peers.lookups import addresses_of


@pytest.fixture
def resolver(monkeypatch):
    """Let names that begin with `dead` wait for the event. Yield that, and the number of lookups of each name."""
    answered, counts = threading.Event(), Counter()

    def look_up(host, port, **_):
        counts[host] += 1
        if host.startswith("dead") and not answered.is_set():
            answered.wait()
            raise socket.gaierror("no such name")
        return [
            (socket.AF_INET6, 0, 0, "", ("fe80::1", port or 0, 0, 3)),
            (socket.AF_INET, 0, 0, "", ("127.0.0.1", port or 0)),
        ]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    yield answered, counts
    answered.set()


async def give_up_on(host):
    attempt = asyncio.ensure_future(addresses_of(host, 1))
    await asyncio.sleep(0)
    attempt.cancel()


async def test_a_living_name_is_found_beside_many_dead_ones(resolver):
    for number in range(40):
        await give_up_on(f"dead-{number}")
    assert await asyncio.wait_for(addresses_of("alive", 7441), 60) == [
        (socket.AF_INET, ("127.0.0.1", 7441)),
        (socket.AF_INET6, ("fe80::1", 7441, 0, 3)),
    ]


async def test_attempts_share_a_pending_lookup_and_no_finished_one(resolver):
    answered, counts = resolver
    for _ in range(5):
        await give_up_on("dead")
    last = asyncio.ensure_future(addresses_of("dead", 2))
    while not counts["dead"]:
        await asyncio.sleep(0.001)
    await asyncio.sleep(0)
    answered.set()
    with pytest.raises(OSError, match="no such name"):
        await last
    assert counts["dead"] == 1
    assert await addresses_of("dead", 2)
    assert counts["dead"] == 2


@pytest.mark.slow
def test_a_lookup_that_never_ends_lets_the_process_end():
    program = """
import asyncio, contextlib, socket, threading
from appliance.peers.lookups import addresses_of
socket.getaddrinfo = lambda *_, **__: threading.Event().wait()
with contextlib.suppress(TimeoutError):
    asyncio.run(asyncio.wait_for(addresses_of("dead", 1), 0.01))
"""
    assert subprocess.run([sys.executable, "-c", program], timeout=120, check=False).returncode == 0
