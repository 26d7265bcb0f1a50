"""Reports in the log and the status what the broker has refused, and why it stores nothing.

Invariant: the log gets at most one line per minute for each kind of refusal. A wrong password or a forbidden topic is
no problem of the node, because any client can cause one. Loop thread only.
"""

from __future__ import annotations

import logging
import math
import time
from collections import Counter
from collections.abc import Callable
from typing import Final

from appliance.mqtt.broker.commits.committer import CommitCounts, Committer
from appliance.mqtt.broker.sessions.counts import BrokerCounts, Refusal
from appliance.replication.status import Problem
from appliance.util.plural import counted

log = logging.getLogger(__name__)

LOG_EVERY_S: Final = 60.0
SHOWN_S: Final = 3_600.0
"""The time for which the status names a loss."""

STUCK_S: Final = 5.0
"""How long commits must fail before the status reports it. An election is shorter."""

OWN_SOURCE_SHOWN_S: Final = 60.0
"""The leader tries its source again within this time."""

OLD_SOURCE_S: Final = 5.0
"""The time for which a connection may still come from a source that was deleted or replaced."""

CLIENTS_OWN: Final = frozenset(
    (
        Refusal.PROTOCOL,
        Refusal.LOGIN,
        Refusal.TIMEOUT,
        Refusal.NOT_AUTHORIZED,
        Refusal.CLIENT_PACKET_SIZE,
        Refusal.EXPIRED,
        Refusal.SHARED_CLIENT_ID,
    )
)
"""The refusals that a client causes by itself. They are logged, but are no problem in the status."""

LEFT_BY_CLIENTS: Final = frozenset(
    (
        Refusal.SESSION_EVICTED,
        Refusal.WILL_SENT_EARLY,
        Refusal.QUEUE,
        Refusal.QUEUE_MEMORY,
        Refusal.QUEUE_ALONE,
        Refusal.SUBSCRIPTIONS,
    )
)
"""The refusals that forgotten sessions can cause."""


class Troubles:
    def __init__(
        self,
        counts: BrokerCounts,
        commit_counts: CommitCounts,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._counts = counts
        self._commit_counts = commit_counts
        self._monotonic_s = monotonic_s
        self._seen: Counter[Refusal] = Counter()
        self._logged: dict[Refusal, tuple[int, float]] = {}
        """The count and the time of the last line in the log."""

        self._dropped_count = 0
        self._old_source_end_s = -math.inf
        self._failing_since_s: float | None = None
        self._shown: dict[object, tuple[Problem, float]] = {}
        """Each problem, and the time at which it ends."""

    def update(self, committer: Committer) -> None:
        """Update the status problems and the log from the refusal counters and the committer's state."""
        now_s = self._monotonic_s()
        for refusal, count in self._counts.refusals.items():
            self._report_refusals(refusal, count, now_s)
        dropped_count = self._commit_counts.readings_dropped
        if dropped_count > self._dropped_count:
            self._dropped_count = dropped_count
            dropped = counted(dropped_count, "reading was", "readings were")
            text = f"broker: {dropped} lost, because too many waited for a majority or for space"
            self._shown["dropped"] = Problem("broker_readings_lost", text), now_s + SHOWN_S
        cause = committer.problem if committer.epoch else "there is no majority"
        reason = "" if committer.is_idle else cause
        if committer.acknowledges_alone and not committer.is_full:
            reason = ""
            text = (
                "broker: there is no majority, so this node acknowledges messages alone; they are lost if its disk "
                "fails before the other nodes return"
            )
            self._shown["alone"] = Problem("broker_alone", text), now_s + STUCK_S
        else:
            self._shown.pop("alone", None)
        if not reason:
            self._failing_since_s = None
            self._shown.pop("stuck", None)
        elif self._failing_since_s is None:
            self._failing_since_s = now_s
        elif now_s - self._failing_since_s >= STUCK_S:
            text = f"broker: messages are delivered, but wait to be stored and acknowledged: {reason}"
            self._shown["stuck"] = Problem("broker_not_storing", text), now_s + STUCK_S

    def note_own_source(self) -> None:
        if self._monotonic_s() < self._old_source_end_s:
            return
        text = (
            "broker: the cluster tries to read its own broker, which would store all twice; remove [mqtt] from the "
            "configuration, or use `raftberry mqtt source delete`"
        )
        self._shown["source"] = (
            Problem("source_is_own_broker", text),
            self._monotonic_s() + OWN_SOURCE_SHOWN_S,
        )

    def forget_own_source(self) -> None:
        self._shown.pop("source", None)
        self._old_source_end_s = self._monotonic_s() + OLD_SOURCE_S

    def problems(self) -> list[Problem]:
        now_s = self._monotonic_s()
        return [problem for problem, end_s in self._shown.values() if now_s < end_s]

    def _report_refusals(self, refusal: Refusal, count: int, now_s: float) -> None:
        example = ascii(self._counts.examples.get(refusal, ""))
        if count > self._seen[refusal] and refusal not in CLIENTS_OWN:
            text = f"broker: a limit was reached {count} times: {refusal.text}; last by {example}"
            if refusal in LEFT_BY_CLIENTS:
                text += "; `raftberry mqtt client list` shows the sessions, and `delete` ends forgotten ones"
            self._shown[refusal] = Problem("broker_limit", text, subject=refusal.name), now_s + SHOWN_S
        self._seen[refusal] = count
        logged_count, logged_s = self._logged.get(refusal, (0, now_s - LOG_EVERY_S))
        if count > logged_count and now_s - logged_s >= LOG_EVERY_S:
            self._logged[refusal] = count, now_s
            log.warning(
                "the broker refused count=%d reason=%s last=%s", count - logged_count, refusal.text, example
            )
