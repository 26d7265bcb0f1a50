"""A certificate for a server on loopback."""

from __future__ import annotations

from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec

from appliance.model import ClusterId, MemberId
from appliance.security.profile import NEVER, build_authority, build_node, pem_of, pem_of_key


def make_certificate(folder: Path, host: str) -> tuple[Path, Path]:
    """Write a CA, and a certificate of a host with its key."""
    authority_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    authority = build_authority(authority_key, ClusterId(1), serial=1)
    certificate = build_node(
        authority, authority_key, key.public_key(),
        cluster_id=ClusterId(1), member_id=MemberId(1), name="phone", hosts=[host], end=NEVER, serial=2,
    )  # fmt: skip
    (folder / "ca.pem").write_bytes(pem_of(authority))
    (folder / "phone.pem").write_bytes(pem_of(certificate) + pem_of_key(key))
    return folder / "ca.pem", folder / "phone.pem"
