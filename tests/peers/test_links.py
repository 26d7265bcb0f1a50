"""Links between two nodes of this process, over real loopback sockets."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from appliance.errors import ConfigurationError
from appliance.model import MemberId
from appliance.peers import PeerLinks
from appliance.peers.wire import FRAME_BYTES_MAX, LANE_OF_PRELUDE, PRELUDE_BYTES, Lane
from raftberry.internal.v1 import peer_pb2
from tests.peers.harness import (
    QUICK,
    RecordingNode,
    address,
    dial,
    framed,
    numbered,
    pair,
    read_message,
    serve,
)

pytestmark = pytest.mark.slow

ONE, TWO = MemberId(1), MemberId(2)


async def test_frames_arrive_in_the_order_sent() -> None:
    async with pair() as linked:
        one, two = linked.links
        assert all(one.send(TWO, numbered(1, number)) for number in range(2_000))
        assert all(two.send(ONE, numbered(2, number)) for number in range(500))
        await linked.nodes[1].until(lambda: linked.nodes[1].count("frame") == 2_000)
        await linked.nodes[0].until(lambda: linked.nodes[0].count("frame") == 500)
        assert linked.nodes[1].terms() == list(range(2_000))
        assert linked.nodes[0].terms() == list(range(500))


async def test_a_link_is_up_before_its_first_frame_and_down_after_its_last() -> None:
    async with pair() as linked:
        linked.links[0].send(TWO, numbered(1, 1))
        await linked.nodes[1].until(lambda: linked.nodes[1].count("frame") == 1)
        await linked.stop(0)
        await linked.nodes[1].until(lambda: linked.nodes[1].count("down") == 1)
        assert [event for event, _, _ in linked.nodes[1].log] == ["up", "frame", "down"]


async def test_nothing_is_sent_to_a_peer_that_is_not_up() -> None:
    async with pair(is_started=False) as linked:
        await linked.links[0].start()
        assert not linked.links[0].send(TWO, numbered(1, 1))
        assert not linked.links[0].send(MemberId(99), numbered(1, 1))
        assert linked.links[0].pending_bytes(TWO) == 0


async def test_a_link_comes_back_after_the_peer_restarts() -> None:
    async with pair() as linked:
        for life in range(1, 4):
            await linked.stop(1)
            await linked.nodes[0].until(lambda life=life: linked.nodes[0].count("down") == life)  # type: ignore[misc]
            assert not linked.links[0].send(TWO, numbered(1, 1))
            await linked.restart(1)
            await linked.up()
            assert linked.links[0].send(TWO, numbered(1, 100 + life))
            await linked.nodes[1].until(lambda: linked.nodes[1].count("frame") == 1)
            assert linked.nodes[1].terms() == [100 + life]
        assert linked.nodes[0].states() == ["up"] + ["down", "up"] * 3


async def test_a_large_frame_travels_alone_and_whole() -> None:
    async with pair() as linked:
        size_bytes = FRAME_BYTES_MAX - 100
        assert size_bytes > QUICK.in_flight_bytes_max
        assert linked.links[0].send(TWO, numbered(1, 1, size_bytes))
        assert not linked.links[0].send(TWO, numbered(1, 2))
        await linked.nodes[1].until(lambda: linked.nodes[1].count("frame") == 1)
        frame = linked.nodes[1].log[-1][2]
        assert isinstance(frame, peer_pb2.Frame)
        assert len(frame.snapshot_chunk.data) == size_bytes


async def test_credit_makes_room_again() -> None:
    options = replace(QUICK, in_flight_bytes_max=100_000, credit_bytes=10_000)
    async with pair(options) as linked:
        sent = 0
        while linked.nodes[1].count("frame") < 500:
            while linked.links[0].send(TWO, numbered(1, sent, 5_000)):
                sent += 1
                assert linked.links[0].pending_bytes(TWO) <= 100_000
            await asyncio.sleep(0)
        assert linked.nodes[1].terms()[:500] == list(range(500))


async def test_a_refused_hello_reaches_the_dialler() -> None:
    async with pair(is_started=False) as linked:
        amnesia = peer_pb2.Refusal(reason=peer_pb2.Refusal.REASON_AMNESIA, message="index 9 was acknowledged")
        linked.nodes[1].refuse = amnesia
        await linked.start()
        await linked.nodes[0].until(lambda: linked.nodes[0].count("refused") == 2)
        assert linked.nodes[0].log[0] == ("refused", 2, amnesia)
        assert linked.nodes[0].states() == linked.nodes[1].states() == []
        linked.nodes[1].refuse = None
        await linked.up()


async def test_a_stranger_is_refused_as_not_a_member() -> None:
    server, stranger_server = await serve(1), await serve(3)
    node, stranger = RecordingNode(1), RecordingNode(3)
    links = PeerLinks(server, [address(2, 1)], node, rng=random.Random(1))
    stranger_links = PeerLinks(stranger_server, [address(1, server.port)], stranger, rng=random.Random(3))
    await links.start()
    await stranger_links.start()
    await stranger.until(lambda: stranger.count("refused") > 0)
    refusal = stranger.log[0][2]
    assert isinstance(refusal, peer_pb2.Refusal)
    assert refusal.reason == peer_pb2.Refusal.REASON_NOT_A_MEMBER
    assert "node-3 with member id 0000000000000003 is not a member" in refusal.message
    assert node.log == []
    for each in (links, stranger_links, server, stranger_server):
        await each.stop()


async def test_a_peer_is_found_at_its_other_address_while_a_stranger_has_the_first() -> None:
    stranger_server, stranger = await serve(3), RecordingNode(3)
    stranger_links = PeerLinks(stranger_server, [], stranger, rng=random.Random(3))
    await stranger_links.start()
    async with pair(is_started=False) as linked:
        linked.links[0] = PeerLinks(
            linked.servers[0],
            [address(2, stranger_server.port)],
            linked.nodes[0],
            rng=random.Random(1),
            other_addresses=lambda _: [f"127.0.0.1:{linked.ports[1]}"],
        )
        await linked.start()
        await linked.up()
        assert linked.nodes[0].count("refused") >= 1
        assert stranger.log == []
    await stranger_links.stop()
    await stranger_server.stop()


async def test_a_newer_stream_replaces_the_older_one_whose_frames_are_dropped() -> None:
    # The real node 1 must not dial again while the test's stream replaces its own.
    patient = replace(QUICK, reconnect_delay_s_min=600.0, reconnect_delay_s_max=600.0)
    async with pair(patient) as linked:
        impostor = RecordingNode(1, boot_nonce=9)
        _, writer = await dial(linked.ports[1])
        writer.write(framed(impostor.hello(TWO).SerializeToString()))
        node = linked.nodes[1]
        await node.until(lambda: node.count("down") == 1)
        replaced_at = [event for event, _, _ in node.log].index("down")
        assert node.log[replaced_at][2] == "replaced by a newer stream of the peer"
        writer.write(framed(numbered(1, 7).SerializeToString()))
        await node.until(lambda: node.count("frame") == 1)
        assert [event for event, _, _ in node.log[replaced_at + 1 :]] == ["up", "frame"]
        writer.close()


async def test_a_part_of_a_frame_is_reported_before_the_frame_is_whole() -> None:
    patient = replace(QUICK, reconnect_delay_s_min=600.0, reconnect_delay_s_max=600.0)
    async with pair(patient) as linked:
        _, writer = await dial(linked.ports[1])
        writer.write(framed(RecordingNode(1).hello(TWO).SerializeToString()))
        node = linked.nodes[1]
        await node.until(lambda: node.count("up") == 2)
        data = framed(numbered(1, 7).SerializeToString())
        writer.write(data[:-1])
        await node.until(lambda: node.part_sizes == [len(data) - 1])
        assert node.count("frame") == 0
        writer.write(data[-1:])
        await node.until(lambda: node.terms() == [7])
        assert node.part_sizes == [len(data) - 1]
        writer.close()


async def test_a_link_whose_peer_cannot_be_dialled_holds_frames_back() -> None:
    server = await serve(2)
    node = RecordingNode(2)
    links = PeerLinks(server, [address(1, 1)], node, rng=random.Random(2))
    await links.start()
    reader, writer = await dial(server.port)
    writer.write(framed(RecordingNode(1).hello(TWO).SerializeToString()))
    assert await read_message(reader) == b""
    writer.write(framed(numbered(1, 7).SerializeToString()))
    await asyncio.sleep(0.05)
    assert node.log == []
    writer.close()
    await links.stop()
    await server.stop()


class SilentPeer:
    """A peer that accepts our lanes but reads no frames on the named ones."""

    def __init__(self, *silent: Lane) -> None:
        self.silent = silent
        self.taken: list[int] = []
        self.stopping = asyncio.Event()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        prelude = await reader.readexactly(PRELUDE_BYTES)
        writer.write(prelude)
        await read_message(reader)
        writer.write(framed(b""))
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while LANE_OF_PRELUDE[prelude] not in self.silent:
                self.taken.append(peer_pb2.Frame.FromString(await read_message(reader)).term)
        await self.stopping.wait()
        writer.close()


@contextlib.asynccontextmanager
async def link_to(peer: SilentPeer, node: RecordingNode) -> AsyncIterator[PeerLinks]:
    """Connect our links to the peer. A plain connection stands in for the lane that the peer would dial."""
    listening = await asyncio.start_server(peer.serve, "127.0.0.1", 0)
    server = await serve(1)
    links = PeerLinks(server, [address(2, listening.sockets[0].getsockname()[1])], node, rng=random.Random(1))
    await links.start()
    _, writer = await dial(server.port)
    writer.write(framed(RecordingNode(2).hello(ONE).SerializeToString()))
    await node.until(lambda: node.count("up") == 1)
    yield links
    await links.stop()
    peer.stopping.set()
    writer.close()
    await server.stop()
    listening.close()


async def test_a_peer_that_reads_nothing_is_sent_no_more_than_the_bound() -> None:
    peer, node = SilentPeer(Lane.LIVE, Lane.BULK), RecordingNode(1)
    async with link_to(peer, node) as links:
        for lane_is_bulk in (False, True):
            sent_bytes = 0
            for round_ in range(200):
                frame = numbered(1, round_, 100_000)
                if links.send(TWO, frame, bulk=lane_is_bulk):
                    sent_bytes += frame.ByteSize()
                await asyncio.sleep(0.001)
            assert sent_bytes == links.pending_bytes(TWO, bulk=lane_is_bulk)
            assert QUICK.in_flight_bytes_max - 110_000 < sent_bytes <= QUICK.in_flight_bytes_max
        assert node.states() == ["up"]


async def test_a_blocked_bulk_lane_does_not_hold_up_the_live_lane() -> None:
    peer, node = SilentPeer(Lane.BULK), RecordingNode(1)
    async with link_to(peer, node) as links:
        async with asyncio.timeout(60):
            while not links.send(TWO, numbered(1, 0, 1_000_000), bulk=True):
                await asyncio.sleep(0.001)
            while links.send(TWO, numbered(1, 0, 1_000_000), bulk=True):
                await asyncio.sleep(0.001)
            for number in range(1, 101):
                assert links.send(TWO, numbered(1, number))
            while len(peer.taken) < 100:
                await asyncio.sleep(0.001)
        assert peer.taken == list(range(1, 101))
        assert links.pending_bytes(TWO, bulk=True) > 3_000_000


@pytest.mark.parametrize(
    "bad", [b"\xff\xff", numbered(3, 1).SerializeToString()], ids=["garbage", "other name"]
)
async def test_a_bad_frame_ends_the_stream_and_the_link_recovers(bad: bytes) -> None:
    async with pair() as linked:
        node = linked.nodes[1]
        reader, writer = await dial(linked.ports[1])
        writer.write(framed(RecordingNode(1).hello(TWO).SerializeToString()))
        assert await read_message(reader) == b""
        writer.write(framed(numbered(1, 1).SerializeToString(), bad))
        said = await asyncio.wait_for(reader.read(), 60)
        assert b"bad frame: " in said or b"replaced by a newer stream" in said
        writer.close()
        await linked.up()
        assert set(node.terms()) <= {1}


async def test_garbage_on_the_port_does_not_disturb_the_link() -> None:
    async with pair() as linked:
        for garbage in (b"GET / HTTP/1.1\r\n\r\n", b"\x80\x04\x95cos\nsystem\n", bytes(100_000)):
            reader, writer = await asyncio.open_connection("127.0.0.1", linked.ports[1])
            try:
                writer.write(garbage)
                writer.write_eof()
                await asyncio.wait_for(reader.read(), 60)
            except OSError:
                pass  # A reset is as good an answer as a normal close.
            writer.close()
        linked.links[0].send(TWO, numbered(1, 5))
        await linked.nodes[1].until(lambda: linked.nodes[1].count("frame") == 1)
        assert linked.nodes[1].states() == ["up"]


async def test_a_peer_that_moves_is_dialled_at_its_new_address() -> None:
    async with pair() as linked:
        await linked.stop(1)
        linked.ports[1] = 0
        await linked.restart(1)
        linked.ports[1] = linked.servers[1].port
        linked.links[0].set_peers([address(2, linked.ports[1])])
        await linked.up()
        linked.links[0].set_peers([])
        assert linked.nodes[0].states()[-1] == "down"
        assert not linked.links[0].send(TWO, peer_pb2.Frame())


async def test_a_port_in_use_is_refused_with_what_to_do() -> None:
    server = await serve(1)
    with pytest.raises(ConfigurationError, match=r"cannot listen for peers on .* set --peer-address"):
        await serve(2, server.port)
    await server.stop()


async def test_an_error_in_the_node_reaches_the_loops_exception_handler() -> None:
    def fail(member_id: MemberId, frame: peer_pb2.Frame) -> None:
        raise AssertionError("a bug")

    async with pair(is_started=False) as linked:
        reported: list[BaseException] = []
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: reported.append(context["exception"]))
        linked.nodes[1].on_frame = fail  # type: ignore[method-assign]
        await linked.start()
        await linked.up()
        linked.links[0].send(TWO, numbered(1, 1))
        await linked.nodes[0].until(lambda: linked.nodes[0].count("down") == 1)
        assert str(reported[0]) == "a bug"
        loop.set_exception_handler(None)


async def test_stopping_links_reports_nothing_to_their_node(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.ERROR):
        async with pair() as linked:
            await linked.stop(0)
            assert linked.nodes[0].states() == ["up"]
            await linked.nodes[1].until(lambda: linked.nodes[1].count("down") == 1)
    assert caplog.text == ""
