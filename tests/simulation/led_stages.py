"""A stage with a leader, and the loads and stalls that weaken it."""

from collections.abc import Iterator
from contextlib import contextmanager

from appliance.replication.upkeep.backpressure import Backpressure
from appliance.state import StateOptions
from tests.simulation.node import Machine
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import Stage, leader_of, process_of, stage


@contextmanager
def led_stage(state: StateOptions | None = None, size: int = 3) -> Iterator[Stage]:
    """Yield a stage with running election timers, on which the first node leads."""
    with stage(size, state=state) as s:
        s.elect(s.nodes[0])
        s.wait(500)
        s.start_election_timers()
        yield s


def append_large(s: Stage, size: int) -> None:
    s.append(s.nodes[0], b"\1" + bytes(size))


def election_count(s: Stage) -> int:
    return len(s.world.raft.leaders) - 1


def stall_stores(s: Stage, machines: list[Machine], seconds: int) -> None:
    """Let a checkpoint hang on each machine, whose memory is full while it runs."""
    full = [process_of(machine).core.disk.backpressure for machine in machines]
    s.propose(leader_of(s.world), 1)
    s.wait(300)
    s.patch.setattr(Backpressure, "holds_writes", property(lambda one: one in full and one._writer.is_busy))
    for machine in machines:
        machine.speed.store_stalled_until_ns = s.world.schedule.now_ns + seconds * SECOND_NS
        s.checkpoint(machine)
