"""StreamWrite's bounds: what is in flight, and what happens when the client leaves."""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import Callable

import pytest
from grpc import StatusCode

from appliance import limits
from appliance.api.access import calling_as
from appliance.api.write import conversions
from appliance.api.write.conversions import Conversions
from appliance.api.write.stream import STREAM_IN_FLIGHT_BYTES_MAX, StreamWriter
from appliance.errors import Fatal, OutcomeUnknown, PermissionDenied
from appliance.model import Verdict
from appliance.node.access.access import Access
from appliance.node.access.tokens import hash_token
from appliance.replication.writes.outcome import Done
from appliance.state import OperationResult
from appliance.tsdb.encoding.batch_codec import decode_batch
from raftberry.internal.v1 import command_pb2
from raftberry.v1 import reading_pb2
from tests.memory_node import MemoryNode, until
from tests.replication.harness import FakeClock


class Client:
    """A fake call that sends the same request for ever, and keeps the responses."""

    def __init__(self, reading_count: int = 1) -> None:
        readings = reading_pb2.Readings(
            sensor="s",
            metric="m",
            time_unix_nano=range(reading_count),
            int_value=[7 * n * n % 1_000_003 << 40 for n in range(reading_count)],
        )
        self.raw = reading_pb2.StreamWriteRequest(readings=[readings]).SerializeToString()
        self.read_count = 0
        self.responses: list[reading_pb2.StreamWriteResponse] = []
        self.on_abandon: Callable[[], None] | None = None
        self.is_finished = False
        self.errors: list[Exception] = []

    def peer(self) -> str:
        return "ipv4:127.0.0.1:50000"

    def invocation_metadata(self):
        return ()

    def start(self, node: MemoryNode) -> None:
        self.conversions = Conversions(node)
        StreamWriter(node, self.conversions, self, self.errors.append).start()

    def receive(self, then: Callable[[bytes | None], None]) -> None:
        def give() -> None:
            self.read_count += 1
            then(self.raw)

        asyncio.get_running_loop().call_soon(give)

    def send(self, message: bytes, then: Callable[[bool], None]) -> None:
        self.responses.append(reading_pb2.StreamWriteResponse.FromString(message))
        asyncio.get_running_loop().call_soon(then, True)

    def finish(self) -> None:
        self.is_finished = True


async def settle(client: Client) -> None:
    """Let the stream run until it reads no more."""
    before = -1
    while client.read_count != before or client.conversions._waiting:
        before = client.read_count
        for _ in range(10):
            await asyncio.sleep(0)


@pytest.fixture
def pending(node: MemoryNode, monkeypatch: pytest.MonkeyPatch) -> list[Done]:
    """The callbacks of the writes that reached the node. The test decides their outcomes."""
    callbacks: list[Done] = []
    monkeypatch.setattr(node, "submit", lambda _operation, tell, **_: callbacks.append(tell))
    return callbacks


def applied_at(index: int) -> OperationResult:
    return OperationResult(Verdict.APPLIED, index=index, term=1)


async def test_reading_pauses_at_the_limit_of_requests_in_flight(
    node: MemoryNode, pending: list[Done]
) -> None:
    client = Client()
    client.start(node)
    await settle(client)
    assert client.read_count == len(pending) == limits.STREAM_IN_FLIGHT_MAX
    for tell in pending[:10]:
        tell(applied_at(7))
    await settle(client)
    assert client.read_count == limits.STREAM_IN_FLIGHT_MAX + 10
    assert len(client.responses) == 10


