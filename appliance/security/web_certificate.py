"""Reads the owner's certificate for the web port: web.certificate_file and web.key_file.

Such files often belong to root, so root copies them for the service before each start and reload.
Invariant: that copy holds only a chain with its key, or the reason why there is none. So a link in place of a file
cannot make root pass on anything else.
"""

from __future__ import annotations

import os
import stat
from datetime import datetime
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from appliance.errors import ConfigurationError
from appliance.limits import MIB
from appliance.security.profile import pem_of, pem_of_key

PASSED_CERTIFICATE: Final = "web.pem"
"""The copy in the service's runtime directory."""

PEM_START: Final = b"-----BEGIN"


def read_pair(certificate_file: str, key_file: str) -> bytes:
    """Return the key and its chain as PEM. One file may hold both. Raises ConfigurationError."""
    certificate_file, key_file = certificate_file or key_file, key_file or certificate_file
    try:
        chain = x509.load_pem_x509_certificates(_read(certificate_file))
        public_key = chain[0].public_key()
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion):
        raise ConfigurationError(f"{certificate_file} holds no certificate in PEM format") from None
    try:
        # Testing an RSA key's primes is slow, and would block the event loop.
        key = load_pem_private_key(_read(key_file), None, unsafe_skip_rsa_key_validation=True)
    except (ValueError, UnsupportedAlgorithm, TypeError):
        raise ConfigurationError(f"{key_file} holds no key in PEM format without a password") from None
    if key.public_key() != public_key:
        raise ConfigurationError(f"{key_file} is not the key of the first certificate in {certificate_file}")
    return pem_of_key(key) + b"".join(map(pem_of, chain))


def load_pair(certificate_file: str, key_file: str, runtime_directory: str) -> bytes:
    """Return what `read_pair` gave root, or else read the files. Raises ConfigurationError."""
    passed = Path(runtime_directory, PASSED_CERTIFICATE)
    if not (runtime_directory and passed.exists()):
        return read_pair(certificate_file, key_file)
    if not (content := _read(str(passed))).startswith(PEM_START):
        raise ConfigurationError(content.decode().strip())
    return content


def hosts_and_end(pem: bytes) -> tuple[set[str], datetime]:
    """Return the hosts and the expiry of the first certificate. Raises ValueError."""
    leaf = x509.load_pem_x509_certificate(pem)
    try:
        return hosts_of(leaf), leaf.not_valid_after_utc
    except (x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
        raise ValueError(error) from None


def hosts_of(certificate: x509.Certificate) -> set[str]:
    """Return a certificate's alternative names, in lower case. Browsers ignore its common name."""
    found = (
        one.value for one in certificate.extensions if isinstance(one.value, x509.SubjectAlternativeName)
    )
    return {str(name.value).lower() for names in found for name in names}


def _read(file: str) -> bytes:
    try:
        # Opening a device can have effects.
        _check_regular(file, Path(file).stat())
        # The name may lead to another file by now, and opening a pipe would block.
        with open(file, "rb", opener=lambda path, flags: os.open(path, flags | os.O_NONBLOCK)) as opened:
            _check_regular(file, os.fstat(opened.fileno()))
            return opened.read(MIB)
    except OSError as error:
        raise ConfigurationError(f"{file} cannot be read: {error.strerror}") from None


def _check_regular(file: str, found: os.stat_result) -> None:
    if not stat.S_ISREG(found.st_mode) or found.st_size > MIB:
        raise ConfigurationError(f"{file} is not a regular file of at most 1 MiB")
