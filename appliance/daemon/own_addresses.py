"""Follows this machine's addresses while a node runs: in its certificate, and in the address that it advertises.

Invariant: nothing is read from or written to the disk while the addresses stay the same. Called by serve.py; loop
thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from ipaddress import IPv4Address
from typing import Final

from appliance.config.load import Config
from appliance.daemon.port_security import Trust, shared_address_in
from appliance.errors import StorageFailed
from appliance.host.container import published_host
from appliance.host.listening import WILDCARDS
from appliance.host.networks import OwnAddresses, own_addresses
from appliance.node.aligned_timers import aligned_delay_s
from appliance.security.keyring import Keyring
from appliance.util.addresses import read_address, split_address

log = logging.getLogger(__name__)

POLL_EVERY_S: Final = 2.0
"""The polling interval: how late a change of the machine's addresses is noticed."""

ANSWER_WITHIN_S: Final = 2.0
"""The timeout for probing an old address in the LAN. The owner's command waits for it."""


def move_advertised(config: Config, keyring: Keyring, addresses: OwnAddresses) -> bool:
    """Advertise another LAN address if the machine has lost the chosen one, or the chosen one if it is back.

    Return whether the advertised host changed. A host name stays. So does an address that the machine never had, since
    it may be forwarded, as to a container. `config` is the configuration as it was read.
    """
    known = keyring.advertised_host
    if _is_configured(config, keyring):
        return False
    try:
        if known in addresses.all and not keyring.chosen_address:
            keyring.remember_chosen_address()
        chosen = keyring.chosen_address
        wanted = chosen if chosen in addresses.all else next(iter(addresses.local), "")
        if not chosen or wanted in ("", known, shared_address_in(keyring)):
            return False
        keyring.set_advertised_host(wanted)
    except StorageFailed as error:
        log.error("the advertised address does not follow this machine's: %s", error)
        return False
    log.warning("this machine's address changed: other nodes are told host=%s instead of %s", wanted, known)
    return True


async def is_advertised_dead(config: Config, keyring: Keyring, addresses: OwnAddresses) -> bool:
    """Return whether the advertised address is a private one that the machine lacks, and a connection to it fails.

    Without a record of whether the machine ever had the address, only a probe tells a lost one from a forwarded one.
    A public address is not probed, as its router may refuse a connection from inside.

    Only the owner's commands ask this. At a start, a forwarder may be down for a moment, and nobody would read how to
    undo the change.
    """
    foreign = _foreign_address(config, keyring, addresses)
    if foreign is None or not foreign.is_private or keyring.has_address_record:
        return False
    _, port = split_address(config.listening(str(foreign)).client.address, what="client.address")
    try:
        async with asyncio.timeout(ANSWER_WITHIN_S):
            _, writer = await asyncio.open_connection(str(foreign), port)
    except OSError:
        return True
    writer.close()
    return False


def follow_update(config: Config, keyring: Keyring, peer_address: str, addresses: OwnAddresses) -> bool:
    """Advertise the address that `members update` gave this node, if its machine has that and lacks the advertised one.

    Return whether it changed. Otherwise the node puts its advertised address back into the list of members.
    """
    host, _ = read_address(peer_address)
    if host not in addresses.all or _foreign_address(config, keyring, addresses) is None:
        return False
    try:
        keyring.open_to_network(host)
    except StorageFailed as error:
        log.error("the advertised address does not follow the list of members: %s", error)
        return False
    log.warning("the owner has updated this member's address: other nodes are told host=%s", host)
    return True


def _foreign_address(config: Config, keyring: Keyring, addresses: OwnAddresses) -> IPv4Address | None:
    """Return the advertised host if it is an IPv4 address that this machine lacks and no option names, else None."""
    try:
        known = IPv4Address(keyring.advertised_host)
    except ValueError:
        return None
    is_own = known.is_loopback or str(known) in (*addresses.all, published_host())
    return None if is_own or _is_configured(config, keyring) else known


def _is_configured(config: Config, keyring: Keyring) -> bool:
    """Return whether the configuration fixes the peer address, by naming it or by binding to one address."""
    bound, _ = split_address(config.listening(keyring.advertised_host).peer.address, what="peer.address")
    return bool(config.peer.advertise or config.listed_address) or bound not in WILDCARDS


class AddressFollower:
    """Acts on each change of the machine's addresses during one serving phase."""

    def __init__(self, config: Config, trust: Trust, restart: Callable[[], None]) -> None:
        """Prepare to follow. `config` is the configuration as it was read. `restart` ends the serving phase."""
        self._config = config
        self._trust = trust
        self._restart = restart
        self._seen: OwnAddresses | None = None

    async def run(self) -> None:
        """Poll the machine's addresses until cancelled. Returns at once on a plaintext node.

        It polls because the service may not open a netlink socket.
        """
        while self._trust.is_secured:
            await asyncio.sleep(aligned_delay_s(POLL_EVERY_S))
            self.poll(own_addresses())

    def poll(self, addresses: OwnAddresses) -> None:
        """If the addresses have changed, renew the certificate, or advertise a new address and restart the ports.

        An empty list is ignored, because the addresses usually come back.
        """
        if addresses == self._seen or not addresses.all:
            return
        self._seen = addresses
        if move_advertised(self._config, self._trust.keyring, addresses):
            # Peers learn an address from the hello of a new connection.
            self._restart()
        else:
            self._trust.renew_or_log("this machine's address")
