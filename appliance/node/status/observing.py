"""Status and events of every node, gathered on the node that serves an open dashboard.

A node sends its observers its status once a second and its consensus events ten times a second. Observers are the
pages that are open here, and peers: a peer with an open page sends Observe every two seconds, which is valid for
LEASE_NS. Invariant: while no page is open, nothing runs, nothing is sent and consensus has no extra work: events are
taken from what the EventLog keeps anyway. A slow observer loses the oldest observations and is told how many. It
delays no other. `raftberry status` asks each peer for one status, without a lease. So does a node with an open page
while it catches up, because the events would take its link from the transfer. Loop thread.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Protocol

from msgspec import UNSET, DecodeError, Struct, UnsetType, json, to_builtins
from msgspec.structs import replace

from appliance.consensus import ConsensusEvent, EventLog
from appliance.errors import Overloaded
from appliance.model import MemberId, Resources, hex_id
from appliance.replication.membership.states import judge
from appliance.replication.status import NodeStatus
from appliance.times.clock import Clock
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.util.cached_property import cached_property
from raftberry.internal.v1 import peer_pb2

TICK_S: Final = 0.1
STATUS_TICKS: Final = 10
RENEW_TICKS: Final = 20
LEASE_NS: Final = 6_000_000_000
"""The time of three renewals: one may be late and one lost."""

ASK_AGAIN_S: Final = 0.25
"""The pause after which an inquiry is repeated. The bulk lanes of a new link connect a moment after it is up, and a
request or an answer is dropped until then."""

STATUS_FRESH_NS: Final = 3_500_000_000
"""The age up to which a peer's status counts. A node that catches up asks for one only every two seconds."""

EVENTS_PER_TICK_MAX: Final = 48
"""The most events sent per tick. Further ones are combined: a busy leader records thousands of acknowledgements a
second."""

EVENTS_AT_FIRST: Final = 200
EVERYDAY_AT_FIRST: Final = 60
"""The numbers of past events, and of everyday ones among them, that a page gets when it opens."""

EVERYDAY: Final = frozenset({"appended", "matched", "committed"})

OBSERVERS_MAX: Final = 32
QUEUE_MAX: Final = 512
"""The most observations that wait for one page: some ten seconds of five nodes."""

TAKEN_MAX: Final = 32
"""The most observations that are sent to a page at once."""

STATUS_BYTES_MAX: Final = 256 * 1024
"""The limit for a status or a batch of events from a peer. A larger one is not shown."""

_UNREADABLE: Final = (DecodeError, UnicodeDecodeError, RecursionError)
"""The errors of a peer's JSON that is broken, or that another version wrote in another form."""


class ObservedStatus(NodeStatus, frozen=True, kw_only=True):
    """A node's status as pages and peers get it. Fields that a peer does not send have their defaults."""

    resources: Resources
    certificates: Mapping[str, float]
    """The end of each certificate in use, in seconds since 1970, by its name."""

    broker: Mapping[str, bool | int | str | Sequence[str] | Mapping[str, int]] | None = None
    """The state of the broker, for peers. None while it is off."""

    dashboard_url: str = ""
    """The URL at which a page that has lost its own node finds this one. Empty if there is none."""

    past: Sequence[tuple[int, float, int]] | None = None
    """Milliseconds ago, readings per second and commit latency in microseconds. Only a page's first status has it."""


class ObservedEvent(Struct, omit_defaults=True):
    """A consensus event. Times are milliseconds with a fraction, because JavaScript has no 64-bit integers."""

    number: int
    kind: str
    term: int
    index: int
    time_ms: float
    peer: str | UnsetType = UNSET
    attributes: dict[str, bool | int | str] = {}
    count: int = 1
    """The number of events of its kind and peer that it stands for."""


class Observation(Struct, frozen=True, dict=True):
    """A node's report at one moment. received_ms - sent_ms estimates how far its clock is off."""

    node: str
    sent_ms: float
    received_ms: float
    status: ObservedStatus | None = None
    events: Sequence[ObservedEvent] = ()
    missed_count: int = 0

    @cached_property
    def as_json(self) -> bytes:
        """Return the observation as pages get it. It is encoded once for all of them."""
        return json.encode(self)


