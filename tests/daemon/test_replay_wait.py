"""The wait for the replay, before a node tells systemd that it is ready."""

from __future__ import annotations

import asyncio
import time
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from appliance.daemon import serve
from appliance.host.notify import Notifier
from appliance.host.start_timeout import WORKED_NS_MIN, more_time
from appliance.model import Position
from appliance.node.waiting import wait_until


@pytest.mark.parametrize("is_replaced", [False, True], ids=["applied", "replaced by a snapshot"])
def test_only_a_replay_that_applies_entries_gets_more_time(
    monkeypatch: pytest.MonkeyPatch, is_replaced: bool
) -> None:
    monkeypatch.setattr(serve, "more_time", partial(more_time, period_s=0.05))
    sent: list[str] = []
    core = SimpleNamespace(
        engine=SimpleNamespace(commit_index=3),
        state=SimpleNamespace(position=Position(1, 1)),
        snapshots=SimpleNamespace(receiver=SimpleNamespace(is_finishing=False)),
        out_of_service_reason="",
    )
    lifecycle: Any = SimpleNamespace(notifier=Notifier(sent.append), stopped=asyncio.Event())
    parts: Any = SimpleNamespace(core=core)

    async def run() -> None:
        waiting = asyncio.create_task(serve._wait_for_replay(lifecycle, parts))
        busy_until_ns = time.process_time_ns() + 30 * WORKED_NS_MIN
        while time.process_time_ns() < busy_until_ns:
            await asyncio.sleep(0)
        assert sent == []
        core.state.position = Position(2, 1)
        await wait_until(lambda: bool(sent), 60)
        assert len(sent) == 1
        assert not waiting.done()
        if is_replaced:
            core.snapshots.receiver.is_finishing = True
        else:
            core.state.position = Position(3, 1)
        await asyncio.wait_for(waiting, 60)

    asyncio.run(run())
