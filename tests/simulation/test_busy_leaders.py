"""A leader that lacks CPU is judged by its delay, and not by its link. It keeps a load that would follow it (H56)."""

import pytest

from appliance.consensus.events import ConsensusEvent
from appliance.consensus.slow_link import SlowLink
from appliance.node.status.leader_problems import slow_disk_problem
from tests.simulation.backlogs import problem, slow_journals
from tests.simulation.led_stages import append_large, led_stage
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS
from tests.simulation.script import Stage, process_of

STARVED, OVERLOADED = 5, 100
"""The percent of a core that the process uses."""


def make_busy(machines: list[Machine], wait_ms: int, cpu_percent: int) -> None:
    for machine in machines:
        process_of(machine).set_loop_wait(wait_ms * MILLISECOND_NS, cpu_percent=cpu_percent)


def record_reasons(s: Stage) -> set[object]:
    """Return a set that gets the reason whenever a leader gives way."""
    reasons: set[object] = set()

    def note(event: ConsensusEvent) -> None:
        if event.kind in ("asked_to_take_over", "stepped_down"):
            reasons.add(dict(event.attributes)["reason"])

    for machine in s.nodes:
        process_of(machine).core.events.listeners.append(note)
    return reasons


def write_through_all(s: Stage, seconds: int) -> None:
    for number in range(seconds * 5):
        s.put(s.nodes[number % len(s.nodes)])
        s.wait(200)


def test_a_leader_that_other_programs_starve_hands_over_for_its_delay() -> None:
    with led_stage() as s:
        reasons = record_reasons(s)
        make_busy(s.nodes[:1], 150, STARVED)
        write_through_all(s, 20)
        assert (reasons, problem(s)) == ({"lacks_cpu"}, "")
        assert len(s.world.raft.leaders) == 2


@pytest.mark.parametrize(
    ("count", "wait_ms", "cpu_percent", "advice"),
    [
        (1, 150, OVERLOADED, "its own load keeps it busy"),
        (3, 110, STARVED, "stop other programs"),
        (1, 35, OVERLOADED, None),
        (1, 35, STARVED, None),
    ],
)
def test_a_busy_leader_stays_if_no_successor_would_be_quicker_and_says_so_if_users_feel_it(
    count: int, wait_ms: int, cpu_percent: int, advice: str | None
) -> None:
    with led_stage() as s:
        reasons = record_reasons(s)
        make_busy(s.nodes[:count], wait_ms, cpu_percent)
        write_through_all(s, 25)
        assert (reasons, len(s.world.raft.leaders)) == (set(), 1)
        assert f"for its processor; {advice}" in problem(s) if advice else not problem(s)
        assert not any(slow_disk_problem(process_of(machine).core) for machine in s.nodes)
        make_busy(s.nodes, 0, 0)
        write_through_all(s, 3)
        assert not problem(s)


def test_echoes_that_wait_for_the_leaders_loop_cause_no_probe() -> None:
    with led_stage() as s:
        make_busy(s.nodes[:1], 100, OVERLOADED)
        write_through_all(s, 20)
        assert process_of(s.nodes[0]).core.engine._slow_link._probe_count == 0


def test_probes_that_wait_for_the_leaders_loop_cause_no_transfer() -> None:
    with led_stage() as s:
        reasons = record_reasons(s)
        # As when the followers are late themselves for a while.
        s.patch.setattr(SlowLink, "_advance_rounds", lambda _, leaving: leaving.number + 1)
        make_busy(s.nodes[:1], 100, OVERLOADED)
        write_through_all(s, 20)
        assert process_of(s.nodes[0]).core.engine._slow_link._probe_count > 0
        assert not reasons


def test_a_busy_leader_still_gives_way_for_a_slow_link() -> None:
    with led_stage() as s:
        reasons = record_reasons(s)
        make_busy(s.nodes[:1], 30, OVERLOADED)
        s.links.uplinks.sending_rates[s.nodes[0].station] = 200_000
        append_large(s, 400_000)
        s.wait(12_000)
        assert reasons == {"slow_link"}


def test_a_busy_leader_still_gives_way_for_a_slow_journal() -> None:
    with led_stage() as s:
        reasons = record_reasons(s)
        make_busy(s.nodes[:1], 20, OVERLOADED)
        slow_journals(s.nodes[:1])
        write_through_all(s, 30)
        assert reasons == {"slow_journal"}


def test_one_pause_of_the_process_is_no_delay() -> None:
    with led_stage() as s:
        follower = s.nodes[1]
        s.pause(follower)
        s.wait(30_000)
        s.resume(follower)
        s.wait(200)
        assert 0 < process_of(follower).core.disk.work_delay.stated_ns() < 300 * MILLISECOND_NS
