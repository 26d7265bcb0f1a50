"""The files of a node's identity: the cluster's CA, this node's key and certificate. Renews and replaces them.

    DATA/security/authority.pem   the CA's certificate, and its key if this node has it
    DATA/security/node.pem        this node's key, its certificate, the CA's certificate
    DATA/security/OPEN            exists once the node listens for other machines; holds its advertised host
    DATA/security/ADDRESS         empty, or the host that the node was opened with once its machine was seen to have it

Invariant: each file is written whole or not at all. Key and certificate are in one file, so a crash cannot separate
them. New connections use the current `material`; existing connections keep theirs. Every member has the CA's key. It
survives the loss of any member, each member renews its own certificate, and the key is in no log, snapshot or backup.
docs/reference/security.md explains the drawback. Loop thread only, except for `material`, which gRPC's threads read.
"""

from __future__ import annotations

import logging
import re
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from appliance.errors import DataDirectoryRefused
from appliance.model import ClusterId, MemberId, TlsMaterial, hex_id, member_uri
from appliance.node.access.tokens import fingerprint_of
from appliance.security.profile import (
    NODE_END,
    build_authority,
    build_node,
    host_names,
    member_of,
    pem_of,
    pem_of_key,
)
from appliance.security.proof import key_of_request
from appliance.storage.files import make_directory, remove, write_file

log = logging.getLogger(__name__)

SECURITY_DIRECTORY: Final = "security"
AUTHORITY_FILE: Final = "authority.pem"
NODE_FILE: Final = "node.pem"
OPEN_FILE: Final = "OPEN"
ADDRESS_FILE: Final = "ADDRESS"

_SERIAL_BITS: Final = 120
"""The random bits of a serial number: enough to be unique without a counter, and within RFC 5280's 20 bytes."""
_REMEDIES: Final = {
    AUTHORITY_FILE: (
        "copy it from another member, where it is the same, with its owner and mode. A node that is alone makes a "
        "new CA if you delete it; its clients then need the new certificate and new tokens"
    ),
    NODE_FILE: f"delete it, and the node makes a new one. If it cannot, copy {AUTHORITY_FILE} from another member",
    OPEN_FILE: "write this machine's host into it, by which the others reach it, such as pi-1.local",
}


class Authority:
    """The cluster's CA. `key` is None if this node has only the certificate."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey | None) -> None:
        self.certificate = certificate
        self.key = key
        self.pem = pem_of(certificate)
        self.fingerprint = fingerprint_of(certificate.public_bytes(serialization.Encoding.DER))

    @classmethod
    def create(cls, cluster_id: ClusterId) -> Authority:
        key = ec.generate_private_key(ec.SECP256R1())
        return cls(build_authority(key, hex_id(cluster_id), serial=secrets.randbits(_SERIAL_BITS)), key)

    @classmethod
    def parse(cls, pem: bytes) -> Authority:
        """Read the certificate and its key, if any, from PEM. Raises ValueError if it is not a CA of ours."""
        certificate = x509.load_pem_x509_certificate(pem)
        key = serialization.load_pem_private_key(pem, None) if b"PRIVATE KEY" in pem else None
        if key is not None and not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError("the CA's key is not of a curve")
        if key is not None and key.public_key() != certificate.public_key():
            raise ValueError("the CA's key is not that of its certificate")
        return cls(certificate, key)

    @property
    def full_pem(self) -> bytes:
        """The certificate as PEM, with the key if this node has it."""
        return self.pem + (pem_of_key(self.key) if self.key else b"")

    def derive_secret(self, purpose: str) -> bytes:
        """Return 32 bytes that are the same on every member, or none if this node lacks the key."""
        if self.key is None:
            return b""
        secret = self.key.private_numbers().private_value.to_bytes(32)
        return HKDF(hashes.SHA256(), 32, salt=None, info=purpose.encode()).derive(secret)

    def is_of(self, cluster_id: ClusterId) -> bool:
        return hex_id(cluster_id) in self.certificate.subject.rfc4514_string()

    def issue(
        self,
        public_key: ec.EllipticCurvePublicKey,
        *,
        cluster_id: ClusterId,
        member_id: MemberId,
        name: str,
        hosts: Sequence[str],
    ) -> x509.Certificate:
        """Issue a node's certificate."""
        assert self.key is not None, "this node does not hold the CA's key"
        return build_node(
            self.certificate,
            self.key,
            public_key,
            cluster_id=cluster_id,
            member_id=member_id,
            name=name,
            hosts=hosts,
            end=NODE_END,
            serial=secrets.randbits(_SERIAL_BITS),
        )


