"""The order of writes on the real threads."""

from __future__ import annotations

import asyncio
import threading

from appliance.node.workers import ThreadWorkers


async def test_only_journal_writes_overtake_a_write_of_the_store():
    told = asyncio.Queue()
    may_finish = threading.Event()
    workers = ThreadWorkers(asyncio.get_running_loop(), told.put_nowait)
    workers.write("journal", lambda: "first entry", told.put_nowait)
    workers.write("store", lambda: may_finish.wait(60) and "checkpoint", told.put_nowait)
    workers.write("journal", lambda: "second entry", told.put_nowait)
    workers.write("install", lambda: "snapshot", told.put_nowait)
    workers.write("journal", lambda: "third entry", told.put_nowait)
    assert [await told.get() for _ in range(2)] == ["first entry", "second entry"]
    may_finish.set()
    assert [await told.get() for _ in range(3)] == ["checkpoint", "snapshot", "third entry"]
    workers.stop()
