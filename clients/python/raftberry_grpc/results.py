"""The streams that reads return: the result of a query, and watches."""

from __future__ import annotations

import importlib
import time
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, repeat
from typing import Any, Final, TypeVar

from raftberry_grpc import errors, messages
from raftberry_grpc.connection import Connection, may_try_elsewhere
from raftberry_grpc.failures import without_command_advice
from raftberry_grpc.records import Caveat, Change, Reading, log
from raftberry_grpc.watcher import PAUSE_S_MAX, watch_log

Item = TypeVar("Item")

_PART: Final = 1 << 40
"""Within an entry of the log, a watch's index is that of the entry, plus this for each item that was returned.

It stays one integer of 64 bits. A log would need 1,000 commits a second for 35 years to get here.
"""


def readings_of(columns: Iterable[Any]) -> Iterator[Reading]:
    for one in columns:
        values = one.value or one.int_value or one.text_value
        yield from map(Reading, repeat(one.sensor), repeat(one.metric), one.time_unix_nano, values)


class Query(Iterable[Reading]):
    """Readings, one series after the other. Each iteration runs the query, and streams its result."""

    def __init__(self, run: Callable[[], Iterator[Any]]) -> None:
        self._run = run
        self._caveats: list[Caveat] | None = None

    def __iter__(self) -> Iterator[Reading]:
        return readings_of(self._columns())

    @property
    def caveats(self) -> list[Caveat]:
        """The caveats of the last complete run. If there was none, this runs the query."""
        for _ in self._columns() if self._caveats is None else ():
            pass
        return self._caveats or []

    def to_pandas(self) -> Any:
        """Return a DataFrame with the columns time (UTC), sensor, metric and value, and `attrs["caveats"]`."""
        pandas = importlib.import_module("pandas")
        table: dict[str, list[Any]] = {"time": [], "sensor": [], "metric": [], "value": []}
        is_large = False
        for one in self._columns():
            table["time"] += one.time_unix_nano
            table["sensor"] += [one.sensor] * len(one.time_unix_nano)
            table["metric"] += [one.metric] * len(one.time_unix_nano)
            table["value"] += one.value or one.int_value or one.text_value
            is_large = is_large or any(float(number) != number for number in one.int_value)
        frame = pandas.DataFrame({**table, "time": pandas.to_datetime(table["time"], unit="ns", utc=True)})
        if is_large and frame["value"].dtype.kind == "f":
            # Beside floats, pandas would round these integers.
            frame["value"] = pandas.Series(table["value"], dtype=object)
        frame.attrs["caveats"] = self.caveats
        return frame

    def _columns(self) -> Iterator[Any]:
        caveats = []
        for response in self._run():
            yield from response.readings
            for one in response.caveats:
                span = one.start_time_unix_nano, one.end_time_unix_nano
                caveats.append(Caveat(one.sensor, one.metric, _word(one, "reason"), *span, one.text))
        self._caveats = caveats


class Watch(Iterator[Item]):
    """An endless iterator that continues at another node. It ends when any thread closes it or its client.

    `index` is a bookmark after the last item that was returned. It is not ordered.
    """

    def __init__(self, connection: Connection, request: Any) -> None:
        self._connection = connection
        self._request = request
        self._next_warning_s = 0.0
        self.index: int = request.after_index
        self._items: Iterator[Item] = iter(())
        try:
            self._items = self._begin()
        except errors.RaftberryError:
            if not connection.is_aborted:
                raise

    def _begin(self) -> Iterator[Item]:
        raise NotImplementedError

    def __next__(self) -> Item:
        try:
            return next(self._items)
        except errors.RaftberryError:
            if self._connection.is_aborted:
                raise StopIteration from None
            raise

    def close(self) -> None:
        self._connection.abort()

    def __enter__(self) -> Watch[Item]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _follow(
        self, method: messages.LoadedMethod, items_of: Callable[[Any], Iterable[Item]]
    ) -> Iterator[Item]:
        returned, first = divmod(self.index, _PART)
        self._request.after_index = first - bool(returned)
        for entry in watch_log(
            self._connection, method, self._request, on_trouble=self._warn, tells_progress=True
        ):
            items = [item for response in entry for item in items_of(response)]
            index = self._request.after_index
            for at in range(returned if index == first else 0, len(items)):
                self.index = index + (at + 1) % len(items) * _PART
                yield items[at]
            if index >= first:
                self.index = index

    def _patiently(self, call: Callable[[], Any]) -> Any:
        """Repeat a read until a node answers. After a power cut, a sensor may be up before its cluster."""
        while True:
            try:
                return call()
            except errors.RaftberryError as error:
                if not may_try_elsewhere(error, is_repeatable=True):
                    raise
                self._warn(str(without_command_advice(error)))
                time.sleep(PAUSE_S_MAX)

    def _warn(self, text: str) -> None:
        if time.monotonic() >= self._next_warning_s and not self._connection.is_aborted:
            self._next_warning_s = time.monotonic() + 60
            log.warning("a watch waits for a node: %s", text)


class ReadingWatch(Watch[Reading]):
    def _begin(self) -> Iterator[Reading]:
        connection, request = self._connection, self._request
        if not request.HasField("after_index"):
            # A linearizable read fixes the start now, on any node, and raises at once for a bad glob or token.
            asked = messages.GET_LATEST.request(sensor=request.sensor, metric=request.metric)
            self.index = self._patiently(lambda: next(connection.stream(messages.GET_LATEST, asked))).index
        return self._follow(messages.WATCH, lambda response: readings_of(response.readings))


class KeyWatch(Watch[Change]):
    def _begin(self) -> Iterator[Change]:
        self._revisions: dict[str, int] = {}
        return self._changes(self._differences())

    def _differences(self) -> list[Change]:
        """Read the present keys, and return how they differ from what this watch has returned."""
        key, is_prefix = self._request.key, self._request.is_prefix
        asked = messages.LIST_KEYS.request(prefix=key, limit=0 if is_prefix else 1)
        responses = self._patiently(lambda: self._connection.collect(messages.LIST_KEYS, asked))
        self.index = responses[0].index
        present = {
            one.key: one for part in responses for one in part.key_values if is_prefix or one.key == key
        }
        return [Change(name, None, 0, "delete") for name in self._revisions if name not in present] + [
            Change(name, one.value, one.mod_revision, "put")
            for name, one in present.items()
            if one.mod_revision != self._revisions.get(name)
        ]

    def _changes(self, differences: list[Change]) -> Iterator[Change]:
        while True:
            try:
                for change in chain(differences, self._follow(messages.WATCH_KEYS, _changes_of)):
                    self._revisions[change.key] = change.revision
                    if change.value is None:
                        del self._revisions[change.key]
                    yield change
            except (errors.HistoryGone, errors.IndexNotReached):
                # The log was trimmed during a long outage, or the cluster was restored from a backup.
                differences = self._differences()


def _changes_of(response: Any) -> Iterator[Change]:
    for event in response.events:
        kind, one = _word(event, "kind"), event.key_value
        yield Change(one.key, one.value if kind == "put" else None, one.mod_revision, kind)


def _word(message: Any, field: str) -> Any:
    """Return the value of an enum as a word, such as `put` for KIND_PUT. A later node may know more of them."""
    known = message.DESCRIPTOR.fields_by_name[field].enum_type.values_by_number.get(getattr(message, field))
    return known.name.partition("_")[2].lower() if known else "unknown"
