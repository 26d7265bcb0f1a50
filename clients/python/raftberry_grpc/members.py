"""The addresses that a client has learned of its cluster, and the file that keeps them with its spool.

Invariant: a list belongs to the given nodes and the CA with which it was learned. It grants no trust: TLS verifies each
address by that CA, before a token is sent.
"""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftberry_grpc.endpoints import UNIX_PREFIX, host_and_port
from raftberry_grpc.errors import ConfigurationError
from raftberry_grpc.records import log

ENDPOINTS_MAX: Final = 64
"""Each may take a thread in a failover."""

_VERSION: Final = 1


class Members:
    """The connections of a client share this. Any thread may replace the list."""

    def __init__(self, given: Sequence[str], authority: str, path: Path | None) -> None:
        self.endpoints: tuple[str, ...] = ()
        self.is_wanted = False
        """Whether the client has been used. Until then it does not connect."""

        self.silent: set[tuple[str, str]] = set()
        """Each learned endpoint and address whose last attempt has timed out."""

        self._owner = {"version": _VERSION, "given": sorted(given), "authority": authority}
        self._path = path
        self._has_warned = False
        if path:
            # The next answer of a node replaces a damaged file.
            with suppress(OSError, ValueError, TypeError, KeyError, RecursionError):
                kept = json.loads(path.read_bytes())
                if all(kept[name] == value for name, value in self._owner.items()):
                    self.endpoints = _valid(kept["endpoints"])
                else:
                    path.unlink()
        self._saved = self.endpoints

    def replace(self, endpoints: Iterable[str]) -> None:
        """Take a node's list. The disk is written only if it differs."""
        self.endpoints = _valid(endpoints) or self.endpoints
        if self._path is None or self.endpoints == self._saved:
            return
        try:
            _write_whole(self._path, json.dumps({**self._owner, "endpoints": self.endpoints}))
            self._saved = self.endpoints
        except OSError as error:
            if not self._has_warned:
                self._has_warned = True
                log.warning("the cluster's addresses cannot be kept for the next start: %s", error)


def _valid(endpoints: Iterable[object]) -> tuple[str, ...]:
    found = []
    for endpoint in endpoints:
        # A socket would be used without TLS.
        if isinstance(endpoint, str) and not endpoint.startswith(UNIX_PREFIX):
            with suppress(ConfigurationError):
                host_and_port(endpoint)
                found.append(endpoint)
    return tuple(found[:ENDPOINTS_MAX])


def _write_whole(path: Path, text: str) -> None:
    """Replace a file in one step. Other processes may be doing the same."""
    new = path.with_name(f"{path.name}.{secrets.token_hex(4)}")
    try:
        with new.open("w", encoding="ascii") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        new.replace(path)
    finally:
        new.unlink(missing_ok=True)
