"""Slows the journals of nodes, and builds up a backlog of writes."""

from appliance.node.status.leader_problems import slow_leader_problem
from tests.simulation.node import Machine
from tests.simulation.schedule import MILLISECOND_NS
from tests.simulation.script import Stage, leader_of, process_of


def slow_journals(machines: list[Machine], milliseconds: int = 1_500) -> None:
    for machine in machines:
        machine.speed.journal_extra_ns = milliseconds * MILLISECOND_NS


def write_for(s: Stage, seconds: int, every_ms: int = 500) -> None:
    for _ in range(seconds * 1_000 // every_ms):
        s.put(s.world.leader() or s.nodes[0])
        s.wait(every_ms)


def build_backlog(s: Stage, machines: list[Machine], entries: int = 300) -> None:
    """Give the machines a log that they have stored, and need a tenth of a second for each entry to apply."""
    for machine in machines:
        process_of(machine).set_apply_time(100 * MILLISECOND_NS)
    s.propose(leader_of(s.world), entries)
    s.wait(700)


def problem(s: Stage) -> str:
    return slow_leader_problem(process_of(leader_of(s.world)).core)
