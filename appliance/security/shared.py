"""Certificates for the hosts that move between nodes: the cluster's name and the shared address.

Invariant: every node that has the CA's key computes the same key and the same certificate, byte for byte, and in
every version: a changed byte brings back the warning in every browser. Nothing is stored or sent. The certificate
does not end, as the CA does not, and it makes no member. Pure functions. Source: RFC 5869, RFC 6979.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from appliance.model import TlsMaterial
from appliance.security.keyring import Authority
from appliance.security.profile import build_shared, pem_of, pem_of_key

_KEY_BYTES: Final = 40
"""The bytes for a key: 8 more than P-256 has, so that the remainder is evenly spread (FIPS 186-5, A.2.1)."""

_SERIAL_BYTES: Final = 15


def shared_certificate(authority: Authority, hosts: Sequence[str]) -> TlsMaterial:
    """Derive from the CA's key the TLS key and certificate for these hosts, which are the same on every node."""
    assert authority.key is not None, "this node does not hold the CA's key"
    secret = authority.key.private_numbers().private_value.to_bytes(32)
    key, serial = derive_key(secret, f"raftberry shared certificate 1 {' '.join(hosts)}")
    certificate = build_shared(
        authority.certificate, authority.key, key.public_key(), hosts=hosts, serial=serial
    )
    return TlsMaterial(
        authority_pem=authority.pem, chain_pem=pem_of(certificate) + authority.pem, key_pem=pem_of_key(key)
    )


def derive_key(secret: bytes, purpose: str) -> tuple[ec.EllipticCurvePrivateKey, int]:
    """Derive a P-256 key, and the serial number of its certificate."""
    curve = ec.SECP256R1()
    derived = HKDF(hashes.SHA256(), _KEY_BYTES + _SERIAL_BYTES, salt=None, info=purpose.encode()).derive(
        secret
    )
    key = ec.derive_private_key(int.from_bytes(derived[:_KEY_BYTES]) % (curve.group_order - 1) + 1, curve)
    return key, int.from_bytes(derived[_KEY_BYTES:]) + 1
