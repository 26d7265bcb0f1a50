"""Reports the failures of a `forward` that runs by hand to a node, which shows them as problems.

The report is a call that stays open, so it ends with this process, however that ends. Nothing is stored.

Invariant: no failure to report disturbs the forwarding.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import grpc

from appliance import errors
from appliance.forward.forwarder import Forwarder
from appliance.forwarding import ForwardStatus
from appliance.rpc.methods import REPORT_FORWARD
from raftberry.v1 import forward_report_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.refusals import Refusals

LOOK_EVERY_S: Final = 1.0

RETRY_S: Final = 10.0
"""The pause after a node has not taken a report. It is shorter than an all-clear waits."""


@contextmanager
def reporting_status(connection: Connection, forwarder: Forwarder) -> Iterator[None]:
    """Keep a node informed of a forwarder's failures while the body runs."""
    is_over = threading.Event()
    own = connection.clone()
    threading.Thread(
        target=_keep_reporting, args=(own, forwarder, is_over), name="report", daemon=True
    ).start()
    try:
        yield
    finally:
        is_over.set()
        own.abort()


def _keep_reporting(connection: Connection, forwarder: Forwarder, is_over: threading.Event) -> None:
    call: grpc.Call | None = None
    reported: ForwardStatus | None = None
    retry_s = 0.0
    # The error is that of a connection which was aborted at the end.
    with connection, suppress(errors.RaftberryError):
        while not is_over.is_set():
            time.sleep(LOOK_EVERY_S)
            status = forwarder.forwarding.status if forwarder.forwarding else ForwardStatus()
            is_current = status == reported and (call is None or call.is_active())
            if is_current or time.monotonic() < retry_s:
                continue
            replaced, call, reported = call, None, status
            if _may_be_problem(status):
                call = _open_report(connection, forwarder.position_name, status)
                if call is None:
                    reported, retry_s = None, time.monotonic() + RETRY_S
            # Only now, so that the problem has no gap.
            if replaced is not None:
                replaced.cancel()


def _may_be_problem(status: ForwardStatus) -> bool:
    return status.is_failing or any((status.refused_count, status.refused_series_count, status.lost_count))


def _open_report(connection: Connection, name: str, status: ForwardStatus) -> grpc.Call | None:
    """Open a report at the first node that takes it, and wait until it counts there."""
    request = forward_report_pb2.ReportForwardRequest(
        name=name, status=status.message(), now_unix_nano=time.time_ns()
    )
    method = REPORT_FORWARD
    for address in connection.round(Refusals(), is_stream=True):
        # gRPC raises ValueError for a channel that was closed meanwhile.
        with suppress(errors.RaftberryError, grpc.RpcError, ValueError):
            open_call: grpc.UnaryStreamMultiCallable[Any, Any] = connection.ready_channel(
                address
            ).unary_stream(method.path, method.request.SerializeToString, method.response.FromString)
            call = open_call(request, metadata=connection.metadata)
            if next(call, None) is not None:
                connection.note_success(address)
                return call
    return None
