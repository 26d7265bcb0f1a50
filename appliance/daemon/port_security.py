"""Decides whether a node's ports are plaintext or encrypted, and provides their certificates.

Invariant: a port that other machines can reach is encrypted, unless the configuration says `insecure`. A secured node
has a certificate before its first port opens. Called by serve.py; loop thread.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from appliance.config.load import Config
from appliance.daemon.web_tls import WebTls
from appliance.errors import ConfigurationError, StorageFailed
from appliance.host import container
from appliance.host.machine_id import MDNS_DOMAIN, host_name, primary_address
from appliance.model import Member, MemberId, member_host
from appliance.node.access.tokens import NO_FINGERPRINT
from appliance.peers.authority import fetch_authority
from appliance.peers.credentials import NotWhoItClaims, PeerCredentials
from appliance.peers.wire import PeerAddress
from appliance.replication.status import Problem, SecurityStatus
from appliance.security import profile
from appliance.security.keyring import AUTHORITY_FILE, Authority, Keyring
from appliance.security.web_certificate import load_pair
from appliance.storage.identity import Identity
from appliance.times.retry_delay import RetryDelay
from appliance.util.addresses import direct_host, is_loopback, split_address

log = logging.getLogger(__name__)

RENEWAL_PERIOD_S: Final = 3_600.0
"""The interval of checks that the certificate still names this machine. A new address renews it sooner."""

FETCH_DELAY_S_MIN: Final = 1.0
"""The first delay between attempts to fetch the CA's key. Until it has the key, a node admits no other."""

FETCH_DELAY_S_MAX: Final = 60.0
"""The cap of that backoff, for members that stay unreachable."""

SOCKET_PATH_BYTES_MAX: Final = 107
"""The size of sun_path in unix(7), without its zero byte."""


