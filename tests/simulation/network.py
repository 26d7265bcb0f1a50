"""The links between machines, as appliance/peers makes them: one stream per lane and direction.

Invariant: a stream is FIFO. A link is up at an end while its own live stream and the peer's are both accepted. No
frame is delivered before that, or after the stream ended. A cut cable holds the frames under way, as TCP does, until
it is repaired or a keepalive times out. Peers notice the death of a process at once if the cable is whole.
"""

from __future__ import annotations

import random
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Protocol

from msgspec import Struct, field

from appliance.model import MemberId
from appliance.peers.route import Route
from appliance.util.addresses import read_address
from raftberry.internal.v1 import peer_pb2
from tests.simulation.schedule import MICROSECOND_NS, MILLISECOND_NS, SECOND_NS, Action, Schedule
from tests.simulation.uplinks import Uplinks

LANE_BYTES_MAX = 64_000
HELLO_TIMEOUT_NS = 3 * SECOND_NS
LANES = ("live", "bulk")
REPEATED_MAX = 6


class Endpoint(Protocol):
    """A process, as the network sees it."""

    member: MemberId
    station: int
    """Its place in the network: the member id, or another number for a copy, whose address peers do not have."""

    @property
    def is_alive(self) -> bool: ...

    def call(self, action: Action) -> None: ...

    def hello(self, to_member: MemberId) -> bytes: ...

    def check_hello(self, data: bytes) -> peer_pb2.Refusal | None: ...

    def on_frame(self, member: MemberId, data: bytes) -> None: ...

    def on_receiving(self, member: MemberId, size_bytes: int) -> None: ...

    def on_caller(self, member: MemberId, host: str) -> None: ...

    def on_reached(self, member: MemberId, address: str) -> None: ...

    def on_up(self, member: MemberId) -> None: ...

    def on_down(self, member: MemberId) -> None: ...

    def on_refused(self, refusal: peer_pb2.Refusal) -> None: ...


class Stream(Struct, eq=False):
    """A stream from one process to another. `moving` holds (arrival time, frame) in order."""

    source: End
    target: End
    lane: str
    moving: deque[tuple[int, bytes]] = field(default_factory=deque)
    held: list[bytes] = field(default_factory=list)
    bytes: int = 0
    last_arrival_ns: int = 0
    is_accepted: bool = False
    is_broken: bool = False
    is_pumping: bool = False


class End(Struct, eq=False):
    """A process's state of its link to one peer."""

    process: Endpoint
    peer: MemberId
    address: str
    route: Route
    dialled: dict[str, Stream] = field(default_factory=dict)
    claimed: dict[str, Stream] = field(default_factory=dict)
    is_up: bool = False
    recent: deque[tuple[Endpoint, bytes]] = field(default_factory=lambda: deque(maxlen=REPEATED_MAX))
    """The last frames on the live lane, and the process that sent each."""

    backoff_ns: int = 50 * MILLISECOND_NS


