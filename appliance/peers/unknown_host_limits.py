"""Limits for unknown hosts at the peer port: TLS handshakes per second, and repeated log lines.

Invariant: bounded memory, whatever addresses come. Loop thread only.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from typing import Final

HANDSHAKES_PER_S: Final = 20.0
"""The rate per address. A Pi takes some milliseconds for each, on the loop; a refused peer dials twice a second."""

HANDSHAKES_AT_ONCE: Final = 100.0
"""The most handshakes that an address may make at once: several nodes on one machine may start together."""

ADDRESSES_MAX: Final = 1_000
REMARKS_MAX: Final = 100
REMARKS_OF_HOST_MAX: Final = 5
REMARK_S: Final = 3_600.0

_NUMBER: Final = re.compile(r"[0-9]+")

log = logging.getLogger(__name__)


class HandshakeBudget:
    """A token bucket for each address."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._left: dict[str, tuple[float, float]] = {}
        """The tokens left for each address, and when they were counted."""

    def take(self, address: str) -> bool:
        """Return whether a handshake may begin, and count it."""
        now_s = self._now_s()
        tokens, then_s = self._left.get(address, (HANDSHAKES_AT_ONCE, now_s))
        tokens = min(HANDSHAKES_AT_ONCE, tokens + HANDSHAKES_PER_S * (now_s - then_s))
        if tokens < 1.0:
            return False
        if len(self._left) >= ADDRESSES_MAX and address not in self._left:
            self._left.pop(next(iter(self._left)))
        self._left[address] = (tokens - 1.0, now_s)
        return True


class Remarks:
    """The log lines about unknown hosts in the last hour: each line once per host, and a limited number of them."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._said: dict[tuple[str, str], float] = {}
        self._is_full = False

    def is_new(self, host: str, what: str) -> bool:
        """Return whether this line is new for the host. Lines that differ only in numbers count as the same."""
        now_s = self._now_s()
        key = (host, _NUMBER.sub("#", what))
        self._said = {said: then_s for said, then_s in self._said.items() if now_s - then_s < REMARK_S}
        if key in self._said or sum(said[0] == host for said in self._said) >= REMARKS_OF_HOST_MAX:
            return False
        was_full = self._is_full
        self._is_full = len(self._said) >= REMARKS_MAX
        if self._is_full:
            if not was_full:
                log.warning("many hosts that are no peers connect: they are not logged for an hour")
            return False
        self._said[key] = now_s
        return True
