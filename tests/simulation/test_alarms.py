"""Tests of alarms in clusters under faults: a sample of seeds passes, and planted bugs are found by the right check.

`script/check simulate run --alarms --seeds 0..2000` runs thousands.
"""

from __future__ import annotations

from itertools import islice

import pytest

from tests.simulation.failure import CheckFailed
from tests.simulation.planted_alarms import ALARM_BUGS, SCRIPTS, Plant
from tests.simulation.swarm import Summary, run_seed, run_swarm
from tests.simulation.world import Plan

SAMPLE = range(10)
SEEDS_WITH_BUGS = range(8)
"""Seeds that find each planted bug except those that need a script."""


def test_a_sample_of_seeds_passes_every_checker() -> None:
    summary = Summary()
    for _, summary in run_swarm((Plan(seed, has_alarms=True) for seed in SAMPLE), jobs=2):
        assert not summary.failures, [(report.seed, report.failure) for report in summary.failures]
    expected = ["hot_began", "hot_ended", "quiet_began", "quiet_ended", "messages", "messages_twice"]
    expected += ["future_ignored", "nodes_began", "nodes_ended", "nag_reminded"]
    expected += ["spike_began", "spike_ended", "gone_began", "gone_ended"]
    expected += ["count_began", "count_lapsed", "count_ended", "siesta_began", "siesta_delayed"]
    assert [name for name in expected if not summary.counts[f"alarm_{name}"]] == []


@pytest.mark.parametrize("plant", [bug for bug in ALARM_BUGS if bug not in SCRIPTS])
def test_a_planted_bug_is_found(monkeypatch: pytest.MonkeyPatch, plant: Plant) -> None:
    with monkeypatch.context() as patch:
        plant(patch)
        reports = (run_seed(Plan(seed, has_alarms=True)) for seed in SEEDS_WITH_BUGS)
        failures = list(islice((report.failure for report in reports if report.failure), 1))
    assert failures, f"{plant.__name__} was not found by seeds {SEEDS_WITH_BUGS}"
    assert failures[0].partition(":")[0] in ALARM_BUGS[plant], failures[0]


@pytest.mark.parametrize("plant", list(SCRIPTS))
def test_a_script_finds_what_seeds_seldom_reach(monkeypatch: pytest.MonkeyPatch, plant: Plant) -> None:
    SCRIPTS[plant]()
    plant(monkeypatch)
    with pytest.raises(CheckFailed, match="|".join(ALARM_BUGS[plant])):
        SCRIPTS[plant]()
