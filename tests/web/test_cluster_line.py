"""The line on Home that says whether the readings are safe, and the problems that the page Cluster lists."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import asdict

from appliance.replication.status import Problem
from tests.web.page_scripts import as_script, run_script

pytestmark = pytest.mark.slow

SCRIPT = """
import { problemsOf } from "./cluster/problems.js";
import { clusterLine } from "./home/cluster-line.js";
import { live } from "./live.js";

function answer() {
  const [heard, openedMinute, said] = CASE;
  Object.assign(live, { own: "a", state: "open", opened_ms: openedMinute * 60e3 });
  const peers = ["a", "b", "c"].map((name) => ({ name, voter: true, peer_address: name }));
  const stateOf = (name) => (heard[name] >= heard.a ? "up" : "unreachable");
  const member_states = peers.map(({ name }) => ({ name, state: stateOf(name) }));
  for (const [node, minute] of Object.entries(heard)) {
    Date.now = () => minute * 60e3;
    const role = node === "c" ? "leader" : "follower";
    const usual = { name: node, role, has_quorum: true, peers, member_states, problems: [], resources: {} };
    const status = { ...usual, ...said[node] };
    if (status.member_states === null) delete status.member_states;
    live.take({ node, sent_ms: Date.now(), received_ms: Date.now(), status, events: [] });
  }
  Date.now = () => 30 * 60e3;
  const lines = ({ sentence, reports }) => [sentence, ...reports.map((each) => `${each.reporters}: ${each.text}`)];
  return [clusterLine(live).text, problemsOf(live).map((problem) => lines(problem).join(" | "))];
}
"""

ALL = {"a": 30, "b": 30, "c": 30}
B_DEAD = {**ALL, "b": 10}
ABSENT = Problem("not_connected", "b is not connected", node="b")
FULL = Problem("no_space", "no space", node="c")
NO_BACKUP = Problem("backup", "no backup", node="a")


def shown(folder: Path, heard: dict[str, int], opened: int = 1, **said: Any) -> tuple[str, list[str]]:
    """Return the line and the problems at minute 30. heard: the minute of each node's last status."""
    script = SCRIPT.replace("CASE", as_script([heard, opened, said]))
    line, problems = run_script(folder, script, TZ="UTC", LANG="de_DE")
    return line.replace("00:", "0:"), problems


def has(*problems: Problem) -> dict[str, Any]:
    return {"problems": [asdict(problem) for problem in problems]}


@pytest.mark.parametrize(
    ("heard", "has_quorum", "opened", "text"),
    [
        (ALL, True, 1, "All 3 nodes work."),
        ({"a": 30}, True, 30, "Asking the nodes"),
        (B_DEAD, True, 1, "b has been silent since 0:10. Readings are still stored."),
        ({"a": 30, "b": 10, "c": 20}, False, 1, "No majority since 0:20: nothing is stored."),
    ],
    ids=["well", "just opened", "one fails", "a second fails later"],
)
def test_the_line_derives_the_state_from_when_each_node_was_last_heard(
    tmp_path: Path, heard: dict[str, int], has_quorum: bool, opened: int, text: str
) -> None:
    assert shown(tmp_path, heard, opened, a={"has_quorum": has_quorum})[0].startswith(text)


@pytest.mark.parametrize(
    ("codes", "text"),
    [
        (["spool_waiting"], "new readings wait on the disk of a. Keep that disk until the others are back."),
        (["spool_waiting", "broker_alone"], "MQTT continues, and new readings wait on the disk of a. Keep"),
        (["spool_waiting", "spool_full"], "nothing more is stored, and readings wait on the disk of a. Keep"),
    ],
)
def test_a_lone_node_says_that_its_card_has_readings(tmp_path: Path, codes: list[str], text: str) -> None:
    alone = {"has_quorum": False, **has(*(Problem(code, code) for code in codes))}
    assert shown(tmp_path, {"a": 30, "b": 10, "c": 20}, a=alone)[0].startswith(
        f"No majority since 0:20: {text}"
    )


def test_a_clock_without_a_time_server_is_no_problem_unless_a_node_reports_one(tmp_path: Path) -> None:
    assert shown(tmp_path, ALL, a={"resources": {"clock_synchronized": False}}) == ("All 3 nodes work.", [])


def test_a_single_node_gets_advice_and_no_problem(tmp_path: Path) -> None:
    alone = {"peers": [], **has(Problem("no_copy", "alone"))}
    assert shown(tmp_path, {"a": 30}, a=alone)[0].startswith("Your readings are on this Pi only.")


def test_two_voters_get_advice_unless_there_is_another_problem(tmp_path: Path) -> None:
    two = Problem("two_voters", "two")
    assert shown(tmp_path, ALL, a=has(two))[0].startswith("Two Pis are worse than one")
    assert shown(tmp_path, ALL, a=has(two, NO_BACKUP))[0] == "1 problem: The backups on a need attention."


def test_a_problem_that_stops_writes_comes_first_and_nothing_says_that_writes_go_on(tmp_path: Path) -> None:
    line, problems = shown(tmp_path, B_DEAD, a=has(NO_BACKUP), c=has(FULL))
    assert (
        line == "b has been silent since 0:10. 3 problems: Writes through c are refused for lack of space. …"
    )
    assert problems == [
        "Writes through c are refused for lack of space. | c: no space",
        "b is unreachable.",
        "The backups on a need attention. | a: no backup",
    ]


