"""Decides which test kills which mutant."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from tests.mutation.mutants import Mutant
from tests.mutation.sandbox import Sandbox


class Trials:
    """A test kills a mutant if it fails with it, then passes without it, and then fails with it again."""

    def __init__(self, sandbox: Sandbox, seconds: Mapping[str, float]) -> None:
        self._sandbox = sandbox
        self._seconds = seconds
        self.unreliable: set[str] = set()
        """The tests that failed without a mutant. They are not run again."""

    def kills(self, mutants: Sequence[Mutant], tests: Sequence[str]) -> Iterator[tuple[Mutant, str]]:
        """Run the tests against all these mutants at once, and yield each that dies, with its test."""
        alive, tests = list(mutants), [test for test in tests if test not in self.unreliable]
        while alive and tests and (failed := self._first_failure(alive, tests)):
            tests = tests[tests.index(failed) + 1 :]
            if self._first_failure([], [failed]):
                self.unreliable.add(failed)
                continue
            for mutant in list(self._culprits(alive, failed)):
                alive.remove(mutant)
                yield mutant, failed

    def _culprits(self, mutants: Sequence[Mutant], test: str) -> Iterator[Mutant]:
        # The test has just passed within its limit. With twice that, a timeout does not come from the machine's load.
        if not self._first_failure(mutants, [test], slack=2):
            return
        if len(mutants) == 1:
            yield mutants[0]
        else:
            yield from self._culprits(mutants[: len(mutants) // 2], test)
            yield from self._culprits(mutants[len(mutants) // 2 :], test)

    def _first_failure(self, mutants: Sequence[Mutant], tests: Sequence[str], slack: int = 1) -> str | None:
        limits_s = {test: slack * (20 + 20 * self._seconds[test]) for test in tests}
        return self._sandbox.first_failure(mutants, limits_s)
