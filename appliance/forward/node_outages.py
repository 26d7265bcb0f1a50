"""Waits while the cluster cannot answer."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from appliance import errors
from appliance.rpc.methods import GET_STATUS
from raftberry.v1 import cluster_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.refusals import may_try_elsewhere

PAUSE_S: Final = 1.0
"""The polling interval during an outage of the cluster."""

CONNECTED_AGAIN: Final = "connected again to the cluster"


def is_outage(error: errors.RaftberryError) -> bool:
    """Return whether a call that failed with this error may succeed later."""
    return may_try_elsewhere(error, is_repeatable=True)


def wait_for_cluster(
    connection: Connection,
    error: errors.RaftberryError,
    *,
    say: Callable[[str], None],
    check_stop: Callable[[], None],
) -> None:
    """Report an outage, and block until a node with a quorum answers. `check_stop` may raise to end the wait."""
    say(f"{error}; waiting for the cluster")
    while True:
        time.sleep(PAUSE_S)
        check_stop()
        try:
            if connection.call(GET_STATUS, cluster_pb2.GetStatusRequest()).has_quorum:
                say(CONNECTED_AGAIN)
                return
            connection.pass_over()
        except errors.RaftberryError as failure:
            if not is_outage(failure):
                raise
