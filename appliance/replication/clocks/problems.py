"""Problems and their texts for members whose clocks are wrong.

Invariant: a clock is compared with the cluster's time, and the owner is asked to set it only if a synchronised clock
contradicts it. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.model import Member, MemberId
from appliance.replication.advice import SET_CLOCK
from appliance.replication.clocks.cluster_clock import ClusterClock, MemberClock, TimeSource, agree
from appliance.replication.status import Problem
from appliance.times.nanoseconds import SECOND_NS
from appliance.util.units import duration_text

_MINUTE_NS: Final = 60 * SECOND_NS
_DAY_NS: Final = 24 * 60 * _MINUTE_NS

DOUBTED_LEAD_NS: Final = 7 * _DAY_NS
"""The lead over the newest entry beyond which a clock that nothing confirms is reported."""


def clock_faults(time: ClusterClock, members: Mapping[MemberId, Member]) -> dict[MemberId, str]:
    """Return what is wrong with each clock that this node knows. The text of a right clock is empty."""
    return {
        member: "" if agree(clock.offset_ns, time.offset_ns) else _fault(time, members[member].name, clock)
        for member, clock in sorted(time.clocks().items())
        if member in members
    }


def _fault(time: ClusterClock, name: str, clock: MemberClock) -> str:
    error_ns = clock.offset_ns - time.offset_ns
    # Whole minutes, so that the nodes say the same although their samples differ.
    amount = duration_text(round(abs(error_ns) / _MINUTE_NS) * _MINUTE_NS)
    side = "ahead of" if error_ns > 0 else "behind"
    if not time.is_synchronized:
        return (
            f"no clock is synchronised, so new readings may get wrong times: the clock of {name} is {amount} {side} "
            "them; bring back the router or the time server. Clocks that you set by hand move the time only forward"
        )
    if clock.is_synchronized:
        return (
            f"the clock of {name} is synchronised, but {amount} {side} another: check the nodes' time servers"
        )
    return f"the clock of {name} is {amount} {side} a synchronised one, which dates the readings: set it ({SET_CLOCK})"


def clock_problems(
    time: ClusterClock, own: MemberId, members: Mapping[MemberId, Member], *, is_leader: bool
) -> Iterator[Problem]:
    """Yield a problem for each clock that is more than a minute off. A follower reports only its own."""
    if time.wall_ns() < CLOCK_EARLIEST_UNIX_NANO:
        text = f"this node's clock is not set: readings without a time are refused; set it ({SET_CLOCK})"
        yield Problem("clock_not_set", text)
        return
    lead_ns = time.wall_ns() - time.log_time_ns
    if (
        time.source is TimeSource.PROVISIONAL
        and time.log_time_ns
        and lead_ns > DOUBTED_LEAD_NS
        and own in members
    ):
        name = members[own].name
        text = (
            f"the clock of {name} may be wrong: it is {duration_text(round(lead_ns / _DAY_NS) * _DAY_NS)} after the "
            "newest entry, and neither a time server nor a majority confirms it; check it (timedatectl)"
        )
        yield Problem("clock_off", text, node=name)
        return
    for member, text in clock_faults(time, members).items():
        if text and (is_leader or member == own):
            yield Problem("clock_off", text, node=members[member].name)