class Network:
    def __init__(self, schedule: Schedule, rng: random.Random) -> None:
        self._schedule = schedule
        self._rng = rng
        self._ends: dict[tuple[int, MemberId], End] = {}
        self._processes: dict[int, Endpoint] = {}
        self._addresses: dict[int, str] = {}
        self._blocked: dict[tuple[MemberId, MemberId], int] = {}
        self._slow_until: dict[tuple[int, MemberId], int] = {}
        self._held_lanes: set[tuple[MemberId, MemberId, str]] = set()
        self.full_queues: set[tuple[int, MemberId]] = set()
        """The directions in which the sender's queues refuse every frame."""

        self.uplinks = Uplinks(schedule)
        self.lane_bytes_max = LANE_BYTES_MAX
        self.delay_ns_max = 5 * MILLISECOND_NS
        self.spike_rate = self.repeat_rate = 0.0
        """The probability that a restored link delivers the last frames of the old one again."""

        self.other_addresses: Callable[[int, MemberId], Sequence[str]] = lambda *_: ()
        """Returns where else the process at a station looks for a peer."""

        self.counts: Counter[str] = Counter()

    # processes -------------------------------------------------------------------------------------------

    def join(self, process: Endpoint, address: str, peers: Mapping[MemberId, str]) -> None:
        """Add a process at `address`. It dials its peers at the addresses that it knows, and they dial it."""
        self._processes[process.station] = process
        self._addresses[process.station] = address
        self.set_peers(process, peers)

    def set_peers(self, process: Endpoint, peers: Mapping[MemberId, str]) -> None:
        """Keep links with exactly these peers. A peer whose address changed is dialled again."""
        for key in [key for key in self._ends if key[0] == process.station]:
            if peers.get(key[1]) != self._ends[key].address:
                self._drop(self._ends.pop(key), is_told=True)
        for peer, address in peers.items():
            if (process.station, peer) not in self._ends:
                route = Route(address, partial(self._others, process.station, peer))
                end = self._ends[process.station, peer] = End(process, peer, address, route)
                for lane in LANES:
                    self._dial_later(end, lane, self._rng.randint(0, 20) * MILLISECOND_NS)

    def leave(self, process: Endpoint) -> None:
        """Remove a process that died: its kernel resets every connection."""
        self._processes.pop(process.station, None)
        for key in [key for key in self._ends if key[0] == process.station]:
            self._drop(self._ends.pop(key), is_told=False)

    def _drop(self, end: End, *, is_told: bool) -> None:
        if is_told and end.is_up:
            end.is_up = False
            self.counts["down"] += 1
            end.process.on_down(end.peer)
        streams = [*end.dialled.values(), *end.claimed.values()]
        if is_told:
            end.dialled.clear()
            end.claimed.clear()
        for stream in streams:
            self.break_stream(stream)

    # faults ----------------------------------------------------------------------------------------------

    def block(self, source: MemberId, target: MemberId) -> None:
        """Hold all frames from source to target until `unblock`."""
        if (source, target) in self._blocked:
            return
        since = self._blocked[source, target] = self._schedule.now_ns
        keepalive_ns = self._rng.randint(2 * SECOND_NS, 6 * SECOND_NS)

        def keepalive() -> None:
            if self._blocked.get((source, target)) == since:
                self.break_link(source, target)

        self._schedule.after(keepalive_ns, keepalive)

    def unblock_all(self) -> None:
        for pair in list(self._blocked):
            self.unblock(*pair)
        self._slow_until.clear()

    def unblock(self, source: MemberId, target: MemberId) -> None:
        self._blocked.pop((source, target), None)
        for stream in self._streams(source, target):
            self._pump_at(stream, self._schedule.now_ns + self._delay_ns())

    def hold_lane(self, source: MemberId, target: MemberId, lane: str, *, is_held: bool) -> None:
        """Hold or release the frames of one lane. Unlike after `block`, no keepalive ends the link."""
        if is_held:
            self._held_lanes.add((source, target, lane))
            return
        self._held_lanes.remove((source, target, lane))
        for stream in self._streams(source, target):
            self._pump_at(stream, self._schedule.now_ns)

    def slow(self, source: MemberId, target: MemberId, duration_ns: int) -> None:
        """Delay all frames that are sent from now on until `duration_ns` has passed (head-of-line blocking)."""
        self._slow_until[source, target] = self._schedule.now_ns + duration_ns

    def break_link(self, one: MemberId, other: MemberId) -> None:
        """Break both lanes in both directions."""
        for stream in self._streams(one, other) + self._streams(other, one):
            self.break_stream(stream)

    def break_lane(self, source: MemberId, target: MemberId, lane: str) -> None:
        for stream in self._streams(source, target):
            if stream.lane == lane:
                self.break_stream(stream)

    def break_stream(self, stream: Stream) -> None:
        """Break a stream.

        Some of the frames under way still arrive, and each end notices the break at its own time.
        """
        if stream.is_broken:
            return
        stream.is_broken = True
        self.uplinks.drop(stream.source.process.station, stream)
        arriving = self._rng.randint(0, len(stream.moving))
        while len(stream.moving) > arriving:
            stream.moving.pop()
        for end, other, notice in (
            (stream.source, stream.target, self._lost_at_source),
            (stream.target, stream.source, self._lost_at_target),
        ):
            delay_ns = self._delay_ns()
            if self.is_blocked(other.process.member, end.process.member):
                delay_ns += self._rng.randint(0, 3 * SECOND_NS)
            self._schedule.after(delay_ns, partial(end.process.call, partial(notice, stream)))

    # sending ---------------------------------------------------------------------------------------------

    def send(self, source: int, target: MemberId, data: bytes, lane: str) -> bool:
        end = self._ends.get((source, target))
        stream = end.dialled.get(lane) if end is not None and end.is_up else None
        if stream is None or not stream.is_accepted or stream.bytes + len(data) > self.lane_bytes_max:
            return False
        if (source, target) in self.full_queues:
            return False
        if stream.is_broken:
            return True
        stream.bytes += len(data)
        on_sent, on_part = partial(self._travel, stream, data), partial(self._pass_part, stream)
        self.uplinks.send(source, stream, len(data), on_sent, on_part, target=target)
        return True

    def _pass_part(self, stream: Stream, size_bytes: int) -> None:
        """Tell the target of a part of a frame, unless the stream is held up."""
        end = stream.target
        way = stream.source.process.station, stream.source.peer
        is_slow = self._slow_until.get(way, 0) > self._schedule.now_ns
        if is_slow or self._is_held(stream):
            return

        def report() -> None:
            if end.is_up and end.claimed.get("live") is stream:
                end.process.on_receiving(end.peer, size_bytes)

        end.process.call(report)

    def _travel(self, stream: Stream, data: bytes) -> None:
        """Put a frame on its way that has left its machine."""
        way = stream.source.process.station, stream.source.peer
        arrival = self._schedule.now_ns + self._delay_ns()
        arrival = max(arrival, stream.last_arrival_ns + 1, self._slow_until.get(way, 0))
        stream.last_arrival_ns = arrival
        stream.moving.append((arrival, data))
        self._pump_at(stream, arrival)

    def _pump_at(self, stream: Stream, when_ns: int) -> None:
        if stream.is_pumping or not stream.moving:
            return
        stream.is_pumping = True
        self._schedule.at(max(when_ns, stream.moving[0][0]), lambda: self._pump(stream))

    def _pump(self, stream: Stream) -> None:
        """Deliver what has arrived."""
        stream.is_pumping = False
        target = stream.target
        if self._is_held(stream):
            return
        while stream.moving and stream.moving[0][0] <= self._schedule.now_ns:
            data = stream.moving.popleft()[1]
            stream.bytes -= len(data)
            self.counts["delivered"] += 1
            target.process.call(partial(self._receive, stream, data))
        self._pump_at(stream, self._schedule.now_ns)

    def _receive(self, stream: Stream, data: bytes) -> None:
        end = stream.target
        if end.claimed.get(stream.lane) is not stream:
            return
        if stream.lane == "live":
            end.recent.append((stream.source.process, data))
        if end.is_up and not stream.held:
            end.process.on_frame(end.peer, data)
        else:
            stream.held.append(data)

    # links -----------------------------------------------------------------------------------------------

    def _dial_later(self, end: End, lane: str, delay_ns: int) -> None:
        self._schedule.after(delay_ns, lambda: end.process.call(lambda: self._dial(end, lane)))

    def _dial(self, end: End, lane: str) -> None:
        member = end.process.member
        if self._ends.get((end.process.station, end.peer)) is not end or lane in end.dialled:
            return
        target = self._ends.get((end.peer, member))
        is_cut = self.is_blocked(member, end.peer) or self.is_blocked(end.peer, member)
        process = self._processes.get(end.peer)
        is_there = process is not None and self._addresses[end.peer] == end.route.address
        if not is_there and lane == "live" and (other := self._other_member_at(end)):
            self._knock(end, lane, other)
            return
        if not is_there or is_cut or (lane == "bulk" and "live" not in end.dialled):
            self._dial_again(end, lane)
            return
        if target is None:
            assert process is not None
            self._knock(end, lane, process)
            return
        stream = end.dialled[lane] = Stream(end, target, lane)
        hello = end.process.hello(end.peer)
        self._schedule.after(
            3 * self._delay_ns(), lambda: target.process.call(lambda: self._accept(stream, hello))
        )
        self._schedule.after(
            HELLO_TIMEOUT_NS, lambda: None if stream.is_accepted else self.break_stream(stream)
        )

    def _knock(self, end: End, lane: str, process: Endpoint) -> None:
        """Say hello to a process that has no link with the dialler.

        It may learn of a member by this, and dial back.
        """
        hello = end.process.hello(end.peer)
        is_answered = False

        def answered(refusal: peer_pb2.Refusal | None) -> None:
            nonlocal is_answered
            if is_answered or self._ends.get((end.process.station, end.peer)) is not end:
                return
            is_answered = True
            self._dial_again(end, lane)
            if refusal is not None and lane == "live":
                self.counts["refused"] += 1
                end.process.on_refused(refusal)

        def judge() -> None:
            refusal = process.check_hello(hello)
            self._schedule.after(self._delay_ns(), lambda: end.process.call(lambda: answered(refusal)))

        self._schedule.after(3 * self._delay_ns(), lambda: process.call(judge))
        self._schedule.after(HELLO_TIMEOUT_NS, lambda: end.process.call(lambda: answered(None)))

    def _dial_again(self, end: End, lane: str) -> None:
        if lane == "live":
            end.route.advance()
        end.backoff_ns = min(2 * end.backoff_ns, SECOND_NS)
        self._dial_later(end, lane, int(end.backoff_ns * self._rng.uniform(0.5, 1.0)))

    def _accept(self, stream: Stream, hello: bytes) -> None:
        """Let the target judge the hello. The newest stream of a lane replaces an older one."""
        end = stream.target
        if stream.is_broken:
            return
        refusal = end.process.check_hello(hello)
        if self._ends.get((end.process.station, end.peer)) is not end:
            self.break_stream(stream)  # the hello replaced the link; the next hello finds the new one
            return
        if refusal is None:
            source = stream.source.process
            end.process.on_caller(end.peer, read_address(self._addresses[source.station])[0])
            older = end.claimed.get(stream.lane)
            if older is not None:
                self._lost_at_target(older)
                self.break_stream(older)
            end.claimed[stream.lane] = stream
            if stream.lane == "live":
                self._update(end)
        answered = partial(self._answered, stream, refusal)
        self._schedule.after(self._delay_ns(), partial(stream.source.process.call, answered))

    def _answered(self, stream: Stream, refusal: peer_pb2.Refusal | None) -> None:
        end = stream.source
        if end.dialled.get(stream.lane) is not stream:
            return
        if refusal is not None:
            self.counts["refused"] += 1
            del end.dialled[stream.lane]
            self._dial_again(end, stream.lane)
            end.process.on_refused(refusal)
            return
        stream.is_accepted = True
        end.backoff_ns = 50 * MILLISECOND_NS
        self._update(end)

    def _update(self, end: End) -> None:
        stream = end.dialled.get("live")
        if end.is_up or stream is None or not stream.is_accepted or "live" not in end.claimed:
            return
        end.is_up = True
        self.counts["up"] += 1
        end.process.on_reached(end.peer, end.route.address)
        end.process.on_up(end.peer)
        self._repeat(end)
        for claimed in list(end.claimed.values()):
            held = claimed.held
            claimed.held = []
            for data in held:
                end.process.on_frame(end.peer, data)

    def _repeat(self, end: End) -> None:
        """Deliver the last frames again after a reconnect, in order, as a peer repeats unanswered frames."""
        if self.repeat_rate == 0.0 or self._rng.random() >= self.repeat_rate:
            return
        sender = end.claimed["live"].source.process
        for _, data in [item for item in end.recent if item[0] is sender]:
            self.counts["repeated"] += 1
            end.process.on_frame(end.peer, data)

    def _lost_at_source(self, stream: Stream) -> None:
        end = stream.source
        if end.dialled.get(stream.lane) is stream:
            del end.dialled[stream.lane]
            self._lost(end, stream)
            self._dial_again(end, stream.lane)

    def _lost_at_target(self, stream: Stream) -> None:
        end = stream.target
        if end.claimed.get(stream.lane) is stream:
            del end.claimed[stream.lane]
            self._lost(end, stream)

    def _lost(self, end: End, stream: Stream) -> None:
        if end.is_up and stream.lane == "live":
            end.is_up = False
            self.counts["down"] += 1
            end.process.on_down(end.peer)

    # helpers ---------------------------------------------------------------------------------------------

    def _others(self, station: int, peer: MemberId) -> Sequence[str]:
        return self.other_addresses(station, peer)

    def _other_member_at(self, end: End) -> Endpoint | None:
        """Return the member that now has the address at which this end looks for its peer. Copies have no address."""
        for station, process in self._processes.items():
            if station == process.member != end.peer and self._addresses[station] == end.route.address:
                return None if self.is_blocked(end.process.member, process.member) else process
        return None

    def _streams(self, source: int, target: MemberId) -> list[Stream]:
        end = self._ends.get((source, target))
        return list(end.dialled.values()) if end else []

    def _is_held(self, stream: Stream) -> bool:
        way = stream.source.process.member, stream.target.process.member
        return way in self._blocked or (*way, stream.lane) in self._held_lanes

    def is_blocked(self, source: MemberId, target: MemberId) -> bool:
        return (source, target) in self._blocked

    def _delay_ns(self) -> int:
        delay_ns = self._rng.randint(50 * MICROSECOND_NS, self.delay_ns_max)
        if self.spike_rate and self._rng.random() < self.spike_rate:
            self.counts["spike"] += 1
            delay_ns += self._rng.randint(10 * MILLISECOND_NS, 2 * SECOND_NS)
        return delay_ns
