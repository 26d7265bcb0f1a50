"""A port of the broker, which is open only while the broker is on.

Invariant: a port that cannot be opened is a problem for the status, and is tried again. It never ends the node. Loop
thread only.
"""

from __future__ import annotations

import errno
import logging
import resource
import socket
import ssl
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec import Struct

from appliance.host.accepting import Acceptor
from appliance.host.listening import listening_sockets

log = logging.getLogger(__name__)

OPEN_FILES: Final = 16_384
"""The soft limit on open files that the broker asks for: its connections, and those that have not logged in."""

BACKLOG: Final = 2_048
"""The listen backlog. A whole house connects at once after a failover."""


class PortOptions(Struct, frozen=True):
    option: str
    """The key of the configuration that sets the address."""

    address: str
    is_login_required: bool
    tls: Callable[[], ssl.SSLContext] | None = None
    """Returns the context for the next connection. Raises OSError. None for a port without TLS."""


class BrokerPort:
    def __init__(self, options: PortOptions, take: Callable[[PortOptions, socket.socket, Any], None]) -> None:
        self.options = options
        self._take = take
        self._acceptor: Acceptor | None = None
        self.problem = ""

    @property
    def is_open(self) -> bool:
        return self._acceptor is not None

    def open(self) -> None:
        """Open the port, or set `problem`. Idempotent."""
        options = self.options
        if self._acceptor is not None:
            return
        try:
            _allow_enough_files()
            if options.tls is not None:
                options.tls()
            listeners = listening_sockets(options.address, backlog=BACKLOG, is_any_family=True)
        except OSError as error:
            problem = (
                f"broker: {options.address} cannot be opened: {_reason(error)}, or change {options.option}"
            )
            if problem != self.problem:
                log.warning("%s", problem)
            self.problem = problem
            return
        self._acceptor = Acceptor(listeners, partial(self._take, options))
        self.problem = ""
        log.info("broker port opened address=%s tls=%s", options.address, "yes" if options.tls else "no")

    def close(self) -> None:
        """Close the port, but not its connections. Idempotent."""
        self.problem = ""
        if self._acceptor is not None:
            self._acceptor.close()
            self._acceptor = None
            log.info("broker port closed address=%s", self.options.address)


def _allow_enough_files() -> None:
    """Raise the process's soft limit on open files. A shell's is 1,024, which clients of the broker would use up."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 <= soft < min(hard, OPEN_FILES):
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, OPEN_FILES), hard))


def _reason(error: OSError) -> str:
    if error.errno == errno.EADDRINUSE:
        return "another program uses the port, such as Mosquitto; stop it (`sudo ss -ltnp` names it)"
    return f"{error.strerror or error}; fix that"