@pytest.mark.slow
async def test_reading_pauses_at_the_limit_of_bytes_in_flight(node: MemoryNode, pending: list[Done]) -> None:
    client = Client(reading_count=100_000)
    client.start(node)
    await settle(client)
    assert client.read_count == -(-STREAM_IN_FLIGHT_BYTES_MAX // len(client.raw))


async def test_reading_pauses_at_the_rate_of_the_token_and_nothing_is_refused(node: MemoryNode) -> None:
    token = command_pb2.CreateToken(name="t", hash=hash_token("t"), write=["*"], requests_per_second=50)
    await node.commit(command_pb2.Operation(create_token=token))
    clock, client = FakeClock(), Client()
    # Opening the stream is the first of the 50 requests.
    with calling_as(Access(lambda: node.state.access, clock, is_token_required=True).authorize("Bearer t")):
        client.start(node)
    await until(lambda: len(client.responses) >= 49)
    assert client.read_count == 50
    clock.now_ns += 200_000_000
    await until(lambda: len(client.responses) >= 59)
    assert client.read_count == 60
    assert not any(response.status.code for response in client.responses)
    client.on_abandon()


async def test_responses_keep_the_order_of_requests(node: MemoryNode, pending: list[Done]) -> None:
    client = Client()
    client.start(node)
    await settle(client)
    pending[1](applied_at(11))
    await settle(client)
    assert not client.responses
    pending[0](applied_at(10))
    await settle(client)
    assert [response.index for response in client.responses] == [10, 11]


@pytest.mark.slow
async def test_requests_in_flight_go_on_when_the_client_leaves(
    node: MemoryNode, caplog: pytest.LogCaptureFixture
) -> None:
    client = Client()
    node.write_errors.append(OutcomeUnknown("late"))
    with node.stalled_disk():
        client.start(node)
        await settle(client)
        client.on_abandon()
        assert client.is_finished
    await until(lambda: len(node.operations) == limits.STREAM_IN_FLIGHT_MAX)
    assert caplog.records == []


async def test_a_fatal_error_ends_the_call(node: MemoryNode, pending: list[Done]) -> None:
    client = Client()
    client.start(node)
    await settle(client)
    pending[0](Fatal("the disk failed"))
    await settle(client)
    assert [str(error) for error in client.errors] == ["the disk failed"]
    assert not client.responses


async def test_a_small_request_does_not_overtake_a_large_one(node: MemoryNode, monkeypatch) -> None:
    monkeypatch.setattr(conversions, "begin_slice", lambda: lambda: True)
    client = Client(100_000)
    client.start(node)
    await asyncio.sleep(0)
    client.raw = Client().raw
    await until(lambda: len(node.operations) >= 2)
    client.on_abandon()
    assert len(decode_batch(node.operations[0].write_batch).batch.times) == 100_000


async def test_a_refused_request_is_freed_without_the_garbage_collector(node: MemoryNode) -> None:
    client = Client()
    client.raw = reading_pb2.StreamWriteRequest(producer_id="p" * 100_000).SerializeToString()
    held_before = sys.getrefcount(client.raw)
    gc.disable()
    try:
        client.start(node)
        while len(client.responses) < 50:
            await asyncio.sleep(0)
        client.on_abandon()
        await settle(client)
        assert sys.getrefcount(client.raw) - held_before < 5
    finally:
        gc.enable()


@pytest.mark.parametrize("is_narrowed", [False, True], ids=["revoked", "narrowed"])
async def test_a_change_of_the_token_refuses_the_next_write_of_a_known_form(
    node: MemoryNode, is_narrowed: bool
) -> None:
    token = command_pb2.CreateToken(name="t", hash=hash_token("t"), write=["*"])
    await node.commit(command_pb2.Operation(create_token=token))
    await node.store("s", "m", {1: 1})
    access, client = Access(lambda: node.state.access, FakeClock(), is_token_required=True), Client()
    waiting = []
    client.receive = waiting.append
    with calling_as(access.authorize("Bearer t")):
        client.start(node)

    async def code_of_next() -> int:
        client.responses.clear()
        waiting.pop()(client.raw)
        await until(lambda: client.responses)
        return client.responses[0].status.code

    assert [await code_of_next() for _ in range(3)] == [0, 0, 0]
    if is_narrowed:
        token.write[:] = ["other"]
        await node.commit(command_pb2.Operation(create_token=token))
        with pytest.raises(PermissionDenied):
            client.conversions.convert_now(client.raw, access.authorize("Bearer t"))
    else:
        await node.commit(command_pb2.Operation(revoke_token={"name": "t"}))
    assert await code_of_next() == StatusCode.UNAUTHENTICATED.value[0]