class ObservingLinks(Protocol):
    """The connections to the peers."""

    def send(self, member: MemberId, frame: peer_pb2.Frame) -> bool: ...

    def frame(self) -> peer_pb2.Frame: ...

    def peers(self) -> Mapping[MemberId, str]:
        """Return every other member with its name."""


class Observer:
    """The queue of observations for one open page. Call aclose() when the page is gone.

    With `is_paced`, `take` returns only when a status arrives, and not for events alone.
    """

    def __init__(self, leave: Callable[[Observer], None], *, is_paced: bool = False) -> None:
        self._leave = leave
        self._is_paced = is_paced
        self._queue: deque[Observation] = deque()
        self._arrived = asyncio.Event()
        self._is_closed = False
        self.missed_count = 0

    def put(self, observation: Observation) -> None:
        if len(self._queue) >= QUEUE_MAX:
            self._queue.popleft()
            self.missed_count += 1
        self._queue.append(observation)
        if observation.status is not None or not self._is_paced:
            self._arrived.set()

    def close(self) -> None:
        """Make `take` return an empty list from now on, also if it is waiting."""
        self._is_closed = True
        self._arrived.set()

    async def aclose(self) -> None:
        self._leave(self)

    async def take(self) -> list[Observation]:
        """Wait for observations and return them, oldest first. Empty after close()."""
        await self._arrived.wait()
        if self._is_closed:
            return []
        taken = [self._queue.popleft() for _ in range(min(len(self._queue), TAKEN_MAX))]
        if not self._queue:
            self._arrived.clear()
        return taken


class _Inquiry:
    """A caller that waits for one status of each of some peers."""

    def __init__(self, names: Collection[str]) -> None:
        self._names = frozenset(names)
        self.statuses: dict[str, Mapping[str, Any]] = {}
        self.is_complete = asyncio.Event()

    def put(self, name: str, status: bytes) -> None:
        """Store a peer's status as raw JSON fields, without defaults: a peer may lack the newest fields."""
        with suppress(*_UNREADABLE):
            self.statuses[name] = json.decode(status, type=dict[str, Any])
        if self._names <= self.statuses.keys():
            self.is_complete.set()


