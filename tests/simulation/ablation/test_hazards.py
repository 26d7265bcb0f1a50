"""Ablations: with one guard off the named checker fails, and with it on the same script passes.

Hazards of the plain library are in test_library.py.
"""

from __future__ import annotations

from tests.simulation.ablation import callers, guards, leaders, log, snapshots
from tests.simulation.bugs import Bug, each_of

ABLATIONS = (
    Bug(
        guards.promise_at_once, log.a_leader_has_the_slowest_disk, "promise_is_durable", "h1_promise_at_once"
    ),
    Bug(
        guards.commit_alone_before_durable,
        log.a_lone_voter_writes,
        "durable_on_majority|index_order",
        "h1_commit_alone_before_durable",
    ),
    Bug(
        guards.count_acks_beyond_own_disk,
        log.a_leader_has_the_slowest_disk,
        "durable_on_majority|index_order",
        "h1_count_acks_beyond_own_disk",
    ),
    Bug(guards.truncate_always, log.entries_come_twice, "index_order", "h2_truncate_always"),
    Bug(guards.move_next_index_back, log.acks_trail_the_entries, "sent_once", "h3_move_next_index_back"),
    Bug(guards.step_back_by_one, log.a_long_tail_conflicts, "converged", "h4_step_back_by_one"),
    Bug(
        guards.believe_every_rejection,
        log.a_rejection_points_beyond_the_log,
        "converged",
        "h4_believe_every_rejection",
    ),
    Bug(
        guards.count_acks_of_older_terms,
        log.an_ack_arrives_two_terms_late,
        "durable_on_majority",
        "h5_count_acks_of_older_terms",
    ),
    Bug(guards.hear_strangers, log.a_stranger_answers, "no_bug", "h5_hear_strangers"),
    Bug(
        guards.commit_what_was_not_matched,
        log.a_tail_is_left_unmatched,
        "state_machine_safety",
        "h6_commit_what_was_not_matched",
    ),
    Bug(
        guards.install_always,
        snapshots.a_snapshot_comes_twice,
        "local_reads_monotonic|index_order",
        "h7_install_always",
    ),
    Bug(
        guards.splice_transfers,
        snapshots.a_second_transfer_follows_the_first,
        "state_machine_safety|state_hash|content",
        "h8_splice_transfers",
    ),
    Bug(guards.take_any_chunk, snapshots.a_bit_flips_in_a_chunk, "state_hash|content", "h8_take_any_chunk"),
    Bug(
        guards.acknowledge_a_failed_install,
        snapshots.a_bit_flips_in_a_chunk,
        "promise_is_durable",
        "h8_acknowledge_a_failed_install",
    ),
    Bug(
        guards.take_answers_to_a_former_life,
        callers.an_operation_outlives_the_process_that_sent_it,
        "acknowledged_is_applied",
        "h9_take_answers_to_a_former_life",
    ),
    Bug(
        guards.believe_every_refusal,
        callers.a_forward_is_sent_twice,
        "exactly_once",
        "h9_believe_every_refusal",
    ),
    Bug(
        guards.wait_for_ever,
        callers.the_leader_of_a_caller_is_cut_off,
        "answered_in_time",
        "h10_wait_for_ever",
    ),
    Bug(guards.raise_refusals, callers.a_condition_fails, "no_bug", "h11_raise_refusals"),
    Bug(guards.send_in_parts, callers.an_entry_is_large, "no_bug", "h12_send_in_parts"),
    Bug(
        guards.change_while_another_change_waits,
        callers.a_leader_of_the_few_removes_the_others,
        "leader_completeness",
        "h13_change_while_another_change_waits",
    ),
    Bug(
        guards.start_with_the_checkpoints_members,
        callers.a_change_is_not_committed_before_a_restart,
        "configuration_survives",
        "h13_start_with_the_checkpoints_members",
    ),
    Bug(
        guards.send_without_bound,
        snapshots.a_follower_takes_nothing,
        "under_way_is_bounded",
        "h15_send_without_bound",
    ),
    Bug(
        guards.push_the_whole_snapshot,
        snapshots.a_follower_takes_no_chunk,
        "under_way_is_bounded",
        "h15_push_the_whole_snapshot",
    ),
    Bug(
        guards.spin_for_a_snapshot,
        snapshots.the_log_begins_behind_a_follower,
        "the_loop_ends",
        "h15_spin_for_a_snapshot",
    ),
    Bug(
        guards.count_repeated_votes, leaders.a_vote_comes_twice, "election_safety", "h16_count_repeated_votes"
    ),
    Bug(guards.ignore_older_terms, leaders.a_candidate_is_left_behind, "converged", "h16_ignore_older_terms"),
    Bug(
        guards.stand_without_a_pre_vote,
        leaders.a_follower_returns_from_a_partition,
        "stable_leader",
        "h16_stand_without_a_pre_vote",
    ),
    Bug(
        guards.believe_in_a_broken_stream,
        leaders.the_leader_is_killed,
        "prompt_succession",
        "h16_believe_in_a_broken_stream",
    ),
    Bug(
        guards.lead_for_half_a_minute,
        leaders.the_leader_is_cut_off,
        "no_lonely_leader",
        "h17_lead_for_half_a_minute",
    ),
    Bug(
        guards.take_own_commits_for_signs_of_life,
        leaders.the_leader_is_cut_off,
        "no_lonely_leader",
        "h17_take_own_commits_for_signs_of_life",
    ),
    Bug(
        guards.read_without_a_round,
        leaders.the_leader_that_was_deposed_is_asked,
        "linearizable_reads",
        "h18_read_without_a_round",
    ),
    Bug(
        guards.read_before_the_terms_first_commit,
        leaders.a_new_leader_is_asked_at_once,
        "linearizable_reads",
        "h18_read_before_the_terms_first_commit",
    ),
    Bug(
        guards.start_as_the_library_does,
        snapshots.all_restart_behind_a_checkpoint,
        "index_order",
        "h21_start_as_the_library_does",
    ),
    Bug(
        guards.transfer_without_a_pause,
        callers.leadership_moves_under_load,
        "handed_over",
        "h22_transfer_without_a_pause",
        is_long=True,
    ),
    Bug(guards.pause_without_end, callers.the_heir_is_gone, "answered_in_time", "h22_pause_without_end"),
    Bug(
        guards.let_the_library_truncate,
        log.a_tail_conflicts_that_is_not_in_memory,
        "no_bug",
        "h23_let_the_library_truncate",
    ),
    Bug(
        guards.lead_before_the_term_is_durable,
        leaders.a_lone_voter_loses_its_term,
        "promise_is_durable",
        "h37_lead_before_the_term_is_durable",
    ),
    Bug(
        guards.believe_every_disk,
        callers.an_old_card_is_put_back,
        "convergence|amnesia",
        "amnesia_believe_every_disk",
    ),
)


@each_of(ABLATIONS)
def test_a_script_fails_when_its_guard_is_off(bug: Bug) -> None:
    bug.require_found()
