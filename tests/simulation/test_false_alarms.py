"""Right behaviour that a checker must not report. Each script fails with a checker that is stricter than the rule.

test_alone.py has one more, for the broker's checker.
"""

from __future__ import annotations

from functools import partial

from appliance.consensus import ConsensusOptions
from appliance.model import Role
from tests.simulation.bugs import Bug, each_of, replacing
from tests.simulation.checkers.raft import RaftChecker
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import process_of, stage
from tests.simulation.world import World


def a_watcher_moves_at_the_very_end() -> None:
    """Let it resume at an entry that is only on the disk, in the last nanosecond before the cluster is at rest."""
    with stage(1, consensus=ConsensusOptions(hot_bytes_max=0)) as s:
        (node,) = s.nodes
        s.elect(node)
        s.put(node)
        s.wait(100)
        process, watches, probe = process_of(node), s.world.watches, s.world._probe
        reader = watches._readers[0]

        def move() -> None:
            reader.detach()
            reader.position = process.core.log.anchor.index
            process.call(partial(reader.attach, process, watches._watches[process]))

        def probe_and_move() -> None:
            probe()
            s.world.schedule.after(SECOND_NS - 1, move)

        s.patch.setattr(s.world, "_probe", probe_and_move)
        s.finish()


def a_vote_arrives_when_its_term_is_over() -> None:
    """Elect a node that lacks an entry of an earlier term, which the leader of a later term has committed meanwhile."""
    with stage() as s:
        old, voter, late = s.nodes
        s.elect(old)
        s.cut(old)
        s.propose(old, 1)
        s.links.delay_ns *= 5
        s.wait(2_500)
        s.stand(late)
        s.until(lambda: process_of(late).core.engine.role is Role.CANDIDATE, "elected")
        s.hold(voter, late)
        s.wait(50)
        s.connect(old, voter)
        # The first try only tells it of the term that it has missed.
        s.stand(old)
        s.wait(100)
        s.elect(old)
        while not process_of(late).core.engine.is_leader:
            s.links.deliver(voter.member_id, late.member_id, 1)
        s.finish()


@each_of(
    [
        Bug(
            replacing(World, "heal", "with_watchers=True", "with_watchers=False"),
            a_watcher_moves_at_the_very_end,
            "watch",
            "the end does not wait for watchers",
        ),
        Bug(
            replacing(
                RaftChecker,
                "_check_new_leader",
                "self._committed_in, engine.term",
                "self.committed, (engine.term, 0)",
            ),
            a_vote_arrives_when_its_term_is_over,
            "leader_completeness",
            "a leader needs all entries of earlier terms",
        ),
    ]
)
def test_a_script_passes_unless_a_checker_is_too_strict(bug: Bug) -> None:
    bug.require_found()
