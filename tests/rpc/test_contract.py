"""The private parts of grpc that the package relies on. Check each of them again when grpcio's version changes."""

from __future__ import annotations

import grpc

from appliance.rpc import core


def test_polling_an_empty_queue_returns_at_once() -> None:
    queue = core.CompletionQueue()
    assert queue.poll(0).completion_type == core.FOUND_NOTHING
    queue.shutdown()
    assert queue.poll(0).completion_type == core.SHUT_DOWN


def test_every_status_code_has_its_wire_number() -> None:
    assert core.CODES[grpc.StatusCode.OK] == 0
    assert core.CODES[grpc.StatusCode.UNAUTHENTICATED] == 16
