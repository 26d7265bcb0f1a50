"""Sets the wall clocks of nodes in memory."""

from __future__ import annotations

from appliance.model import MemberId
from appliance.times.nanoseconds import SECOND_NS
from tests.replication.harness import Cluster

DAY_S = 86_400
YEAR_S = 365 * DAY_S


def set_clocks(made: Cluster, *errors_s: int, synchronized: tuple[int, ...] = ()) -> None:
    for number, error_s in enumerate(errors_s, start=1):
        clock = made.clocks[MemberId(number)]
        clock.error_ns = error_s * SECOND_NS
        clock.is_synchronized = number in synchronized
