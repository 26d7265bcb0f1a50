"""One node's decision to be a fallback broker, which serves without being named, where no shared address is in use.

Invariant: a node begins only after a restart in which it was the named one, or after a time without a majority. It ends
soon after a majority is back, unless the leader names it. Loop thread only.
"""

from __future__ import annotations

from typing import Final

from appliance.replication.parts import NodeParts
from appliance.replication.serving.lease import View
from appliance.replication.serving.lease_reports import SILENCE_NS
from appliance.replication.serving.uncommitted import uncommitted_operations
from raftberry.internal.v1.settings_pb2 import ServingNode

FALLBACK_AFTER_NS: Final = 2 * SILENCE_NS
"""The time without a majority after which a node serves that was not named."""


class Fallback:
    def __init__(self, node: NodeParts, now_ns: int) -> None:
        self._node = node
        self._started_ns = now_ns
        self._epoch: int | None = None
        """The epoch that the node knew when it became a fallback broker, for lack of a majority."""

        self._alone_ns = now_ns
        """Since when this node runs without a majority, and hears no node that would serve before it."""

        self._lacked_majority_ns = now_ns
        self._is_named_in_log: bool | None = None

    def resume(self, now_ns: int) -> None:
        """Restart the wait before becoming a fallback, because this process has hung and missed reports."""
        self._alone_ns = now_ns

    def end(self, now_ns: int) -> None:
        self._epoch = None
        self._alone_ns = now_ns

    def step(self, now_ns: int, view: View, named: ServingNode) -> int | None:
        """Decide whether this node, which the log does not name, serves the broker. Return its epoch, or None."""
        if view.has_majority:
            self._alone_ns = now_ns
            if self._epoch is not None and self._must_end(now_ns, view, named, self._epoch):
                self._epoch = None
        else:
            self._lacked_majority_ns = now_ns
            if not self._is_first(view, named):
                self._alone_ns = now_ns
            elif self._epoch is None and now_ns - self._alone_ns >= FALLBACK_AFTER_NS:
                self._epoch = named.epoch
        # After a restart without a majority, devices find the broker where they last found it.
        if now_ns - self._started_ns >= SILENCE_NS and self._was_named_last(named):
            return named.epoch
        return self._epoch

    def _is_first(self, view: View, named: ServingNode) -> bool:
        """Return whether this member is the first choice as a fallback, among the nodes whose reports it gets."""
        # A report is a sign of life. A connection is none: a process that hangs keeps it.
        if view.number not in view.numbers:
            return False
        for report in view.reports:
            if report.closed_port_count < view.closed_port_count:
                return False
            has_priority = report.member_id == named.member_id or report.number < view.number
            if has_priority and report.closed_port_count == view.closed_port_count:
                return False
        return True

    def _must_end(self, now_ns: int, view: View, named: ServingNode, epoch: int) -> bool:
        """Return whether to end the fallback, now that there is a majority: another node serves, or time is up.

        The time limit is for a serving node whose reports do not arrive.
        """
        return (
            named.epoch > epoch
            or any(report.is_of(named) for report in view.reports)
            or now_ns - self._lacked_majority_ns >= SILENCE_NS
        )

    def _was_named_last(self, named: ServingNode) -> bool:
        """Return whether an earlier boot of this node was the last serving node, by the state or the uncommitted log.

        The log counts only until a leader is confirmed.
        """
        node = self._node
        if named.member_id == node.me.member_id:
            return True
        if node.engine.confirmed_ns() is not None:
            self._is_named_in_log = False
        elif self._is_named_in_log is None:
            self._is_named_in_log = any(
                operation.change_settings.name_serving.member_id == node.me.member_id
                for operation in uncommitted_operations(node.log, node.state.position.index)
            )
        return self._is_named_in_log
