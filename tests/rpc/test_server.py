"""The server against grpc's own client: every call gets one status, and nothing outlives its port."""

from __future__ import annotations

import asyncio
import gc
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import grpc
import pytest
from grpc import aio

from appliance.rpc import EOF, Call, Immediate, Server

Serve = Callable[..., Awaitable["Served"]]


class Answer:
    """An answer that can be referred to weakly, unlike bytes."""


class Served:
    """A server with one service, and a channel to it."""

    def __init__(self, handlers: dict[str, Any]) -> None:
        self.ended: list[tuple[str, grpc.StatusCode]] = []
        self.server = Server(
            (grpc.method_handlers_generic_handler("test", handlers),),
            on_end=lambda call: self.ended.append((call.method, call.code())),
        )
        self.port = self.server.listen("127.0.0.1:0")
        self.server.start()
        self.channel = aio.insecure_channel(f"127.0.0.1:{self.port}")

    def unary(self, method: str = "call") -> aio.UnaryUnaryMultiCallable[bytes, bytes]:
        return self.channel.unary_unary(f"/test/{method}")

    async def until_ended(self, count: int) -> None:
        """Wait until the server has ended this many calls. A client gets its answer slightly earlier."""
        async with asyncio.timeout(60):
            while len(self.ended) < count:
                await asyncio.sleep(0.001)

    async def close(self) -> None:
        await self.channel.close()
        await self.server.stop(None)


@pytest.fixture
async def serve() -> AsyncIterator[Serve]:
    opened: list[Served] = []

    async def serve(**handlers: Any) -> Served:
        opened.append(Served(handlers))
        return opened[-1]

    yield serve
    for served in opened:
        await served.close()


async def echo(request: bytes, _call: Call) -> bytes:
    return request


async def test_a_coroutine_answers(serve: Serve) -> None:
    served = await serve(call=grpc.unary_unary_rpc_method_handler(echo))
    assert await served.unary()(b"21.5") == b"21.5"
    await served.until_ended(1)
    assert served.ended == [("/test/call", grpc.StatusCode.OK)]


async def test_a_method_without_a_task_can_answer_later(serve: Serve) -> None:
    waiting: list[Call] = []
    served = await serve(call=Immediate(lambda _request, call: waiting.append(call)))
    answer = asyncio.ensure_future(served.unary()(b"?"))
    async with asyncio.timeout(60):
        while not waiting:
            await asyncio.sleep(0.001)
    waiting[0].finish(b"!")
    waiting[0].finish(b"a second answer goes nowhere")
    assert await answer == b"!"


async def test_the_memory_of_admitted_connections_is_bounded(serve: Serve, monkeypatch) -> None:
    monkeypatch.setattr("appliance.rpc.server.ADMISSIONS_MAX", 2)
    served = await serve(call=Immediate(lambda request, call: call.finish(request), readmit=lambda: None))
    for port in range(5):
        monkeypatch.setattr(Call, "peer", lambda _, port=port: f"ipv4:127.0.0.1:{port}")
        assert await served.unary()(b"?") == b"?"
        assert 0 < len(served.server._admissions) <= 2


@pytest.mark.slow
async def test_a_thousand_calls_at_once_each_get_their_own_answer(serve: Serve) -> None:
    served = await serve(call=Immediate(lambda request, call: call.finish(request)))
    requests = [str(number).encode() for number in range(1_000)]
    assert await asyncio.gather(*(served.unary()(request) for request in requests)) == requests
    await served.until_ended(1_000)
    assert {code for _, code in served.ended} == {grpc.StatusCode.OK}


async def test_a_stream_is_read_and_written_in_order(serve: Serve) -> None:
    async def double(_requests: object, call: Call) -> None:
        while (request := await call.read()) is not EOF:
            await call.write(request + request)

    served = await serve(call=grpc.stream_stream_rpc_method_handler(double))
    stream: Any = served.channel.stream_stream("/test/call")()
    for number in range(100):
        await stream.write(str(number).encode())
        assert await stream.read() == str(number).encode() * 2
    await stream.done_writing()
    assert await stream.read() is aio.EOF
    assert await stream.code() is grpc.StatusCode.OK


async def test_an_asynchronous_generator_is_closed_when_its_client_leaves(serve: Serve) -> None:
    closed = asyncio.Event()

    async def count(_request: bytes, _call: Call) -> AsyncIterator[bytes]:
        try:
            while True:
                yield b"tick"
                await asyncio.sleep(0.001)
        finally:
            closed.set()

    served = await serve(call=grpc.unary_stream_rpc_method_handler(count))
    stream: Any = served.channel.unary_stream("/test/call")(b"")
    assert await stream.read() == b"tick"
    stream.cancel()
    async with asyncio.timeout(60):
        await closed.wait()
    await served.until_ended(1)
    assert served.ended == [("/test/call", grpc.StatusCode.CANCELLED)]


