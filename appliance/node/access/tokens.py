"""The text of tokens, invites and the cluster's secret, which people copy.

    token   rbt1_ and base64url of 16 bytes of the CA's fingerprint (0: plaintext cluster), 32 random bytes
    invite  rbj1_ and base64url of 16 bytes of the CA's fingerprint, the 32-byte seed of an Ed25519 key
    secret  rbs1_ and base64url of 16 bytes of the CA's fingerprint, the 32-byte seed of that CA

Invariant: all are 69 characters of one shell word, so a text that was cut short is detected before it is used. The
fingerprint is the beginning of a SHA-256: the text's owner can verify with it that a cluster is the right one.
Pure functions. Wire format: golden texts are in the tests.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
from functools import lru_cache
from typing import BinaryIO, Final

from msgspec import Struct

from appliance.errors import InvalidArgument
from appliance.limits import TOKENS_MAX
from appliance.util.marked_text import unmarked

TOKEN_PREFIX: Final = "rbt1_"
INVITE_PREFIX: Final = "rbj1_"
SECRET_PREFIX: Final = "rbs1_"
FINGERPRINT_BYTES: Final = 16
SECRET_BYTES: Final = 32
NO_FINGERPRINT: Final = bytes(FINGERPRINT_BYTES)

_TEXT_LENGTH: Final = len(TOKEN_PREFIX) + (FINGERPRINT_BYTES + SECRET_BYTES) * 4 // 3
_FOREIGN_CHARACTER: Final = "a character in it is none of ours: copy the whole line again"


class Secret(Struct, frozen=True):
    """The contents of a token or an invite. Its repr does not show the secret."""

    fingerprint: bytes
    secret: bytes

    def __repr__(self) -> str:
        return f"Secret({self.fingerprint.hex()})"


def fingerprint_of(authority_der: bytes) -> bytes:
    """Return the fingerprint by which tokens and invites identify the cluster's CA."""
    return hashlib.sha256(authority_der).digest()[:FINGERPRINT_BYTES]


def format_token(secret: Secret) -> str:
    return _format(TOKEN_PREFIX, secret)


def format_invite(secret: Secret) -> str:
    return _format(INVITE_PREFIX, secret)


def parse_token(text: str) -> Secret:
    """Split a token into CA fingerprint and secret. Raises InvalidArgument, which never repeats the text."""
    return _parse("token", TOKEN_PREFIX, text)


def parse_invite(text: str) -> Secret:
    """Split an invite into CA fingerprint and key seed. Raises InvalidArgument, which never repeats the text."""
    invite = _parse("invite", INVITE_PREFIX, text)
    # Base64 takes a final `=` for padding, so a text of the right length may hold too short a seed.
    if len(invite.secret) != SECRET_BYTES:
        raise InvalidArgument("invite", _FOREIGN_CHARACTER)
    return invite


def format_secret(secret: Secret) -> str:
    return _format(SECRET_PREFIX, secret)


def parse_secret(text: str) -> Secret:
    return _parse("secret", SECRET_PREFIX, text)


def read_word(file: BinaryIO) -> str:
    """Return the text of a file that should hold one token or secret. PowerShell's `>` writes UTF-16."""
    return unmarked(file.read(16 * _TEXT_LENGTH)).decode(errors="replace").strip()


def hash_bearer(token: str) -> bytes:
    """Return `hash_token` of the token of a request. Sensors send the same one with each write."""
    return _recent_hash(token) if len(token) <= _CACHED_CHARACTERS_MAX else hash_token(token)


def hash_token(text: str) -> bytes:
    """Return the hash that the cluster stores. It need not be slow: the text's 32 random bytes can't be guessed."""
    return hashlib.sha256(text.encode()).digest()


_CACHED_CHARACTERS_MAX: Final = 200
"""The cache holds no longer text, so that a stranger's headers cannot make it large."""

_recent_hash: Final = lru_cache(maxsize=TOKENS_MAX)(hash_token)


def _format(prefix: str, secret: Secret) -> str:
    assert len(secret.fingerprint) == FINGERPRINT_BYTES
    assert len(secret.secret) == SECRET_BYTES
    return prefix + base64.urlsafe_b64encode(secret.fingerprint + secret.secret).decode()


def _parse(what: str, prefix: str, text: str) -> Secret:
    if not text.startswith(prefix) or len(text) != _TEXT_LENGTH:
        raise InvalidArgument(
            what,
            f"{len(text)} characters; it begins with {prefix} and has {_TEXT_LENGTH}: copy the whole line again",
        )
    try:
        content = base64.b64decode(text.removeprefix(prefix), altchars=b"-_", validate=True)
    except (binascii.Error, ValueError) as error:
        raise InvalidArgument(what, _FOREIGN_CHARACTER) from error
    return Secret(content[:FINGERPRINT_BYTES], content[FINGERPRINT_BYTES:])
