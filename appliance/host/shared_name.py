"""One mDNS name for the whole cluster, which leads to the shared address, or else to the leader.

Invariant: interfaces are never listed, because the service has no netlink. Callers pass the address to use. Source:
RFC 6762.
"""

from __future__ import annotations

import asyncio
import socket
from typing import Final

from zeroconf import (  # type: ignore[attr-defined]
    AddressResolverIPv4,
    DNSAddress,
    DNSText,
    Error,
    RecordUpdate,
    RecordUpdateListener,
    ServiceInfo,
    Zeroconf,
)
from zeroconf.asyncio import AsyncZeroconf

DOMAIN: Final = ".local."
SERVICE: Final = f"_raftberry-web._tcp{DOMAIN}"
CLUSTER_KEY: Final = b"cluster"
ADDRESS_KEY: Final = b"address"

TTL_S: Final = 10
"""The lifetime of the records. Programs that missed the next leader's announcement ask again after this time."""

LISTEN_MS: Final = 1_000


def service_info(name: str, address: str, port: int, cluster_id: str) -> ServiceInfo:
    """Return the service to announce. Its properties tell this cluster's answers from those of others."""
    return ServiceInfo(
        SERVICE,
        f"{name}.{SERVICE}",
        port=port,
        addresses=[socket.inet_aton(address)],
        server=f"{name}{DOMAIN}",
        properties={CLUSTER_KEY: cluster_id.encode(), ADDRESS_KEY: address.encode()},
        host_ttl=TTL_S,
        other_ttl=TTL_S,
    )


class Announcement:
    """The announcement of the name at one address, from start to stop. Loop thread."""

    def __init__(self, info: ServiceInfo, own_address: str) -> None:
        """Open the mDNS port. Raises OSError if that fails or `own_address` is no longer this machine's."""
        self._info = info
        self._zeroconf = AsyncZeroconf(interfaces=[own_address])

    async def start(self) -> None:
        """Announce the name, even if a dead leader's announcement is still cached in the network. Raises OSError."""
        try:
            await (await self._zeroconf.async_register_service(self._info, cooperating_responders=True))
        except Error as error:
            raise OSError(f"mDNS: {error!r}") from error

    async def stop(self) -> None:
        """Withdraw the name."""
        await self._zeroconf.async_close()


class Answers(RecordUpdateListener):
    """The answers received for a name."""

    def __init__(self, name: str, cluster_id: str) -> None:
        super().__init__()
        self._server = f"{name}{DOMAIN}".lower()
        self._service = f"{name}.{SERVICE}".lower()
        self._cluster_id = cluster_id.encode()
        self._addresses: set[str] = set()
        self._own: set[str] = set()

    def async_update_records(self, zc: Zeroconf, now: float, records: list[RecordUpdate]) -> None:
        for update in records:
            self.hear(update.new)

    def hear(self, record: object) -> None:
        if (
            isinstance(record, DNSAddress)
            and record.name.lower() == self._server
            and len(record.address) == 4
        ):
            self._addresses.add(socket.inet_ntoa(record.address))
        elif isinstance(record, DNSText) and record.name.lower() == self._service:
            info = ServiceInfo(SERVICE, record.name, properties=record.text)
            if info.properties.get(CLUSTER_KEY) == self._cluster_id:
                self._own.add((info.properties.get(ADDRESS_KEY) or b"").decode("ascii", "replace"))

    def foreign(self) -> list[str]:
        """Return the addresses that no leader of this cluster announced."""
        return sorted(self._addresses - self._own)


async def find_foreign(name: str, cluster_id: str, address: str) -> list[str]:
    """Ask the network of `address` for the name, and return the addresses outside this cluster. Raises OSError."""
    asking = AsyncZeroconf(interfaces=[address])
    responses = Answers(name, cluster_id)
    try:
        await asking.zeroconf.async_wait_for_start()
        asking.zeroconf.async_add_listener(responses, None)
        await asyncio.gather(
            AddressResolverIPv4(f"{name}{DOMAIN}").async_request(asking.zeroconf, LISTEN_MS),
            ServiceInfo(SERVICE, f"{name}.{SERVICE}").async_request(asking.zeroconf, LISTEN_MS),
            # The first answer ends a request, but other machines may answer later.
            asyncio.sleep(LISTEN_MS / 1_000),
        )
        return responses.foreign()
    except Error as error:
        raise OSError(f"mDNS: {error!r}") from error
    finally:
        await asking.async_close()