class Observing:
    """The exchange of observations.

    `describe` returns this node's status. `links` is None while this node has no peers. For `past`,
    see Pace.past(). `private` returns further fields for peers' inquiries, which no page gets.
    """

    def __init__(
        self,
        name: str,
        describe: Callable[[], ObservedStatus],
        events: EventLog,
        clock: Clock,
        links: ObservingLinks | None = None,
        past: Callable[[], Sequence[tuple[int, float, int]]] = list,
        private: Callable[[], Mapping[str, object]] = dict,
    ) -> None:
        self._name = name
        self._describe = describe
        self._events = events
        self._clock = clock
        self._links = links
        self._past = past
        self._private = private
        self._observers: set[Observer] = set()
        self._observed_since_ns = 0
        self._statuses: dict[str, tuple[int, ObservedStatus]] = {}
        """The last status of each peer and the time of its arrival, while a page is open."""

        self._inquiries: set[_Inquiry] = set()
        self._leases_ns: dict[MemberId, int] = {}
        self._seen_count = 0
        self._new_peers: set[MemberId] = set()
        """The observing peers that are still to get their initial snapshot."""

        self._inquiring_peers: set[MemberId] = set()
        """The peers that get one status at the next tick."""

        self._task: asyncio.Task[None] | None = None

    # observers here ----------------------------------------------------------------------------------------

    def observe(self, *, is_paced: bool = False) -> Observer:
        """Subscribe a page to the status and events of all nodes. Raises Overloaded when too many are open."""
        if len(self._observers) >= OBSERVERS_MAX:
            raise Overloaded(
                f"{OBSERVERS_MAX} pages follow this node already; close one, or look at another node's"
            )
        observer = Observer(self._observers.discard, is_paced=is_paced)
        if not self._observers:
            self._observed_since_ns = self._clock.monotonic_ns()
            self._statuses.clear()
        self._observers.add(observer)
        observer.put(self._judged(self._initial_snapshot()))
        self._ask_peers(wants_past=True, wants_only_status=self._is_catching_up())
        self._run()
        return observer

    async def peer_statuses(
        self, names: Collection[str], timeout_s: float
    ) -> Mapping[str, Mapping[str, Any]]:
        """Return the statuses that peers send, by name, as soon as all of `names` have answered or the time is over."""
        if not names:
            return {}
        inquiry = _Inquiry(names)
        self._inquiries.add(inquiry)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    while not inquiry.is_complete.is_set():
                        self._ask_peers(wants_only_status=True, skipped=inquiry.statuses.keys())
                        with suppress(TimeoutError):
                            async with asyncio.timeout(ASK_AGAIN_S):
                                await inquiry.is_complete.wait()
        finally:
            self._inquiries.discard(inquiry)
        return inquiry.statuses

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()
        for observer in list(self._observers):
            observer.close()

    # peers -------------------------------------------------------------------------------------------------

    def on_frame(self, member: MemberId, frame: peer_pb2.Frame) -> None:
        if frame.WhichOneof("kind") == "observe":
            self._on_observe(member, frame.observe)
            return
        message = frame.observation
        name = self._names().get(member)
        if name is None or max(len(message.status), len(message.events)) > STATUS_BYTES_MAX:
            return
        for inquiry in self._inquiries:
            inquiry.put(name, message.status)
        if self._observers:
            with suppress(*_UNREADABLE):
                observation = self._read(name, message)
                if observation.status is not None:
                    self._statuses[name] = self._clock.monotonic_ns(), observation.status
                self._publish(observation)

    def _on_observe(self, member: MemberId, request: peer_pb2.Observe) -> None:
        if request.wants_only_status:
            self._inquiring_peers.add(member)
        else:
            now_ns = self._clock.monotonic_ns()
            if request.wants_past or self._leases_ns.get(member, 0) < now_ns:
                self._new_peers.add(member)
            self._leases_ns[member] = now_ns + LEASE_NS
        self._run()

    def _read(self, name: str, message: peer_pb2.Observation) -> Observation:
        return Observation(
            name,
            message.sent_unix_nano / MILLISECOND_NS,
            self._clock.wall_ns() / MILLISECOND_NS,
            json.decode(message.status, type=ObservedStatus) if message.status else None,
            json.decode(message.events, type=list[ObservedEvent]) if message.events else (),
            message.missed_count,
        )

    def _names(self) -> Mapping[MemberId, str]:
        return {} if self._links is None else self._links.peers()

    def _is_catching_up(self) -> bool:
        return any(peer.name == self._name and peer.catch_up is not None for peer in self._describe().peers)

    def _ask_peers(
        self, *, wants_past: bool = False, wants_only_status: bool = False, skipped: Collection[str] = ()
    ) -> None:
        if self._links is None:
            return
        frame = self._links.frame()
        frame.observe.SetInParent()
        frame.observe.wants_past = wants_past
        frame.observe.wants_only_status = wants_only_status
        for member, name in self._links.peers().items():
            if name not in skipped:
                self._links.send(member, frame)

    # sending -----------------------------------------------------------------------------------------------

    def _run(self) -> None:
        if self._task is None or self._task.done():
            self._seen_count = self._events.count
            self._task = asyncio.create_task(self._tick_while_watched(), name="observing")

    async def _tick_while_watched(self) -> None:
        ticks = 0
        while self._expire_leases() or self._observers or self._inquiring_peers:
            if self._observers and ticks % RENEW_TICKS == 0:
                self._ask_peers(wants_only_status=self._is_catching_up())
            self._tick(has_status=ticks % STATUS_TICKS == 0)
            ticks += 1
            await asyncio.sleep(TICK_S)

    def _expire_leases(self) -> bool:
        """Drop the peers whose subscriptions have expired, and return whether any are left."""
        now_ns = self._clock.monotonic_ns()
        self._leases_ns = {member: until for member, until in self._leases_ns.items() if until >= now_ns}
        return bool(self._leases_ns)

    def _tick(self, *, has_status: bool) -> None:
        """Send the new events, and the status if `has_status`, to local pages and subscribed peers."""
        kept = self._events.since(self._seen_count)
        missed_count = self._events.count - self._seen_count - len(kept)
        self._seen_count = self._events.count
        if kept or has_status:
            observation = self._observation(kept, self._describe() if has_status else None, missed_count)
            self._publish(self._judged(observation))
            self._send(observation, [member for member in self._leases_ns if member not in self._new_peers])
        if self._new_peers:
            fresh = self._new_peers
            self._new_peers = set()
            self._send(self._initial_snapshot(), fresh)
        if self._inquiring_peers:
            inquiring = self._inquiring_peers
            self._inquiring_peers = set()
            self._send(self._observation((), self._describe()), inquiring)

    def _judged(self, observation: Observation) -> Observation:
        """Add what the peers know to this node's states of the members, for its pages.

        Peers get only what it knows alone, or two nodes would confirm each other's old verdict for ever.
        """
        if (own := observation.status) is None:
            return observation
        fresh_ns = self._clock.monotonic_ns() - STATUS_FRESH_NS
        lost = {peer.name for peer in own.peers if not peer.connected}
        others = [
            status
            for at_ns, status in self._statuses.values()
            if at_ns >= fresh_ns and status.name not in lost
        ]
        asked = set(self._names().values()) if self._observed_since_ns < fresh_ns else set()
        states = judge(own, others, silent=asked - {status.name for status in others})
        return replace(observation, status=replace(own, member_states=states))

    def _publish(self, observation: Observation) -> None:
        for observer in self._observers:
            observer.put(observation)

    def _send(
        self,
        observation: Observation,
        members: Iterable[MemberId],
    ) -> None:
        if self._links is None or not (members := list(members)):
            return
        frame = self._links.frame()
        body = frame.observation
        body.sent_unix_nano = int(observation.sent_ms * MILLISECOND_NS)
        body.missed_count = observation.missed_count
        if observation.status is not None:
            # An inquiry takes the first status that arrives, which may be one for a page.
            private = self._private()
            body.status = json.encode(
                {**to_builtins(observation.status), **private} if private else observation.status
            )
        if observation.events:
            body.events = json.encode(observation.events)
        for member in members:
            self._links.send(member, frame)

    def _initial_snapshot(self) -> Observation:
        """Return the first observation for a new page, with the past, so that its graphs are full at once."""
        return self._observation(self._recent(), replace(self._describe(), past=self._past()))

    def _recent(self) -> list[ConsensusEvent]:
        """Return the latest consensus events, plus older ones of rare kinds, so that an election stays visible."""
        kept = self._events.since(0)
        older = kept[:-EVERYDAY_AT_FIRST]
        latest = kept[-EVERYDAY_AT_FIRST:]
        rare = [event for event in older if event.kind not in EVERYDAY]
        return [*rare[EVERYDAY_AT_FIRST - EVENTS_AT_FIRST :], *latest]

    def _observation(
        self, events: Sequence[ConsensusEvent], status: ObservedStatus | None, missed_count: int = 0
    ) -> Observation:
        now_ms = self._clock.wall_ns() / MILLISECOND_NS
        names = self._names()
        is_flood = len(events) > max(EVENTS_PER_TICK_MAX, EVENTS_AT_FIRST if status else 0)
        shown = [
            ObservedEvent(
                number=event.number,
                kind=event.kind,
                term=event.term,
                index=event.index,
                time_ms=event.wall_ns / MILLISECOND_NS,
                peer=UNSET if event.peer is None else names.get(event.peer, hex_id(event.peer)),
                attributes=dict(event.attributes),
                count=count,
            )
            for event, count in (_coalesced(events) if is_flood else [(event, 1) for event in events])
        ]
        return Observation(self._name, now_ms, now_ms, status, shown, missed_count)


def _coalesced(events: Sequence[ConsensusEvent]) -> list[tuple[ConsensusEvent, int]]:
    """Return the last event of each kind and peer, with the number of events that it stands for, in order of time."""
    coalesced: dict[object, tuple[ConsensusEvent, int]] = {}
    for event in events:
        reason = dict(event.attributes).get("reason") if event.attributes else None
        key = (event.kind, event.peer, reason)
        _, count = coalesced.pop(key, (event, 0))
        coalesced[key] = (event, count + 1)
    return list(coalesced.values())[-EVENTS_PER_TICK_MAX:]
