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
  const { step, candidate, votes } = electionAt(10);
  return [step, candidate, [...votes]];
}
"""


def test_the_votes_of_the_winner_are_shown_despite_a_rival_and_the_former_leader(tmp_path: Path) -> None:
    assert run_script(tmp_path, RIVALS) == [4, "a", ["a", "c"]]
