"""A small request is answered while long ones hold all slots, and a longer one waits for a slot."""

from __future__ import annotations

import asyncio

import pytest

from appliance.errors import Overloaded
from appliance.influxql.engine import slots
from appliance.influxql.engine.slots import QUERIES_AT_ONCE, InfluxqlSlots
from appliance.node.budget import OverBudget


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(slots, "STUCK_S", 0.001)
    monkeypatch.setattr(slots, "ADMISSION_RUN_S", 0.01)
    monkeypatch.setattr(slots, "WAIT_S", 60)


async def held(made: InfluxqlSlots, count: int) -> tuple[asyncio.Event, asyncio.Future]:
    """Begin long requests. Return the event that ends them, and their future."""
    may_end = asyncio.Event()
    requests = asyncio.gather(*(made.run(may_end.wait, may_end.wait) for _ in range(count)))
    await asyncio.sleep(0)
    return may_end, requests


async def are_all_free(made: InfluxqlSlots) -> bool:
    all_in = asyncio.Barrier(QUERIES_AT_ONCE)
    async with asyncio.timeout(60):
        await asyncio.gather(*(made.run(all_in.wait, asyncio.Event().wait) for _ in range(QUERIES_AT_ONCE)))
    return True


async def test_a_small_request_is_answered_by_its_admission_run_beside_many_long_ones() -> None:
    made, done = InfluxqlSlots(), []
    may_end, long = await held(made, 10)

    async def admission_run() -> None:
        done.append("admission_run")

    await made.run(pytest.fail, admission_run)
    assert (done, long.done()) == (["admission_run"], False)
    may_end.set()
    await long
    assert await are_all_free(made)


@pytest.mark.parametrize("error", [None, Overloaded("full"), OverBudget("large")])
async def test_a_request_whose_admission_run_is_too_long_or_too_large_gets_a_slot_later(error) -> None:
    made, done = InfluxqlSlots(), []
    may_end, long = await held(made, QUERIES_AT_ONCE)

    async def admission_run() -> None:
        done.append("admission_run")
        may_end.set()
        if error:
            raise error
        await asyncio.Event().wait()

    async def work() -> None:
        done.append("work")

    await asyncio.gather(made.run(work, admission_run), long)
    assert done == ["admission_run", "work"]
    assert await are_all_free(made)


async def test_a_request_that_gets_no_slot_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    made = InfluxqlSlots()
    may_end, long = await held(made, QUERIES_AT_ONCE)
    with monkeypatch.context() as patch:
        patch.setattr(slots, "WAIT_S", 0.03)
        with pytest.raises(Overloaded, match="queries run on this node already"):
            await made.run(pytest.fail, may_end.wait)
    may_end.set()
    await long
    assert await are_all_free(made)
