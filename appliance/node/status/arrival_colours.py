"""The one rule for the colours of arrivals and refusals. Connect and `raftberry arrivals` only display them.

It reads the reports of all nodes, because a sender that one node refused may store through another. Pure functions.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from enum import StrEnum, auto
from typing import Final, cast

from appliance.node.status.arrivals import Reason, Sender, Way
from appliance.state import StateMachine
from appliance.times.nanoseconds import SECOND_NS
from raftberry.v1 import cluster_pb2

RED_NS: Final = 600 * SECOND_NS
"""The least time for which a refusal is red. A sender may alternate between good and bad messages."""

_AT_LOGIN: Final = (Reason.LOGIN, Reason.ENCRYPTION, Reason.CERTIFICATE)
"""For these, being let in counts as storing. A reader such as Grafana never stores."""


class Colour(StrEnum):
    RED = auto()
    GREEN = auto()
    GREY = auto()


class _Successes:
    """When each sender has last succeeded."""

    def __init__(self) -> None:
        self._last_ns: defaultdict[Sender, int] = defaultdict(int)
        self._newest_client_ns: defaultdict[Sender, int] = defaultdict(int)

    def add(self, arrival: cluster_pb2.Arrival, time_ns: int) -> None:
        for sender in _sender_of(arrival.sender).forms():
            self._last_ns[sender] = max(self._last_ns[sender], time_ns)
            device = sender.with_any_client_id()
            self._newest_client_ns[device] = max(self._newest_client_ns[device], arrival.first_unix_nano)

    def last_ns(self, sender: Sender) -> int:
        """Return the time of its last success. A client id that began later is its own, but an older one is not."""
        return max(self._last_ns[sender], self._newest_client_ns[sender.with_any_client_id()])


def is_revoked(state: StateMachine, sender: Sender) -> bool:
    """Return whether the token or the MQTT user of a sender is gone, so that it can never store again."""
    if not sender.name or sender.way == Way.SOURCE:
        return False
    return sender.name not in (state.settings.users if sender.way == Way.BROKER else state.access.tokens)


def set_colours(reports: Sequence[cluster_pb2.NodeArrivals], is_gone: Callable[[Sender], bool]) -> None:
    """Make each refusal red for RED_NS and until its sender stores again or is gone, and each other writer green."""
    stored, admitted = _Successes(), _Successes()
    arrivals = [arrival for report in reports for arrival in report.arrivals]
    for arrival in arrivals:
        admitted.add(arrival, arrival.last_unix_nano)
        if arrival.count:
            stored.add(arrival, arrival.last_write_unix_nano)
    failing: set[Sender] = set()
    for report in reports:
        for refusal in report.refusals:
            sender = _sender_of(refusal.sender)
            success_ns = (admitted if refusal.reason in _AT_LOGIN else stored).last_ns(sender)
            is_recent = report.time_unix_nano - refusal.last_unix_nano < RED_NS
            goes_on = success_ns <= refusal.last_unix_nano and not is_gone(sender)
            is_red = refusal.reason != Reason.SKIPPED and (is_recent or goes_on)
            refusal.colour = Colour.RED if is_red else Colour.GREY
            if is_red:
                failing.add(sender)
    for arrival in arrivals:
        is_green = arrival.count and _sender_of(arrival.sender) not in failing
        arrival.colour = Colour.GREEN if is_green else Colour.GREY


def _sender_of(message: cluster_pb2.Sender) -> Sender:
    # A peer of a later release may name a way that this one does not know.
    return Sender(cast(Way, message.way), message.name, message.client, message.address)
