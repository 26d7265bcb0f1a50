"""Runs many seeds, one after the other or in several processes, and sums up which events happened in them.

Invariant: a seed's result does not depend on the other seeds of the run.
"""

from __future__ import annotations

import gc
import logging
import multiprocessing
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from functools import partial

import pytest
from msgspec import Struct, field
from msgspec.structs import replace

from tests.simulation.failure import CheckFailed
from tests.simulation.guards import RULES
from tests.simulation.mutation import Patch
from tests.simulation.schedule import SECOND_NS
from tests.simulation.world import Plan, Report, World
from tests.simulation.worlds import world_of

EXPECTED = (
    "card_clone",
    "card_rebuilt",
    "card_resume",
    "checked_hashes",
    "checked_promise_acks",
    "checked_promise_installs",
    "checked_promise_votes",
    "checked_raft_commits",
    "checked_raft_deflated",
    "checked_raft_durable_claims",
    "checked_raft_entries_sent",
    "checked_raft_leaders",
    "checked_register_reads",
    "client_acknowledged",
    "client_not_applied",
    "client_overloaded",
    "client_read",
    "client_read_here",
    "client_retried",
    "client_unknown",
    "crash_at_rest",
    "crash_inside_new",
    "crash_inside_old",
    "dropped_answer_to_no_leader",
    "dropped_not_a_member",
    "dropped_older_term",
    "event_adopted_term",
    "event_asked_to_take_over",
    "event_checkpointed",
    "event_ended",
    "event_granted_pre_vote",
    "event_installed",
    "event_quarantined",
    "event_refused_pre_vote",
    "event_rejected",
    "event_stepped_down",
    "event_trimmed",
    "event_truncated",
    "fault_bad_page_struck",
    "fault_last_page_struck",
    "fault_last_pages_struck",
    "fault_lying_card_struck",
    "fault_mauled_chunk",
    "fault_older_copy_struck",
    "fault_transfer_sent",
    "fault_wipe_struck",
    "lmdb_lives",
    "member_added",
    "member_removed",
    "network_refused",
    "network_repeated",
    "network_spike",
    "ring_drains",
    "ring_no_space",
    "ring_pages_recovered",
    "ring_torn",
    "ring_torn_drains",
    "snapshots_failed",
    "snapshots_sent",
    "votes_changed",
    "watch_history_gone",
    "watch_resumed",
    "watch_seen",
    "weakened_leader_replaced",
    "weakened_wait_told",
)
"""Events that must happen somewhere in a swarm, as must every kind of fault. Without them it proves less than it
claims."""

brief_plan = partial(Plan, size=3, fault_ns=10 * SECOND_NS, operations_per_second=20, is_brief=True)
"""Returns the plan of a seed that costs a fifth of a whole one."""


class Summary(Struct):
    reports: list[Report] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    simulated_s: float = 0.0
    begun_s: float = field(default_factory=time.monotonic)

    def add(self, report: Report) -> None:
        self.reports.append(report)
        self.counts.update(report.counts)
        self.simulated_s += report.simulated_s

    @property
    def wall_s(self) -> float:
        return time.monotonic() - self.begun_s

    @property
    def failures(self) -> list[Report]:
        return [report for report in self.reports if report.failure]

    @property
    def short(self) -> list[Report]:
        """The reports of seeds that did less work than a seed must do."""
        return [report for report in self.reports if report.shortfall and not report.failure]

    @property
    def changed_count(self) -> int:
        """The number of seeds in which a member was added or removed."""
        return sum(
            report.counts["member_added"] + report.counts["member_removed"] > 0 for report in self.reports
        )

    def silent(self) -> list[str]:
        """Return the expected events that never happened."""
        expected = [*EXPECTED, *RULES, *(f"fault_{kind}" for kind in fault_kinds())]
        return [name for name in expected if not self.counts[name]]

    def lines(self) -> Iterator[str]:
        yield from (f"{name:<34}{self.counts[name]:>12,}" for name in sorted(self.counts))
        count = len(self.reports)
        yield (
            f"{count} seeds, {len(self.failures)} failed, {len(self.short)} fell short, "
            f"{self.changed_count} with changes of the membership, "
            f"{self.simulated_s:,.0f} simulated s in {self.wall_s:,.0f} s: "
            f"{60 * count / self.wall_s:,.0f} seeds/min, {self.simulated_s / self.wall_s:,.0f} simulated s/s"
        )


def fault_kinds() -> list[str]:
    """Return every kind of fault that a seed may draw."""
    return World(Plan(0)).faults.all_kinds


def run_seed(plan: Plan) -> Report:
    world = world_of(plan)
    try:
        return world.run()
    except CheckFailed as failed:
        failure = str(failed)
    except Exception as error:  # noqa: BLE001 - of this seed: the others go on
        failure = f"bug: {type(error).__name__}: {error}"
    report = world.report()
    report.failure = failure
    return report


def shrink(plan: Plan) -> tuple[frozenset[str], str] | None:
    """Return (kinds, failure), or None if the seed passes.

    Without any one of these kinds of faults, the same check no longer fails.
    """
    failure = run_seed(plan).failure
    if failure is None:
        return None
    check = failure.partition(":")[0]
    kinds = world_of(plan).fault_kinds
    for kind in sorted(kinds):
        fewer = replace(plan, kinds=kinds - {kind})
        found = run_seed(fewer).failure
        if found is not None and found.partition(":")[0] == check:
            kinds = kinds - {kind}
            failure = found
    return kinds, failure


def _prepare_worker(plant: Callable[[Patch], None] | None) -> None:
    gc.disable()
    # Otherwise each collection walks through all modules, which takes a good part of a short schedule's time.
    gc.freeze()
    # The nodes warn of the faults that the simulator causes.
    logging.disable(logging.WARNING)
    if plant is not None:
        plant(pytest.MonkeyPatch())


def _run_seed(plan: Plan) -> tuple[Plan, Report]:
    """Run a seed, then collect garbage once.

    A world's reference cycles are the only garbage, and they can be freed only when its seed is over.
    """
    report = run_seed(plan)
    gc.collect()
    return plan, report


def run_swarm(
    plans: Iterable[Plan], *, jobs: int, plant: Callable[[Patch], None] | None
) -> Iterator[tuple[Plan, Report]]:
    """Yield each report in order when it is ready. `plant` puts a bug into each process."""
    with multiprocessing.get_context("spawn").Pool(jobs, _prepare_worker, (plant,)) as pool:
        yield from pool.imap(_run_seed, plans)
