"""Reads the windows' means of several series as one query of the pool. Loop thread."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import starmap

from appliance.node.reads.scan import RunningScan
from appliance.node.reads.series_kinds import kind_of
from appliance.node.workers import ThreadWorkers
from appliance.state import StateMachine
from appliance.storage.store import StoreReader
from appliance.times.nanoseconds import TIME_MAX
from appliance.tsdb.encoding.series_keys import Names, key_of
from appliance.tsdb.query.window_means import WindowMeans, Windows


class _Abandoned(Exception):
    """The caller does not want the means any more."""


def begin_window_means(
    state: StateMachine,
    reader: StoreReader,
    workers: ThreadWorkers,
    series: Sequence[Names],
    windows: Windows,
    on_close: Callable[[], None],
) -> RunningScan[WindowMeans]:
    """Begin a read that yields the means of each series in turn, and closes `reader`."""
    task = workers.queries.new_task()

    def check() -> None:
        task.check()
        if running.is_closed:
            raise _Abandoned

    def results() -> Iterator[WindowMeans]:
        found = [WindowMeans(windows.column(()), windows.column((), 0.0), None)] * len(series)
        with suppress(_Abandoned):
            for position, means in scan.window_means(kinds, windows):
                found[position] = _with_rolled(means, first_kept[position], windows)
                # As one long query, twenty fast series would wait behind every older one, such as a median of a day.
                task.begin_next()
            yield from found

    kinds = [kind_of(state, names) for names in series]
    first_kept = [_kept_from(state, names, windows.start) for names in series]
    scan = state.begin_scan(list(starmap(key_of, series)), reader, check=check)
    # One more than there are results, so that the only batch also closes the reader.
    running = RunningScan(
        results(),
        reader,
        workers,
        position=state.position,
        at_once=len(series) + 1,
        task=task,
        on_close=on_close,
    )
    return running


def _kept_from(state: StateMachine, names: Names, start: int) -> int | None:
    """Return a time before which roll-ups may stand in for a series' readings. None if none do from `start` on."""
    chain = {link.names for link in state.corrections.present.chain(names)}
    series = state.find_series(*names)
    # Each series of a chain has its own policy.
    kept_from = max(series.first_time, series.complete_from) if series and len(chain) == 1 else TIME_MAX
    return kept_from if kept_from > start and state.corrections.roll_ups_of(chain) else None


def _with_rolled(means: WindowMeans, kept_from: int | None, windows: Windows) -> WindowMeans:
    """Mark the windows up to the first that has readings after `kept_from`, which is only a bound for them."""
    if kept_from is None:
        return means
    numbers = range((kept_from - windows.start) // windows.width_ns, windows.window_count)
    first = next((number for number in numbers if means.counts[number]), windows.window_count - 1)
    return means._replace(rolled_count=first + 1)
