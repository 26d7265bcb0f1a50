"""Long work yields by elapsed time. The tests move the clock themselves."""

from __future__ import annotations

import asyncio

import pytest

from appliance.node.yielding import EARNED_SLICES_MAX, WAIT_PER_SLICE, maybe_yield, run_steps, yielding
from appliance.times.clock import system_clock
from appliance.times.time_slice import SLICE_NS

EARNED_NS_MAX = EARNED_SLICES_MAX * SLICE_NS


class Work:
    """Advances the clock, and records how many steps ran in each event-loop iteration."""

    def __init__(self) -> None:
        self.now_ns = 0
        self.steps_by_iteration: list[int] = []
        self._has_yielded = True

    def step(self, duration_ns: int = SLICE_NS // 4) -> None:
        if self._has_yielded:
            self._has_yielded = False
            self.steps_by_iteration.append(0)
            asyncio.get_running_loop().call_soon(setattr, self, "_has_yielded", True)
        self.steps_by_iteration[-1] += 1
        self.now_ns += duration_ns

    def steps(self, count: int):
        for _ in range(count):
            self.step()
            yield
        return "done"


@pytest.fixture
def work(monkeypatch: pytest.MonkeyPatch) -> Work:
    made = Work()
    monkeypatch.setattr(system_clock, "monotonic_ns", lambda: made.now_ns)
    return made


@pytest.mark.parametrize(("step_ns", "expected"), [(SLICE_NS - 1, [2, 1]), (SLICE_NS, [1, 1, 1])])
async def test_a_loop_yields_when_its_slice_is_used_up(work, step_ns, expected):
    async for _ in yielding(range(3)):
        work.step(step_ns)
    assert work.steps_by_iteration == expected


async def test_a_task_yields_at_its_first_check_because_it_may_have_run_for_long(work):
    for _ in range(7):
        work.step()
        await maybe_yield()
    assert work.steps_by_iteration == [1, 4, 2]


async def test_short_loops_of_one_task_share_its_slice(work):
    for _ in range(3):
        assert await run_steps(work.steps(2)) == "done"
        async for _ in yielding(range(1)):
            work.step()
    assert work.steps_by_iteration == [4, 4, 1]


async def test_each_task_has_a_slice_of_its_own(work):
    await asyncio.gather(run_steps(work.steps(8)), run_steps(work.steps(8)))
    assert work.steps_by_iteration == [8, 8]


async def iterations_beside(work: Work, other_ns: int, *, task_count: int) -> list[int]:
    """Run long tasks beside other work in each iteration. Return the time that they took of each iteration."""
    step_ns = SLICE_NS // 4
    tasks = asyncio.gather(*(run_steps(work.steps(400)) for _ in range(task_count)))
    while not tasks.done():
        work.now_ns += other_ns
        await asyncio.sleep(0)
    return [count * step_ns for count in work.steps_by_iteration]


@pytest.mark.parametrize(
    ("other_ns", "slice_ns"),
    [
        (0, SLICE_NS),
        (WAIT_PER_SLICE * SLICE_NS, SLICE_NS),
        (WAIT_PER_SLICE * SLICE_NS * 5, SLICE_NS * 5),
        (WAIT_PER_SLICE * EARNED_NS_MAX, EARNED_NS_MAX),
        (WAIT_PER_SLICE * EARNED_NS_MAX * 100, EARNED_NS_MAX),
    ],
)
async def test_a_task_gets_a_share_of_a_busy_loop(work, other_ns, slice_ns):
    first, *others, _ = await iterations_beside(work, other_ns, task_count=1)
    assert (first, set(others)) == (SLICE_NS, {slice_ns})


@pytest.mark.parametrize("task_count", [2, 5, 10, 40])
async def test_the_tasks_of_a_busy_loop_divide_one_share(work, task_count):
    taken_ns = await iterations_beside(work, 100 * EARNED_NS_MAX, task_count=task_count)
    assert max(taken_ns) == max(EARNED_NS_MAX, task_count * SLICE_NS)


@pytest.mark.parametrize("task_count", [2, 5, 10, 40])
async def test_long_tasks_do_not_prolong_each_others_slices(work, task_count):
    assert max(await iterations_beside(work, 0, task_count=task_count)) == task_count * SLICE_NS


async def test_a_generator_is_resumed_when_the_future_that_it_yielded_is_done():
    loop = asyncio.get_running_loop()
    future = loop.create_future()

    def steps():
        loop.call_soon(future.set_result, 7)
        yield future
        return future.result()

    assert await run_steps(steps()) == 7
