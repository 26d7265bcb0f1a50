"""Finds missed wake-ups: a job that sleeps must have nothing to do.

The check runs each sleeping job out of turn. If that has an effect, the event that gave the job its work did not wake
it, and in a real node the work would wait for some later, unrelated wake-up. Jobs that poll are left out: they say
that no event announces their work.
"""

from contextlib import AbstractContextManager, nullcontext
from unittest.mock import patch

from appliance.replication.core import NodeCore
from appliance.replication.scheduler import NEVER, Event, Job
from tests.simulation.failure import CheckFailed

EARLY_NS = 2_000_000
"""Timers are rounded to milliseconds, so a job may find its work a moment before its timer is due."""

IDLE_CALLS_PER_CHECK = 61
"""A prime, so that the checks do not always fall on the same one of a node's periodic timers."""


class WakeupCheck:
    def __init__(self, core: NodeCore, sender: object) -> None:
        self._core = core
        self._call_count = 0
        self._progress: tuple[int, ...] = ()
        self._idle_count = 0
        self._was_skipped = False
        self._count_calls(core.workers, "write")
        self._count_calls(core.workers, "read")
        self._count_calls(sender, "send")
        self._count_calls(core.membership.divergence, "may_send")

    def _count_calls(self, owner: object, name: str) -> None:
        call = getattr(owner, name)

        def counted(*arguments: object) -> object:
            self._call_count += 1
            return call(*arguments)

        setattr(owner, name, counted)

    def run_sparingly(self) -> None:
        """Run the check after a change of the node, and rarely while only heartbeats and polls follow.

        A check costs several heartbeats, and work that a job has missed stays until the job is woken.
        """
        core = self._core
        progress = (core.events.count, core.log.last_index, core.engine.applied_index)
        self._idle_count = self._idle_count + 1 if progress == self._progress else 0
        self._progress = progress
        self._was_skipped = True
        if self._idle_count % IDLE_CALLS_PER_CHECK == 0:
            self.run()

    def run_if_skipped(self) -> None:
        if self._was_skipped:
            self.run()

    def run(self) -> None:
        """Raise CheckFailed if a sleeping job has work. Nothing is checked while jobs are about to run."""
        core = self._core
        scheduler = core.scheduler
        soon_ns = scheduler.now_ns() + EARLY_NS
        # What one job does may be the event of another, and a follower applies entries only after its commit.
        if any(job.is_woken or job.due_ns <= soon_ns for job in scheduler.jobs):
            return
        self._was_skipped = False
        before = self._observe()
        for job in scheduler.jobs:
            # The announcement is only made for somebody who waits. tests/replication/test_liveness.py checks that.
            is_late_by_design = job is core._announcement_job or (
                job is core._consensus_job and self._may_tick_late()
            )
            if job.is_polling or is_late_by_design:
                continue
            with self._without_polled_promises():
                self._run_out_of_turn(job)
            if (after := self._observe()) != before:
                changed = {name: value for name, value in after.items() if value != before[name]}
                raise CheckFailed(
                    "missed_wakeup", f"{core.me.name}: {job.step.__qualname__} changed {changed}"
                )

    def _without_polled_promises(self) -> AbstractContextManager[object]:
        """Keep back the acks and votes that a full send queue has refused, if a tick retries them within a heartbeat.

        No event announces room in the queue. Any other work of that tick is still a missed wake-up.
        """
        core = self._core
        promises = core.engine._promises
        if not promises.is_blocked:
            return nullcontext()
        due_in_ns = core._consensus_job.due_ns - core.scheduler.now_ns()
        is_polled = due_in_ns <= core.consensus_options.heartbeat_ns + EARLY_NS
        return patch.object(promises, "release", lambda: None) if is_polled else nullcontext()

    def _may_tick_late(self) -> bool:
        """Return whether consensus has work that it leaves for later by design."""
        core = self._core
        engine = core.engine
        if not engine.is_leader:
            # A follower writes new entries before it applies earlier ones.
            return core.pipeline.is_committing
        if not engine._replica.others and core.scheduler.waiting.get(Event.CONFIRMED):
            # Others confirm a leader at its next heartbeat, and the only voter confirms itself no sooner.
            return True
        # A leader notices at its next heartbeat that it has no majority.
        timeout_ns = core.consensus_options.election_timeout_min_ns
        has_majority = (engine.confirmed_ns() or 0) > core.scheduler.now_ns() - timeout_ns
        # A confirmation by a member that has lost its vote since then proves none.
        reads, replica = engine._reads, engine._replica
        confirming = [
            one for one in replica.others if replica.followers[one].echoed_round >= reads._confirmed
        ]
        has_majority &= len(confirming) + 1 >= replica.majority
        return not has_majority

    def _run_out_of_turn(self, job: Job) -> None:
        """Run a job, and undo what it has asked of the scheduler: a missing timer must stay missing."""
        scheduler = self._core.scheduler
        timer = job.due_ns, job.latest_ns
        awaited = [event for event, jobs in scheduler.waiting.items() if job in jobs]
        was_requested, scheduler._is_run_requested = scheduler._is_run_requested, True
        job.due_ns = job.latest_ns = NEVER
        job.step()
        job.due_ns, job.latest_ns = timer
        job.is_polling = False
        for event, jobs in scheduler.waiting.items():
            if event not in awaited:
                jobs.pop(job, None)
        scheduler._is_run_requested = was_requested

    def _observe(self) -> dict[str, object]:
        core = self._core
        return {
            "frames, disk work or messages": self._call_count,
            "events": core.events.count,
            "log": (core.log.last_index, core.log.anchor),
            "applied index": core.engine.applied_index,
            "callers": (
                len(core.writes._proposals),
                core.barriers._count,
                len(core.membership.changes._requests),
            ),
            "refusal": (bool(core.housekeeping.no_room), bool(core.housekeeping._refusals.lasting)),
            "duty": core.serving.duty,
            "woken jobs": [job.step.__qualname__ for job in core.scheduler.jobs if job.is_woken],
        }
