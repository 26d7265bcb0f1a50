"""Links that a script controls: every frame lies in a queue that can be held, released or lost.

Invariant: a lane between two processes is FIFO, as a stream is. A cut loses the frames under way, and both ends
notice it. Nothing here uses a random source, so a script always takes the same course.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable, Mapping
from functools import partial

from msgspec import Struct, field

from appliance.model import MemberId
from raftberry.internal.v1 import peer_pb2
from tests.simulation.network import LANES, Endpoint
from tests.simulation.schedule import MILLISECOND_NS, Schedule
from tests.simulation.uplinks import Uplinks

Way = tuple[MemberId, MemberId]
"""A direction: (source, target)."""


class _Lane(Struct):
    frames: deque[bytes] = field(default_factory=deque)
    bytes: int = 0


class HandLinks:
    """A replacement for Network: the interface that World and Process use, and the operations of a script."""

    def __init__(self, schedule: Schedule, on_join: Callable[[Endpoint], None]) -> None:
        self._schedule = schedule
        self._on_join = on_join
        self._processes: dict[MemberId, Endpoint] = {}
        self._cut: set[frozenset[MemberId]] = set()
        self._up: set[frozenset[MemberId]] = set()
        self._lanes: defaultdict[tuple[Way, str], _Lane] = defaultdict(_Lane)
        self._held: set[tuple[Way, str]] = set()
        self.delivered: defaultdict[Way, list[bytes]] = defaultdict(list)
        self.bytes_max: Counter[tuple[Way, str]] = Counter()
        """The highest number of bytes that were under way on each lane."""

        self.uplinks = Uplinks(schedule)
        self.lane_bytes_max = 1 << 30
        self.delay_ns = MILLISECOND_NS
        self.counts: Counter[str] = Counter()

    # called by the world ---------------------------------------------------------------------------------

    def join(self, process: Endpoint, address: str, peers: Mapping[MemberId, str]) -> None:
        self._processes[process.member] = process
        self._on_join(process)
        for peer in peers:
            self._connect_later(process.member, peer)

    def set_peers(self, process: Endpoint, peers: Mapping[MemberId, str]) -> None:
        """Do nothing: the script alone decides which links exist."""

    def leave(self, process: Endpoint) -> None:
        self._processes.pop(process.member, None)
        for pair in sorted(pair for pair in map(sorted, self._up) if process.member in pair):
            self._disconnect(*pair)

    def send(self, source: MemberId, target: MemberId, data: bytes, lane: str) -> bool:
        queue = self._lanes[(source, target), lane]
        if frozenset((source, target)) not in self._up or queue.bytes + len(data) > self.lane_bytes_max:
            return False
        queue.bytes += len(data)
        self.bytes_max[(source, target), lane] = max(queue.bytes, self.bytes_max[(source, target), lane])
        on_sent = partial(self._travel, (source, target), lane, data)
        self.uplinks.send(
            source,
            (target, lane),
            len(data),
            on_sent,
            partial(self._pass_part, (source, target), lane),
            target=target,
        )
        return True

    # called by scripts -----------------------------------------------------------------------------------

    def hold(self, source: MemberId, target: MemberId, lanes: tuple[str, ...] = LANES) -> None:
        """Keep all frames of this direction in the queue."""
        self._held.update(((source, target), lane) for lane in lanes)

    def release(self, source: MemberId, target: MemberId) -> None:
        """Deliver the held frames in order, and hold no more."""
        for lane in LANES:
            self._held.discard(((source, target), lane))
            while self._deliver((source, target), lane):
                pass

    def deliver(self, source: MemberId, target: MemberId, count: int, lane: str = "live") -> None:
        """Deliver `count` of the held frames."""
        for _ in range(count):
            assert self._deliver((source, target), lane), "nothing is under way"

    def under_way(self, source: MemberId, target: MemberId, lane: str) -> list[peer_pb2.Frame]:
        return [peer_pb2.Frame.FromString(data) for data in self._lanes[(source, target), lane].frames]

    def chunks_under_way(self, source: MemberId, target: MemberId) -> list[peer_pb2.Frame]:
        """Return the held chunks of snapshots. Lose the heartbeats among them, so that a chunk is delivered next."""
        queue = self._lanes[(source, target), "bulk"]
        chunks = [
            frame for frame in self.under_way(source, target, "bulk") if frame.HasField("snapshot_chunk")
        ]
        kept = deque(frame.SerializeToString() for frame in chunks)
        queue.bytes -= sum(map(len, queue.frames)) - sum(map(len, kept))
        queue.frames = kept
        return chunks

    def replace(self, source: MemberId, target: MemberId, lane: str, data: bytes) -> None:
        """Replace the next frame to be delivered by other bytes."""
        queue = self._lanes[(source, target), lane]
        queue.bytes += len(data) - len(queue.frames[0])
        queue.frames[0] = data

    def cut(self, one: MemberId, other: MemberId) -> None:
        self._cut.add(frozenset((one, other)))
        if frozenset((one, other)) in self._up:
            self._disconnect(one, other)

    def connect(self, one: MemberId, other: MemberId) -> None:
        self._cut.discard(frozenset((one, other)))
        self._connect_later(one, other)

    def repeat(self, source: MemberId, target: MemberId, kind: str, first: int, count: int = 1) -> None:
        """Deliver frames of a kind again. `first` counts from the oldest or, if negative, from the latest."""
        frames = self.delivered[source, target]
        found = [data for data in frames if peer_pb2.Frame.FromString(data).WhichOneof("kind") == kind]
        chosen = found[first:][:count]
        assert chosen, f"no {kind} came"
        for data in chosen:
            self.inject(source, target, data)

    def inject(self, source: MemberId, target: MemberId, data: bytes) -> None:
        """Deliver a frame that no process has just sent: a stranger's, or a repeated one."""
        process = self._processes[target]
        process.call(partial(process.on_frame, source, data))

    # links -----------------------------------------------------------------------------------------------

    def _connect_later(self, one: MemberId, other: MemberId) -> None:
        self._schedule.after(self.delay_ns, partial(self._connect, one, other))

    def _connect(self, one: MemberId, other: MemberId) -> None:
        pair = frozenset((one, other))
        ends = [self._processes.get(member) for member in (one, other)]
        if pair in self._up or pair in self._cut or None in ends:
            return
        first, second = (end for end in ends if end is not None)
        for asker, judge in ((first, second), (second, first)):
            refusal = judge.check_hello(asker.hello(judge.member))
            if refusal is not None:
                asker.call(partial(asker.on_refused, refusal))
                return
        self._up.add(pair)
        first.call(partial(first.on_up, second.member))
        second.call(partial(second.on_up, first.member))

    def _disconnect(self, one: MemberId, other: MemberId) -> None:
        self._up.discard(frozenset((one, other)))
        for way in ((one, other), (other, one)):
            for lane in LANES:
                self._held.discard((way, lane))
                self._lanes.pop((way, lane), None)
                self.uplinks.drop(way[0], (way[1], lane))
        for member, peer in ((one, other), (other, one)):
            process = self._processes.get(member)
            if process is not None:
                process.call(partial(process.on_down, peer))

    # frames ----------------------------------------------------------------------------------------------

    def _travel(self, way: Way, lane: str, data: bytes) -> None:
        self._lanes[way, lane].frames.append(data)
        self._schedule.after(self.delay_ns, partial(self._flow, way, lane))

    def _pass_part(self, way: Way, lane: str, size_bytes: int) -> None:
        process = self._processes.get(way[1])
        if lane == "live" and (way, lane) not in self._held and process is not None:
            process.call(partial(process.on_receiving, way[0], size_bytes))

    def _flow(self, way: Way, lane: str) -> None:
        if (way, lane) not in self._held:
            self._deliver(way, lane)

    def _deliver(self, way: Way, lane: str) -> bool:
        queue = self._lanes[way, lane]
        process = self._processes.get(way[1])
        if not queue.frames or process is None:
            return False
        data = queue.frames.popleft()
        queue.bytes -= len(data)
        self.delivered[way].append(data)
        self.counts["delivered"] += 1
        process.call(partial(process.on_frame, way[0], data))
        return True
