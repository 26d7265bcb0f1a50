"""Announces the cluster's shared name on one node: the holder of the shared address, or else the leader.

The name leads to the shared address while a node holds it, and otherwise to the leader that a majority follows.

Called by serve.py; loop thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, Protocol

from appliance.config.load import Config
from appliance.host.machine_id import host_name, primary_address
from appliance.host.shared_name import Announcement, service_info
from appliance.node.serving.keeper import ServingKeeper
from appliance.util.addresses import is_loopback, split_address

log = logging.getLogger(__name__)

LOOK_EVERY_S: Final = 0.5


class Announced(Protocol):
    async def start(self) -> None: ...

    async def stop(self) -> None: ...


class Announcer:
    """Announces the name of this node's cluster."""

    def __init__(
        self,
        name: str,
        *,
        is_leading: Callable[[], bool],
        find: Callable[[], str],
        find_own: Callable[[], str],
        make: Callable[[str, str], Announced],
    ) -> None:
        """Prepare the announcer. `find` returns the address that the name leads to, or an empty string.

        `find_own` returns the machine's address to announce it from. `make` creates an announcement from these two,
        and may raise OSError.
        """
        self._name = name
        self._is_leading = is_leading
        self._find = find
        self._find_own = find_own
        self._make = make
        self._addresses = ("", "")
        self._current: Announced | None = None
        self._problem = ""

    async def run(self) -> None:
        """Check repeatedly whether the announcement must change. Never returns."""
        while True:
            await self.look()
            await asyncio.sleep(LOOK_EVERY_S)

    async def look(self) -> None:
        """Announce, withdraw or move the name if necessary."""
        address = self._find() if self._is_leading() else ""
        addresses = (address, address and (self._find_own() or address))
        if addresses != self._addresses:
            self._addresses = addresses
            await self.withdraw()
        if address and self._current is None:
            try:
                self._current = self._make(*addresses)
                await self._current.start()
            except OSError as error:
                await self.withdraw()
                self._tell(str(error))
            else:
                self._tell("")
                log.info("the cluster's name leads here name=%s.local address=%s", self._name, address)

    async def withdraw(self) -> None:
        """Withdraw the name if it is announced."""
        current = self._current
        self._current = None
        if current is not None:
            await current.stop()

    def _tell(self, problem: str) -> None:
        """Log a problem when it changes, and not at every check."""
        if problem and problem != self._problem:
            log.warning("cannot announce the cluster's name name=%s.local reason=%s", self._name, problem)
        self._problem = problem


def announced_address(config: Config) -> str:
    """Return the address of this node's web port for the network, or an empty string if it has none.

    `config` has its addresses resolved.
    """
    host, _ = split_address(config.web.address, what="web.address")
    if is_loopback(host):
        return ""
    is_one = host.count(".") == 3 and host.replace(".", "").isdigit() and host != "0.0.0.0"
    return host if is_one else primary_address()


@asynccontextmanager
async def announcing(
    config: Config, cluster_id: str, is_leading: Callable[[], bool], serving: ServingKeeper
) -> AsyncIterator[None]:
    """Announce node.shared_name while the body runs and it is this node's turn."""
    name = config.node.shared_name
    host, port = split_address(config.web.address, what="web.address")
    # A machine with that name announces it itself. A second announcement would make it change its name.
    if not name or name.lower() == host_name().lower() or is_loopback(host):
        yield
        return
    announcer = Announcer(
        name,
        is_leading=lambda: serving.is_holder or (not serving.holder_name() and is_leading()),
        find=lambda: serving.address if serving.is_holder else announced_address(config),
        find_own=lambda: announced_address(config),
        make=lambda address, own: Announcement(service_info(name, address, port, cluster_id), own),
    )
    task = asyncio.create_task(announcer.run(), name="shared name")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
        await announcer.withdraw()
