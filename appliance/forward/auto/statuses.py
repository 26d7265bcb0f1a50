"""Keeps the status of each receiver on the leader, and stores it for the other nodes and for the next leader.

Invariant: a status that does not change is not stored again, so an idle cluster writes nothing. Loop thread.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Hashable, Iterable
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from appliance.errors import RaftberryError
from appliance.forwarding import Cause, ForwardStatus
from appliance.node.runtime import Node
from appliance.state.forward.receivers import StoredReceiver, store_progress
from appliance.times.nanoseconds import SECOND_NS

LOOK_EVERY_S: Final = 5.0

NEWS_AFTER_S: Final = 15.0
"""The least time between two stores of a status whose kind has changed.

It doubles with each store, up to STATISTICS_AFTER_S. A link may fail every few seconds, and each store is a commit.
"""

STATISTICS_AFTER_S: Final = 600.0
"""The least time between two stores if only counts and times have changed, as they do with each reading."""

STEADY_AFTER_S: Final = 1_800.0
"""The time without a change of kind after which news is stored quickly again."""


class StatusKeeper:
    def __init__(self, node: Node, term: int, receivers: Iterable[StoredReceiver]) -> None:
        self._node = node
        self._reports = node.forward_reports
        self._term = term
        self._receivers = tuple(receivers)
        self._stored_s: dict[str, float] = {}
        self._news_delays_s: dict[str, float] = {}
        self._changed_s: dict[str, float] = {}
        """The time at which the kind of each status last changed."""

        self._reports.live.clear()
        known = {receiver.name: self._reports.status_of(receiver.name) for receiver in self._receivers}
        self._stalled_since_ns = {
            name: status.waiting_since_unix_nano
            for name, status in known.items()
            if status.is_failing and status.waiting_since_unix_nano
        }
        """The time since which readings have waited for each receiver that was failing when this node took over."""

    def note(self, name: str, reported: ForwardStatus, reporter_now_ns: int) -> None:
        """Take in a report, and add what was known before it.

        A new process starts from the last confirmation, which may be half an hour old. Without this, each change of the
        leader would begin a stall's hour anew. The last failure stays in the status when it is over.
        """
        status = self._reports.in_cluster_time(reported, reporter_now_ns)
        before = self._reports.status_of(name)
        if status.last_success_unix_nano > before.last_success_unix_nano:
            self._stalled_since_ns.pop(name, None)
        else:
            status = replace(status, last_success_unix_nano=before.last_success_unix_nano)
        if status.waiting_since_unix_nano and name in self._stalled_since_ns:
            since_ns = min(status.waiting_since_unix_nano, self._stalled_since_ns[name])
            status = replace(status, waiting_since_unix_nano=since_ns)
        if status.last_refused_unix_nano < before.last_refused_unix_nano:
            status = replace(status, refusal_causes=before.refusal_causes)
        status = replace(
            status,
            refused_count=max(status.refused_count, before.refused_count),
            last_refused_unix_nano=max(status.last_refused_unix_nano, before.last_refused_unix_nano),
            resent_unix_nano=max(status.resent_unix_nano, before.resent_unix_nano),
            lost_count=max(status.lost_count, before.lost_count),
            last_lost_unix_nano=max(status.last_lost_unix_nano, before.last_lost_unix_nano),
        )
        if not status.is_failing and status.failed_unix_nano <= before.failed_unix_nano:
            status = replace(
                status,
                cause=before.cause,
                status_code=before.status_code,
                failed_unix_nano=before.failed_unix_nano,
            )
        if _kind(status) != _kind(before):
            now_s = time.monotonic()
            if name not in self._changed_s or now_s >= self._changed_s[name] + STEADY_AFTER_S:
                self._news_delays_s.pop(name, None)
            self._changed_s[name] = now_s
        self._reports.live[name] = status

    def note_down(self, name: str) -> None:
        """Note that nothing forwards to a receiver. Nobody knows then whether readings wait, so assume they do."""
        before = self._reports.status_of(name)
        cause = Cause.PROCESS_FAILED.name.lower()
        if before.is_failing and before.cause == cause:
            return
        now_ns = self._node.cluster_clock.wall_ns()
        self._reports.live[name] = replace(
            before,
            waiting_since_unix_nano=before.waiting_since_unix_nano or now_ns,
            cause=cause,
            status_code=0,
            failed_unix_nano=now_ns,
            is_failing=True,
        )

    async def run(self) -> None:
        while True:
            await asyncio.sleep(LOOK_EVERY_S)
            for receiver in self._receivers:
                if status := self._take_if_due(receiver.name):
                    operation = store_progress(receiver, self._term, status=status)
                    # A status that was not stored still differs, and is tried again.
                    with suppress(RaftberryError):
                        await self._node.commit(operation, deadline_ns=time.monotonic_ns() + 30 * SECOND_NS)

    def _take_if_due(self, name: str) -> ForwardStatus | None:
        if not self._is_due(name):
            return None
        doubled_s = 2 * self._news_delays_s.get(name, 0.0)
        self._news_delays_s[name] = min(max(doubled_s, NEWS_AFTER_S), STATISTICS_AFTER_S)
        self._stored_s[name] = time.monotonic()
        return self._reports.live[name]

    def _is_due(self, name: str) -> bool:
        live = self._reports.live.get(name)
        stored = self._node.state.settings.forwarding.statuses.get(name)
        if live is None or live.as_stored() == stored:
            return False
        is_news = stored is None or _kind(live) != _kind(stored)
        delay_s = self._news_delays_s.get(name, NEWS_AFTER_S) if is_news else STATISTICS_AFTER_S
        return name not in self._stored_s or time.monotonic() >= self._stored_s[name] + delay_s


def _kind(status: ForwardStatus) -> Hashable:
    """Return what a reader of the status would take for news."""
    return (
        status.is_failing and (status.cause, status.status_code),
        bool(status.last_success_unix_nano),
        bool(status.refused_series_count),
        bool(status.refused_count),
        status.refusal_causes,
        bool(status.lost_count),
    )
