"""An acknowledged reading is absent only for a reason that Promises names, and its time never changes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.simulation.failure import CheckFailed
from tests.simulation.keeping.ledger import Reason
from tests.simulation.mutation import Patch
from tests.simulation.planted_keeping import KEEPING_BUGS
from tests.simulation.swarm import run_seed
from tests.simulation.world import Plan

SAMPLE = range(2, 8)
"""These have one node, a voter with a replica, and three voters. `script/check simulate` runs hundreds."""


def test_the_sample_of_seeds_loses_readings_only_as_promised() -> None:
    counts: Counter[str] = Counter()
    for seed in SAMPLE:
        report = run_seed(Plan(seed, is_keeping=True))
        assert (report.failure, report.shortfall) == (None, ""), seed
        counts.update(report.counts)
    often = ("absent_by_delete", "absent_by_policy", "absent_by_same_time", "checked_roll_ups", "full_stores")
    assert [name for name in often if not counts[name]] == []


@pytest.mark.parametrize("plant", list(KEEPING_BUGS))
def test_a_script_passes_and_finds_its_planted_bug(
    monkeypatch: pytest.MonkeyPatch, plant: Callable[[Patch], None]
) -> None:
    script, check = KEEPING_BUGS[plant]
    script(0)
    plant(monkeypatch)
    with pytest.raises(CheckFailed, match=f"^{check}:"):
        script(0)


@pytest.mark.parametrize("reason", list(Reason))
def test_each_reason_of_the_ledger_is_in_promises(reason: Reason) -> None:
    assert reason.value in (Path(__file__).parents[2] / "docs/promises.md").read_text()
