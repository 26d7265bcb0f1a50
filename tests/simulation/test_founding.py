"""Seeds of the founding from a secret: never two clusters, and nothing acknowledged is lost."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping

import pytest
from msgspec.structs import replace

from appliance.model import ClusterId
from appliance.node.membership.vacancies import Vacancies
from appliance.peers.blank import Place, next_step
from appliance.peers.founding import Founder, FounderResponse, Founding, FoundingDesk, decide_founding
from tests.simulation.failure import CheckFailed
from tests.simulation.founding import FAULTS, STEPS, Site

Results = Mapping[str, FounderResponse | str]
Store = Callable[[Founding], None]


def run(seeds: range, *, grows: bool = False) -> Counter[str]:
    counts = Counter[str]()
    for seed in seeds:
        print(f"seed {seed}")
        counts += Site(seed, grows=grows).run()
    return counts


@pytest.mark.slow
def test_a_few_seeds_form_one_cluster() -> None:
    counts = run(range(6))
    assert counts["whole"]
    assert counts["acknowledged"]


@pytest.mark.long
def test_each_fault_at_each_step_leaves_one_cluster_with_all_writes() -> None:
    counts = run(range(600))
    assert [(fault, step) for fault in FAULTS for step in STEPS if not counts[f"{fault} at {step}"]] == []


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 100), marks=pytest.mark.long)])
def test_listed_devices_join_under_faults_and_no_stranger_does(seeds: range) -> None:
    counts = run(seeds, grows=True)
    assert all(counts[what] for what in ("whole", "joined", "stranger refused", "acknowledged"))


@pytest.mark.long
def test_a_leader_that_does_not_call_back_lets_a_twin_in(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Vacancies, "grant", lambda self, request, _: self._change_for(request))
    with pytest.raises(CheckFailed, match="a stranger got in as pi-1"):
        run(range(100), grows=True)


def without_proposals(
    own: Founder, desk: FoundingDesk, results: Results, store: Store
) -> Founding | Place | str:
    blank = {name: one for name, one in results.items() if not isinstance(one, str) and not one.cluster_id}
    step = next_step(own, desk, results, store)
    return decide_founding(own, blank) or step


def without_members(
    own: Founder, desk: FoundingDesk, results: Results, store: Store
) -> Founding | Place | str:
    agreeing = {
        name: one
        if isinstance(one, str)
        else replace(one, cluster_id=ClusterId(0), proposed_id=desk.proposed_id)
        for name, one in results.items()
    }
    return next_step(own, desk, agreeing, store)


@pytest.mark.long
@pytest.mark.parametrize("bug", [without_proposals, without_members])
def test_a_planted_bug_founds_a_second_cluster(bug: object, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.simulation.founding.next_step", bug)
    with pytest.raises(CheckFailed, match="a second cluster"):
        run(range(600))
