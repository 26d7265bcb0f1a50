"""The state that the Raft page shows of each node at one moment."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.web.page_scripts import as_script, run_script

pytestmark = pytest.mark.slow

SEEN = """
import { Live } from "./live.js";
import { Moment } from "./raft/moment.js";

const NAMES = ["node-1", "node-2", "node-3"];

function answer() {
  const live = new Live();
  live.own = "node-1";
  for (const message of MESSAGES) live.take(message);
  const moment = new Moment(live, NAMES, AT_MS);
  return {
    leader: moment.leader,
    roles: Object.fromEntries(NAMES.map((name) => [name, moment.of(name).isAway ? "away" : moment.of(name).role])),
  };
}
"""


def said(node: str, at_ms: int, role: str, term: int, *events: dict[str, Any]) -> dict[str, Any]:
    """Return what a node told the page of itself."""
    peers = [{"name": f"node-{number}", "connected": True} for number in (1, 2, 3)]
    status = {"role": role, "term": term, "commit_index": 9, "last_index": 9, "peers": peers}
    return {
        "node": node,
        "sent_ms": at_ms,
        "received_ms": at_ms,
        "status": status,
        "events": list(events),
        "missed_count": 0,
    }


def seen(folder: Path, messages: list[dict[str, Any]], at_ms: int) -> Any:
    script = SEEN.replace("MESSAGES", as_script(messages)).replace("AT_MS", str(at_ms))
    return run_script(folder, script)


def event(kind: str, at_ms: int, term: int) -> dict[str, Any]:
    return {"number": at_ms, "time_ms": at_ms, "kind": kind, "term": term, "index": 9, "peer": ""}


def test_a_leader_that_froze_is_not_heard_and_does_not_lead(tmp_path: Path) -> None:
    messages = [
        said("node-2", 10_000, "leader", 4),
        # Events come more often than statuses, so the frozen node's last message is an event.
        {**said("node-2", 10_500, "", 4, event("committed", 10_500, 4)), "status": None},
        said("node-1", 20_000, "follower", 5),
        said("node-3", 20_000, "leader", 5),
    ]
    assert seen(tmp_path, messages, 20_000) == {
        "leader": "node-3",
        "roles": {"node-1": "follower", "node-2": "away", "node-3": "leader"},
    }


def test_a_frozen_leader_is_not_shown_as_leading_even_before_an_election(tmp_path: Path) -> None:
    messages = [
        said("node-2", 10_000, "leader", 4, event("committed", 10_000, 4)),
        said("node-1", 20_000, "follower", 4),
        said("node-3", 20_000, "follower", 4),
    ]
    assert seen(tmp_path, messages, 20_000)["leader"] == ""


@pytest.mark.parametrize(("at_ms", "own_role"), [(13_000, "leader"), (20_000, "away")])
def test_the_silence_of_the_pages_node_is_not_that_of_the_others(
    tmp_path: Path, at_ms: int, own_role: str
) -> None:
    messages = [
        said("node-2", 9_100, "follower", 4),
        said("node-3", 9_200, "follower", 4),
        said("node-1", 10_000, "leader", 4),
    ]
    assert seen(tmp_path, messages, at_ms)["roles"] == {
        "node-1": own_role,
        "node-2": "follower",
        "node-3": "follower",
    }


def test_the_leader_of_the_higher_term_is_shown(tmp_path: Path) -> None:
    messages = [
        said("node-1", 20_000, "follower", 5),
        said("node-2", 20_000, "leader", 4),
        said("node-3", 20_000, "leader", 5),
    ]
    assert seen(tmp_path, messages, 20_000) == {
        "leader": "node-3",
        "roles": {"node-1": "follower", "node-2": "replaced", "node-3": "leader"},
    }


def test_a_node_that_announces_its_stop_is_shown_as_away_at_once(tmp_path: Path) -> None:
    messages = [
        said("node-1", 20_000, "follower", 5),
        said("node-2", 20_000, "follower", 5, event("stopped", 20_100, 5)),
        said("node-3", 20_000, "leader", 5),
    ]
    assert seen(tmp_path, messages, 20_200)["roles"]["node-2"] == "away"


def test_a_node_that_catches_up_is_not_away_for_lack_of_its_status(tmp_path: Path) -> None:
    own = said("node-1", 20_000, "leader", 2)
    own["status"]["member_states"] = [{"name": "node-3", "state": "catching_up"}]
    assert seen(tmp_path, [own], 20_200)["roles"] == {
        "node-1": "leader",
        "node-2": "away",
        "node-3": "catching up",
    }
