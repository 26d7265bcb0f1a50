"""The certificates of the web port: the node's own, those that all nodes share, and the owner's.

A browser's security exception belongs to one certificate. The cluster's name and the shared address each have a
certificate that is the same on every node, so a page keeps working when another node takes over.

Invariant: a host that the node's certificate names keeps the cluster's CA, because programs may check it there, and a
handshake does not tell a program from a browser. Loop thread.
"""

from __future__ import annotations

import hashlib
import ssl
from collections.abc import Callable
from datetime import datetime

from msgspec import Struct

from appliance.errors import ConfigurationError
from appliance.host.machine_id import MDNS_DOMAIN
from appliance.model import NODE_HOST
from appliance.security.keyring import Keyring
from appliance.security.shared import shared_certificate
from appliance.security.web_certificate import hosts_and_end, hosts_of
from appliance.util.memory_file import memory_file


class OwnersCertificate(Struct, frozen=True):
    context: ssl.SSLContext
    hosts: set[str]
    end: datetime


class WebTls:
    """Chooses the certificate by the host that the browser asked for."""

    def __init__(
        self,
        keyring: Keyring,
        shared_name: str,
        shared_address: Callable[[], str],
        *,
        is_optional: bool = False,
    ) -> None:
        """Take `is_optional` for a port that the cluster does not encrypt. It has the owner's certificate for
        every host but NODE_HOST, which the SDK asks for. A proxy may name no host, and still expect the owner's.
        """
        self.is_optional = is_optional
        self.owners: OwnersCertificate | None = None
        self._owners_failure = ""
        self._cluster_hosts: set[str] = set()
        self._keyring = keyring
        name = shared_name.lower()
        self._names = (f"{name}{MDNS_DOMAIN}", name) if name else ()
        self._shared_address = shared_address
        self._shared: dict[tuple[str, ...], tuple[ssl.SSLContext, bytes]] = {}
        self._own = self._new_context()
        self.reload()

    def reload(self) -> None:
        """Use the node's present certificate for new connections."""
        if self._keyring.certificate:
            self._own.load_cert_chain(self._keyring.node_file)
            self._cluster_hosts = {NODE_HOST} if self.is_optional else hosts_of(self._keyring.certificate)
        self._shared.clear()

    def load_owners(self, read: Callable[[], bytes]) -> None:
        """Use the key and chain that `read` returns for new connections. If they are unfit, the last ones stay."""
        try:
            pem = read()
            self.owners = OwnersCertificate(self._new_context(pem), *hosts_and_end(pem))
            self._owners_failure = ""
        except ConfigurationError as error:
            self._owners_failure = str(error)
        except (OSError, ValueError) as error:
            self._owners_failure = f"web.certificate_file is unfit for TLS: {error}"

    def owners_problem(self, public_host: str, now: datetime) -> str:
        """Return what is wrong with the owner's certificate, or "". It must cover `public_host`, if that is given."""
        if self._owners_failure or self.owners is None:
            return self._owners_failure + (
                ", so the previous certificate stays in use" if self.owners else ""
            )
        if self.owners.end < now:
            return f"web.certificate_file expired on {self.owners.end:%Y-%m-%d}"
        wanted = {public_host} if public_host else self.owners.hosts
        if any(map(self.is_owners, wanted)):
            return ""
        if taken := wanted & self._cluster_hosts:
            return (
                f"{min(taken)} keeps the cluster's certificate, which programs may check, so web.certificate_file "
                "and web.url need another name"
            )
        return f"web.certificate_file is not for {public_host or 'any host'}"

    def is_owners(self, host: str) -> bool:
        """Return whether a host gets the owner's certificate. A wildcard stands for one label."""
        host = host.lower()
        spellings = {host, f"*.{host.partition('.')[2]}"}
        return bool(self.owners and self.owners.hosts & spellings) and host not in self._cluster_hosts

    def context_for(self, host: str) -> ssl.SSLContext:
        """Return the TLS context for an SNI name, or for the local address at which a connection arrived."""
        if self.owners and (self.is_owners(host) or (self.is_optional and host not in self._cluster_hosts)):
            return self.owners.context
        shared = self._shared_for(host)
        return shared[0] if shared else self._own

    def fingerprint(self, host: str) -> bytes:
        """Return the SHA-256 of the cluster's certificate for this host. Empty if a browser does not get that."""
        if self.is_optional or self.is_owners(host):
            return b""
        shared = self._shared_for(host)
        return shared[1] if shared else _sha256_of(self._keyring.material.chain_pem)

    def _shared_for(self, host: str) -> tuple[ssl.SSLContext, bytes] | None:
        """Return the TLS context and fingerprint of the certificate that all nodes share for `host`.

        None if `host` is neither the shared name nor the shared address, or this node lacks the CA's key.
        """
        authority = self._keyring.authority
        if not host or authority is None or authority.key is None:
            return None
        if host.lower() in self._names:
            hosts: tuple[str, ...] = self._names
        elif host == self._shared_address():
            # The address has a certificate of its own, so that setting it does not change that of the name.
            hosts = (host,)
        else:
            return None
        if hosts not in self._shared:
            material = shared_certificate(authority, hosts)
            context = self._new_context(material.key_pem + material.chain_pem)
            self._shared[hosts] = context, _sha256_of(material.chain_pem)
        return self._shared[hosts]

    def _new_context(self, pem: bytes = b"") -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.sni_callback = self._on_server_name
        if pem:
            # `ssl` reads keys from files only. This one is in memory.
            with memory_file("raftberry-certificate", pem) as path:
                context.load_cert_chain(path)
        return context

    def _on_server_name(
        self, connection: ssl.SSLSocket | ssl.SSLObject, name: str | None, _context: object
    ) -> None:
        if name:
            connection.context = self.context_for(name)


def _sha256_of(chain_pem: bytes) -> bytes:
    """Return the SHA-256 fingerprint of the first certificate in a PEM chain."""
    first = chain_pem.decode().partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(first)).digest()
