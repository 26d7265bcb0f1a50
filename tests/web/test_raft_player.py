"""The pace at which the page Raft plays events."""

import pytest

from tests.web.page_scripts import as_script, run_script

pytestmark = pytest.mark.slow

SCRIPT = """
import { Player } from "./raft/player.js";

function answer() {
  const events = STEPS.map(([kind, term], at) => ({ kind, node: "a", peer: "b", term, at_ms: at + 1 }));
  const player = new Player({ events, now: () => 1e6 });
  let now = 0;
  // Debian 12's Node.js lacks CustomEvent, and refuses an assignment to the clock.
  globalThis.CustomEvent ??= Event;
  Object.defineProperty(performance, "now", { value: () => now });
  return ["first", "again"].map(() => {
    const waits = new Set();
    for (player.seek(0); player.time < 1000; now += 100) {
      player.runTo(1000);
      waits.add(player.free_ms);
    }
    return waits.size;
  });
}
"""


def test_the_player_waits_once_for_a_step_that_repeats_in_a_term(tmp_path):
    script = SCRIPT.replace("STEPS", as_script([["granted_pre_vote", term] for term in [1] * 16 + [2] * 16]))
    assert run_script(tmp_path, script) == [2, 2]


def test_the_player_waits_again_when_a_node_is_lost_a_second_time(tmp_path):
    script = SCRIPT.replace("STEPS", as_script([["disconnected", 1], ["connected", 1]] * 2))
    assert run_script(tmp_path, script) == [4, 4]
