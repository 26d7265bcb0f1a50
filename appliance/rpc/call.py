"""One call on the server's side: its request, its responses and its status.

Invariant: a status is sent once and is the last thing sent. After that, or after the client has left, nothing more is
given to gRPC's core. Call has every method of grpc.aio's ServicerContext, so that the services of the grpc packages
(health, reflection) run on it unchanged, in later versions too. Loop thread only.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NoReturn, TypeVar

import grpc

from appliance.rpc import core
from appliance.rpc.completions import Completions

Metadata = Sequence[tuple[str, str | bytes]]

T = TypeVar("T")

EOF: Final = None
"""The value that `read` returns after the client's last message."""

FOREVER_S: Final = 1e11
"""Seconds since 1970 (the year 5138). A later deadline counts as none."""

_OK: Final = grpc.StatusCode.OK
_OK_NUMBER: Final = core.CODES[_OK]


class CallOver(Exception):
    """The call has its status or its client has left, so nothing more can be sent."""


class Call:
    """The server's side of one gRPC call. Handlers get it as their context."""

    __slots__ = (
        "_call",
        "_code",
        "_completions",
        "_deadline_s",
        "_details",
        "_initial",
        "_is_cancelled",
        "_is_close_asked",
        "_is_opened",
        "_is_over",
        "_loop",
        "_metadata",
        "_on_end",
        "_peer",
        "_reset",
        "_trailing",
        "_write_flags",
        "method",
        "on_abandon",
        "serialize",
        "task",
    )

    def __init__(
        self,
        event: Any,
        loop: asyncio.AbstractEventLoop,
        completions: Completions,
        on_end: Callable[[Call], None],
    ) -> None:
        """Take over a call from the core. `event` is its answer to request_call.

        `on_end` is called once, when the core has finished the call.
        """
        self._call = event.call
        self._metadata = event.invocation_metadata
        self._deadline_s: float = event.call_details.deadline
        self.method: str = event.call_details.method.decode("utf-8", "replace")
        self._peer = ""
        self._loop = loop
        self._completions = completions
        self._on_end: tuple[Callable[[Call], None], ...] = (on_end,)
        self._is_opened = False
        """True once the initial metadata has been sent."""
        self._is_over = False
        """True once `end` was called. Independently, `_is_cancelled` is true once the client has left."""
        self._is_cancelled = False
        self._is_close_asked = False
        """True once `watch_close` has asked the core to report the client's leaving."""
        self._code = _OK
        self._details = ""
        self._initial: Metadata = ()
        self._trailing: Metadata = ()
        self._write_flags: int = core.NO_FLAGS
        self._reset: asyncio.TimerHandle | None = None
        self.serialize: Callable[[Any], bytes] | None = None
        self.task: asyncio.Task[None] | None = None
        """The task that runs the handler. It is cancelled when the client leaves."""

        self.on_abandon: Callable[[], None] | None = None
        """Called when the client leaves early or the port closes. For handlers that run without a task."""

    # request ---------------------------------------------------------------------------------------------

    def invocation_metadata(self) -> Metadata:
        return self._metadata  # type: ignore[no-any-return]

    def time_remaining(self) -> float | None:
        """Return the seconds until the client's deadline, or None if it set none."""
        return None if self._deadline_s > FOREVER_S else max(self._deadline_s - time.time(), 0.0)

    def peer(self) -> str:
        if not self._peer:
            self._peer = self._call.peer().decode("utf-8", "replace")
        return self._peer

    def auth_context(self) -> Mapping[str, Sequence[bytes]]:
        return {key.decode(): values for key, values in core.auth_context(self._call).items()}

    def peer_identities(self) -> Sequence[bytes] | None:
        return core.peer_identities(self._call)  # type: ignore[no-any-return]

    def peer_identity_key(self) -> str | None:
        key: bytes | None = core.peer_identity_key(self._call)
        return None if key is None else key.decode()

    def receive(self, then: Callable[[bytes | None], None]) -> None:
        """Call `then` later with the next request message.

        It gets None at the stream's end, or if the client has left.
        """
        if self._is_over or self._is_cancelled:
            self._loop.call_soon(then, EOF)
            return
        self._call.start_server_batch(
            (core.ReceiveMessage(core.NO_FLAGS),), lambda event: then(event.batch_operations[0].message())
        )

    async def read(self) -> bytes | None:
        """Return the client's next message, or EOF (None) after the last one."""
        message: asyncio.Future[bytes | None] = self._loop.create_future()
        self.receive(partial(_settle, message))
        return await message

    async def messages(self) -> AsyncIterator[bytes]:
        while (message := await self.read()) is not EOF:
            yield message

    # response --------------------------------------------------------------------------------------------

    def send(self, message: bytes, then: Callable[[bool], None]) -> None:
        """Send a message without waiting.

        Call `then` with True once the core has sent it, or with False if it cannot.
        """
        if self._is_over or self._is_cancelled:
            self._loop.call_soon(then, False)
            return
        sending = self._sending(message)
        self._call.start_server_batch(
            (sending,) if self._is_opened else (*self._opening(), sending), lambda event: then(event.success)
        )

    async def write(self, message: Any) -> None:
        """Send a message and wait until the core has taken it. Raises CallOver if the client has left."""
        data = message if self.serialize is None else self.serialize(message)
        sent: asyncio.Future[bool] = self._loop.create_future()
        self.send(data, partial(_settle, sent))
        if not await sent:
            raise CallOver

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        """Send the response headers now, so that the client knows that its call was accepted."""
        if not (self._is_opened or self._is_over or self._is_cancelled):
            self._initial = (*self._initial, *metadata)
            self._call.start_server_batch(self._opening(), _nothing)

    async def abort(
        self, code: grpc.StatusCode, details: str = "", trailing_metadata: Metadata = ()
    ) -> NoReturn:
        """Set the call's status, and raise CallOver. The server catches that, and sends the status."""
        self._code = code
        self._details = details
        self._trailing = trailing_metadata
        raise CallOver

    async def abort_with_status(self, status: grpc.Status) -> NoReturn:
        await self.abort(status.code, status.details, status.trailing_metadata or ())

    def set_code(self, code: grpc.StatusCode) -> None:
        """Set the status that `finish` sends. Only OK is sent together with a message."""
        self._code = code

    def set_details(self, details: str) -> None:
        self._details = details

    def set_trailing_metadata(self, trailing_metadata: Metadata) -> None:
        self._trailing = trailing_metadata

    def set_compression(self, compression: grpc.Compression) -> None:
        """Compress the responses if the client accepts that. Has an effect until the first message is sent."""
        self._initial = (*self._initial, (core.COMPRESSION_KEY, core.COMPRESSION_NAMES[compression]))

    def disable_next_message_compression(self) -> None:
        self._write_flags = core.NO_COMPRESSION

    def reset_after(self, seconds: float) -> None:
        """Reset the call after `seconds` if the client has not received the status by then.

        The status may be queued behind a message that the client does not read.
        """
        self._reset = self._loop.call_later(seconds, self._call.cancel)

    def code(self) -> grpc.StatusCode:
        """Return the status of the call. It is CANCELLED if the client left early."""
        return grpc.StatusCode.CANCELLED if self._is_cancelled else self._code

    def details(self) -> str:
        return self._details

    def trailing_metadata(self) -> Metadata:
        return self._trailing

    def cancelled(self) -> bool:
        """Return whether the client left, or the port closed, before the call ended."""
        return self._is_cancelled

    def done(self) -> bool:
        return self._is_over or self._is_cancelled

    def add_done_callback(self, callback: Callable[[Call], None]) -> None:
        """Call `callback` with this call when it has ended."""
        self._on_end += (callback,)

    # for the server --------------------------------------------------------------------------------------

    def watch_close(self) -> None:
        """Ask the core to report at once when the client leaves. Otherwise it reports that only at the end."""
        self._is_close_asked = True
        self._call.start_server_batch((core.ReceiveClose(core.NO_FLAGS),), self._closed)

    def finish(self, message: bytes | None = None) -> None:
        """End the call with the status that `abort` or `set_code` has set, by default OK.

        Only OK sends `message` first.
        """
        is_ok = self._code is _OK
        self.end(self._code, self._details, self._trailing, message=message if is_ok else None)

    def end(
        self, code: grpc.StatusCode, details: str, trailing: Metadata = (), *, message: bytes | None = None
    ) -> None:
        """Send the status, after an optional last message. Only the first call has an effect."""
        if self._is_over:
            return
        self._is_over = True
        if self._is_cancelled:
            self._run_end_callbacks()
            return
        self._code = code
        self._details = details
        closing = () if self._is_close_asked else (core.ReceiveClose(core.NO_FLAGS),)
        last = () if message is None else (self._sending(message),)
        status = core.SendStatus(
            trailing or None, _OK_NUMBER if code is _OK else core.CODES[code], details.encode(), core.NO_FLAGS
        )
        self._call.start_server_batch(
            (*closing, *self._opening(), *last, status), partial(self._completions.postpone, self._ended)
        )

    def abandon(self) -> None:
        """Mark the call as cancelled and stop its handler, because the client has left or the port closes."""
        self._is_cancelled = True
        self._forget_reset()
        if self.task is not None:
            self.task.cancel()
        if self.on_abandon is not None:
            self.on_abandon()

    def _opening(self) -> tuple[Any, ...]:
        if self._is_opened:
            return ()
        self._is_opened = True
        return (core.SendInitialMetadata(self._initial or None, core.NO_FLAGS),)

    def _sending(self, message: bytes) -> Any:
        flags = self._write_flags
        self._write_flags = core.NO_FLAGS
        return core.SendMessage(message, flags)

    def _closed(self, event: Any) -> None:
        if event.batch_operations[0].cancelled():
            self.abandon()

    def _forget_reset(self) -> None:
        """Cancel the timer of `reset_after`. It keeps this call alive, and the core's shutdown waits for all calls."""
        if self._reset is not None:
            self._reset.cancel()

    def _ended(self, event: Any) -> None:
        self._forget_reset()
        if not self._is_close_asked:
            self._is_cancelled |= bool(event.batch_operations[0].cancelled())
        self._run_end_callbacks()

    def _run_end_callbacks(self) -> None:
        for callback in self._on_end:
            callback(self)


def _settle(future: asyncio.Future[T], result: T) -> None:
    """Set the future's result, unless its waiter was cancelled in the meantime."""
    if not future.done():
        future.set_result(result)


def _nothing(_event: object) -> None:
    pass