def test_a_dead_node_is_one_problem_however_many_report_it(tmp_path: Path) -> None:
    line, problems = shown(tmp_path, B_DEAD, a=has(ABSENT), c=has(ABSENT))
    assert line.endswith("Readings are still stored.")
    assert problems == [
        "b is unreachable, but the others are a majority, and writes continue. | a,c: b is not connected"
    ]


def test_a_node_that_catches_up_is_not_unreachable_for_lack_of_its_status(tmp_path: Path) -> None:
    own = {"member_states": [{"name": "b", "state": "catching_up"}], **has(ABSENT)}
    line, problems = shown(
        tmp_path, {"a": 30, "c": 30}, a=own, c=has(Problem("catching_up", "47%", node="b"))
    )
    assert "silent" not in line
    assert problems == [
        "b is reachable, but not from every node. | a: b is not connected",
        "b is catching up. | c: 47%",
    ]


def test_reports_with_one_sentence_are_one_problem_and_names_stay_text(tmp_path: Path) -> None:
    def blind(node: str, text: str) -> dict[str, Any]:
        return has(Problem("alarm_matches_nothing", text, node=node, subject="$& NODES"))

    assert shown(tmp_path, ALL, a=blind("a", "one"), c=blind("c", "two"))[1] == [
        "The alarm $& NODES matches no series. | a: one | c: two"
    ]


def test_the_line_does_not_speak_for_a_leader_that_is_not_heard(tmp_path: Path) -> None:
    assert shown(tmp_path, {**ALL, "c": 10})[0] == "c has been silent since 0:10."


def pair(voter: str, copy: str) -> dict[str, Any]:
    return {"peers": [{"name": name, "voter": name == voter, "peer_address": name} for name in (voter, copy)]}


@pytest.mark.parametrize(
    ("heard", "own", "text"),
    [
        ({"a": 30, "b": 30}, pair("a", "b"), "Your readings are stored on a, and replicated to b."),
        (
            {"a": 30, "b": 10, "c": 5},
            {**pair("a", "b"), "role": "leader"},
            "b (a replica) has been silent since 0:10. Readings are still stored, on a only.",
        ),
        (
            {"a": 30},
            {**pair("b", "a"), "has_quorum": False},
            "b does not answer: nothing is stored. If only its board is dead, put its SD card into a new one and type "
            "“sudo raftberry recover --moved-card” there. If it is permanently gone, "
            "type “sudo raftberry recover” on a",
        ),
        (
            {"a": 30},
            {**pair("b", "a"), "has_quorum": False, "leader": "b"},
            "This replica is catching up with b.",
        ),
    ],
    ids=["well", "the copy is off, and c was removed", "the voter is dead", "a snapshot"],
)
def test_one_voter_and_its_copy_have_their_own_words(
    tmp_path: Path, heard: dict[str, int], own: dict[str, Any], text: str
) -> None:
    line, problems = shown(tmp_path, heard, a=own)
    assert line.startswith(text)
    assert "majority" not in "".join(problems)


def test_the_line_says_what_to_type_for_moved_cards(tmp_path: Path) -> None:
    moved = Problem("moved_cards", "moved cards wait: type this on b", node="a")
    line, _ = shown(tmp_path, {"a": 30}, a={"has_quorum": False, **has(moved)})
    assert line == "No majority: nothing is stored. The moved cards wait: type this on b."


def test_a_page_whose_node_hangs_blames_no_other_node(tmp_path: Path) -> None:
    line, problems = shown(tmp_path, {"a": 20, "b": 20, "c": 20})
    assert line == ""
    assert not [problem for problem in problems if problem.startswith(("b ", "c "))]


AFTER_A_STEP = """
import { clusterLine } from "./home/cluster-line.js";
import { live } from "./live.js";

function answer() {
  Object.assign(live, { own: "a", state: "open", opened_ms: 0 });
  const peers = ["a", "b", "c"].map((name) => ({ name, voter: true, peer_address: name }));
  function hear(node, minute, step_ms) {
    Date.now = () => minute * 60e3;
    const member_states = [{ name: "b", state: minute > 10 ? "unreachable" : "up" }];
    const status = { name: node, role: "leader", has_quorum: true, peers, member_states, problems: [] };
    const received_ms = Date.now() + 1e9 + step_ms;
    live.take({ node, sent_ms: received_ms, received_ms, status, events: [] });
  }
  for (const node of "abc") hear(node, 10, 0);
  for (const node of "ac") hear(node, 30, STEP_MS);
  return clusterLine(live).text;
}
"""


@pytest.mark.parametrize("step_s", [-20, -3 * 86_400, 3 * 86_400])
def test_an_open_page_follows_a_step_of_the_clusters_time(tmp_path: Path, step_s: int) -> None:
    """After a power cut without a time server, the cluster's time is behind by the length of the cut."""
    line = run_script(tmp_path, AFTER_A_STEP.replace("STEP_MS", str(step_s * 1_000)), TZ="UTC", LANG="de_DE")
    assert line.replace("00:", "0:") == "b has been silent since 0:10. Readings are still stored."
