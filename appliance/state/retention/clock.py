"""Retention's own time, by which policies measure the age of readings. A wrong clock cannot move it forward.

It advances with the cluster's running time, and never passes the cluster's time. So it falls behind while all nodes are
off, and when a clock jumps ahead: nothing in the log tells the two apart. That *lag* only keeps more data. It is made
up after a day with a synchronised clock, or when the owner confirms the cluster's time.

Invariant: it depends on the applied entries alone, from the first raise of the feature level on. That entry brings
the leader's.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from appliance.limits import CLOCK_AGREEMENT_NS, CLOCK_EARLIEST_UNIX_NANO
from appliance.times.nanoseconds import DAY_NS
from raftberry.internal.v1 import command_pb2

PROBATION_NS: Final = DAY_NS
"""The synchronised running time after which a lag is made up. A time server may be wrong too, but seldom for a day."""

UNCONFIRMED_LAG_NS_MAX: Final = 30 * DAY_NS
"""The largest lag that is made up without the owner. It bounds what a time server that stays wrong can delete."""


class RunningTime(NamedTuple):
    """The time since the previous entry on the leader's monotonic clock."""

    total_ns: int = 0
    synchronized_ns: int = 0
    """Its last part, in which the cluster's time was synchronised and did not jump."""


NOT_MEASURED: Final = RunningTime()
"""That of an entry without a measurement. Its elapsed time counts instead."""


class RetentionClock(NamedTuple):
    time_ns: int = 0
    """0 until an entry has had a time."""

    is_in_use: bool = False
    """Whether a policy has ever been set. It stays true, so that deleting and setting a policy confirms nothing."""

    probation_lag_ns: int = 0
    probation_ns: int = 0
    """The lag that synchronised clocks have shown, and for how long. What is added meanwhile waits for a new day."""

    def advanced(self, cluster_ns: int, running: RunningTime, *, has_policies: bool) -> RetentionClock:
        """Return retention's clock after one log entry: advanced by the running time, but never past `cluster_ns`.

        A lag of up to 30 days is made up after a day of synchronised running.
        """
        if cluster_ns < CLOCK_EARLIEST_UNIX_NANO:
            return self
        is_in_use = self.is_in_use or has_policies
        # A new Pi starts with the date of its image. Its first policy should not wait because of that.
        if not self.time_ns or (running.synchronized_ns and not is_in_use):
            return RetentionClock(cluster_ns, is_in_use)
        time_ns = min(self.time_ns + running.total_ns, cluster_ns)
        lag_ns = cluster_ns - time_ns
        if not CLOCK_AGREEMENT_NS < lag_ns <= UNCONFIRMED_LAG_NS_MAX:
            return RetentionClock(time_ns, is_in_use)
        if self.probation_ns and running.synchronized_ns < PROBATION_NS:
            lag_ns = min(lag_ns, self.probation_lag_ns)
        probation_ns = self.probation_ns + running.synchronized_ns
        if probation_ns >= PROBATION_NS:
            return RetentionClock(time_ns + lag_ns, is_in_use)
        return RetentionClock(time_ns, is_in_use, lag_ns, probation_ns)

    def confirmed(self, time_ns: int) -> RetentionClock:
        """Return the clock moved forward to a time that the owner has confirmed. It never moves back."""
        return RetentionClock(time_ns, self.is_in_use) if time_ns > self.time_ns else self


def confirm_time(time_ns: int) -> command_pb2.Operation:
    return command_pb2.Operation(confirm_time=command_pb2.ConfirmTime(time_unix_nano=time_ns))
