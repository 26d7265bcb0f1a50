"""Each planted bug is found by the check that is meant for it."""

from __future__ import annotations

import pytest

from tests.simulation import planted, planted_alarms, planted_broker, planted_keeping, planted_ring
from tests.simulation.bugs import Bug, Search, each_of

BUGS = [*planted.BUGS, *planted_alarms.BUGS, *planted_broker.BUGS, *planted_keeping.BUGS, *planted_ring.BUGS]
BY_SCRIPT = {bug.finder: bug for bug in BUGS if not (bug.is_long or isinstance(bug.finder, Search))}


@each_of(BY_SCRIPT.values())
def test_a_script_passes_without_its_bug(bug: Bug) -> None:
    assert not isinstance(bug.finder, Search)
    bug.finder()


@pytest.mark.long
@each_of(BUGS)
def test_a_planted_bug_is_found(bug: Bug) -> None:
    bug.require_found()
