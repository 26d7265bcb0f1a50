"""A follower's link probe, by which a leader learns whether another node would lead better.

The follower sends padded pings to each other voter, which echoes them. One ping is under way on each link, and their
size doubles, so that a slow link carries little. The probe ends early when no majority keeps the pace of its goal.
Pings take the live lane, which leaves the bulk lane to overtaking heartbeats. Loop thread only.

On the wire, a probe is requested by `LinkTrial`, its number is the field `trial`, and a ping is a `LinkProbe`.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from appliance.consensus.replica import Replica, Send
from appliance.limits import KIB
from appliance.model import MemberId
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1 import peer_pb2

PROBE_NS: Final = 2 * SECOND_NS
"""The longest probe: long beside a lost packet, and short beside the waits that cause it."""

LAG_NS_MAX: Final = PROBE_NS // 4
"""How far a link may fall behind an even pace towards the goal: time for the first, small pings and a lost packet."""

PING_BYTES_MIN: Final = KIB
PING_BYTES_MAX: Final = 32 * KIB
"""Enough for megabytes per second on a LAN, and too little to delay the frames behind it."""


class _Probe(Struct):
    leader: MemberId
    term: int
    number: int
    goal_bytes: int
    ends_ns: int
    echoed_bytes: dict[MemberId, int]

    def peers_with(self, bytes_min: int) -> list[MemberId]:
        """Return the voters other than the leader that have echoed at least `bytes_min`."""
        return [
            member
            for member, size in self.echoed_bytes.items()
            if size >= bytes_min and member != self.leader
        ]


class LinkProber:
    def __init__(self, replica: Replica, send_bulk: Send) -> None:
        self._replica = replica
        self._send_bulk = send_bulk
        self._probe: _Probe | None = None

    def begin(self, leader: MemberId, request: peer_pb2.LinkTrial) -> None:
        replica = self._replica
        ends_ns = replica.now_ns() + PROBE_NS
        echoed_bytes = dict.fromkeys(replica.others, 0)
        self._probe = _Probe(
            leader, replica.log.term, request.number, request.goal_bytes, ends_ns, echoed_bytes
        )
        for member in replica.others:
            self._send(member, request.number, PING_BYTES_MIN, is_echo=False)

    def on_ping(self, member: MemberId, ping: peer_pb2.LinkProbe) -> None:
        """Echo another node's ping, or continue this node's probe after an echo."""
        size = len(ping.padding)
        if not ping.is_echo:
            self._send(member, ping.trial, size, is_echo=True)
            return
        probe = self._probe
        if probe is None or (probe.term, probe.number) != (self._replica.log.term, ping.trial):
            return
        if self._replica.now_ns() > probe.ends_ns or member not in probe.echoed_bytes:
            return
        probe.echoed_bytes[member] += size
        if not self._is_majority_on_pace(probe):
            # Further pings would only take slow links from the writes that wait for them.
            self._probe = None
        elif probe.echoed_bytes[member] < probe.goal_bytes:
            self._send(member, probe.number, min(2 * size, PING_BYTES_MAX), is_echo=False)
        elif member != probe.leader:
            self._report_if_passed(probe)

    def _is_majority_on_pace(self, probe: _Probe) -> bool:
        """Return whether this node and the peers that keep the goal's pace are a majority without the leader."""
        elapsed_ns = PROBE_NS - (probe.ends_ns - self._replica.now_ns())
        due_bytes = probe.goal_bytes * (elapsed_ns - LAG_NS_MAX) // PROBE_NS
        return len(probe.peers_with(due_bytes)) + 1 >= self._replica.majority

    def _report_if_passed(self, probe: _Probe) -> None:
        """Tell the leader if this node and the peers that have reached the goal are a majority without it."""
        quick = probe.peers_with(probe.goal_bytes)
        if len(quick) + 1 >= self._replica.majority:
            frame = self._replica.frame(probe.term)
            frame.link_trial_passed.number = probe.number
            frame.link_trial_passed.quick_members.extend(quick)
            self._send_bulk(probe.leader, frame)

    def _send(self, member: MemberId, number: int, size: int, *, is_echo: bool) -> None:
        frame = self._replica.frame(self._replica.log.term)
        frame.link_probe.trial = number
        frame.link_probe.padding = bytes(size)
        frame.link_probe.is_echo = is_echo
        self._replica.send(member, frame)
