"""Outcomes reach callers in order, once each, and after the cycle that brought them."""

from __future__ import annotations

import asyncio
from itertools import count

import pytest

from appliance.errors import NotApplied, Overloaded
from appliance.model import Verdict
from appliance.node.write_responses import Responses, set_outcome
from appliance.replication.writes.outcome import Outcome
from appliance.state import OperationResult
from appliance.times.clock import system_clock
from appliance.times.time_slice import SLICE_NS


@pytest.fixture(autouse=True)
def stopped_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a busy machine from ending a time slice."""
    monkeypatch.setattr(system_clock, "monotonic_ns", lambda: 0)


def applied(index: int) -> OperationResult:
    return OperationResult(Verdict.APPLIED, index, term=1)


class Told:
    def __init__(self) -> None:
        self.answers = Responses(asyncio.get_running_loop())
        self.got: list[int | str] = []

    def tell(self, outcome: Outcome) -> None:
        self.got.append(str(outcome) if isinstance(outcome, Exception) else outcome.index)


async def test_callers_are_told_in_order_after_the_cycle() -> None:
    told = Told()
    for outcome in (applied(7), NotApplied("refused"), applied(8)):
        told.answers.to(told.tell)(outcome)
    assert told.got == []
    await asyncio.sleep(0)
    assert told.got == [7, "refused", 8]
    told.answers.to(told.tell)(applied(9))
    await asyncio.sleep(0)
    assert told.got == [7, "refused", 8, 9]


async def test_an_outcome_that_comes_while_callers_are_told_is_told_too() -> None:
    told = Told()

    def write_again(outcome: Outcome) -> None:
        told.tell(outcome)
        told.answers.to(told.tell)(applied(2))

    told.answers.to(write_again)(applied(1))
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert told.got == [1, 2]


async def test_a_turn_ends_although_callers_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    told = Told()
    monkeypatch.setattr(system_clock, "monotonic_ns", count(step=SLICE_NS).__next__)
    for index in (1, 2):
        told.answers.to(told.tell)(applied(index))
    others: list[int] = []
    asyncio.get_running_loop().call_soon(lambda: others.append(len(told.got)))
    await asyncio.sleep(0)
    assert others == [1]
    await asyncio.sleep(0)
    assert told.got == [1, 2]


async def test_a_callback_that_raises_does_not_stop_the_others(caplog: pytest.LogCaptureFixture) -> None:
    told = Told()

    def fail(_outcome: Outcome) -> None:
        raise ValueError("a bug of a caller")

    told.answers.to(fail)(applied(1))
    told.answers.to(told.tell)(applied(2))
    await asyncio.sleep(0)
    assert told.got == [2]
    assert "a bug of a caller" in caplog.text


async def test_a_caller_who_has_left_is_not_told() -> None:
    loop = asyncio.get_running_loop()
    left: asyncio.Future[OperationResult] = loop.create_future()
    left.cancel()
    set_outcome(left, Overloaded("late"))
    waiting: asyncio.Future[OperationResult] = loop.create_future()
    set_outcome(waiting, Overloaded("refused"))
    with pytest.raises(Overloaded, match="refused"):
        await waiting
