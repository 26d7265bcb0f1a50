"""A stand-in for gRPC's core, whose threads and clock no test can move.

It joins the real clients to the real `appliance.rpc.Server`. A client that waits for an answer runs the loop.
HTTP/2, TLS and the limits on a message's size are missing: tests/rpc and tests/process have those.
"""

import asyncio
import math
import os
import socket
import time
from collections import deque
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import grpc

from appliance.rpc import core
from appliance.rpc.completions import Completions
from tests.scenarios.runner.virtual_time import WAIT_S_MAX

_CODES = {number: code for code, number in core.CODES.items()}


class LocalGrpc:
    """The servers of one loop by their addresses."""

    def __init__(self, loop):
        self.loop = loop
        self.servers = {}

    def patches(self):
        async def close():
            pass

        completions = SimpleNamespace(queue=None, postpone=self.loop.call_soon, close=close)
        operations = {
            "ReceiveClose": "receive_close",
            "ReceiveMessage": "receive_message",
            "SendInitialMetadata": "send_initial_metadata",
            "SendMessage": "send_message",
            "SendStatus": "send_status",
        }
        return [
            patch.object(Completions, "shared", lambda: completions),
            patch.object(core, "Server", lambda *_: _Server(self)),
            patch.multiple(core, **{name: partial(_operation, one) for name, one in operations.items()}),
            patch.object(grpc, "insecure_channel", lambda target, options=(): _Channel(self, target)),
        ]


def _operation(method, *arguments):
    return method, arguments


class _Server:
    def __init__(self, network):
        self._network = network
        self._address = ""
        self.take = None

    def add_http2_port(self, address):
        self._address = address.decode()
        kind, _, rest = self._address.partition(":")
        if kind == "unix":
            with socket.socket(socket.AF_UNIX) as listener:
                listener.bind(rest)
        # gRPC answers 1 for an address without a port.
        return int(rest) if rest.isdigit() else 1

    def start(self):
        self._network.servers[_absolute(self._address)] = self

    def request_call(self, _queue, _notifications, take):
        self.take = take

    def shutdown(self, _queue, done):
        del self._network.servers[_absolute(self._address)]
        self._network.loop.call_soon(done, None)

    def _ignore(self, *_):
        pass

    register_completion_queue = cancel_all_calls = destroy = _ignore


def _absolute(address):
    return os.path.abspath(address.removeprefix("unix:")) if address.startswith("unix:") else address


class _Channel:
    def __init__(self, network, target):
        self._begin = partial(_Call, network, target)

    def unary_unary(self, *method):
        return lambda request, **options: list(self._begin(*method, iter([request]), **options))[0]  # noqa: RUF015 - the status follows the message

    def unary_stream(self, *method):
        return lambda request, **options: self._begin(*method, iter([request]), **options)

    def stream_stream(self, *method):
        return partial(self._begin, *method, is_streamed=True)

    def close(self):
        pass


class _Failure(grpc.RpcError):
    def __init__(self, code, details, trailing=()):
        super().__init__(code, details)
        self.code = lambda: code
        self.details = lambda: details
        self.trailing_metadata = lambda: trailing


grpc.Call.register(_Failure)


class _Call:
    """One call. The client iterates over its responses, and the server starts batches of operations on it."""

    def __init__(
        self, network, target, path, encode, decode, requests, *, timeout=None, metadata=(), is_streamed=False
    ):
        self._loop = network.loop
        self._requests = map(encode, requests)
        self._decode = decode
        self._is_streamed = is_streamed
        self._ends_s = None if timeout is None else time.monotonic() + timeout
        self._to_server = asyncio.Queue()
        self._to_client = asyncio.Queue()
        self._is_cancelled = False
        self._on_close = deque()
        self._is_closed = False
        self._send_next()
        if not is_streamed:
            # As gRPC does, end the requests after the only one.
            self._send_next()
        server = network.servers.get(_absolute(target))
        if server is None:
            self._to_client.put_nowait(_Failure(grpc.StatusCode.UNAVAILABLE, "Connection refused"))
            return
        deadline_s = math.inf if timeout is None else time.time() + timeout
        details = SimpleNamespace(method=path.encode(), deadline=deadline_s)
        head = SimpleNamespace(
            success=True, call=self, call_details=details, invocation_metadata=tuple(metadata or ())
        )
        self._loop.call_soon_threadsafe(server.take, head)

    # the client's side

    def __iter__(self):
        while isinstance(answer := self._next_answer(), bytes):
            yield self._decode(answer)
            # A stream of requests gets one response for each, so they can take turns in one thread.
            if self._is_streamed:
                self._send_next()
        if answer.code() is not grpc.StatusCode.OK:
            raise answer

    def _send_next(self):
        request = next(self._requests, None)
        self._loop.call_soon_threadsafe(self._to_server.put_nowait, request)

    def _next_answer(self):
        with self._loop.lock, suppress(asyncio.QueueEmpty):
            return self._to_client.get_nowait()
        with suppress(TimeoutError):
            left_s = WAIT_S_MAX if self._ends_s is None else self._ends_s - time.monotonic()
            return self._loop.wait(self._to_client.get(), left_s)
        self.cancel()
        if self._ends_s is None:
            # The user ends a command that follows a stream.
            raise KeyboardInterrupt
        return _Failure(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")

    def cancel(self):
        self._loop.call_soon_threadsafe(self._close, True)

    # the server's side

    def peer(self):
        return b"ipv4:127.0.0.1:50000"

    def start_server_batch(self, operations, done):
        is_waiting = False
        for method, arguments in operations:
            is_waiting |= bool(getattr(self, f"_{method}")(done, *arguments))
        if not is_waiting:
            self._complete(done)

    def _receive_message(self, done, _flags):
        receiving = self._loop.create_task(self._to_server.get())
        receiving.add_done_callback(
            lambda _: receiving.cancelled() or self._complete(done, receiving.result())
        )
        return True

    def _receive_close(self, done, _flags):
        if not self._is_closed:
            self._on_close.append(done)
        return not self._is_closed

    def _send_initial_metadata(self, _done, _metadata, _flags):
        pass

    def _send_message(self, _done, message, _flags):
        self._to_client.put_nowait(message)

    def _send_status(self, _done, trailing, code, details, _flags):
        self._to_client.put_nowait(_Failure(_CODES[code], details.decode(), trailing or ()))
        self._loop.call_soon(self._close, False)

    def _close(self, is_cancelled):
        if not self._is_closed:
            self._is_closed, self._is_cancelled = True, is_cancelled
            self._to_server.put_nowait(None)
            while self._on_close:
                self._complete(self._on_close.popleft())

    def _complete(self, done, message=None):
        result = SimpleNamespace(message=lambda: message, cancelled=lambda: self._is_cancelled)
        self._loop.call_soon(done, SimpleNamespace(success=not self._is_cancelled, batch_operations=[result]))
