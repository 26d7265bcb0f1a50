"""The lease reports about address and broker that each node sends the others, twice a second and after a change."""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from appliance.model import MemberId
from appliance.times.nanoseconds import MILLISECOND_NS
from raftberry.internal.v1.settings_pb2 import ServingNode

REPORT_EVERY_NS: Final = 500 * MILLISECOND_NS
"""Five reports fit into SILENCE_NS, so that a late one moves nothing."""

SILENCE_NS: Final = 2_500 * MILLISECOND_NS
"""The time after which a node that sends no report counts as dead. An election and a short hang fit into it."""


class LeaseReport(Struct, frozen=True, kw_only=True):
    """A node's heartbeat about the shared address and the broker: what it holds, and what it could take.

    It is sent as `AddressClaim`.
    """

    member_id: MemberId
    number: int
    is_voter: bool
    boot_count: int
    is_able: bool = False
    """Whether the leader may name this node as the holder of the address."""

    held_epoch: int | None = None
    """The epoch in which the node holds the address, or None. A fallback has the last epoch that it knew."""

    obstacle: str = ""
    """The reason why the node cannot hold the address, or an empty text. It has the name of the sent field."""

    can_serve: bool = False
    """Whether the leader may name this node where no address is in use."""

    served_epoch: int | None = None
    """The epoch in which the node serves the broker, as the named node or as a fallback without an address."""

    closed_port_count: int = 0
    """The number of the broker's ports that the node cannot open, as when a Mosquitto has them."""

    def is_of(self, named: ServingNode) -> bool:
        """Return whether this report comes from the member and boot that the log names as the serving node."""
        return (self.member_id, self.boot_count) == (named.member_id, named.boot_count)

    def for_broker(self) -> LeaseReport:
        """Return a copy with the broker's values in the address fields, so that the same rules choose its node."""
        return replace(self, is_able=self.can_serve, held_epoch=self.served_epoch)


def rank(held_epoch: int, number: int) -> tuple[int, int]:
    """Return the sort key of a holder of the address: the higher epoch wins, then the lower member number."""
    return held_epoch, -number


def best_holder(reports: list[LeaseReport]) -> LeaseReport | None:
    """Return the report of the highest rank among those that hold the address, or None."""
    holders = [report for report in reports if report.held_epoch is not None]
    return max(holders, key=lambda report: rank(report.held_epoch or 0, report.number), default=None)
