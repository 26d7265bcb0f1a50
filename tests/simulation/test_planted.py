"""Each planted bug is found by the check that is meant for it."""

from __future__ import annotations

import pytest

from tests.simulation import planted, planted_alarms, planted_broker, planted_keeping, planted_ring
from tests.simulation.bugs import Bug, Run, each_of, without_and_with_bug

BUGS = [*planted.BUGS, *planted_alarms.BUGS, *planted_broker.BUGS, *planted_keeping.BUGS, *planted_ring.BUGS]


def test_each_bug_still_fits_the_code() -> None:
    """A plant raises if the function or the fragment that it replaces is gone."""
    for bug in BUGS:
        with pytest.MonkeyPatch.context() as patch:
            bug.plant(patch)


@each_of(BUGS)
@without_and_with_bug
def test_a_script_passes_and_finds_its_planted_bug(bug: Bug, run: Run) -> None:
    run(bug)
