"""The leader's choice of the serving node: the holder of the shared address, or without one, of the broker alone.

Invariant: a holder that is heard and able stays, whoever leads, unless an able node can open more of the broker's
ports, or as many and has the vote that the holder lacks. Sans-IO.
"""

from __future__ import annotations

from appliance.model import MemberId
from appliance.replication.serving.lease_reports import SILENCE_NS, LeaseReport, best_holder
from raftberry.internal.v1.settings_pb2 import ServingNode


class Naming:
    def __init__(self) -> None:
        self._named = ServingNode()
        self._healthy_ns = 0
        """When the named node was named, or last held the address."""

    def choose(
        self, now_ns: int, named: ServingNode, reports: list[LeaseReport], me: MemberId
    ) -> LeaseReport | None:
        """Return the report of the node that the leader should name as the serving node, or None for no change.

        reports: the recent ones, with this node's. Every node calls this regularly, so that a new leader need not begin
        to wait.
        """
        able = _most_suitable([report for report in reports if report.is_able])
        current = next((report for report in able if report.is_of(named)), None)
        is_holding = current is not None and current.held_epoch is not None
        if named != self._named or is_holding:
            self._named = named
            self._healthy_ns = now_ns
        if is_holding:
            return None
        holder = best_holder(able)
        has_fallback = holder is not None and holder.held_epoch == named.epoch
        if current is not None and not has_fallback and now_ns - self._healthy_ns < SILENCE_NS:
            return None
        # A node that has the address already keeps its connections. Devices may know the own address of a named node
        # that has restarted. The leader commits without a further hop.
        restarted = next(
            (report for report in able if report.member_id == named.member_id and report is not current), None
        )
        return (
            holder
            or restarted
            or min(able, key=lambda report: (report.member_id != me, report.number), default=None)
        )


def _most_suitable(reports: list[LeaseReport]) -> list[LeaseReport]:
    """Return the reports with the fewest broker ports that cannot be opened, and of those the voters if any."""
    fewest = min((report.closed_port_count for report in reports), default=0)
    reachable = [report for report in reports if report.closed_port_count == fewest]
    return [report for report in reachable if report.is_voter] or reachable