class Trust:
    """The TLS state of one node for one serving phase: whether its ports are encrypted, and their certificates."""

    def __init__(self, config: Config, keyring: Keyring, identity: Identity) -> None:
        """Load the state from the keyring. `config` has its addresses resolved."""
        self._config = config
        self.keyring = keyring
        self._cluster_id = identity.cluster_id
        self._member_id = identity.member_id
        self._superseded = identity.superseded
        self._former_hosts = [member_host(old, identity.member_id_in(old)) for old in identity.superseded]
        self._shared_address = shared_address_in(keyring)
        is_meant_for_others = config.is_reachable or bool(keyring.advertised_host)
        self.is_secured = is_meant_for_others and not config.security.insecure
        self.peer_credentials: PeerCredentials | None = None
        self._web: WebTls | None = None
        self._owners_files = config.web.certificate_file, config.web.key_file

    @property
    def is_token_required(self) -> bool:
        return self.is_secured or self._config.security.require_tokens

    @property
    def fingerprint(self) -> bytes:
        """The fingerprint of the cluster's CA, for tokens. Zeros if clients do not need it."""
        return (
            self.keyring.authority.fingerprint
            if self.is_secured and self.keyring.authority
            else NO_FINGERPRINT
        )

    def opening_warning(self, token_names: Sequence[str]) -> str:
        """Return what becomes of these tokens when the node begins to encrypt, or "" if nothing does.

        A token that was made without encryption lacks the CA's fingerprint, so its clients go on sending plain text.
        """
        if self.is_secured or not token_names:
            return ""
        names = ", ".join(token_names)
        remedy = (
            "a new token (`sudo raftberry token revoke NAME`, then `token create`), or let it use TLS with the "
            "certificate of `sudo raftberry token ca`"
        )
        if self.keyring.authority and not self.keyring.authority.is_of(self._cluster_id):
            # The CA has served an earlier cluster, and a token's stored hash does not show its fingerprint.
            return (
                f"these tokens keep working if they were made while the cluster was encrypted: {names}. "
                f"A program with another one needs TLS now: give it {remedy}"
            )
        return (
            f"warning: programs with these tokens connect without encryption, and are refused from now on: {names}. "
            f"Give each {remedy}"
        )

    @property
    def devices_address(self) -> str:
        """The address where boards write without encryption. Empty if that port is closed."""
        address = self._config.devices.address
        if not address:
            return ""
        is_open = (
            self.is_token_required
            or self._config.security.insecure
            or is_loopback(split_address(address, what="devices.address")[0])
        )
        return address if is_open else ""

    def prepare(self, members: Sequence[Member]) -> None:
        """Create the CA if this node is a cluster of one, renew its certificate, and set `peer_credentials`.

        Raises ConfigurationError, DataDirectoryRefused.
        """
        if len(members) == 1 and not self._config.security.insecure and self.keyring.authority is None:
            if self.keyring.node_file.exists():
                log.error(
                    "%s is empty or missing, so this node makes a new CA: its clients need the new certificate and "
                    "new tokens",
                    self.keyring.path / AUTHORITY_FILE,
                )
            self.keyring.found(self._cluster_id)
        self.renew()
        if not self.is_secured:
            return
        self.keyring.check_complete()
        if not self.keyring.has_material:
            raise ConfigurationError(
                f"client.address {self._config.client.address} or peer.address {self._config.peer.address} can be "
                "reached from other machines, and this cluster has no certificates, because it was bootstrapped by "
                "--initial-members; allow it with --insecure (security.insecure = true), or bootstrap it again: "
                "start one node alone and let the others join (`raftberry invite`)"
            )
        self.peer_credentials = PeerCredentials(
            lambda: self.keyring.material, self._cluster_id, superseded=self._superseded
        )

    def renew(self) -> None:
        """Issue a new node certificate if the current one does not name this machine's names and addresses."""
        is_new = self.keyring.ensure(
            cluster_id=self._cluster_id,
            member_id=self._member_id,
            name=self._config.node.name,
            hosts=[
                *host_names(self._config),
                # Old members dial this node by these names, and learn that their cluster was superseded.
                *self._former_hosts,
                *([self._shared_address] if self._shared_address else []),
            ],
        )
        if is_new and self._web is not None:
            # Used for new connections, as on the other ports.
            self._web.reload()

    def set_shared_address(self, address: str) -> None:
        """Put the cluster's shared address into the node's certificate, or take it out if `address` is empty."""
        if address == self._shared_address:
            return
        self._shared_address = address
        self.renew_or_log("the shared address")

    def renew_or_log(self, cause: str) -> None:
        """Renew the certificate if necessary. If it cannot be written, log that with `cause`, and do not raise."""
        try:
            self.renew()
        except StorageFailed as error:
            # The old certificate is whole, and the next renewal tries again.
            log.error("this node's certificate does not follow %s: %s", cause, error)

    def reload(self) -> None:
        """Read all certificates again and renew the node's if necessary, for `systemctl reload`."""
        self._load_owners()
        self.keyring.load()
        self.renew()

    def web_tls(self) -> WebTls | None:
        """Return the certificates of the web port, or None for plaintext."""
        host, _ = split_address(self._config.web.address, what="web.address")
        is_encrypted = self.is_secured and not is_loopback(host)
        if (is_encrypted or any(self._owners_files)) and self._web is None:
            name = self._config.node.shared_name
            self._web = WebTls(
                self.keyring,
                name if _is_host(name) else "",
                lambda: self._shared_address,
                is_optional=not is_encrypted,
            )
            self._load_owners()
        return self._web

    def _load_owners(self) -> None:
        if self._web and any(self._owners_files):
            self._web.load_owners(lambda: load_pair(*self._owners_files, self._config.runtime_directory))
            if problem := self._owners_problem():
                log.error("web certificate: %s", problem)

    def _owners_problem(self) -> str:
        _, port = split_address(self._config.web.address, what="web.address")
        host = direct_host(self._config.web.url, port)
        return self._web.owners_problem(host, datetime.now(UTC)) if self._web else ""

    def status(self) -> SecurityStatus:
        authority = self.keyring.authority
        end = self.keyring.not_after
        if not self.is_secured or authority is None or end is None:
            return SecurityStatus(problems=tuple(self._problems()))
        return SecurityStatus(
            secured=True,
            certificate_expires_unix_nano=_unix_nano(end),
            authority_fingerprint=authority.fingerprint.hex(),
            problems=tuple(self._problems()),
        )

    def authority_pem(self) -> bytes:
        """Return the CA's certificate for clients. Empty if they do not need it."""
        return self.keyring.authority.pem if self.is_secured and self.keyring.authority else b""

    def certificate_ends(self) -> Mapping[str, float]:
        """Return when each certificate in use expires, in seconds since 1970, by its name."""
        end = self.keyring.not_after
        web = {"web": self._web.owners.end.timestamp()} if self._web and self._web.owners else {}
        return {"node": end.timestamp(), **web} if self.is_secured and end is not None else web

    def authority_for(self, is_member: Callable[[MemberId], bool]) -> Callable[[MemberId], bytes]:
        """Return the handler of FetchAuthority. It gives a member the CA with its key as PEM, or b"" without the key.

        It raises NotWhoItClaims for an id that `is_member` rejects.
        """

        def answer(member_id: MemberId) -> bytes:
            if not is_member(member_id):
                raise NotWhoItClaims("it is no member of this cluster (any more)")
            authority = self.keyring.authority
            return authority.full_pem if authority is not None and authority.key is not None else b""

        return answer

    async def keep(self, peers: Callable[[], Sequence[PeerAddress]]) -> None:
        """Fetch the CA's key from a member if this node has none, then keep the certificate up to date.

        Runs until cancelled.
        """
        delay_s = RetryDelay(FETCH_DELAY_S_MIN, FETCH_DELAY_S_MAX)
        while self.is_secured and self.keyring.authority and self.keyring.authority.key is None:
            for peer in peers():
                await self._try_fetch(peer)
                if self.keyring.authority.key is not None:
                    break
            else:
                await asyncio.sleep(delay_s.take())
        while True:
            self.renew()
            await asyncio.sleep(RENEWAL_PERIOD_S)

    async def _try_fetch(self, peer: PeerAddress) -> None:
        """Ask one peer for the CA's key, and store it if it belongs to this node's CA."""
        assert self.peer_credentials is not None
        assert self.keyring.authority is not None
        pem = await fetch_authority(peer, self.peer_credentials)
        if not pem:
            return
        try:
            authority = Authority.parse(pem)
        except ValueError as error:
            log.warning("a member sent an invalid CA: peer=%s reason=%s", peer.name, error)
            return
        if authority.pem == self.keyring.authority.pem and authority.key is not None:
            self.keyring.set_authority(authority)
            log.info("took over the CA's key peer=%s", peer.name)

    def _problems(self) -> Iterator[Problem]:
        if problem := self._owners_problem():
            reload = container.advice(installed="`sudo systemctl reload raftberry`", in_container="a restart")
            yield Problem("web_certificate", f"web certificate: {problem}; {reload} reads the files again")
        if self._config.is_reachable and not self.is_secured:
            yield Problem(
                "insecure",
                "insecure: this node listens beyond this machine without encryption (security.insecure)",
            )
        if self._config.devices.address and not self.devices_address:
            yield Problem(
                "devices_port_closed",
                f"devices: {self._config.devices.address} stays closed, because this cluster has no tokens yet: set "
                "security.require_tokens, or open the cluster with `sudo raftberry invite`",
            )


