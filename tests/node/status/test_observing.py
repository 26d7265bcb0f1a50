"""Observations between nodes are sent only while a page is open, are bounded, and are never trusted."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import pytest
from msgspec import json
from msgspec.structs import replace

from appliance.consensus import EventLog
from appliance.errors import Overloaded
from appliance.model import MemberId, Resources, Role
from appliance.node.status import observing as module
from appliance.node.status.observing import Observation, ObservedEvent, ObservedStatus, Observer, Observing
from appliance.replication.status import CatchUpStatus, MemberState, PeerStatus
from raftberry.internal.v1 import peer_pb2
from tests.replication.harness import FakeClock

PEER = MemberId(2)
PAST = [(5_000, 2.5, 900)]
STATUS = ObservedStatus(
    name="node-1", term=3, resources=Resources(1, 2, 3, 4, 5.0, None, True), certificates={}
)


class Links:
    def __init__(self) -> None:
        self.sent: list[tuple[MemberId, peer_pb2.Frame]] = []

    def send(self, member: MemberId, frame: peer_pb2.Frame) -> bool:
        self.sent.append((member, peer_pb2.Frame.FromString(frame.SerializeToString())))
        return True

    def frame(self) -> peer_pb2.Frame:
        return peer_pb2.Frame(from_member=1, term=3)

    def peers(self) -> Mapping[MemberId, str]:
        return {PEER: "node-2"}

    def kinds(self) -> list[str]:
        return [frame.WhichOneof("kind") or "" for _, frame in self.sent]


class World:
    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(module, "TICK_S", 0.001)
        self.clock, self.links = FakeClock(), Links()
        self.events = EventLog(self.clock.wall_ns)
        self.status = STATUS
        self.observing = Observing(
            "node-1", lambda: self.status, self.events, self.clock, self.links, lambda: PAST
        )

    def observe_frame(self) -> None:
        frame = peer_pb2.Frame()
        frame.observe.SetInParent()
        self.observing.on_frame(PEER, frame)

    def observation_frame(self, **fields: object) -> None:
        frame = peer_pb2.Frame(observation=peer_pb2.Observation(**fields))  # type: ignore[arg-type]
        self.observing.on_frame(PEER, frame)

    async def until_sent(self, kind: str, count: int = 1) -> None:
        async with asyncio.timeout(60):
            while self.links.kinds().count(kind) < count:
                await asyncio.sleep(0.001)


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    return World(monkeypatch)


async def first(observer: Observer) -> Observation:
    async with asyncio.timeout(60):
        return (await observer.take())[0]


async def test_nothing_runs_while_no_page_is_open(world: World) -> None:
    world.events.record("committed", 3, 9)
    assert world.observing._task is None
    assert world.events.listeners == []
    assert world.links.sent == []


async def test_a_page_is_told_status_and_recent_events_at_once_and_asks_the_peers(world: World) -> None:
    world.events.record("granted_vote", 3, 9, PEER, reason="why")
    observation = await first(world.observing.observe())
    assert observation.status == replace(STATUS, past=PAST)
    (event,) = observation.events
    assert (event.kind, event.peer, event.attributes) == ("granted_vote", "node-2", {"reason": "why"})
    assert world.links.kinds() == ["observe"]
    world.observing.close()


async def test_a_peer_gets_observations_until_its_lease_ends(world: World) -> None:
    world.observe_frame()
    await world.until_sent("observation")
    world.events.record("committed", 3, 10)
    await world.until_sent("observation", 2)
    world.clock.now_ns += module.LEASE_NS + 1
    assert world.observing._task is not None
    async with asyncio.timeout(60):
        await world.observing._task
    body = world.links.sent[0][1].observation
    assert json.decode(body.status, type=ObservedStatus) == replace(STATUS, past=PAST)


async def test_a_second_page_has_the_past_of_the_peers_too(world: World) -> None:
    world.observe_frame()
    await world.until_sent("observation")
    frame = peer_pb2.Frame()
    frame.observe.wants_past = True
    sent_before = len(world.links.sent)
    world.observing.on_frame(PEER, frame)
    async with asyncio.timeout(60):
        while not any(b'"past":[' in frame.observation.status for _, frame in world.links.sent[sent_before:]):
            await asyncio.sleep(0.001)
    world.observing.close()


async def test_a_peers_observation_is_shown_under_its_own_name_whatever_its_version(world: World) -> None:
    observer = world.observing.observe()
    await first(observer)
    status = {
        "name": "node-9",
        "alarms": ["hot"],
        "resources": STATUS.resources,
        "certificates": {},
        "new": 1,
    }
    events = [ObservedEvent(1, "committed", 3, 9, 0.5)]
    world.observation_frame(sent_unix_nano=5_000_000, status=json.encode(status), events=json.encode(events))
    observation = await first(observer)
    while observation.node == "node-1":
        observation = await first(observer)
    assert (observation.node, observation.sent_ms, observation.events) == ("node-2", 5, events)
    assert observation.status == replace(STATUS, name="node-9", term=0, alarms=("hot",), problems=())
    world.observing.close()


@pytest.mark.parametrize(
    "status",
    [
        b"{",
        b"[]",
        b"\xff",
        b'{"name":"\xff"}',
        b'{"name":1}',
        b'{"a":' * 9_999,
        b"x" * (module.STATUS_BYTES_MAX + 1),
    ],
    ids=len,
)
async def test_a_peers_status_that_cannot_be_read_is_ignored(world: World, status: bytes) -> None:
    observer = world.observing.observe()
    world.observation_frame(status=status)
    assert [observation.node for observation in observer._queue] == ["node-1"]
    world.observing.close()


async def test_an_observation_of_an_unknown_member_is_passed_over(world: World) -> None:
    observer = world.observing.observe()
    world.observing.on_frame(
        MemberId(77), peer_pb2.Frame(observation=peer_pb2.Observation(status=json.encode(STATUS)))
    )
    assert len(observer._queue) == 1
    world.observing.close()


async def test_a_slow_page_loses_the_oldest_and_is_told_how_many(world: World) -> None:
    observer = Observer(lambda _: None)
    for number in range(module.QUEUE_MAX + 3):
        observer.put(Observation("node-1", number, number))
    assert observer.missed_count == 3
    assert (await first(observer)).sent_ms == 3


async def test_a_paced_page_gets_all_events_with_the_next_status() -> None:
    observer = Observer(lambda _: None, is_paced=True)
    taking = asyncio.create_task(observer.take())
    events = [Observation("node-1", number, number) for number in range(module.TAKEN_MAX)]
    for observation in events:
        observer.put(observation)
        await asyncio.sleep(0)
    assert not taking.done()
    status = Observation("node-1", 0, 0, STATUS)
    observer.put(status)
    assert await taking == events
    assert await observer.take() == [status]


async def test_pages_are_bounded(world: World) -> None:
    for _ in range(module.OBSERVERS_MAX):
        world.observing.observe()
    with pytest.raises(Overloaded, match="32 pages follow this node already"):
        world.observing.observe()
    world.observing.close()


async def test_a_flood_of_events_is_folded_and_counted(world: World) -> None:
    for number in range(3_000):
        world.events.record("matched", 3, number, PEER)
        world.events.record("committed", 3, number)
    observation = world.observing._observation(world.events.since(0), None)
    folded = {event.kind: (event.index, event.count) for event in observation.events}
    # The log keeps 4,096 events, half of them of each kind.
    assert folded == {"matched": (2_999, 2_048), "committed": (2_999, 2_048)}


async def test_an_election_stays_visible_after_many_everyday_events(world: World) -> None:
    world.events.record("became_leader", 3, 1)
    for number in range(2_000):
        world.events.record("committed", 3, number)
    first_event, *others = world.observing._recent()
    assert first_event.kind == "became_leader"
    assert len(others) == module.EVERYDAY_AT_FIRST


async def test_events_beyond_what_the_log_keeps_are_counted_as_missed(world: World) -> None:
    observer = world.observing.observe()
    world.observing.close()
    observer._queue.clear()
    for number in range(5_000):
        world.events.record("committed", 3, number)
    world.observing._tick(has_status=False)
    assert observer._queue[0].missed_count == 5_000 - 4_096


async def test_an_inquiry_ends_with_the_last_answer_and_leaves_nothing_running(world: World) -> None:
    asking = asyncio.ensure_future(world.observing.peer_statuses(["node-2"], 60))
    await world.until_sent("observe")
    world.observation_frame(events=b"[]")
    world.observation_frame(status=b'{"term": 4}')
    assert await asking == {"node-2": {"term": 4}}
    assert world.observing._task is None
    assert not world.observing._inquiries


async def test_an_inquiry_is_repeated_for_the_peers_whose_answer_is_lost(world: World, monkeypatch) -> None:
    monkeypatch.setattr(module, "ASK_AGAIN_S", 0.001)
    other = MemberId(3)
    world.links.peers = lambda: {PEER: "node-2", other: "node-3"}
    asking = asyncio.ensure_future(world.observing.peer_statuses(["node-2", "node-3"], 600))
    await world.until_sent("observe", 2)
    world.observation_frame(status=b'{"term": 4}')
    world.links.sent.clear()
    await world.until_sent("observe", 2)
    assert {member for member, _ in world.links.sent} == {other}
    world.observing.on_frame(other, peer_pb2.Frame(observation={"status": b'{"term": 5}'}))
    assert await asking == {"node-2": {"term": 4}, "node-3": {"term": 5}}


async def test_the_status_for_a_page_answers_an_inquiry_in_full(world: World) -> None:
    world.observing._private = lambda: {"auto_forward": {"big": {}}}
    world.observe_frame()
    await world.until_sent("observation")
    world.observing._tick(has_status=True)
    world.observing.close()
    sent = [
        json.decode(frame.observation.status) for _, frame in world.links.sent if frame.observation.status
    ]
    assert len(sent) > 1
    assert all(status["auto_forward"] == {"big": {}} for status in sent)


async def test_an_inquiry_goes_on_without_a_silent_peer(world: World) -> None:
    assert await world.observing.peer_statuses(["node-2"], 0) == {}


async def answers_to(request: peer_pb2.Frame, peer: World) -> list[peer_pb2.Observation]:
    """Return all that a busy peer sends for one request, until it has fallen silent."""
    peer.events.record("committed", 3, 9)
    peer.observing.on_frame(PEER, request)
    await peer.until_sent("observation")
    peer.events.record("committed", 3, 10)
    peer.observing._tick(has_status=True)
    peer.observing.close()
    return [frame.observation for _, frame in peer.links.sent]


async def test_an_inquiry_costs_each_peer_one_status(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    await world.observing.peer_statuses(["node-2"], 0)
    ((_, request),) = world.links.sent
    (answer,) = await answers_to(request, World(monkeypatch))
    assert (answer.status, answer.events) == (json.encode(STATUS), b"")


async def test_an_inquiry_ends_no_subscription_of_a_page(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.observing.peer_statuses(["node-2"], 0)
    peer = World(monkeypatch)
    peer.observe_frame()
    answers = await answers_to(world.links.sent[0][1], peer)
    assert json.decode(answers[-1].events, type=list[ObservedEvent])[-1].index == 10


@pytest.mark.parametrize(("behind", "gets_events"), [("node-1", False), ("node-2", True)])
async def test_a_page_on_a_node_that_catches_up_gets_only_the_statuses_of_its_peers(
    world: World, monkeypatch: pytest.MonkeyPatch, behind: str, gets_events: bool
) -> None:
    member = PeerStatus(behind, "1", 1, "", True, 0, None, True, "", catch_up=CatchUpStatus(progressing=True))
    world.status = replace(STATUS, peers=(member,))
    world.observing.observe()
    await world.until_sent("observe", 2)
    world.observing.close()
    for _, request in world.links.sent:
        answers = await answers_to(request, World(monkeypatch))
        assert answers[0].status
        assert any(answer.events for answer in answers) == gets_events


async def test_a_page_gets_the_states_of_the_leader_while_they_are_fresh_and_peers_do_not(
    world: World,
) -> None:
    async def next_state() -> str:
        while True:
            for observation in await observer.take():
                if observation.node == "node-1" and observation.sent_ms == world.clock.wall_ns() / 1e6:
                    return observation.status.member_states[1].state

    own = (MemberState("node-1", "up"), MemberState("node-3", "unreachable"))
    world.status = replace(STATUS, member_states=own)
    observer = world.observing.observe()
    world.observe_frame()
    behind = (MemberState("node-3", "catching_up", CatchUpStatus(percent=47)),)
    leader = replace(STATUS, name="node-2", role=Role.LEADER, member_states=behind)
    world.observation_frame(status=json.encode(leader))
    world.clock.now_ns += module.STATUS_FRESH_NS
    assert await next_state() == "catching_up"
    world.clock.now_ns += 1_000_000
    assert await next_state() == "unreachable"
    world.observing.close()
    sent = [frame.observation.status for _, frame in world.links.sent if frame.observation.status]
    assert {json.decode(status, type=ObservedStatus).member_states for status in sent} == {own}
