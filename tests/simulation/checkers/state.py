"""State machines agree: the same entries give the same verdicts and hash. A process's local state never goes back."""

from __future__ import annotations

from collections import defaultdict

from appliance.state import Applied, StateMachine
from appliance.storage.store import StoreReader
from appliance.tsdb.encoding.series_keys import SeriesKey, is_text_key, key_of, names_of, text_key
from appliance.tsdb.query.spec import QuerySpec
from tests.simulation.checkers.base import Checker
from tests.simulation.checkers.reference import Reference, signature
from tests.simulation.checkers.series_numbers import Value
from tests.simulation.failure import CheckFailed, require
from tests.simulation.node import Process

HASH_EVERY = 199
"""The number of entries between two comparisons of the whole state: a hash costs more than all other checks."""


Content = dict[SeriesKey, dict[int, Value]]


def content_of(state: StateMachine, reader: StoreReader, *, is_raw: bool = True) -> Content:
    """Query all readings, with the roll-ups."""
    spec = QuerySpec("", "", include_text=True)
    content: Content = defaultdict(dict)
    for chunk in state.prepare_query(spec.raw() if is_raw else spec, reader).run():
        key = key_of(chunk.sensor, chunk.metric)
        content[text_key(key) if chunk.is_text else key].update(
            zip(chunk.times.tolist(), chunk.values.tolist(), strict=True)
        )
    return content


class StateChecker(Checker):
    def __init__(self, reference: Reference) -> None:
        self.reference = reference
        self._hashes: dict[int, bytes] = {}
        self._positions: dict[int, int] = {}
        self.hash_count = 0

    def started(self, process: Process) -> None:
        self._positions[process.station] = process.core.state.position.index

    def stepped(self, process: Process) -> None:
        position = process.core.state.position.index
        if position < self._positions[process.station]:
            raise CheckFailed(
                "local_reads_monotonic",
                f"{process.machine.name} went back from {self._positions[process.station]} to {position}",
            )
        self._positions[process.station] = position
        if position != process.core.engine.applied_index:
            raise CheckFailed(
                "index_order",
                f"{process.machine.name}: state at {position}, applied {process.core.engine.applied_index}",
            )

    def applied(self, process: Process, applied: Applied) -> None:
        reference = self.reference
        if applied.index == reference.index + 1:
            reference.apply(applied)
        elif applied.index > reference.index:
            raise CheckFailed("state_machine_safety", f"{process.machine.name} applied {applied.index} first")
        elif reference.signatures[applied.index - 2] != signature(applied):
            raise CheckFailed(
                "state_machine_safety",
                f"{process.machine.name} applied entry {applied.index} to {signature(applied)}, others to "
                f"{reference.signatures[applied.index - 2]}",
            )
        if applied.index % HASH_EVERY == 0 and not process.core.snapshots.receiver.is_finishing:
            self.compare_hash(process)

    def compare_hash(self, process: Process) -> None:
        state = process.core.state
        digest = state.hash(process.core.store.snapshot())
        self.hash_count += 1
        known = self._hashes.setdefault(state.position.index, digest)
        if known != digest:
            raise CheckFailed(
                "state_hash", f"{process.machine.name} differs from others at {state.position.index}"
            )

    def compare_content(self, process: Process) -> None:
        """Compare every key, description, reading and origin with the reference, wherever the node keeps it."""
        core = process.core
        name = process.machine.name
        keys = {record.key: (record.value, record.mod_revision) for record in core.state.keys("")}
        require(keys == self.reference.live_keys(), "content", f"{name} holds other keys than the log says")
        self.reference.descriptions.compare(name, core.state.descriptions)
        readings = content_of(core.state, core.store.snapshot(), is_raw=False)
        for key in sorted({*readings, *self.reference.readings}):
            held, expected = readings.get(key, {}), self.reference.readings.get(key, {})
            require(
                held == expected,
                "content",
                f"{name}: {key!r} holds {len(held)} readings, the log says {len(expected)}",
            )
            series = core.state.find_series(*names_of(key), is_text=is_text_key(key))
            assert series is not None
            last = series.last_text if series.is_text else series.last_value
            require(last == expected[max(expected)], "content", f"{name}: {key!r} ends with {last!r}")
            origins = self.reference.origins.get(key, [])
            require(
                series.origins == origins, "content", f"{name}: {key!r} has {series.origins}, not {origins}"
            )
