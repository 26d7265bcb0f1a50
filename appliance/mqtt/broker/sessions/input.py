"""The bytes that have come from one socket, and since when none have."""

from __future__ import annotations

from typing import Final

from appliance.limits import KIB
from appliance.mqtt.broker.codec.decoder import Decoder
from appliance.mqtt.broker.sessions.interfaces import ClientLink
from appliance.times.clock import Clock

READ_AHEAD_BYTES: Final = 16 * KIB
"""The input at which reading pauses, unless a packet needs more."""


class Input:
    __slots__ = ("_clock", "_heard_ns", "_is_overdue", "_link", "decoder", "is_reading")

    def __init__(self, link: ClientLink, clock: Clock) -> None:
        self._link = link
        self._clock = clock
        self._heard_ns = clock.monotonic_ns()
        self._is_overdue = False
        self.decoder = Decoder()
        self.is_reading = True

    def feed(self, data: bytes) -> None:
        self.decoder.feed(data)
        if self.is_reading and self.decoder.buffered_bytes > READ_AHEAD_BYTES:
            self.is_reading = False
            self._link.pause_reading()

    def read_on(self) -> None:
        if not self.is_reading:
            self.is_reading = True
            self._link.resume_reading()

    def drop(self) -> None:
        self.decoder = Decoder()

    def hear(self) -> None:
        self._heard_ns = self._clock.monotonic_ns()
        self._is_overdue = False

    def is_silent_for(self, duration_ns: int) -> bool:
        """Return True at the second look that finds the time up.

        If the node itself stood still, the client's packets are read between the two.
        """
        was_overdue = self._is_overdue
        self._is_overdue = self._clock.monotonic_ns() - self._heard_ns > duration_ns
        return was_overdue and self._is_overdue
