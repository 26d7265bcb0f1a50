"""With one of Raft's rules off, the check of that rule fails, long before data is lost."""

from __future__ import annotations

from functools import partial

import pytest

from tests.simulation.ablation import rules
from tests.simulation.bugs import Bug, Search, each_of
from tests.simulation.world import Mode, Plan

SHORT_SCHEDULES = Search(partial(Plan, mode=Mode.SHORT), seeds_max=500)

BUGS = (
    Bug(rules.vote_ignores_log, rules.a_log_grows_between_pre_vote_and_vote, "vote_needs_the_log"),
    Bug(rules.learner_obeys_timeout_now, rules.a_learner_is_asked_to_take_over, "only_voters_stand"),
    Bug(
        rules.acks_survive_the_term,
        rules.a_leader_returns_after_its_entries_were_replaced,
        "match_is_acknowledged",
    ),
    Bug(
        rules.commit_of_older_term,
        rules.a_majority_has_an_old_entry_before_the_new_one,
        "commits_only_own_term",
    ),
    Bug(rules.truncated_stays_durable, rules.entries_are_truncated_while_they_are_written, "index_order"),
    Bug(
        rules.change_before_first_commit, rules.a_new_leader_is_asked_for_a_change, "change_needs_own_commit"
    ),
    Bug(rules.configuration_survives_truncation, rules.a_change_is_truncated, "configuration_is_in_the_log"),
    Bug(
        rules.append_during_install,
        rules.a_leader_with_the_whole_log_follows_the_sender_of_a_snapshot,
        "log_rests_during_install",
    ),
    Bug(rules.forward_taken_twice, rules.a_forward_is_repeated_on_a_new_link, "exactly_once"),
    Bug(
        rules.read_needs_one_echo,
        rules.a_leader_with_one_follower_of_four_is_asked,
        "read_needs_a_majority|confirmed_by_fresh_answers",
    ),
    Bug(rules.chunk_leaves_the_term, SHORT_SCHEDULES, "chunk_raises_term"),
    Bug(rules.retry_after_snapshot, SHORT_SCHEDULES, "exactly_once"),
    Bug(rules.confirmation_dated_by_its_arrival, SHORT_SCHEDULES, "confirmed_by_fresh_answers"),
)


@each_of(BUGS)
def test_a_broken_rule_is_found(bug: Bug) -> None:
    bug.require_found()


def test_each_bug_of_a_search_still_fits_the_code() -> None:
    """A plant raises if the fragment that it replaces is gone. The searches themselves are `long`."""
    for bug in BUGS:
        if isinstance(bug.finder, Search):
            with pytest.MonkeyPatch.context() as patch:
                bug.plant(patch)
