"""The four steps in which the Raft page tells an election."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.web.page_scripts import run_script

pytestmark = pytest.mark.slow

RIVALS = """
import { live } from "./live.js";
import { electionAt } from "./raft/election.js";

function answer() {
  live.events = [
    { kind: "stepped_down", node: "c" },
    { kind: "became_candidate", node: "a" },
    { kind: "became_candidate", node: "b" },
    { kind: "granted_vote", node: "c", peer: "a" },
    { kind: "became_leader", node: "a" },
    { kind: "started_pre_vote", node: "c" },
  ].map((event, at_ms) => ({ ...event, at_ms, term: 4 }));
  const { step, candidate, votes } = electionAt(10, 3);
  return [step, candidate, [...votes]];
}
"""


def test_the_votes_of_the_winner_are_shown_despite_a_rival_and_the_former_leader(tmp_path: Path) -> None:
    assert run_script(tmp_path, RIVALS) == [4, "a", ["a", "c"]]


FOLLOWER = """
import { live } from "./live.js";
import { electionAt } from "./raft/election.js";

const status = (at_ms, role, leader, connected) =>
  ({ at_ms, status: { role, leader, peers: [{ name: leader, connected }] } });

function stepAt2(events, leader, connected) {
  live.events = events;
  live.nodes.set("a", { statuses: [status(0, "leader", "a", false)] });
  live.nodes.set("c", { statuses: [status(0, "follower", "a", true), status(9, "follower", leader, connected)] });
  return electionAt(2, 3).step;
}

function answer() {
  const loss = { kind: "KIND", node: "c", peer: "a", term: 4, at_ms: 1 };
  return {
    "finds its leader again": stepAt2([loss], "a", true),
    "knows no leader": stepAt2([loss], "", false),
    "has no link to it": stepAt2([loss], "a", false),
    "follows a new one": stepAt2([loss, { kind: "became_leader", node: "b", term: 5, at_ms: 5 }], "b", true),
  };
}
"""


@pytest.mark.parametrize(("kind", "step"), [("disconnected", 1), ("started_pre_vote", 2)])
def test_a_follower_that_was_only_away_begins_no_election(tmp_path: Path, kind: str, step: int) -> None:
    assert run_script(tmp_path, FOLLOWER.replace("KIND", kind)) == {
        "finds its leader again": 0,
        "knows no leader": step,
        "has no link to it": step,
        "follows a new one": step,
    }


RESUMED = """
import { live } from "./live.js";
import { electionAt, STEPS } from "./raft/election.js";

function answer() {
  live.events = [
    ["stepped_down", "c"], ["started_pre_vote", "a"], ["granted_pre_vote", "b"], ["became_candidate", "a"],
    ...VICTORY,
    ["granted_pre_vote", "c"], ["granted_vote", "c"],
  ].map(([kind, node], at_ms) => ({ kind, node, peer: "a", at_ms, term: 4 }));
  return [2, 10].map((time) => STEPS.map(([, say]) => say(electionAt(time, 3), 3)));
}
"""
VICTORY = [["granted_vote", "b"], ["became_leader", "a"]]


@pytest.mark.parametrize("victory", [VICTORY, VICTORY[::-1]], ids=["in order", "the voter's clock is ahead"])
def test_a_finished_election_has_no_late_votes_and_no_waiting_writes(tmp_path: Path, victory: list) -> None:
    running, finished = run_script(tmp_path, RESUMED.replace("VICTORY", str(victory)))
    assert running[0] == "Nobody hears from c any more. Writes wait."
    assert finished == [
        "Nobody heard from c any more.",
        "“Would you vote for me?” asks a. 2 of 3 would; 2 are needed.",
        "a stands in term 4: 2 of 3 votes; 2 are needed.",
        "a leads term 4. Writes continue.",
    ]


LATE = """
import { live } from "./live.js";
import { sentence } from "./raft/explain.js";

function answer() {
  live.events = [
    [0, "started_pre_vote", "a"], [1, "granted_pre_vote", "b"], [2, "became_candidate", "a"],
    [3, "became_leader", "a"], [4, "granted_vote", "b"],
    [45000, "granted_pre_vote", "c"], [45001, "granted_vote", "c"],
    [60000, "granted_pre_vote", "b"], [60001, "started_pre_vote", "a"], [60002, "granted_pre_vote", "c"],
  ].map(([at_ms, kind, node]) => ({ kind, node, peer: "a", at_ms, term: 4 }));
  return live.events.filter((event) => sentence(event).includes("late")).map(sentence);
}
"""


def test_only_answers_long_after_the_victory_are_called_late(tmp_path: Path) -> None:
    assert run_script(tmp_path, LATE) == [
        "c would vote for a: it hears no leader either. This answer is late: a has already won.",
        "c gives its vote of term 4 to a. This answer is late: a has already won.",
    ]
