"""Limits the long simulations by CPU time. They compute for minutes, so a busy machine would exceed any timeout."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

FOLDER = Path(__file__).parent
CPU_S_MAX = 900


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if FOLDER in item.path.parents and item.get_closest_marker("long"):
            item.add_marker(pytest.mark.timeout(0))


@pytest.fixture(autouse=True)
def cpu_limit() -> Iterator[None]:
    """Fail a simulation that does not end. It waits for nothing real, so it can only hang by computing."""
    before = signal.signal(signal.SIGPROF, lambda *_: pytest.fail(f"more than {CPU_S_MAX} s of CPU"))
    signal.setitimer(signal.ITIMER_PROF, CPU_S_MAX)
    yield
    signal.setitimer(signal.ITIMER_PROF, 0)
    signal.signal(signal.SIGPROF, before)
