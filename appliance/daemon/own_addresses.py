"""Follows this machine's addresses while a node runs: in its certificate, and in what it tells its peers.

Invariant: nothing is read from or written to the disk while the addresses stay the same. Called by serve.py; loop
thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from appliance.config.load import Config
from appliance.daemon.port_security import Trust, shared_address_in
from appliance.errors import StorageFailed
from appliance.host.listening import WILDCARDS
from appliance.host.machine_id import OwnAddresses, own_addresses
from appliance.security.keyring import Keyring
from appliance.util.addresses import split_address

log = logging.getLogger(__name__)

LOOK_EVERY_S: Final = 2.0


def move_advertised(config: Config, keyring: Keyring, addresses: OwnAddresses) -> bool:
    """Advertise another address if the machine has lost the chosen one, or has it again. Return whether it changed.

    A name stays. So does an address that the machine never had, since it may be forwarded, as to a container. `config`
    is the configuration as it was read.
    """
    known = keyring.advertised_host
    bound, _ = split_address(config.listening(known).peer.address, what="peer.address")
    if config.peer.advertise or bound not in WILDCARDS:
        return False
    try:
        if known in addresses.all and not keyring.chosen_address:
            keyring.remember_chosen_address()
        chosen = keyring.chosen_address
        wanted = chosen if chosen in addresses.all else addresses.routed
        if not chosen or wanted in ("", known, shared_address_in(keyring)):
            return False
        keyring.move_door(wanted)
    except StorageFailed as error:
        log.error("the advertised address does not follow this machine's: %s", error)
        return False
    log.warning("this machine's address changed: other nodes are told host=%s instead of %s", wanted, known)
    return True


class AddressFollower:
    """Acts on each change of the machine's addresses during one serving phase."""

    def __init__(self, config: Config, trust: Trust, restart: Callable[[], None]) -> None:
        """Prepare to follow. `config` is the configuration as it was read. `restart` ends the serving phase."""
        self._config = config
        self._trust = trust
        self._restart = restart
        self._seen: OwnAddresses | None = None

    async def run(self) -> None:
        """Poll until cancelled, since the service has no netlink. A node in plaintext has nothing to change."""
        while self._trust.is_secured:
            await asyncio.sleep(LOOK_EVERY_S)
            self.look(own_addresses())

    def look(self, addresses: OwnAddresses) -> None:
        """Follow the addresses if they have changed. A machine without any waits, as they usually come back."""
        if addresses == self._seen or not addresses.all:
            return
        self._seen = addresses
        if move_advertised(self._config, self._trust.keyring, addresses):
            # Peers learn an address from the hello of a new connection.
            self._restart()
        else:
            self._trust.renew_or_log("this machine's address")
