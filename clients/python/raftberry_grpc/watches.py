"""The SDK's watches of readings and keys, for `for` and `async for`."""

from __future__ import annotations

import _thread
import importlib
import sys
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from concurrent import futures
from contextlib import suppress
from itertools import chain
from typing import Any, Final, Generic, TypeVar

from raftberry_client import Haste
from raftberry_grpc import errors, messages
from raftberry_grpc.connection import Connection
from raftberry_grpc.failures import without_command_advice
from raftberry_grpc.queries import readings_of
from raftberry_grpc.records import Change, Reading, log, with_details
from raftberry_grpc.watcher import PAUSE_S_MAX, raise_if_final, watch_log

Item = TypeVar("Item")

START_IN_LOOP_S: Final = 1.0
"""How long a new watch may block an event loop. If no node has answered by then, it begins when one does."""

_PART: Final = 1 << 40
"""Within an entry of the log, a watch's index is that of the entry, plus this for each item that was returned.

It stays one integer of 64 bits. A log would need 1,000 commits a second for 35 years to get here.
"""


class Watch(Iterator[Item], AsyncIterator[Item]):
    """An endless iterator that continues at another node. It ends when any thread closes it or its client.

    A task that is cancelled while it waits loses no item.
    """

    def __init__(self, feed: Feed[Item]) -> None:
        self._feed = feed
        self._pending: _Step | None = None
        """The step that a thread is taking for an event loop."""

        if _is_in_event_loop():
            self._pending = _Step(feed.start)
            if futures.wait([self._pending.future], START_IN_LOOP_S).done:
                self._finish_pending()
        else:
            feed.start()

    @property
    def index(self) -> int:
        """A bookmark after the last item that was returned. It is not ordered."""
        return self._feed.index

    def __next__(self) -> Item:
        feed = self._feed
        while self._pending or not feed.ready:
            if not (self._finish_pending() if self._pending else feed.fetch()):
                raise StopIteration
        item, feed.index = feed.ready.popleft()
        return item

    async def __anext__(self) -> Item:
        while self._pending or not self._feed.ready:
            self._pending = self._pending or _Step(self._feed.fetch)
            await self._pending.wait()
            if not self._finish_pending():
                raise StopAsyncIteration
        return next(self)

    def close(self) -> None:
        self._feed.close()

    def __del__(self) -> None:
        """End the step that a cancelled task has left behind. It would wait for the next item, perhaps for ever."""
        if self._pending and not sys.is_finalizing():
            # The collector may have interrupted code that holds a lock of gRPC, or of the module threading.
            _thread.start_new_thread(self._feed.close, ())

    def __enter__(self) -> Watch[Item]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Watch[Item]:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def _finish_pending(self) -> bool:
        assert self._pending
        futures.wait([self._pending.future])
        pending, self._pending = self._pending, None
        return pending.future.result()


class Feed(Generic[Item]):
    """The blocking part of a watch. A step's thread refers only to this, so that a forgotten `Watch` is collected."""

    def __init__(self, connection: Connection, request: Any, haste: Haste | None = None) -> None:
        self._connection = connection
        self._haste = haste
        self._request = request
        self._next_warning_s = 0.0
        self._entries: Iterator[list[tuple[Item, int]]] = iter(())
        self.index: int = request.after_index
        self.ready: deque[tuple[Item, int]] = deque()
        """The rest of an entry's items, each with the index after it."""

    def close(self) -> None:
        self._connection.abort()

    def _begin(self) -> Iterator[list[tuple[Item, int]]]:
        """Fix the watch's start, and return the items of each entry from there."""
        raise NotImplementedError

    def start(self) -> bool:
        try:
            self._entries = self._begin()
        except errors.RaftberryError:
            if not self._connection.is_aborted:
                raise
        return True

    def fetch(self) -> bool:
        """Wait for the next entry. Return False if the watch has ended."""
        try:
            self.ready.extend(next(self._entries))
        except StopIteration:
            return False
        except errors.RaftberryError:
            if self._connection.is_aborted:
                return False
            raise
        return True

    def _follow(
        self, method: messages.LoadedMethod, items_of: Callable[[Any], Iterable[Item]]
    ) -> Iterator[list[tuple[Item, int]]]:
        returned, first = divmod(self.index, _PART)
        self._request.after_index = first - bool(returned)
        for entry in watch_log(
            self._connection,
            method,
            self._request,
            on_trouble=self._warn,
            tells_progress=True,
            haste=self._haste,
        ):
            items = [item for response in entry for item in items_of(response)]
            index = self._request.after_index
            if positions := range(returned if index == first else 0, len(items)):
                yield [(items[at], index + (at + 1) % len(items) * _PART) for at in positions]
            elif index >= first:
                self.index = index

    def _patiently(self, call: Callable[[], Any]) -> Any:
        """Repeat a read until a node answers. After a power cut, a sensor may be up before its cluster."""
        while True:
            try:
                return call()
            except errors.RaftberryError as error:
                raise_if_final(self._connection, error)
                self._warn(str(without_command_advice(error)))
                time.sleep(PAUSE_S_MAX)

    def _warn(self, text: str) -> None:
        if time.monotonic() >= self._next_warning_s and not self._connection.is_aborted:
            self._next_warning_s = time.monotonic() + 60
            log.warning("a watch waits for a node: %s", text)


