"""One period in which this node serves: the sessions, the converter and the committer, driven by the loop.

Invariant: an orderly end stores what waits, for as long as the log names this node. Messages that are left then go
to the spool. Loop thread only.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable, Coroutine
from typing import Any, Final

from appliance.errors import NotApplied, OutcomeUnknown
from appliance.ingest.left_out import LeftOut
from appliance.ingest.spool.spool import Spool
from appliance.mqtt.broker.commits.committer import CommitCounts
from appliance.mqtt.broker.commits.spooling import Majority, SpoolingCommitter
from appliance.mqtt.broker.sessions.broker import Broker
from appliance.mqtt.broker.sessions.counts import BrokerCounts
from appliance.mqtt.broker.sessions.rights import Rights
from appliance.mqtt.converter import MessageConverter
from appliance.node.runtime import Node
from appliance.node.waiting import wait_until
from appliance.replication.core import NodeCore
from appliance.replication.writes.outcome import Outcome
from appliance.times.clock import system_clock
from appliance.times.nanoseconds import SECOND_NS

log = logging.getLogger(__name__)

COMMIT_NS: Final = 4 * SECOND_NS
"""The deadline of one attempt to commit. An election fits into it."""

ACKNOWLEDGE_S: Final = 0.5
"""The time at an orderly end for acknowledgements that wait. Without them, clients would send their messages again."""

FLUSH_S: Final = 3.0
"""The time at an orderly end for the last commits. What is left then goes to the spool."""

ALONE_READINGS_MIN: Final = 10_000
"""How many recent readings the converter remembers at least without a majority. The merge protects the older ones."""


class Period:
    """Runs the broker from its construction until `end`."""

    def __init__(
        self,
        core: NodeCore,
        node: Node,
        spool: Spool,
        left_out: LeftOut,
        *,
        epoch: int,
        rights_of: Callable[[str], Rights | None],
        counts: BrokerCounts,
        commit_counts: CommitCounts,
    ) -> None:
        self._node = node
        self._spool = spool
        self._loop = asyncio.get_running_loop()
        self._is_work_due = False
        self._commit_timer: asyncio.Handle | None = None
        self._generation_item_number = 0
        """The item number at the converter's last `begin_generation`. Its confirmation covers all older readings."""

        self._has_failed = False
        self._discovery_prefix = node.state.settings.discovery_prefix
        self._tasks: set[asyncio.Task[Any]] = set()
        self.converter = MessageConverter(
            node, left_out, None, start=self._start, guess=core.entry_clock.guess, has_other_clocks=True
        )
        self.committer = SpoolingCommitter(
            core,
            spool,
            epoch=epoch,
            writer=secrets.randbits(64),
            wake=self._wake_committer,
            counts=commit_counts,
            left_out=left_out,
            named_without_majority=self.converter.named_without_majority,
        )
        self.broker = Broker(
            core.cluster_clock,
            self.committer,
            stored=node.state.broker,
            convert=self.converter.convert,
            on_restored=self.converter.discovery.observe,
            overlay=self.committer.overlay,
            wake=self._wake_sessions,
            rights_of=rights_of,
            counts=counts,
        )
        spool.listeners.append(self.broker.confirm)
        self._start(self.converter.discovery.run())
        self.follow(epoch)

    @property
    def must_begin_anew(self) -> bool:
        """Whether the sessions must be rebuilt from the stored state: after a bug, or if another node has written."""
        return self._has_failed or self.committer.is_superseded

    def follow(self, epoch: int) -> None:
        """Apply the serving epoch, and the cluster's settings for the discovery prefix and the stored topics."""
        self.committer.epoch = epoch
        state = self._node.state
        if state.settings.discovery_prefix != self._discovery_prefix:
            self._discovery_prefix = state.settings.discovery_prefix
            if self._discovery_prefix:
                self.broker.repeat_retained(f"{self._discovery_prefix}/#")
        topics = tuple(state.settings.broker.topics) or None
        added = tuple(state.settings.broker.added_topics)
        if (topics, added) != (self.converter.topics, self.converter.added_topics):
            self.converter.set_topics(topics, added)
            self._start(self.converter.silent.start(state.series_names(include_text=True)))

    def tick(self) -> None:
        committer = self.committer
        self._guarded(committer.check_majority)
        self._guarded(self.broker.tick)
        if committer.majority is Majority.PRESENT:
            may_forget = committer.confirmed >= self._generation_item_number
        else:
            may_forget = self.converter.generation_count >= ALONE_READINGS_MIN
        if may_forget or committer.is_full:
            self.converter.begin_generation()
            self._generation_item_number = committer.add(())

    async def acknowledge_waiting(self) -> None:
        """Commit without delay from now on, and give clients a moment to get their acknowledgements."""
        self.committer.stop_batching()
        await wait_until(self._is_flushed, ACKNOWLEDGE_S)

    async def end(self) -> None:
        """Close the connections, and commit the pending items for up to FLUSH_S. Leave the rest to the spool."""
        self.committer.stop_batching()
        self._guarded(self.broker.stop)
        try:
            await wait_until(
                lambda: (self.broker.is_done or self._has_failed) and self._is_flushed(), FLUSH_S
            )
        finally:
            for task in self._tasks:
                task.cancel()
            self._spool.listeners.remove(self.broker.confirm)
            self.committer.abandon()

    def _is_flushed(self) -> bool:
        """Return whether the committer has nothing left to commit, or can no longer commit."""
        committer = self.committer
        return (
            committer.is_idle or committer.is_superseded or committer.epoch != self._node.state.settings.epoch
        )

    def _start(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Start a task that ends with this period."""
        task = asyncio.create_task(work, name="broker")
        self._tasks.add(task)
        task.add_done_callback(self._note_ended)
        return task

    def _note_ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.remove(task)
        if not task.cancelled():
            self._guarded(task.result)

    def _guarded(self, call: Callable[[], object]) -> None:
        """Run `call`.

        If it raises, log that and mark the period as failed, so that the broker restarts and the node goes on.
        """
        try:
            call()
        except Exception:
            log.exception("the broker has failed, and restarts")
            self._has_failed = True

    def _wake_sessions(self) -> None:
        if not self._is_work_due:
            self._is_work_due = True
            self._loop.call_soon(self._work)

    def _work(self) -> None:
        self._is_work_due = False
        self._guarded(self.broker.work)

    def _wake_committer(self) -> None:
        """Set the timer for the committer's next operation.

        It fires in the next event-loop iteration at the earliest, so the messages of this one go into one entry.
        """
        if self._commit_timer is not None:
            self._commit_timer.cancel()
            self._commit_timer = None
        due_ns = self.committer.due_ns
        if due_ns is not None:
            delay_s = (due_ns - system_clock.monotonic_ns()) / SECOND_NS
            self._commit_timer = self._loop.call_later(max(delay_s, 0), self._guarded, self._commit)

    def _commit(self) -> None:
        operation = self.committer.take()
        if operation is None:
            self._wake_committer()
            return
        try:
            self._node.submit(
                operation,
                lambda outcome: self._guarded(lambda: self._finish(outcome)),
                deadline_ns=system_clock.monotonic_ns() + COMMIT_NS,
            )
        except (NotApplied, OutcomeUnknown) as error:
            self._finish(error)

    def _finish(self, outcome: Outcome) -> None:
        self.committer.finish(outcome)
        self.broker.confirm()
        self._wake_committer()
