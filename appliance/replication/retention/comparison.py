"""The check before a policy drops readings that have roll-ups. Runs in the pool.

Their windows are computed once more and compared with the stored ones, of which a delete or a salvage may have taken
some. A series that differs is rolled up again from its first reading.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from appliance.replication.retention.roll_ups import Prepared, RollUpJob, writable_windows
from appliance.state.retention.changed_windows import changed_windows
from appliance.state.retention.roll_up_windows import first_whole
from appliance.times.nanoseconds import DAY_NS
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.gaps.reporting_intervals import DAYS_BEFORE
from appliance.tsdb.query.iterator import mean_distance, read_ascending
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.spec import Aggregation

CONTEXT_NS_MAX: Final = (DAYS_BEFORE + 1) * DAY_NS
"""How far back a time mean looks to tell a sensor's usual pause from an outage."""


class Comparison(NamedTuple):
    lacking: set[tuple[str, str]]
    """The series for which a round would write a window."""

    drops: list[Drop]
    """The job's drops, without the readings that the increases of meters still need."""


def compare(job: RollUpJob, prepared: list[Prepared]) -> Comparison:
    """Recompute the windows of the readings to drop, and find the series whose stored roll-ups differ. In the pool."""
    assert job.reader is not None
    lacking: set[tuple[str, str]] = set()
    with job.reader as reader:
        raw_store = StoredReadings(reader)
        written_store = StoredReadings(reader)
        taken, cut = (
            _limit_to_interval(job, prepared, raw_store) if job.readings_per_interval else (job.drops, set())
        )
        drops = {(drop.sensor, drop.metric): drop for drop in taken}
        prepared = [roll_up for roll_up in prepared if roll_up.name in drops]
        for name, drop in drops.items():
            widths = [roll_up for roll_up in prepared if roll_up.name == name]
            drops[name] = drop._replace(before=_limit_for_increases(widths, raw_store, drop.before))
        for roll_up in prepared:
            rows, before = roll_up.increase_rows, drops[roll_up.name].before
            if before <= roll_up.raw.first_time:
                continue
            if roll_up.name in cut and roll_up.name not in job.drop_again:
                job.drop_again.append(roll_up.name)
            if rows:
                roll_up.end = min(
                    rows.window_end_after(raw_store, before), roll_up.windows.begin_of(job.limit_ns)
                )
                roll_up.rolled.rolled_to_unix_nano = roll_up.end
            while roll_up.start < roll_up.end and roll_up.name not in lacking:
                changed = changed_windows(
                    writable_windows(roll_up, raw_store, written_store), roll_up.written, written_store
                )
                end = roll_up.rolled.rolled_to_unix_nano
                if len(changed) or (rows and rows.changed(raw_store, roll_up.start, end)):
                    lacking.add(roll_up.name)
                roll_up.start = end
                roll_up.rolled.rolled_to_unix_nano = roll_up.end
    return Comparison(lacking, list(drops.values()))


def _limit_for_increases(widths: list[Prepared], store: StoredReadings, before: int) -> int:
    """Limit a drop to the readings that a meter's increases no longer need."""
    for roll_up in widths:
        # A series that is too old as a whole goes. If it returns, its roll-up estimates the step.
        if roll_up.increase_rows and before <= roll_up.raw.last_time:
            before = roll_up.increase_rows.needed_from(store, before)
    return before


def _limit_to_interval(
    job: RollUpJob, prepared: list[Prepared], store: StoredReadings
) -> tuple[list[Drop], set[Names]]:
    """Return the drops that fit into the round, and the series of those cut short. The rest joins `drop_again`."""
    taken: list[Drop] = []
    cut: set[Names] = set()
    readings_left = job.readings_per_interval
    for drop in job.drops:
        name = drop.sensor, drop.metric
        if readings_left <= 0:
            job.drop_again.append(name)
            continue
        widths = [roll_up for roll_up in prepared if roll_up.name == name]
        before = min(
            (_needed_from(job, roll_up, store, drop.before) for roll_up in widths), default=drop.before
        )
        if widths:
            end, count = _first_interval(widths, store, job.readings_per_interval)
            readings_left -= count
            if end < before:
                before = end
                cut.add(name)
        for roll_up in widths:
            roll_up.end = roll_up.rolled.rolled_to_unix_nano = min(
                roll_up.end, first_whole(roll_up.windows, before)
            )
        taken.append(drop._replace(before=before))
    return taken, cut


def _needed_from(job: RollUpJob, roll_up: Prepared, store: StoredReadings, before: int) -> int:
    """Limit a drop so that the readings stay on which the next interval's time means and increases depend."""
    if roll_up.due_from is None:
        return before
    last = SeriesReader(roll_up.raw, store).last_before(roll_up.due_from, 1).times
    if not len(last):
        return before
    context_ns = 0
    if roll_up.due_from <= before:
        # A fast series keeps a quarter of an interval, or its first drop would take too long.
        quarter_ns = job.readings_per_interval // 4 * mean_distance(roll_up.raw)
        context_ns = min(CONTEXT_NS_MAX, quarter_ns, job.retention_ns - before)
    return min(before, roll_up.windows.begin_of(max(last.item(0) - context_ns, roll_up.raw.first_time)))


def _first_interval(widths: list[Prepared], store: StoredReadings, readings_max: int) -> tuple[int, int]:
    """Return where the first interval ends and how many readings it has, by the stored counts."""
    # The widest of the roll-ups that reach back furthest, so that the interval ends with whole windows.
    roll_up = min(reversed(widths), key=lambda candidate: max(candidate.start, candidate.raw.first_time))
    count = 0
    if counts := roll_up.written.get(Aggregation.COUNT):
        # The first window may count readings that are gone.
        for piece in read_ascending(counts, store, first=roll_up.start, last=roll_up.end - 1):
            totals = count + (piece.values * (piece.times > roll_up.start)).cumsum()
            for window in piece.times[totals >= readings_max].tolist():
                end = roll_up.windows.end_of(window)
                if _limit_for_increases(widths, store, end) > roll_up.raw.first_time:
                    return end, readings_max
            count = int(totals.max(initial=count))
    return roll_up.end, count
