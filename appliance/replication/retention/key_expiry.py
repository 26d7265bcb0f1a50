"""Expiry of keys: the leader finds the keys whose ttl has passed and proposes their deletion.

Invariant: one proposal is pending at a time, and an idle cluster without a ttl writes nothing. Loop thread only.
"""

from __future__ import annotations

from typing import Final

from appliance.replication.own_proposals import OwnProposals
from appliance.replication.parts import NodeParts
from appliance.replication.scheduler import Event
from appliance.replication.upkeep.backpressure import Backpressure
from appliance.state.operations import expire_keys
from appliance.times.nanoseconds import SECOND_NS

UNLOGGED_NS_MAX: Final = 60 * SECOND_NS
"""The most idle time that the log lacks while a key has a ttl. A power cut of all nodes lengthens a ttl by as much."""


class KeyExpiry:
    def __init__(self, node: NodeParts, backpressure: Backpressure) -> None:
        self._node = node
        self._backpressure = backpressure
        self._proposals = OwnProposals(node)
        self._job = node.isolated_jobs.add("expiry of keys", self._step, on=(Event.LEADERSHIP, Event.KEYS))

    def _step(self) -> None:
        """Propose the deletion of expired keys.

        Elapsed time advances with the entries of the log. An idle log gets an empty entry first, once a majority has
        confirmed this leader after the ttl. Otherwise the entry could count the beginning of an outage. It also gets
        one each minute before that, so that a restart does not begin the ttl anew.
        """
        node = self._node
        wait_ns = node.state.next_expiry_elapsed_ns()
        if wait_ns is None or not node.engine.has_committed_in_term or node.writes.is_held:
            return
        wait_ns = min(wait_ns, UNLOGGED_NS_MAX)
        self._job.wake_on(Event.APPLIED)
        if self._proposals.is_pending:
            return
        if self._backpressure.holds_writes:
            # A key's renewal may be among the writes that wait.
            self._job.wake_on(Event.STORAGE)
            return
        if due := node.state.due_expirations():
            self._proposals.propose([expire_keys(due)])
        elif node.elapsed_clock.confirmed_idle_ns() >= wait_ns:
            self._proposals.propose([])
        else:
            now_ns = node.clock.monotonic_ns()
            remaining_ns = wait_ns - node.elapsed_clock.idle_ns()
            # Without a majority the idle time stands still, and it jumps when the majority returns.
            if remaining_ns > 0 and node.engine.had_majority_until_ns() >= now_ns:
                self._job.wake_at(now_ns + remaining_ns)
            else:
                self._job.wake_on(Event.CONFIRMED)
