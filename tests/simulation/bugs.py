"""Planted bugs test the checkers: each has a script or a search through seeds, and the checks that must notice it.

Invariant: a bug changes production code in this process only (mutation.py), and no file.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from functools import cache
from itertools import count, islice
from types import ModuleType

import pytest
from msgspec import Struct

from tests.simulation.failure import CheckFailed
from tests.simulation.mutation import Patch, mutate
from tests.simulation.swarm import run_seed
from tests.simulation.world import Plan

Plant = Callable[[Patch], None]
Script = Callable[[], None]


class Search(Struct, frozen=True):
    """Random seeds, for a bug that has no script. `plan_of` returns None for a seed that cannot find it."""

    plan_of: Callable[[int], Plan | None]
    seeds_max: int = 20
    """Many more than the search needs, so that it succeeds whichever course the seeds take."""

    def __call__(self, checks: str) -> None:
        failures = []
        for plan in islice(filter(None, map(self.plan_of, count())), self.seeds_max):
            failures.append(run_seed(plan).failure)
            if re.match(checks, failures[-1] or ""):
                return
        pytest.fail(f"no seed has failed by {checks}: {list(filter(None, failures))}")


class Bug(Struct, frozen=True):
    """`checks` names those that may notice the bug, with | between them.

    `name` is for a plant that has none, and `is_long` for a script that takes seconds.
    """

    plant: Plant
    finder: Script | Search
    checks: str
    name: str = ""
    is_long: bool = False

    def require_script_passes(self) -> None:
        """Check that a script passes without the bug, and that the code which the plant replaces is still there."""
        if not isinstance(self.finder, Search):
            _run_once(self.finder)
        with pytest.MonkeyPatch.context() as patch:
            self.plant(patch)

    def require_found(self) -> None:
        """Check that a script passes without the bug and fails with it, or that a search finds it."""
        pattern = f"^({self.checks}):"
        with pytest.MonkeyPatch.context() as patch:
            if isinstance(self.finder, Search):
                self.plant(patch)
                self.finder(pattern)
                return
            _run_once(self.finder)
            self.plant(patch)
            with pytest.raises(CheckFailed, match=pattern):
                self.finder()


Run = Callable[[Bug], None]

without_and_with_bug = pytest.mark.parametrize(
    "run", [Bug.require_script_passes, pytest.param(Bug.require_found, marks=pytest.mark.long)]
)
"""A script tests the product. Its run with the bug tests only the script and the checkers, so that is `long`."""


@cache
def _run_once(script: Script) -> None:
    """Run a script that several bugs may share, unless it has passed before."""
    script()


def each_of(bugs: Iterable[Bug]) -> pytest.MarkDecorator:
    """Return the mark that runs a test for each `bug`. A search takes several seeds, so it is `long`."""
    cases = [
        pytest.param(
            bug,
            id=bug.name or bug.plant.__name__,
            marks=[pytest.mark.long] if bug.is_long or isinstance(bug.finder, Search) else [],
        )
        for bug in bugs
    ]
    return pytest.mark.parametrize("bug", cases)


def replacing(owner: type | ModuleType, name: str, old: str, new: str) -> Plant:
    """Return the plant that replaces a fragment of a function."""
    return lambda patch: mutate(patch, owner, name, old, new)


def stubbing(owner: type | ModuleType, name: str, result: object = None) -> Plant:
    """Return the plant with which a function does nothing but return this result."""
    return lambda patch: patch.setattr(owner, name, lambda *_: result)
