"""The service of this machine, which `recover` and `restore` stop and start for a person at a terminal.

Invariant: without a terminal, or for another data directory than the service's, the service is left alone.
"""

from __future__ import annotations

import os
from contextlib import AbstractContextManager, nullcontext
from typing import Final

from appliance.cli import common
from appliance.cli.questions import is_at_terminal
from appliance.config.load import RUNTIME_DIRECTORY, Config, load
from appliance.errors import PermissionDenied, RaftberryError
from appliance.host import container, service
from appliance.rpc.methods import GET_STATUS
from raftberry.v1 import cluster_pb2
from raftberry_grpc.connection import Connection
from raftberry_grpc.endpoints import LOCAL_SOCKET, UNIX_PREFIX

STATUS_TIMEOUT_S: Final = 5.0
"""A node that takes longer for its status is treated as hung."""

START_TIMEOUT_S: Final = 60.0
"""The time for a node that has started to apply its log and take a write."""


def service_config() -> Config:
    """Load the configuration that this machine's service uses, regardless of the command's flags."""
    # The service gets neither this command's options nor its environment, but a container has one for both.
    environment = dict(os.environ) if container.volume() else {}
    environment[RUNTIME_DIRECTORY] = str(LOCAL_SOCKET.parent)
    return load(path=None, environment=environment, flags={})


class OwnService:
    """This machine's node service.

    It is *managed* if it runs on the given data directory and a user is at a terminal.
    """

    def __init__(self, config: Config) -> None:
        """Find out whether the service runs on the data directory of `config`. Raises PermissionDenied."""
        self._endpoint = ""
        if not (is_at_terminal() and service.is_running()):
            return
        own = service_config()
        if own.data.resolve() != config.data.resolve():
            return
        if not os.access(own.data, os.W_OK):
            raise PermissionDenied(f"use sudo: {own.data} belongs to the service. Nothing was changed")
        self._endpoint = f"{UNIX_PREFIX}{own.client.socket}"

    @property
    def is_managed(self) -> bool:
        """Whether the running command may stop and start the service."""
        return bool(self._endpoint)

    def stopped(self) -> AbstractContextManager[None]:
        """Return a context manager that stops the service and starts it again, or does nothing if it is not managed."""
        return service.stopped(common.note) if self.is_managed else nullcontext()

    def status(self) -> cluster_pb2.GetStatusResponse | None:
        """Fetch the service's status. Return None if it is not managed, does not answer, or is in no cluster."""
        if not self.is_managed:
            return None
        try:
            with self.connect_now() as connection:
                status = connection.call(GET_STATUS, cluster_pb2.GetStatusRequest())
        except RaftberryError:
            # A node that hangs, or fails at each start, is a usual reason for these commands.
            return None
        return status if status.peers else None

    def connect_now(self) -> Connection:
        """Return a connection to the managed service, which does not wait for it to start."""
        return Connection([self._endpoint], timeout_s=STATUS_TIMEOUT_S)

    def connect(self) -> Connection:
        """Return a connection to the managed service, which may still be starting."""
        return Connection([self._endpoint], timeout_s=START_TIMEOUT_S, waits_for_node=True)
