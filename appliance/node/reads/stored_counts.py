"""Counts the stored readings of several series as one query of the pool. Loop thread.

The state counts only what was written: `apply` reads no block, so it cannot tell what a write replaces or a drop takes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress

from appliance.node.reads.scan import RunningScan
from appliance.node.workers import ThreadWorkers
from appliance.state import StateMachine
from appliance.storage.store import StoreReader
from appliance.tsdb.corrections import NO_CORRECTIONS
from appliance.tsdb.encoding.series_keys import SeriesKey


class _Abandoned(Exception):
    """The caller does not want the counts any more."""


def begin_stored_counts(
    state: StateMachine,
    reader: StoreReader,
    workers: ThreadWorkers,
    keys: Sequence[SeriesKey],
    on_close: Callable[[], None],
) -> RunningScan[int]:
    """Begin a read that yields the count of each series in turn, and closes `reader`."""
    task = workers.queries.new_task()

    def check() -> None:
        task.check()
        if running.is_closed:
            raise _Abandoned

    def results() -> Iterator[int]:
        with suppress(_Abandoned):
            yield from scan.reading_counts().tolist()

    scan = state.begin_scan(keys, reader, check=check, corrections=NO_CORRECTIONS)
    # One more than there are results, so that the only batch also closes the reader.
    running = RunningScan(
        results(),
        reader,
        workers,
        position=state.position,
        at_once=len(keys) + 1,
        task=task,
        on_close=on_close,
    )
    return running
