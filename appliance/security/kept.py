"""Reads what `restore --keep-ca` takes over from a data directory, which may be damaged."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from appliance.model import ClusterId
from appliance.security.keyring import AUTHORITY_FILE, SECURITY_DIRECTORY, Authority
from appliance.storage.identity import stored_identity
from appliance.util.shell import shell_command


def readable_authority(data: Path) -> Authority | None:
    """Return the directory's CA if it can be read with its key. Unlike a Keyring, this needs no other file."""
    with suppress(OSError, ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion):
        authority = Authority.parse((data / SECURITY_DIRECTORY / AUTHORITY_FILE).read_bytes())
        return authority if authority.key else None
    return None


def folder_with_authority(data: Path, cluster_id: ClusterId) -> Path | None:
    """Return the folder in a data directory into which a restore has moved this cluster's CA, or None."""
    for folder in sorted(data.glob("*")):
        authority, identity = readable_authority(folder), stored_identity(folder)
        # A CA that was kept before has the id of an earlier cluster.
        if authority and (authority.is_of(cluster_id) or (identity and identity.cluster_id == cluster_id)):
            return folder
    return None


def restore_advice(data: Path) -> str:
    """Return the command that goes on with a salvage of this directory, with its CA if possible."""
    options = ["--replace", "--keep-ca"] if readable_authority(data) else ["--replace"]
    return f"`{shell_command('sudo raftberry restore', 'FILE', options=options)}`"
