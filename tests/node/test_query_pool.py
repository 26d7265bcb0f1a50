"""Which query computes when. Each test moves the clock itself."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from appliance.node.query_pool import LEVELS_NS, SLICE_NS, SLOTS, QueryPool
from appliance.times.nanoseconds import MILLISECOND_NS

PATIENCE_S = 60


class Endless:
    """A query that uses `used_ns` of time, and then computes until it is told to end."""

    def __init__(self, pool: QueryPool, used_ns: int, *, is_large: bool = False) -> None:
        self.task = pool.new_task()
        if is_large:
            self.task.mark_large()
        self.may_end = threading.Event()
        self.is_begun = threading.Event()
        self.future = self.task.submit(lambda: self._compute(used_ns))

    def _compute(self, used_ns: int) -> None:
        CLOCK.now_ns = getattr(CLOCK, "now_ns", 0) + used_ns
        self.is_begun.set()
        self.task.check()
        while not self.may_end.wait(0.001):
            self.task.check()


CLOCK = threading.local()


@pytest.fixture
def pool() -> Iterator[QueryPool]:
    made = QueryPool(ThreadPoolExecutor(16), lambda: None, lambda: getattr(CLOCK, "now_ns", 0))
    yield made
    made.stop()


@pytest.fixture
def begin(pool: QueryPool):
    with ExitStack() as ends:

        def begin_one(used_ns: int, *, is_large: bool = False) -> Endless:
            query = Endless(pool, used_ns, is_large=is_large)
            ends.callback(query.may_end.set)
            assert query.is_begun.wait(PATIENCE_S)
            return query

        yield begin_one


def test_a_small_query_is_answered_beside_many_long_ones(pool, begin) -> None:
    long = [begin(LEVELS_NS[-1]) for _ in range(8)]
    assert pool.new_task().submit(lambda: 42).result(PATIENCE_S) == 42
    assert not any(one.future.done() for one in long)


def test_a_query_of_medium_length_ends_before_long_ones(begin) -> None:
    long = [begin(LEVELS_NS[-1]) for _ in range(SLOTS)]
    medium = begin(LEVELS_NS[1])
    medium.may_end.set()
    medium.future.result(PATIENCE_S)
    assert not any(one.future.done() for one in long)


@pytest.mark.parametrize("used_ms", [15, 110, 450])
def test_a_query_goes_before_older_ones_that_have_run_twice_as_long(begin, used_ms) -> None:
    older = [begin(2 * used_ms * MILLISECOND_NS) for _ in range(SLOTS)]
    younger = begin(used_ms * MILLISECOND_NS)
    younger.may_end.set()
    younger.future.result(PATIENCE_S)
    assert not any(one.future.done() for one in older)


@pytest.mark.parametrize(("used_ns", "is_large"), [(LEVELS_NS[-1], False), (LEVELS_NS[0], True)])
def test_a_further_long_or_large_query_sleeps_until_an_older_one_has_ended(
    pool, begin, used_ns, is_large
) -> None:
    older = [begin(LEVELS_NS[-1]) for _ in range(SLOTS)]
    younger = begin(used_ns, is_large=is_large)
    younger.may_end.set()
    with pytest.raises(TimeoutError):
        younger.future.result(0.05)
    older[0].may_end.set()
    younger.future.result(PATIENCE_S)


def test_an_abandoned_query_ends_without_waiting_for_long_ones(begin) -> None:
    *_, youngest = (begin(LEVELS_NS[-1]) for _ in range(SLOTS + 1))
    youngest.may_end.set()
    youngest.task.end_soon()
    youngest.future.result(PATIENCE_S)


def test_work_that_fails_or_is_cancelled_frees_its_slot(pool, begin) -> None:
    holding = [begin(0) for _ in range(SLOTS)]
    failing = [pool.new_task().submit(lambda: 1 / 0) for _ in range(SLOTS)]
    assert all(pool.new_task().submit(pytest.fail).cancel() for _ in range(SLOTS))
    for one in holding:
        one.may_end.set()
    assert all(isinstance(one.exception(PATIENCE_S), ZeroDivisionError) for one in failing)
    assert pool.new_task().submit(lambda: 42).result(PATIENCE_S) == 42


def test_a_query_waits_for_the_loop_once_in_each_slice() -> None:
    now_ns, waits_ns = [0], []
    pool = QueryPool(ThreadPoolExecutor(1), lambda: waits_ns.append(now_ns[0]), lambda: now_ns[0])
    task = pool.new_task()

    def compute() -> None:
        for now_ns[0] in (1, SLICE_NS - 1, SLICE_NS, 2 * SLICE_NS - 1, 2 * SLICE_NS + 1):
            task.check()

    task.submit(compute).result(PATIENCE_S)
    pool.stop()
    assert waits_ns == [SLICE_NS, 2 * SLICE_NS + 1]


def test_a_task_of_many_short_queries_does_not_sink_behind_older_long_ones(pool) -> None:
    older, task = pool.new_task(), pool.new_task()

    def compute(one, *, is_in_parts: bool) -> None:
        for _ in range(20):
            CLOCK.now_ns = getattr(CLOCK, "now_ns", 0) + LEVELS_NS[-1] // 10
            if is_in_parts:
                one.begin_next()
            one.check()

    older.submit(lambda: compute(older, is_in_parts=False)).result(PATIENCE_S)
    task.submit(lambda: compute(task, is_in_parts=True)).result(PATIENCE_S)
    assert task.priority() < older.priority()
