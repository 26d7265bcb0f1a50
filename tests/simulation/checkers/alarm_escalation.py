"""The reference for who is notified of the alarm that escalates. It knows only the log."""

from __future__ import annotations

from typing import NamedTuple

from raftberry.internal.v1 import command_pb2
from tests.simulation.household import RELAY

FOREVER_NS = 1 << 62


class Addressed(NamedTuple):
    """The targets of one event."""

    targets: tuple[str, ...]
    is_escalation: bool = False


class EscalationReference:
    """All times are elapsed times of the log."""

    def __init__(self) -> None:
        self.addressed: list[Addressed] = []
        """One for each event of the alarm. The checker takes them."""

        self.began_ns: int | None = None
        self.muted_until_ns = 0
        """The end of the firing alarm's mute. It stays until the reminder that follows it."""

        self._timed_until_ns = {"rule": 0, "series": 0}
        self._notified: tuple[str, ...] = ()
        self._is_escalated = False

    @property
    def due_ns(self) -> int | None:
        """When the further target must be notified, if the value is bad then."""
        if self.began_ns is None or self._is_escalated:
            return None
        return max(self.began_ns + RELAY.after_ns, self.muted_until_ns)

    def mute(self, mute: command_pb2.MuteAlarm, now_ns: int) -> None:
        timed = self._timed_until_ns
        if mute.unmute:
            timed.update(series=0, rule=timed["rule"] if mute.sensor else 0)
            if self.muted_until_ns:
                self.muted_until_ns = 0 if self._notified else now_ns
            return
        if mute.for_nano:
            timed["series" if mute.sensor else "rule"] = now_ns + mute.for_nano
        elif not mute.sensor:
            timed["rule"] = 0
        if self.began_ns is not None:
            self.muted_until_ns = max(now_ns + (mute.for_nano or FOREVER_NS), timed["series"])

    def begin(self, now_ns: int) -> None:
        if self.began_ns is None:
            self.began_ns = now_ns
        else:
            # Only the history gets the end of the earlier cause.
            self.addressed.append(Addressed(()))
        until_ns = max(self._timed_until_ns.values())
        self.muted_until_ns = until_ns if until_ns > now_ns else 0
        self._notified = () if self.muted_until_ns else self._reached()
        self.addressed.append(Addressed(self._notified))

    def end(self) -> None:
        self.addressed.append(Addressed(self._notified))
        self.began_ns, self.muted_until_ns, self._notified, self._is_escalated = None, 0, (), False

    def remind(self, now_ns: int) -> bool:
        """Take a turn of the firing alarm, and return whether it makes an event."""
        has_mute_ended = 0 < self.muted_until_ns <= now_ns
        escalates = self.due_ns is not None and self.due_ns <= now_ns
        if not (has_mute_ended or escalates):
            return False
        self._is_escalated |= escalates
        self.muted_until_ns, self._notified = 0, self._reached()
        self.addressed.append(Addressed(self._notified if has_mute_ended else RELAY.then, escalates))
        return True

    def _reached(self) -> tuple[str, ...]:
        return RELAY.to + (RELAY.then if self._is_escalated else ())
