"""The two rules of the cluster's time, checked against the machines' real clocks.

`stamps_go_on`: an entry is not dated before an earlier one, unless a synchronised clock may have spoken in between.
`synchronized_clock`: at rest, every node has the time on which most synchronised clocks agree.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from appliance.limits import CLOCK_AGREEMENT_NS, CLOCK_EARLIEST_UNIX_NANO
from appliance.replication.clocks.cluster_clock import SAMPLE_AGE_MAX_NS
from appliance.state import Applied
from raftberry.internal.v1 import peer_pb2
from tests.simulation.checkers.base import Checker
from tests.simulation.failure import require
from tests.simulation.node import Machine, Process
from tests.simulation.reasons import Reason
from tests.simulation.schedule import SECOND_NS, Schedule


class ClockChecker(Checker):
    def __init__(self, machines: Sequence[Machine], schedule: Schedule) -> None:
        self._machines = machines
        self._schedule = schedule
        self._index = 0
        self._time_ns = 0
        self._informed: set[Process] = set()
        """The processes that have run beside a synchronised clock, or beside a process that has."""

        self._excused: set[int] = set()
        """The terms whose leader was such a process."""

        self.counts: Counter[str] = Counter()

    def sending(self, process: Process, member: int, frame: peer_pb2.Frame) -> None:
        if frame.HasField("clock_sample"):
            self._look()

    def started(self, process: Process) -> None:
        self._look()

    def stepped(self, process: Process) -> None:
        if process.machine.clock.is_synchronized:
            self._informed.add(process)
        core = process.core
        if not core.engine.is_leader:
            return
        if process in self._informed:
            self._excused.add(core.engine.term)

    def _look(self) -> None:
        running = {machine.process for machine in self._machines if machine.process is not None}
        if running & self._informed or any(machine.clock.is_synchronized for machine in self._machines):
            self._informed = running

    def applied(self, process: Process, applied: Applied) -> None:
        if applied.index <= self._index or applied.command is None:
            return
        self.stepped(process)
        self._index = applied.index
        time_ns = applied.command.time_unix_nano
        may_go_back = applied.term in self._excused
        self.counts["checked_stamps"] += not may_go_back and self._time_ns > 0
        if (behind_ns := self._time_ns - time_ns) > 0:
            is_excused = Reason.TIME_SERVER.excuses(may_go_back, self.counts)
            require(is_excused, "stamps_go_on", f"entry {applied.index} goes back by {behind_ns:,} ns")
        if time_ns >= CLOCK_EARLIEST_UNIX_NANO:
            self._time_ns = time_ns
        elif may_go_back:
            # A time server may set a date that counts as unset. No restart goes on from that.
            self._time_ns = 0

    def check_end(self, machines: Sequence[Machine]) -> None:
        """Check the machines that take part. The samples of others count until they are too old."""
        deadline_ns = self._schedule.now_ns + 2 * SAMPLE_AGE_MAX_NS
        while (wrong := self._wrong(machines)) and self._schedule.now_ns < deadline_ns:
            self._schedule.run_until(self._schedule.now_ns + SECOND_NS)
        require(not wrong, "synchronized_clock", f"{wrong} do not have the time of the synchronised clocks")

    def _wrong(self, machines: Sequence[Machine]) -> list[str]:
        times = [one.clock.wall_ns() for one in machines if one.clock.is_synchronized]
        times = [time_ns for time_ns in times if time_ns >= CLOCK_EARLIEST_UNIX_NANO]
        if not times:
            return []
        self.counts["checked_synchronized"] = 1
        votes = {one: sum(abs(one - other) <= CLOCK_AGREEMENT_NS for other in times) for one in times}
        winners = [time_ns for time_ns, count in votes.items() if count == max(votes.values())]
        shown = {one.name: one.process.core.cluster_clock.wall_ns() for one in machines if one.process}
        return min(
            (
                [name for name, time_ns in shown.items() if abs(time_ns - winner) > CLOCK_AGREEMENT_NS]
                for winner in winners
            ),
            key=len,
        )
