"""Limits for unknown hosts at the peer port: TLS handshakes per second, and repeated log lines.

Invariant: bounded memory, whatever addresses come. Loop thread only.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from typing import Final

HANDSHAKES_PER_S: Final = 20.0
"""The rate per address. Each handshake blocks the event loop, and a refused peer dials twice a second."""

HANDSHAKES_AT_ONCE: Final = 100.0
"""The burst size per address: several nodes on one machine may start together."""

ADDRESSES_MAX: Final = 1_000
"""The most token buckets kept: more than a LAN has hosts, and a bound on memory. The oldest is dropped."""

LOG_LINES_MAX: Final = 100
"""The most log lines about unknown hosts per window, so that a port scan cannot wear the disk with its log."""

LOG_LINES_PER_HOST_MAX: Final = 5
"""The most lines about one host per window, so that one host cannot use up those of the others."""

LOG_WINDOW_S: Final = 3_600.0
"""The window in which a line is not repeated."""

_NUMBER: Final = re.compile(r"[0-9]+")

log = logging.getLogger(__name__)


class HandshakeBudget:
    """A token bucket of TLS handshakes for each address."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._left: dict[str, tuple[float, float]] = {}
        """The tokens left for each address, and when they were counted."""

    def take(self, address: str) -> bool:
        """Take a token for a handshake from `address`. Return False if its bucket is empty."""
        now_s = self._now_s()
        tokens, then_s = self._left.get(address, (HANDSHAKES_AT_ONCE, now_s))
        tokens = min(HANDSHAKES_AT_ONCE, tokens + HANDSHAKES_PER_S * (now_s - then_s))
        if tokens < 1.0:
            return False
        if len(self._left) >= ADDRESSES_MAX and address not in self._left:
            self._left.pop(next(iter(self._left)))
        self._left[address] = (tokens - 1.0, now_s)
        return True


class LogLimiter:
    """A rate limit for log lines about unknown hosts: each line once per host and hour, and few in all."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._logged_s: dict[tuple[str, str], float] = {}
        self._is_full = False

    def should_log(self, host: str, what: str) -> bool:
        """Return whether the line `what` about `host` may be logged now, and count it if so.

        Lines that differ only in numbers count as the same.
        """
        now_s = self._now_s()
        key = (host, _NUMBER.sub("#", what))
        self._logged_s = {
            line: then_s for line, then_s in self._logged_s.items() if now_s - then_s < LOG_WINDOW_S
        }
        if key in self._logged_s or sum(line[0] == host for line in self._logged_s) >= LOG_LINES_PER_HOST_MAX:
            return False
        was_full = self._is_full
        self._is_full = len(self._logged_s) >= LOG_LINES_MAX
        if self._is_full:
            if not was_full:
                log.warning("many hosts that are no peers connect: they are not logged for an hour")
            return False
        self._logged_s[key] = now_s
        return True
