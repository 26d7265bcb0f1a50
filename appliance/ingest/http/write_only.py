"""Tokens of a port without encryption: they may write readings, and nothing else.

Invariant: an eavesdropper who reads a token gets no more than the right to write some series. Loop thread only.
"""

from __future__ import annotations

import logging

from appliance.errors import PermissionDenied
from appliance.node.access.access import Caller, TokenCaller
from appliance.node.interfaces import Authorizer
from appliance.state.access import TokenRecord

log = logging.getLogger(__name__)


class WriteOnlyAccess:
    """Refuses tokens that may do more than write readings, and says in the log that they were sent."""

    def __init__(self, access: Authorizer) -> None:
        self._access = access
        self._named: set[str] = set()
        """Tokens that the log has named. At most as many as the cluster has."""

    def authorize(self, authorization: str | None) -> Caller:
        """Return the token's owner. Raises what the node's own access raises, and PermissionDenied."""
        caller = self._access.authorize(authorization)
        if isinstance(caller, TokenCaller) and not is_write_only(caller.record):
            text = (
                f"this port is not encrypted: revoke this token, make one with --write only "
                f"(`sudo raftberry token revoke {caller.name}`)"
            )
            if caller.name not in self._named:
                self._named.add(caller.name)
                log.warning("a token that may do more than write readings was sent unencrypted: %s", text)
            raise PermissionDenied(text)
        return caller


def is_write_only(record: TokenRecord) -> bool:
    """Return whether the token may write readings and nothing else."""
    return bool(record.write) and not (
        record.read or record.key_write or record.key_read or record.is_operator
    )