def host_names(config: Config) -> list[str]:
    """Return the sorted host names and addresses that this node's certificate should have for clients.

    The name that all nodes share for TLS is not among them.
    """
    own = config.node.name
    peer_host, _ = split_address(config.advertised_peer_address, what="peer.advertise")
    client_host, _ = split_address(config.client.address, what="client.address")
    wanted = {"localhost", "127.0.0.1", peer_host, client_host, primary_address()}
    wanted |= {
        f"{name}{domain}"
        for name in {own, host_name(), config.node.shared_name} - {""}
        for domain in ("", MDNS_DOMAIN)
    }
    return sorted(name for name in wanted - {"", "0.0.0.0", "::"} if _is_host(name))


def shared_address_in(keyring: Keyring) -> str:
    """Return the shared address that the certificate names, so that a start need not make a new one.

    It is the last host. Without it the last one is a name, because `host_names` sorts digits before `localhost`.
    """
    hosts = profile.host_names(keyring.certificate) if keyring.certificate else []
    return hosts[-1] if len(hosts) > 1 and hosts[-1].replace(".", "").isdigit() else ""


def _is_host(name: str) -> bool:
    """Return whether a name has only characters that a DNS name or an IP address may have."""
    return name.isascii() and not set(name) - set(
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-.:"
    )


def socket_path(config: Config) -> Path | None:
    """Return the path of the local socket, or None if the path is too long for one."""
    path = Path(config.client.socket)
    if len(str(path).encode()) > SOCKET_PATH_BYTES_MAX:
        log.warning("no local socket: its path is too long path=%s limit=%d", path, SOCKET_PATH_BYTES_MAX)
        return None
    return path


def _unix_nano(timestamp: datetime) -> int:
    return int(timestamp.timestamp()) * 1_000_000_000
