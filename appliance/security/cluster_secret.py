"""The cluster's secret: one line of text, from which every device derives the same CA.

Invariant: a secret gives the same certificate in every version, byte for byte, because tokens carry its fingerprint.
The secret carries it too, as a checksum: a mistyped secret is refused, and does not give another CA.
"""

from __future__ import annotations

import os
import secrets
import stat
from pathlib import Path
from typing import Final

from appliance.errors import ConfigurationError, InvalidArgument
from appliance.node.access.tokens import SECRET_BYTES, Secret, format_secret, parse_secret, read_word
from appliance.security.keyring import Authority
from appliance.security.profile import build_authority
from appliance.security.shared import derive_key

PASSED_FILE: Final = "cluster.secret"
"""The copy in the service's runtime directory, which root makes before each start."""

_LABEL: Final = "secret"


def create_secret() -> str:
    seed = secrets.token_bytes(SECRET_BYTES)
    return format_secret(Secret(derive_authority(seed).fingerprint, seed))


def derive_authority(seed: bytes) -> Authority:
    key, serial = derive_key(seed, "raftberry authority 1")
    return Authority(build_authority(key, f"{_LABEL} {serial:030x}", serial=serial), key)


def is_from_secret(authority: Authority | None) -> bool:
    return authority is not None and _LABEL in authority.certificate.subject.rfc4514_string()


def read_secret(file: Path) -> str:
    """Return the unchecked text of a secret's file. Raises ConfigurationError."""
    try:
        with file.open("rb") as opened:
            if os.fstat(opened.fileno()).st_mode & (stat.S_IROTH | stat.S_IWOTH):
                raise ConfigurationError(
                    f"everybody on this machine can read or change the secret {file}: give it mode 600 with `chmod`"
                )
            return read_word(opened)
    except OSError as error:
        raise ConfigurationError(f"the secret {file} cannot be read: {error.strerror}") from error


def load_authority(file: Path, runtime_directory: str = "") -> Authority:
    """Return the CA of the secret in `file`, or in the service's copy of it. Raises ConfigurationError."""
    passed = Path(runtime_directory, PASSED_FILE)
    text = read_secret(passed if runtime_directory and passed.exists() else file)
    remedy = "copy the file that `raftberry secret create` has made"
    try:
        secret = parse_secret(text)
    except InvalidArgument as error:
        raise ConfigurationError(f"{file} holds no cluster's secret, or only a part: {remedy}") from error
    authority = derive_authority(secret.secret)
    if authority.fingerprint != secret.fingerprint:
        raise ConfigurationError(f"the secret {file} is corrupt: {remedy}")
    return authority
