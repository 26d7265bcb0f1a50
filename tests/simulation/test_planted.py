"""Each planted bug is found by the check that is meant for it."""

from __future__ import annotations

from tests.simulation import planted, planted_alarms, planted_broker, planted_keeping, planted_ring
from tests.simulation.bugs import Bug, each_of


@each_of(
    [*planted.BUGS, *planted_alarms.BUGS, *planted_broker.BUGS, *planted_keeping.BUGS, *planted_ring.BUGS]
)
def test_a_planted_bug_is_found(bug: Bug) -> None:
    bug.require_found()
