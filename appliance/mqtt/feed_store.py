"""Commits the feeds (feeds.py) and assignments (assignments.py) of series, in a task that may wait for a majority.

Invariant: a record takes effect as soon as it is given, and the pending ones fit the table. Loop thread only.
"""

from __future__ import annotations

import asyncio
import logging
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from itertools import chain, islice
from typing import Final, Generic, TypeVar

from appliance import limits
from appliance.errors import InvalidArgument, NotApplied, OutcomeUnknown
from appliance.ingest.readings import Series
from appliance.names.twins import without_device
from appliance.node.runtime import Node
from appliance.node.yielding import maybe_yield
from appliance.state.descriptions.assignments import NO_ASSIGNMENT, Assignment, assignment_bytes
from appliance.state.descriptions.feeds import feed_bytes
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1.command_pb2 import Operation
from raftberry.internal.v1.descriptions_pb2 import SeriesFeed, SetFeeds

log = logging.getLogger(__name__)

STORE_NS: Final = 4 * SECOND_NS
"""The deadline of one attempt to commit. An election fits into it."""

RETRY_S: Final = 0.25
"""The delay before the next attempt."""

PRUNE_EVERY_NS: Final = 60 * SECOND_NS
"""The least time between two scans for the records of deleted series. A full table would start one for each message."""


Record = TypeVar("Record")


class _RecordStore(ABC, Generic[Record]):
    """A table of the state that has a record for some series, with the records that are not committed yet."""

    _none: Record
    """The value of a series without a record. Storing it removes the record."""

    def __init__(self, node: Node, exists: Callable[[Series], bool]) -> None:
        self._node = node
        self._exists = exists
        self._unstored: dict[Series, Record] = {}
        self._queued_sizes: dict[Series, int] = {}
        self._queued_bytes = 0
        """The sizes of the new records whose commit has not begun, and their sum."""

        self._committing_bytes = 0
        """The table's size after the commit under way. Its records are in the table before it returns."""

        self._storing: asyncio.Task[None] | None = None
        self._prune_after_ns = 0

    @abstractmethod
    def _stored_series(self) -> list[Series]: ...

    @abstractmethod
    def _stored_bytes(self) -> int: ...

    @abstractmethod
    def _bytes_of(self, series: Series, record: Record) -> int: ...

    @abstractmethod
    def _change_of(self, records: dict[Series, Record]) -> SetFeeds: ...

    def store(self, records: Iterable[tuple[Series, Record]]) -> None:
        """Queue these records of series, and start to commit them. They usually reach the log before their readings."""
        for series, record in records:
            if series not in self._unstored:
                self._queued_sizes[series] = self._bytes_of(series, record)
                self._queued_bytes += self._queued_sizes[series]
            self._unstored[series] = record
        if self._unstored:
            self._start()

    def withdraw(self, series: Series) -> None:
        """Forget the pending record of a series. An attempt that is under way may still commit it."""
        self._unstored.pop(series, None)
        self._queued_bytes -= self._queued_sizes.pop(series, 0)

    def is_pending(self, series: Series) -> bool:
        return series in self._unstored

    def fits(self, series: Series, record: Record, bytes_max: int) -> bool:
        return self.has_space(self._bytes_of(series, record), bytes_max)

    def has_space(self, size_bytes: int, bytes_max: int) -> bool:
        """Return whether a record of this size keeps the table within `bytes_max`. If not, start to prune it."""
        if max(self._stored_bytes(), self._committing_bytes) + self._queued_bytes + size_bytes <= bytes_max:
            return True
        if time.monotonic_ns() >= self._prune_after_ns:
            self._start()
        return False

    def _start(self) -> None:
        # The task outlives the broker's period, whose last readings are stored after its end too.
        if self._storing is None or self._storing.done():
            self._storing = asyncio.create_task(self._store_all(), name="mqtt feeds")

    async def _store_all(self) -> None:
        if not self._unstored:
            await self._prune()
        while self._unstored:
            part = dict(islice(self._unstored.items(), limits.DESCRIBED_PER_OPERATION_MAX))
            part_bytes = sum(self._queued_sizes.pop(series, 0) for series in part)
            self._queued_bytes -= part_bytes
            self._committing_bytes = self._stored_bytes() + part_bytes
            await self._write(part)
            for series, record in part.items():
                if self._unstored.get(series) == record:
                    del self._unstored[series]
        self._committing_bytes = 0

    async def _prune(self) -> None:
        """Queue the removal of the records of deleted series.

        This happens only when space is short, because readings under way may still need them.
        """
        self._prune_after_ns = time.monotonic_ns() + PRUNE_EVERY_NS
        for series in self._stored_series():
            if not self._exists(series):
                self._unstored.setdefault(series, self._none)
            await maybe_yield()

    async def _write(self, part: dict[Series, Record]) -> None:
        while part := {series: record for series, record in part.items() if series in self._unstored}:
            operation = Operation(set_feeds=self._change_of(part))
            try:
                await self._node.write(operation, deadline_ns=time.monotonic_ns() + STORE_NS)
            except InvalidArgument as error:
                log.warning("the feeds or claims of series are not stored reason=%a", error.message)
                return
            except (NotApplied, OutcomeUnknown):
                await asyncio.sleep(RETRY_S)
            else:
                return


class FeedStore(_RecordStore[str]):
    _none = ""

    @property
    def is_empty(self) -> bool:
        return not self._unstored and not self._node.state.descriptions.feeds.topics

    def feed_of(self, series: Series) -> str:
        return self._unstored.get(series) or self._node.state.descriptions.feeds.topics.get(series, "")

    def _stored_series(self) -> list[Series]:
        return list(self._node.state.descriptions.feeds.topics)

    def _stored_bytes(self) -> int:
        return self._node.state.descriptions.feeds.size_bytes

    def _bytes_of(self, series: Series, record: str) -> int:
        return feed_bytes(series, record)

    def _change_of(self, records: dict[Series, str]) -> SetFeeds:
        return SetFeeds(
            feeds=[
                SeriesFeed(sensor=sensor, metric=metric, topics=feed)
                for (sensor, metric), feed in records.items()
            ]
        )


class AssignmentStore(_RecordStore[Assignment]):
    _none = NO_ASSIGNMENT

    def get(self, series: Series) -> Assignment:
        return self._unstored.get(series) or self._node.state.descriptions.assignments.get(series)

    def of_sensor(self, sensor: str) -> Iterable[tuple[Series, Assignment]]:
        """Return the series of a sensor and its twins that have an assignment, each with it."""
        unstored = {
            series: assignment
            for series, assignment in self._unstored.items()
            if without_device(series[0]) == sensor
        }
        return (self._node.state.descriptions.assignments.by_sensor.get(sensor, {}) | unstored).items()

    def _stored_series(self) -> list[Series]:
        return list(chain.from_iterable(self._node.state.descriptions.assignments.by_sensor.values()))

    def _stored_bytes(self) -> int:
        return self._node.state.descriptions.assignments.size_bytes

    def _bytes_of(self, series: Series, record: Assignment) -> int:
        return assignment_bytes(series, record)

    def _change_of(self, records: dict[Series, Assignment]) -> SetFeeds:
        change = SetFeeds()
        for (sensor, metric), (device, item) in records.items():
            change.claims.add(sensor=sensor, metric=metric, device=device, item=item)
        return change
