"""A certificate authority in the manner of Let's Encrypt: a root, an intermediate, and certbot's files."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from appliance.security.profile import pem_of, pem_of_key


class PublicCa:
    def __init__(self) -> None:
        root_key, self._key = (ec.generate_private_key(ec.SECP384R1()) for _ in range(2))
        is_ca = x509.BasicConstraints(ca=True, path_length=None)
        self.root_pem = _signed("root", root_key, "root", root_key, is_ca).decode()
        self._intermediate = _signed("intermediate", self._key, "root", root_key, is_ca)

    def issue(self, folder: Path, *hosts: str, is_rsa: bool = False, days: int = 90) -> Path:
        """Write a new version below `folder`, and return the folder with the links fullchain.pem and privkey.pem."""
        key = rsa.generate_private_key(65537, 2048) if is_rsa else ec.generate_private_key(ec.SECP256R1())
        names = x509.SubjectAlternativeName(map(x509.DNSName, hosts))
        chain = _signed("leaf", key, "intermediate", self._key, names, days) + self._intermediate
        live, archive = folder / "live/example.org", folder / "archive/example.org"
        for one in (live, archive):
            one.mkdir(mode=0o700, parents=True, exist_ok=True)
        version = len(list(archive.glob("privkey*"))) + 1
        for name, content in {"fullchain": chain, "privkey": pem_of_key(key)}.items():
            (archive / f"{name}{version}.pem").write_bytes(content)
            (live / f"{name}.pem").unlink(missing_ok=True)
            (live / f"{name}.pem").symlink_to(f"../../archive/example.org/{name}{version}.pem")
        return live


def _signed(name: str, key: Any, issuer: str, issuer_key: Any, extension: Any, days: int = 90) -> bytes:
    return pem_of(
        x509.CertificateBuilder()
        .subject_name(x509.Name.from_rfc4514_string(f"CN={name}"))
        .issuer_name(x509.Name.from_rfc4514_string(f"CN={issuer}"))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(datetime.now(UTC) - timedelta(days=10))
        .not_valid_after(datetime.now(UTC) + timedelta(days=days))
        .add_extension(extension, critical=False)
        .sign(issuer_key, hashes.SHA256())
    )