async def test_a_cancelled_call_is_freed_without_a_garbage_collection(serve: Serve) -> None:
    answers: list[weakref.ref[Answer]] = []

    async def wait(_request: bytes, call: Call) -> bytes:
        answer = Answer()
        answers.append(weakref.ref(answer))
        await call.write(b"begun")
        await asyncio.Event().wait()
        return repr(answer).encode()

    served = await serve(call=grpc.unary_stream_rpc_method_handler(wait))
    stream: Any = served.channel.unary_stream("/test/call")(b"")
    assert await stream.read() == b"begun"
    gc.disable()
    try:
        stream.cancel()
        await served.until_ended(1)
        for _ in range(10):
            await asyncio.sleep(0)
        assert answers[0]() is None
    finally:
        gc.enable()


async def test_a_call_that_is_cancelled_before_its_first_step_ends(serve: Serve) -> None:
    def parse(request: bytes) -> bytes:
        # The loop runs this before the task that the server is about to create.
        asyncio.get_running_loop().call_soon(cancel)
        return request

    def cancel() -> None:
        for call in list(served.server._calls):
            call.abandon()

    served = await serve(call=grpc.unary_unary_rpc_method_handler(echo, request_deserializer=parse))
    asking = asyncio.ensure_future(served.unary()(b""))
    await served.until_ended(1)
    assert served.ended == [("/test/call", grpc.StatusCode.CANCELLED)]
    asking.cancel()


async def test_an_abort_brings_its_status_and_details(serve: Serve) -> None:
    async def refuse(_request: bytes, call: Call) -> bytes:
        await call.abort(grpc.StatusCode.OUT_OF_RANGE, "too late", (("why-bin", b"\x00\xff"),))

    served = await serve(call=grpc.unary_unary_rpc_method_handler(refuse))
    with pytest.raises(aio.AioRpcError) as caught:
        await served.unary()(b"")
    assert (caught.value.code(), caught.value.details()) == (grpc.StatusCode.OUT_OF_RANGE, "too late")
    assert dict(caught.value.trailing_metadata() or ())["why-bin"] == b"\x00\xff"
    await served.until_ended(1)
    assert served.ended == [("/test/call", grpc.StatusCode.OUT_OF_RANGE)]


@pytest.mark.parametrize("is_immediate", [False, True])
async def test_a_bug_fails_only_its_own_call_and_is_logged(
    serve: Serve, caplog: pytest.LogCaptureFixture, *, is_immediate: bool
) -> None:
    def begin(_request: bytes, _call: Call) -> None:
        raise ZeroDivisionError("a bug")

    async def run(request: bytes, call: Call) -> bytes:
        begin(request, call)
        return b""

    broken: Any = Immediate(begin) if is_immediate else grpc.unary_unary_rpc_method_handler(run)
    served = await serve(broken=broken, call=grpc.unary_unary_rpc_method_handler(echo))
    with pytest.raises(aio.AioRpcError) as caught:
        await served.unary("broken")(b"")
    assert caught.value.code() is grpc.StatusCode.INTERNAL
    assert "a bug" not in str(caught.value.details())
    assert "ZeroDivisionError" in caplog.text
    assert await served.unary()(b"alive") == b"alive"


async def test_the_error_for_an_unknown_method_names_it(serve: Serve) -> None:
    served = await serve(call=grpc.unary_unary_rpc_method_handler(echo))
    with pytest.raises(aio.AioRpcError) as caught:
        await served.unary("nothing")(b"")
    assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED
    assert "/test/nothing" in str(caught.value.details())


async def test_bytes_that_are_not_a_request_are_refused_without_a_log_line(
    serve: Serve, caplog: pytest.LogCaptureFixture
) -> None:
    served = await serve(call=grpc.unary_unary_rpc_method_handler(echo, request_deserializer=int))
    with pytest.raises(aio.AioRpcError) as caught:
        await served.unary()(b"no number")
    assert caught.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert not caplog.records


async def test_a_handler_sees_the_clients_deadline_or_none(serve: Serve) -> None:
    seen: list[float | None] = []

    def begin(_request: bytes, call: Call) -> None:
        seen.append(call.time_remaining())
        call.finish(b"")

    served = await serve(call=Immediate(begin))
    await served.unary()(b"")
    await served.unary()(b"", timeout=100)
    assert seen[0] is None
    assert seen[1] is not None
    # gRPC rounds a timeout up when it sends it.
    assert 90 < seen[1] < 110


async def test_calls_still_running_after_the_grace_period_are_cancelled(serve: Serve) -> None:
    started, ended = asyncio.Event(), asyncio.Event()

    async def wait(_request: bytes, _call: Call) -> bytes:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()
        return b""

    forgotten: list[Call] = []
    served = await serve(
        call=grpc.unary_unary_rpc_method_handler(wait),
        never=Immediate(lambda _request, call: forgotten.append(call)),
    )
    calls = [asyncio.ensure_future(served.unary(method)(b"")) for method in ("call", "never")]
    await started.wait()
    await served.server.stop(0.05)
    assert ended.is_set()
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert all(isinstance(outcome, aio.AioRpcError) for outcome in outcomes)
    for call in forgotten:
        call.finish(b"an outcome that comes after the port closed")


