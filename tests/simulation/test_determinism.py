"""The same seed gives the same trace: in a second run, with another hash seed, and with other object addresses."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable

import pytest

from appliance.tsdb.series.row import Series
from tests.simulation.checkers.watches import WaitedFor
from tests.simulation.swarm import brief_plan, run_seed
from tests.simulation.world import Plan

SEED = 2


@pytest.fixture(scope="module")
def digest() -> str:
    return run_seed(brief_plan(SEED)).trace_digest


def test_a_second_run_has_the_same_trace(digest: str) -> None:
    assert run_seed(brief_plan(SEED)).trace_digest == digest


def test_another_seed_has_another_trace(digest: str) -> None:
    assert run_seed(brief_plan(SEED + 1)).trace_digest != digest


def test_the_trace_does_not_depend_on_the_addresses_of_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    """Python orders a set of objects without a `__hash__` by address.

    Here their age replaces it, ascending and descending. In a cluster of one, both watchers wait at the same node.
    """
    digests = []
    for direction in (1, -1):
        for kind in (WaitedFor, Series):
            monkeypatch.setattr(kind, "__hash__", hash_by_age(direction))
        digests.append(run_seed(brief_plan(SEED, size=1)).trace_digest)
    assert digests[0] == digests[1]


def hash_by_age(direction: int) -> Callable[[object], int]:
    aged: dict[int, tuple[int, object]] = {}

    def age(thing: object) -> int:
        """Return the object's number. The object is kept, so that no other one gets its id."""
        number, _ = aged.setdefault(id(thing), (len(aged), thing))
        return direction * number

    return age


@pytest.mark.long
def test_the_trace_does_not_depend_on_the_hash_seed() -> None:
    digest = run_seed(Plan(SEED)).trace_digest
    other = "2" if os.environ.get("PYTHONHASHSEED") == "1" else "1"
    assert _replay(other).endswith(f"trace {digest}\n")


def _replay(hash_seed: str) -> str:
    environment = {
        **os.environ,
        "PYTHONHASHSEED": hash_seed,
        "PYTHONPATH": os.pathsep.join(filter(None, sys.path)),
    }
    command = [sys.executable, "-m", "tests.simulation", "replay", str(SEED)]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout
