"""Heartbeats: the leader regularly tells alarm targets that the cluster works, so that an outage is noticed.

A monitoring service (Healthchecks, Uptime Kuma) raises an alarm when heartbeats stop. ntfy gets a delayed warning,
and each heartbeat delays it again. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from appliance.model import hex_id
from appliance.node.parts import NodeParts
from appliance.node.upkeep.sender_protocol import Delivery, Message, NoticeSender, Verdict
from appliance.state.alarm_rules import Target
from appliance.state.alarm_words import duration_text

SECOND_NS: Final = 1_000_000_000
RETRY_NS: Final = 30 * SECOND_NS
MISSED_COUNT: Final = 3
"""Missed heartbeats after which the warning is delivered."""


class Heartbeats:
    def __init__(self, node: NodeParts, sender: NoticeSender, may_send: Callable[[], bool]) -> None:
        """Send heartbeats with `sender`. may_send: returns whether this node is certainly the leader. Any thread."""
        self._node = node
        self._sender = sender
        self._may_send = may_send
        self._next_ns: dict[str, int] = {}
        """Time of the next heartbeat by target. Empty on a node that does not lead, so that a new leader sends at
        once."""

    def cycle(self) -> None:
        node = self._node
        if not node.engine.has_committed_in_term:
            self._next_ns.clear()
            return
        targets = node.state.alarms.targets
        now_ns = node.clock.monotonic_ns()
        for name, target in targets.items():
            if target.heartbeat_ns and now_ns >= self._next_ns.get(name, 0) and self._may_send():
                self._next_ns[name] = now_ns + target.heartbeat_ns
                self._sender.send(heartbeat(node, target), self._may_send, partial(self._sent, name))

    def announce(self, target: Target, done: Callable[[Delivery], None]) -> None:
        """Send the message that heartbeats begin. Any node may send it."""
        note = "Heartbeats begin: if the cluster falls silent, a message says so."
        self._sender.send(Message(target, note=note, sequence=sequence_of(self._node)), lambda: True, done)

    def _sent(self, name: str, delivery: Delivery) -> None:
        if delivery.verdict is not Verdict.SENT and name in self._next_ns:
            self._next_ns[name] = min(self._next_ns[name], self._node.clock.monotonic_ns() + RETRY_NS)


def sequence_of(node: NodeParts) -> str:
    """Return the name of this cluster's heartbeats. Several clusters may use one topic."""
    return f"raftberry-{hex_id(node.me.cluster_id)}"


def heartbeat(node: NodeParts, target: Target) -> Message:
    """Make the message of one heartbeat."""
    if target.kind != "ntfy":
        return Message(target, note="The cluster works.")
    silence_ns = MISSED_COUNT * target.heartbeat_ns
    return Message(
        target,
        note=f"The cluster has been silent for {duration_text(silence_ns)}: look after it.",
        sequence=sequence_of(node),
        delay_s=silence_ns // SECOND_NS,
    )