async def test_a_call_that_waits_for_the_loop_when_the_port_closes_is_answered(
    serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    arrived: asyncio.Queue[Any] = asyncio.Queue()
    take = Server._take
    monkeypatch.setattr(Server, "_take", lambda _server, event: arrived.put_nowait(event))
    served = await serve(call=grpc.unary_unary_rpc_method_handler(echo))
    answer = served.unary()(b"21.5")
    event = await arrived.get()
    asyncio.get_running_loop().call_soon(take, served.server, event)
    del event
    await served.server.stop(60)
    assert await answer == b"21.5"


async def test_a_busy_client_gets_its_last_answer_after_the_goaway(
    serve: Serve, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise its next call would cross the GOAWAY, and the core would answer that with CANCELLED."""
    served = await serve(call=Immediate(lambda _, call: call.finish(b"%d" % served.server._is_taking)))
    assert await served.unary()(b"") == b"1"
    sleep = asyncio.sleep

    async def hold_until_a_call_waits(_seconds: float) -> None:
        while not served.server._held and not answer.done():
            await sleep(0.001)

    monkeypatch.setattr(asyncio, "sleep", hold_until_a_call_waits)
    answer = served.unary()(b"")
    await served.server.stop(60)
    assert await answer == b"0"


async def test_a_call_that_ends_within_the_grace_is_answered(serve: Serve) -> None:
    started = asyncio.Event()

    async def slow(_request: bytes, _call: Call) -> bytes:
        started.set()
        await asyncio.sleep(0.05)
        return b"in time"

    served = await serve(call=grpc.unary_unary_rpc_method_handler(slow))
    answer = asyncio.ensure_future(served.unary()(b""))
    await started.wait()
    await served.server.stop(60)
    assert await answer == b"in time"


async def test_a_port_in_use_is_an_os_error(serve: Serve) -> None:
    served = await serve(call=grpc.unary_unary_rpc_method_handler(echo))
    second = Server((), options=(("grpc.so_reuseport", 0),))
    try:
        with pytest.raises(OSError, match=str(served.port)):
            second.listen(f"127.0.0.1:{served.port}")
    finally:
        await second.stop(None)


async def test_a_call_has_every_method_of_the_class_that_it_replaces() -> None:
    """Services of the grpc packages may call any of them."""
    theirs = {name for name in vars(aio.ServicerContext) if not name.startswith("_")}
    assert theirs
    assert theirs <= set(dir(Call))


async def test_a_handler_sets_code_details_and_metadata_without_raising(serve: Serve) -> None:
    done: list[grpc.StatusCode] = []

    async def refuse(_request: bytes, call: Call) -> bytes:
        call.add_done_callback(lambda ended: done.append(ended.code()))
        await call.send_initial_metadata((("begins", "yes"),))
        call.set_code(grpc.StatusCode.NOT_FOUND)
        call.set_details("no such thing")
        call.set_trailing_metadata((("reason", "none"),))
        assert not call.done()
        return b"is not sent"

    served = await serve(call=grpc.unary_unary_rpc_method_handler(refuse))
    with pytest.raises(aio.AioRpcError) as refused:
        await served.unary()(b"")
    error = refused.value
    assert (error.code(), error.details()) == (grpc.StatusCode.NOT_FOUND, "no such thing")
    assert ("begins", "yes") in tuple(error.initial_metadata())
    assert ("reason", "none") in tuple(error.trailing_metadata())
    await served.until_ended(1)
    assert done == [grpc.StatusCode.NOT_FOUND]


async def test_a_not_implemented_error_without_its_status_is_a_bug(
    serve: Serve, caplog: pytest.LogCaptureFixture
) -> None:
    async def forgotten(_request: bytes, _call: Call) -> bytes:
        raise NotImplementedError

    served = await serve(call=grpc.unary_unary_rpc_method_handler(forgotten))
    with pytest.raises(aio.AioRpcError) as failed:
        await served.unary()(b"")
    assert failed.value.code() is grpc.StatusCode.INTERNAL
    assert "NotImplementedError" in caplog.text


async def test_a_stop_that_is_cancelled_while_it_holds_calls_still_shuts_down():
    server = Server([])
    port = server.listen("127.0.0.1:0")
    server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
        with pytest.raises(grpc.RpcError):
            await channel.unary_unary("/test/call")(b"")
        stopping = asyncio.create_task(server.stop(grace=3_600))
        await asyncio.sleep(0)
        assert server._held is not None
        stopping.cancel()
        await asyncio.wait([stopping])
        assert server._held is None
    await server._down
    await server.stop(None)