class ReadingFeed(Feed[Reading]):
    def _begin(self) -> Iterator[list[tuple[Reading, int]]]:
        connection, request = self._connection, self._request
        if not request.HasField("after_index"):
            # A linearizable read fixes the start now, on any node, and raises at once for a bad glob or token.
            asked = messages.GET_LATEST.request(sensor=request.sensor, metric=request.metric)
            self.index = self._patiently(lambda: next(connection.stream(messages.GET_LATEST, asked))).index
        return self._follow(messages.WATCH, lambda response: readings_of(response.readings))


class KeyFeed(Feed[Change]):
    def _begin(self) -> Iterator[list[tuple[Change, int]]]:
        self._revisions: dict[str, int] = {}
        return self._changes(self._differences())

    def _differences(self) -> list[tuple[Change, int]]:
        """Read the present keys, and return how they differ from what this watch has returned."""
        key, is_prefix = self._request.key, self._request.is_prefix
        asked = messages.LIST_KEYS.request(prefix=key, limit=0 if is_prefix else 1)
        responses = self._patiently(lambda: self._connection.collect(messages.LIST_KEYS, asked))
        self.index = responses[0].index
        present = {
            one.key: one for part in responses for one in part.key_values if is_prefix or one.key == key
        }
        changes = [Change(name, None, 0, "delete") for name in self._revisions if name not in present] + [
            with_details(Change(name, one.value, one.mod_revision, "put"), one)
            for name, one in present.items()
            if one.mod_revision != self._revisions.get(name)
        ]
        return [(change, self.index) for change in changes]

    def _changes(self, differences: list[tuple[Change, int]]) -> Iterator[list[tuple[Change, int]]]:
        while True:
            try:
                for entry in chain([differences], self._follow(messages.WATCH_KEYS, _changes_of)):
                    for change, _ in entry:
                        change.is_last = change is entry[-1][0]
                        self._revisions[change.key] = change.revision
                        if change.value is None:
                            del self._revisions[change.key]
                    yield entry
            except (errors.HistoryGone, errors.IndexNotReached):
                # The log was trimmed during a long outage, or the cluster was restored from a backup.
                differences = self._differences()


def _changes_of(response: Any) -> Iterator[Change]:
    for event in response.events:
        kind, one = messages.word(event, "kind"), event.key_value
        yield with_details(Change(one.key, one.value if kind == "put" else None, one.mod_revision, kind), one)


def _is_in_event_loop() -> bool:
    try:
        sys.modules["asyncio"].get_running_loop()
    except (KeyError, RuntimeError):
        return False
    return True


class _Step:
    """A blocking step of a watch, in a daemon thread. A program would wait at its end for one of asyncio's executor."""

    def __init__(self, take: Callable[[], bool]) -> None:
        self.future: futures.Future[bool] = futures.Future()
        self._events: dict[object, Any] = {}
        threading.Thread(target=self._run, args=(take,), name="raftberry-watch", daemon=True).start()

    async def wait(self) -> None:
        """Wait for the step. A cancellation leaves it running, and leaves nothing else behind."""
        asyncio = importlib.import_module("asyncio")
        loop = asyncio.get_running_loop()
        if loop not in self._events:
            event = self._events[loop] = asyncio.Event()

            def wake(_: object) -> None:
                with suppress(RuntimeError):  # The loop is closed.
                    loop.call_soon_threadsafe(event.set)

            self.future.add_done_callback(wake)
        await self._events[loop].wait()

    def _run(self, take: Callable[[], bool]) -> None:
        try:
            self.future.set_result(take())
        except Exception as error:  # noqa: BLE001 - the task that waits raises it
            self.future.set_exception(error)
