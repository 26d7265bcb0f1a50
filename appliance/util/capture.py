"""Takes a copy-on-write view of many items, such as producers, as they were at one moment, a few at a time.

Invariant: an item is captured as it was when the capture began. The caller announces each change of an item
(`before_change`), which captures it at once, out of order. So ten thousand items are read, or captured for a
checkpoint, in short steps, and entries are applied between them. Loop thread, except for `results`.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import islice
from operator import itemgetter
from typing import Any, AnyStr, Final, Generic, TypeVar

CAPTURED_PER_STEP: Final = 128
"""The items of one step, which are sorted in one call. They take about 0.5 ms on a desktop."""

Item = TypeVar("Item")
Taken = TypeVar("Taken")


class Captures(Generic[Item]):
    """The captures in progress. `before_change` is cheap when there are none."""

    def __init__(self) -> None:
        self._open: list[Capture[Item, Any]] = []

    def begin(
        self,
        items: Collection[Item],
        take: Callable[[Item], Taken | None],
        key: Callable[[Item], Any],
    ) -> Capture[Item, Taken]:
        """Begin a capture. The caller takes all of it, or closes it.

        take: returns what to keep of an item, or None to leave it out. key: the order of the results.
        """
        capture = Capture(items, take, key, self._open.remove)
        self._open.append(capture)
        return capture

    @property
    def is_any_open(self) -> bool:
        return bool(self._open)

    def before_change(self, item: Item) -> None:
        """Let each open capture copy an item that is about to change."""
        for capture in self._open:
            capture.before_change(item)


class Capture(Generic[Item, Taken]):
    """One point-in-time view of a set of items. `Captures.begin` explains the arguments."""

    def __init__(
        self,
        items: Collection[Item],
        take: Callable[[Item], Taken | None],
        key: Callable[[Item], Any],
        on_close: Callable[[Capture[Item, Any]], None],
    ) -> None:
        self._take = take
        self._key = key
        self._on_close = on_close
        self._items = list(items)
        self._position = 0
        self._pending = set(items)
        self._captured_early: dict[Item, Taken | None] = {}
        self._runs: list[list[tuple[Any, Taken]]] = []
        """One list of (sort key, result) for each step, sorted. `results` merges them."""
        self.is_over = False

    def before_change(self, item: Item) -> None:
        """Copy an item that is about to change, if it belongs to this capture and has not been copied yet."""
        if item not in self._captured_early and item in self._pending:
            self._captured_early[item] = self._take(item)

    def capture_some(self, count: int = CAPTURED_PER_STEP) -> bool:
        """Capture the next `count` items as one sorted run. Return True when all items are captured."""
        if self.is_over:
            return True
        part = self._items[self._position : self._position + count]
        self._position += len(part)
        run: list[tuple[Any, Taken]] = []
        for item in part:
            taken = self._captured_early.pop(item) if item in self._captured_early else self._take(item)
            if taken is not None:
                run.append((self._key(item), taken))
        self._pending.difference_update(part)
        run.sort(key=_FIRST)
        self._runs.append(run)
        if self._position >= len(self._items):
            self.close()
        return self.is_over

    def close(self) -> None:
        """End the capture, complete or not. A second call does nothing."""
        if not self.is_over:
            self.is_over = True
            self._items = []
            self._pending = set()
            self._captured_early = {}
            self._on_close(self)

    def results(self) -> Iterator[Taken]:
        """Yield what was taken, in order. Call it once, on any thread after all was taken.

        Each result is freed as it is yielded: to free a hundred thousand at once would hold all threads for 20 ms.
        """
        runs = self._runs
        self._runs = []
        return map(_SECOND, heapq.merge(*map(drain, runs), key=_FIRST))


def sorted_in_runs(keys: Iterable[AnyStr]) -> Iterator[AnyStr]:
    """Sort keys as many small runs that are merged lazily. For worker threads.

    One sort of a hundred thousand keys would hold the GIL, and so block the event loop, for 50 ms.
    """
    rest = iter(keys)
    return heapq.merge(*iter(lambda: sorted(islice(rest, CAPTURED_PER_STEP)), []))


def drain(run: list[Taken]) -> Iterator[Taken]:
    """Yield the items of a list in order, removing each from the list so that it can be freed."""
    run.reverse()
    while run:
        yield run.pop()


_FIRST: Final = itemgetter(0)
_SECOND: Final = itemgetter(1)