class Keyring:
    """The keys and certificates in a node's data directory."""

    def __init__(self, data: Path) -> None:
        self.path = data / SECURITY_DIRECTORY
        self.authority: Authority | None = None
        self.certificate: x509.Certificate | None = None
        self._material: TlsMaterial | None = None
        self.load()

    def load(self) -> None:
        """Read the files again. Values whose file is missing stay None. Raises DataDirectoryRefused."""
        self.authority = None
        self.certificate = None
        self._material = None
        with self._reading(AUTHORITY_FILE) as file:
            if authority_pem := _read(file):
                self.authority = Authority.parse(authority_pem)
        with self._reading(NODE_FILE) as file:
            if (node_pem := _read(file)) and self.authority:
                self._use(node_pem)
        with self._reading(OPEN_FILE) as file:
            # Without a host, the node would listen only on loopback, and nothing would say why.
            if file.exists() and not re.fullmatch(rb"[^\0- ]+", file.read_bytes().strip()):
                raise ValueError("it names no host")

    def check_complete(self) -> None:
        """Raise DataDirectoryRefused if the CA's file or the node's file exists, but they give no certificate.

        A node that has neither file passes.
        """
        if not self.has_material and any((self.path / one).exists() for one in (AUTHORITY_FILE, NODE_FILE)):
            raise self._refusal(
                NODE_FILE if self.authority else AUTHORITY_FILE, "is corrupt: it is empty or missing"
            )

    @contextmanager
    def _reading(self, name: str) -> Iterator[Path]:
        try:
            yield self.path / name
        except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
            raise self._refusal(name, f"is corrupt: {error}") from error
        except OSError as error:
            raise self._refusal(name, f"cannot be read: {error.strerror}") from error

    def _refusal(self, name: str, finding: str) -> DataDirectoryRefused:
        return DataDirectoryRefused(
            f"{self.path / name} {finding}; the readings are not affected: {_REMEDIES[name]}"
        )

    @property
    def material(self) -> TlsMaterial:
        """The keys and certificates for new connections."""
        assert self._material is not None, "this node has no certificate"
        return self._material

    @property
    def has_material(self) -> bool:
        return self._material is not None

    @property
    def not_after(self) -> datetime | None:
        return self.certificate.not_valid_after_utc if self.certificate else None

    @property
    def node_file(self) -> Path:
        """The path of the file with key and chain as PEM."""
        return self.path / NODE_FILE

    # access from other machines -----------------------------------------------------------------------------

    @property
    def advertised_host(self) -> str:
        """The host by which other machines reach this node. Empty if it never listened for them."""
        return _read(self.path / OPEN_FILE).decode(errors="replace").strip()

    def open_to_network(self, host: str) -> None:
        """Record durably that the node listens for other machines from its next start on, advertised as `host`."""
        make_directory(self.path)
        write_file(self.path / ADDRESS_FILE, b"")
        self.set_advertised_host(host)

    def set_advertised_host(self, host: str) -> None:
        """Change the advertised host durably, from the next start on. `chosen_address` stays as it is."""
        write_file(self.path / OPEN_FILE, f"{host}\n".encode())

    @property
    def chosen_address(self) -> str:
        """The host that this node was opened with, once its machine was seen to have that address. Else empty."""
        return _read(self.path / ADDRESS_FILE).decode(errors="replace").strip()

    @property
    def has_address_record(self) -> bool:
        """False if an older version opened the node, which did not record whether its machine had the address."""
        return (self.path / ADDRESS_FILE).exists()

    def remember_chosen_address(self) -> None:
        """Record durably that the advertised host is one of this machine's addresses."""
        write_file(self.path / ADDRESS_FILE, f"{self.advertised_host}\n".encode())

    # creation and renewal -----------------------------------------------------------------------------------

    def found(self, cluster_id: ClusterId) -> None:
        """Create the CA of a cluster that this node founds, unless it has that cluster's CA already.

        Another cluster's CA is replaced, and the node's certificate deleted. A recovered cluster gets a new id but
        keeps its CA, so that its clients still trust it.
        """
        if self.authority is None or not self.authority.is_of(cluster_id):
            self.set_authority(Authority.create(cluster_id))
            remove(self.path / NODE_FILE)
            self.certificate = None
            self._material = None
            log.info(
                "made the cluster's CA fingerprint=%s",
                self.authority.fingerprint.hex() if self.authority else "",
            )

    def set_authority(self, authority: Authority) -> None:
        """Store the CA. Durable. A CA with its key replaces the same CA without it."""
        make_directory(self.path)
        write_file(self.path / AUTHORITY_FILE, authority.full_pem)
        self.authority = authority

    def install(self, authority: Authority, key_pem: bytes, certificate_pem: bytes) -> None:
        """Store the CA, key and certificate that this node received when it joined. Durable."""
        self.set_authority(authority)
        node_pem = key_pem + certificate_pem + authority.pem
        write_file(self.path / NODE_FILE, node_pem)
        self._use(node_pem)

    def ensure(self, *, cluster_id: ClusterId, member_id: MemberId, name: str, hosts: Sequence[str]) -> bool:
        """Issue and store a new certificate for this node, unless its present one matches. Return whether it did.

        Without the CA's key the existing certificate stays.
        """
        if self.authority is None or self.authority.key is None:
            return False
        is_sound = (
            self.certificate is not None
            and member_of(self.certificate) == member_uri(cluster_id, member_id)
            and self.certificate.issuer == self.authority.certificate.subject
            and host_names(self.certificate) == list(hosts)
            # A stored certificate may be one that ends after three years, which a wrong clock would make invalid.
            and self.certificate.not_valid_after_utc == NODE_END
        )
        if is_sound:
            return False
        key = ec.generate_private_key(ec.SECP256R1())
        certificate = self.authority.issue(
            key.public_key(), cluster_id=cluster_id, member_id=member_id, name=name, hosts=hosts
        )
        self.install(self.authority, pem_of_key(key), pem_of(certificate))
        log.info("made a certificate member=%s", hex_id(member_id))
        return True

    def sign_request(
        self,
        request_der: bytes,
        *,
        cluster_id: ClusterId,
        member_id: MemberId,
        name: str,
        hosts: Sequence[str],
    ) -> bytes:
        """Sign a joining node's certificate request with the CA, and return the PEM. Raises InvalidArgument."""
        assert self.authority is not None, "a plaintext cluster has no CA"
        certificate = self.authority.issue(
            key_of_request(request_der),
            cluster_id=cluster_id,
            member_id=member_id,
            name=name,
            hosts=hosts,
        )
        return pem_of(certificate)

    def _use(self, node_pem: bytes) -> None:
        assert self.authority is not None
        certificate = x509.load_pem_x509_certificate(node_pem)
        key = serialization.load_pem_private_key(node_pem, None)
        if key.public_key() != certificate.public_key() or not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError("the key is not that of the certificate")
        self.certificate = certificate
        self._material = TlsMaterial(
            authority_pem=self.authority.pem,
            chain_pem=pem_of(certificate) + self.authority.pem,
            key_pem=pem_of_key(key),
        )


def _read(path: Path) -> bytes:
    return path.read_bytes() if path.exists() else b""
