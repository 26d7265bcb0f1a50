"""Writes of boards wait for each other, on a clock that the test moves."""

from __future__ import annotations

import asyncio
import random

import pytest

from appliance.ingest.http.gathering import GATHER_S, WRITES_MAX, Gathering


class SteppedLoop(asyncio.SelectorEventLoop):
    """A loop whose time jumps to the next timer."""

    def __init__(self) -> None:
        super().__init__()
        self._now_s = 0.0
        self._selector.select = self._jump

    def time(self) -> float:
        return self._now_s

    def _jump(self, timeout_s: float) -> list[object]:
        self._now_s += timeout_s
        return []


def writes_of(clients: list[list[float]]) -> list[tuple[float, float]]:
    """Return arrival and release of each write. Each client is given as the pauses before its writes."""
    writes = []

    async def write(gathering: Gathering, pauses_s: list[float]) -> None:
        for pause_s in pauses_s:
            await asyncio.sleep(pause_s)
            arrival_s = loop.time()
            if released := gathering.join():
                await released
            writes.append((arrival_s, loop.time()))

    async def run() -> None:
        gathering = Gathering(loop)
        await asyncio.gather(*(write(gathering, pauses_s) for pauses_s in clients))

    with asyncio.Runner(loop_factory=SteppedLoop) as runner:
        loop = runner.get_loop()
        runner.run(run())
    return writes


def test_a_board_alone_never_waits() -> None:
    assert all(arrival_s == release_s for arrival_s, release_s in writes_of([[1.0] * 10]))


def test_a_thousand_boards_share_about_ten_commits_per_second() -> None:
    rng = random.Random(1)
    writes = writes_of([[rng.uniform(0, 10)] for _ in range(1_000)])
    assert len({release_s for _, release_s in writes}) < 150
    assert max(release_s - arrival_s for arrival_s, release_s in writes) <= GATHER_S + 1e-9


@pytest.mark.parametrize("count", [1, 4])
def test_clients_that_write_without_a_pause_keep_their_rate(count: int) -> None:
    assert writes_of([[0.01] * 1_000] * count)[-1][1] < 11


@pytest.mark.parametrize(
    ("waiting", "late"), [(WRITES_MAX - 1, WRITES_MAX - 1), (WRITES_MAX, 0), (WRITES_MAX + 1, 1)]
)
def test_a_full_group_leaves_at_once(waiting: int, late: int) -> None:
    writes = writes_of([[1.0]] * (1 + waiting))
    assert sum(release_s > arrival_s for arrival_s, release_s in writes) == late
