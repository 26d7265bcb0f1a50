"""Warnings about tokens that have expired, or that may expire too early."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from appliance.util.plural import first_named
from raftberry.internal.v1.command_pb2 import CreateToken

UNSYNCHRONIZED: Final = (
    "no node's clock is synchronised. If the cluster's time is behind, the token expires earlier by that much once a "
    "time server is reached: check its date"
)


def expired_text(tokens: Iterable[CreateToken], now_ns: int) -> str:
    """Return which of the tokens have expired and what to type, or "" if none has."""
    names = sorted(one.name for one in tokens if 0 < one.expires_unix_nano <= now_ns)
    if not names:
        return ""
    which = f"the token {names[0]} has"
    if len(names) > 1:
        which = f"{first_named(names, 1)} of `raftberry token list` have"
    return (
        f"{which} expired. An expired token is refused: to renew it, repeat its `token create` with --from-file, and "
        "with another --expires or none. `sudo raftberry token revoke NAME` ends it permanently"
    )
