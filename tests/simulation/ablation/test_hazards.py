"""Ablations: with one guard off the named checker fails, and with it on the same script passes.

Hazards of the plain library are in test_library.py.
"""

from __future__ import annotations

from tests.simulation.ablation import callers, guards, leaders, log, snapshots
from tests.simulation.bugs import Bug, Plant, Run, Script, each_of, without_and_with_bug


def ablation(hazard: str, switch: Plant, script: Script, checks: str) -> Bug:
    return Bug(switch, script, checks, f"{hazard}_{switch.__name__}")


ABLATIONS = (
    ablation("h1", guards.promise_at_once, log.a_leader_has_the_slowest_disk, "promise_is_durable"),
    ablation(
        "h1", guards.commit_alone_before_durable, log.a_lone_voter_writes, "durable_on_majority|index_order"
    ),
    ablation(
        "h1",
        guards.count_acks_beyond_own_disk,
        log.a_leader_has_the_slowest_disk,
        "durable_on_majority|index_order",
    ),
    ablation("h2", guards.truncate_always, log.entries_come_twice, "index_order"),
    ablation("h3", guards.move_next_index_back, log.acks_trail_the_entries, "sent_once"),
    ablation("h4", guards.step_back_by_one, log.a_long_tail_conflicts, "converged"),
    ablation("h4", guards.believe_every_rejection, log.a_rejection_points_beyond_the_log, "converged"),
    ablation(
        "h5", guards.count_acks_of_older_terms, log.an_ack_arrives_two_terms_late, "match_is_acknowledged"
    ),
    ablation("h5", guards.hear_strangers, log.a_stranger_answers, "no_bug"),
    ablation("h6", guards.commit_what_was_not_matched, log.a_tail_is_left_unmatched, "state_machine_safety"),
    ablation(
        "h7", guards.install_always, snapshots.a_snapshot_comes_twice, "local_reads_monotonic|index_order"
    ),
    ablation(
        "h8",
        guards.splice_transfers,
        snapshots.a_second_transfer_follows_the_first,
        "state_machine_safety|state_hash|content",
    ),
    ablation("h8", guards.take_any_chunk, snapshots.a_bit_flips_in_a_chunk, "state_hash|content"),
    ablation(
        "h8", guards.acknowledge_a_failed_install, snapshots.a_bit_flips_in_a_chunk, "promise_is_durable"
    ),
    ablation(
        "h9",
        guards.take_answers_to_a_former_life,
        callers.an_operation_outlives_the_process_that_sent_it,
        "acknowledged_is_applied",
    ),
    ablation("h9", guards.believe_every_refusal, callers.a_forward_is_sent_twice, "exactly_once"),
    ablation("h10", guards.wait_for_ever, callers.the_leader_of_a_caller_is_cut_off, "answered_in_time"),
    ablation("h11", guards.raise_refusals, callers.a_condition_fails, "no_bug"),
    ablation("h12", guards.send_in_parts, callers.an_entry_is_large, "no_bug"),
    ablation(
        "h13",
        guards.change_while_another_change_waits,
        callers.a_leader_of_the_few_removes_the_others,
        "leader_completeness",
    ),
    ablation(
        "h13",
        guards.start_with_the_checkpoints_members,
        callers.a_change_is_not_committed_before_a_restart,
        "configuration_survives",
    ),
    ablation("h15", guards.send_without_bound, snapshots.a_follower_takes_nothing, "under_way_is_bounded"),
    ablation(
        "h15", guards.push_the_whole_snapshot, snapshots.a_follower_takes_no_chunk, "under_way_is_bounded"
    ),
    ablation("h15", guards.spin_for_a_snapshot, snapshots.the_log_begins_behind_a_follower, "the_loop_ends"),
    ablation("h16", guards.count_repeated_votes, leaders.a_vote_comes_twice, "election_safety"),
    ablation("h16", guards.ignore_older_terms, leaders.a_candidate_is_left_behind, "converged"),
    ablation(
        "h16", guards.stand_without_a_pre_vote, leaders.a_follower_returns_from_a_partition, "stable_leader"
    ),
    ablation("h16", guards.believe_in_a_broken_stream, leaders.the_leader_is_killed, "prompt_succession"),
    ablation("h17", guards.lead_for_half_a_minute, leaders.the_leader_is_cut_off, "no_lonely_leader"),
    ablation(
        "h17", guards.take_own_commits_for_signs_of_life, leaders.the_leader_is_cut_off, "no_lonely_leader"
    ),
    ablation(
        "h18",
        guards.read_without_a_round,
        leaders.the_leader_that_was_deposed_is_asked,
        "read_needs_a_majority",
    ),
    ablation(
        "h18",
        guards.read_before_the_terms_first_commit,
        leaders.a_new_leader_is_asked_at_once,
        "read_index_is_current",
    ),
    ablation(
        "h21", guards.start_as_the_library_does, snapshots.all_restart_behind_a_checkpoint, "index_order"
    ),
    ablation("h22", guards.transfer_without_a_pause, callers.leadership_moves_under_load, "handed_over"),
    ablation("h22", guards.pause_without_end, callers.the_heir_is_gone, "answered_in_time"),
    ablation("h23", guards.let_the_library_truncate, log.a_tail_conflicts_that_is_not_in_memory, "no_bug"),
    ablation(
        "h37",
        guards.lead_before_the_term_is_durable,
        leaders.a_lone_voter_loses_its_term,
        "promise_is_durable",
    ),
    ablation("amnesia", guards.believe_every_disk, callers.an_old_card_is_put_back, "convergence|amnesia"),
)


@each_of(ABLATIONS)
@without_and_with_bug
def test_a_script_passes_only_with_its_guard(bug: Bug, run: Run) -> None:
    run(bug)
