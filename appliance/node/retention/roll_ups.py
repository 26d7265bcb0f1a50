"""One round of roll-ups. It turns the readings of some marked series into the operations that hold their windows.

Invariant: windows are computed from one state, at or after the mark. They are written only while the mark is the last
one of the series, because readings written since then count as new. `prepare` runs on the loop, `compute` in the
pool.

A late reading causes all later windows to be computed again, but only windows that changed are written. A window
whose values were all corrected to NaN gets count 0 and NaN if it was written before
(state/retention/emptied_windows.py). One whose readings are gone keeps the roll-up that it has
(state/retention/late_windows.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import Enum, auto
from typing import Final

from msgspec import Struct, field

from appliance import features, limits
from appliance.devices.descriptions import Descriptions
from appliance.devices.offline import offline_signs, offline_sources
from appliance.devices.quantities import series_kind
from appliance.limits import KIB
from appliance.model import FLOAT_TYPE, INTEGER_TYPE
from appliance.names.roll_ups import (
    ROLL_UP_FIGURES,
    TIME_MEAN_FIGURE,
    Width,
    format_width,
    roll_up_metric,
    usual_ns,
    width_key,
)
from appliance.node.retention import increases
from appliance.node.retention.corrected_windows import AGGREGATIONS, newest_windows
from appliance.node.retention.roll_up_refusals import RollUpName, RollUpRefusals
from appliance.state import StateMachine
from appliance.state.operations import encode_columns
from appliance.state.retention.changed_windows import changed_windows, only_windows
from appliance.state.retention.emptied_windows import Windows, emptied_windows, windows_before, with_emptied
from appliance.state.retention.increase_rows import IncreaseRows
from appliance.state.retention.late_windows import LateWindows
from appliance.state.retention.policies import RollUp
from appliance.state.retention.roll_up_windows import RollUpWindows, first_whole
from appliance.state.retention.time_means import time_means, time_means_between
from appliance.storage.store import Store, StoreReader
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.compaction.oldest_readings import Drop
from appliance.tsdb.encoding.chunks import clip
from appliance.tsdb.encoding.columns import Columns, concatenate, value_type_in
from appliance.tsdb.query.aggregate import Aggregator
from appliance.tsdb.query.iterator import read_ascending, rechunk
from appliance.tsdb.query.reader import StoredReadings
from appliance.tsdb.query.series_reader import OfflineSign, SeriesReader
from appliance.tsdb.query.spec import QUERY_CHUNK_READINGS, Aggregation
from appliance.tsdb.series.row import Series
from appliance.tsdb.series.view import SeriesView, view_series
from raftberry.internal.v1 import command_pb2

WINDOWS_READ_MAX: Final = 64_000
"""Windows that are computed for one series and width in a round. The others follow in the next round."""

WINDOWS_MAX: Final = 4_000
"""The most computed windows that are written for one series and width in a round."""

RESULT_BYTES_PER_ENTRY: Final = 128 * KIB
"""Size of some 40,000 windows, which are decoded when the entry is applied."""


class RollUpPhase(Enum):
    """Phases of a round of roll-ups, in their order."""

    COMPARING = auto()
    """The pool compares the windows of the readings to drop with the stored ones."""

    COMPARED = auto()
    """The series that lack windows have joined the round."""

    MARKING = auto()
    """The mark of the series is proposed."""

    COMPUTING = auto()
    """The pool computes the windows."""

    WRITING = auto()
    """The windows are proposed, one entry after the other."""


class RollUpJob(Struct):
    """Roll-ups of one round.

    names: sensor and metric of each series. limit_ns: only windows that end by this time are rolled up. results: the
    operations that are not proposed yet.
    """

    names: list[tuple[str, str]]
    limit_ns: int
    retention_ns: int = TIME_MAX
    """The time by which windows are too old to be kept."""
    stretch_readings: int = 0
    """The readings after which the round leaves the rest to the next. 0: no limit."""
    phase: RollUpPhase = RollUpPhase.COMPARING
    results: list[command_pb2.Operation] = field(default_factory=list)
    again: list[tuple[str, str]] = field(default_factory=list)
    """Series with more windows than one round computes, whose computed windows were all written."""
    drops: list[Drop] = field(default_factory=list)
    """Drops that wait for the comparison, and after it those whose windows this round has to write first."""
    drop_again: list[tuple[str, str]] = field(default_factory=list)
    """Series with more to drop than one round compares."""
    rewound: set[tuple[str, str]] = field(default_factory=set)
    """Series that are rolled up again from their first reading."""
    reader: StoreReader | None = None
    """Reader for the series views of `prepare`."""
    widths: dict[int, Width] = field(default_factory=dict)
    """The widths of the results, by their keys."""

    def name_of(self, result: command_pb2.RollUpReadings) -> RollUpName:
        return RollUpName(result.sensor, result.metric, format_width(self.widths[result.width_nano]))

    def take(self) -> list[command_pb2.Operation]:
        """Remove and return the next results, as many as fit into one log entry."""
        assert self.results
        taken = 0
        size = 0
        while taken < len(self.results) and (not taken or size < RESULT_BYTES_PER_ENTRY):
            size += self.results[taken].ByteSize()
            taken += 1
        operations = self.results[:taken]
        self.results = self.results[taken:]
        return operations

    def give_up(self, refused: command_pb2.RollUpReadings) -> None:
        """Take a refused roll-up's series out of `again`, the list for the next round, or it would be refused
        without end.
        """
        self.again = [name for name in self.again if name != (refused.sensor, refused.metric)]


class Prepared(Struct):
    """The input for computing one roll-up width of one series in the pool, and the operation that it fills
    (`rolled`).

    written: the series of the roll-up that have windows from `start` on. ahead: the time of the first reading at or
    after `end`, once it is found.
    """

    rolled: command_pb2.RollUpReadings
    width: Width
    windows: RollUpWindows
    start: int
    end: int
    raw: SeriesView
    written: dict[Aggregation, SeriesView] = field(default_factory=dict)
    emptiable: tuple[SeriesView, SeriesView] | None = None
    """The series and its counts, if windows may have to be emptied."""

    whole_from: int = TIME_MIN
    """The first window from which no reading was dropped."""

    late: LateWindows | None = None
    weighable: SeriesView | None = None
    """The series, if its roll-up may have means weighted by time."""

    weighable_from: int = TIME_MAX
    """The oldest written window whose readings are all kept."""

    weighted_from: int | None = None
    """The first window that has a mean weighted by time."""

    corrected: SeriesView | None = None
    """The series after its corrections, if it has some."""

    is_power: bool = False
    offline_signs: tuple[OfflineSign, ...] = ()
    increase_rows: IncreaseRows | None = None
    ahead: int | None = None
    due_from: int | None = None
    """The first finished window that waits for its roll-up."""

    stretch_readings: int = 0
    reading_count: int = 0
    """The readings in the windows that were computed last."""

    @property
    def name(self) -> tuple[str, str]:
        return self.rolled.sensor, self.rolled.metric

    def end_with(self, window: int) -> None:
        """End the round with this window. Later ones follow in the next round."""
        self.rolled.rolled_to_unix_nano = self.windows.end_of(window)


def prepare(job: RollUpJob, state: StateMachine, store: Store, refusals: RollUpRefusals) -> list[Prepared]:
    """Capture on the loop what `compute` needs for each series and width of the job, and open the job's reader.

    Series that were deleted or lost their policy meanwhile are left out, and so are refused roll-ups.
    """
    prepared: list[Prepared] = []
    job.reader = store.snapshot()
    for name in job.names:
        series = state.find_series(*name)
        policy = state.retention.policies.find(*name)
        if series is None or policy is None:
            continue
        for roll_up in policy.roll_ups:
            job.widths[width_key(roll_up.width)] = roll_up.width
            is_refused = refusals.holds(RollUpName(*name, format_width(roll_up.width)))
            if not is_refused and (one := _prepare(state, series, roll_up, job)):
                prepared.append(one)
    return prepared


def prepare_comparison(job: RollUpJob, state: StateMachine, store: Store) -> list[Prepared]:
    """Capture on the loop what `compare` needs to check the windows whose readings the job would drop."""
    prepared: list[Prepared] = []
    job.reader = store.snapshot()
    for drop in job.drops:
        series = state.find_series(drop.sensor, drop.metric)
        policy = state.retention.policies.find(drop.sensor, drop.metric)
        if series is None or policy is None:
            continue
        for roll_up in policy.roll_ups:
            windows = state.retention.policies.zones.windows_of(roll_up.width)
            span = range(windows.begin_of(series.first_time), first_whole(windows, drop.before))
            if one := _prepare(state, series, roll_up, job, span):
                prepared.append(one)
    return prepared


def _prepare(
    state: StateMachine,
    series: Series,
    roll_up: RollUp,
    job: RollUpJob,
    span: range | None = None,
) -> Prepared | None:
    """Capture one width of a series. Return None if it is not marked, or no window is due.

    span: the windows to compute, in place of those that wait.
    """
    sensor, metric = series.names
    width = roll_up.width
    progress = series.roll_up
    if progress is None or (start := dict(progress.rolled_from).get(width_key(width))) is None:
        return None
    written = {
        aggregation: found
        for statistic, aggregation in zip(ROLL_UP_FIGURES, AGGREGATIONS, strict=True)
        if (found := state.find_series(sensor, roll_up_metric(metric, width, statistic)))
    }
    windows = state.retention.policies.zones.windows_of(width)
    due_to = windows.begin_of(job.limit_ns)
    due_from = start if start < due_to else None
    start, end = (start, due_to) if span is None else (span.start, min(span.stop, due_to))
    kept_from = TIME_MIN
    if roll_up.keep_ns:
        # Earlier windows would be dropped at once. The last one is always written, for the alarms on it.
        kept_from = first_whole(windows, min(job.limit_ns, job.retention_ns) - roll_up.keep_ns)
        kept_from = windows.begin_of(min(kept_from, due_to - 1))
        start = max(start, kept_from)
    if start >= end:
        return None
    rolled = command_pb2.RollUpReadings(
        sensor=sensor,
        metric=metric,
        width_nano=width_key(width),
        mark_index=progress.marked_index,
        rolled_to_unix_nano=end,
    )
    one = Prepared(rolled, width, windows, start, end, view_series(series))
    one.due_from = due_from
    one.stretch_readings = job.stretch_readings
    one.written = {kind: view_series(found) for kind, found in written.items() if found.last_time >= start}
    one.whole_from = first_whole(windows, series.dropped_before)
    # Below that level, no delete of a span takes along the windows that it cuts, and no late window is computed.
    if Aggregation.COUNT in written and state.feature_level >= features.V0_4:
        views = {kind: view_series(found) for kind, found in written.items()}
        one.late = LateWindows(view_series(series), views, windows, one.whole_from)
    if series.value_type is not INTEGER_TYPE and Aggregation.COUNT in one.written:
        one.emptiable = view_series(series), view_series(written[Aggregation.COUNT])
    if series.names in state.corrections.present.by_names:
        one.corrected = state.corrections.view_of(series)
    meter, one.is_power, *_ = series_kind(Descriptions(state).describe(sensor, metric))
    if one.is_power:
        one.offline_signs = offline_signs(state, offline_sources(state, sensor, metric))
    if meter:
        one.increase_rows = increases.prepare(state, series, meter, width, kept_from)
    weighted = roll_up_metric(metric, width, TIME_MEAN_FIGURE)
    if found := state.find_series(sensor, weighted):
        may_weigh = found.value_type in (None, FLOAT_TYPE)
        one.weighted_from = found.first_time if found.value_type else end
    else:
        may_weigh = state.retention.has_spare_roll_ups and len(weighted.encode()) <= limits.NAME_BYTES_MAX
    # Older nodes would take the series of time-weighted means for an ordinary one.
    if may_weigh and state.feature_level >= features.V0_3:
        one.weighable = view_series(series)
        if means := written.get(Aggregation.MEAN):
            dropped_before = max(each.dropped_before for each in (series, means, found or means))
            oldest = windows.begin_of(max(series.first_time, means.first_time))
            one.weighable_from = max(oldest, first_whole(windows, dropped_before))
    return one


def compute(job: RollUpJob, prepared: list[Prepared]) -> list[command_pb2.Operation]:
    """Compute the windows, and return one operation per width and series."""
    assert job.reader is not None
    operations: list[command_pb2.Operation] = []
    with job.reader as reader:
        # Use two readers: each caches its last decoded records, and series and roll-ups are in different records.
        raw_store = StoredReadings(reader)
        written_store = StoredReadings(reader)
        for one in _within_stretch(job, prepared):
            computed = writable_windows(one, raw_store, written_store)
            rows = _changed_increases(one, raw_store)
            computed = windows_before(computed, one.rolled.rolled_to_unix_nano)
            computed = {kind: columns for kind, columns in computed.items() if len(columns.times)}
            changed = _only_changed(one, computed, written_store)
            one.rolled.columns.extend(
                _encoded(one, statistic, columns) for statistic, columns in rows.items()
            )
            for statistic, aggregation in zip(ROLL_UP_FIGURES, AGGREGATIONS, strict=True):
                if aggregation in changed:
                    one.rolled.columns.append(_encoded(one, statistic, changed[aggregation]))
            if steps := _time_means(one, computed, changed, raw_store):
                one.rolled.columns.append(_encoded(one, TIME_MEAN_FIGURE, concatenate(steps)))
            if one.corrected:
                span = range(max(one.start, one.whole_from), one.rolled.rolled_to_unix_nano)
                is_weighted = bool(steps) or one.weighted_from is not None
                one.rolled.corrected.extend(
                    newest_windows(
                        one.corrected,
                        raw_store,
                        one.width,
                        one.windows,
                        span,
                        is_weighted=is_weighted,
                        is_power=one.is_power,
                    )
                )
            if one.rolled.rolled_to_unix_nano < one.end:
                if one.name not in job.again:
                    job.again.append(one.name)
            elif one.ahead is not None:
                one.rolled.rolled_to_unix_nano = one.windows.begin_of(one.ahead)
            operations.append(command_pb2.Operation(roll_up=one.rolled))
    return operations


def _within_stretch(job: RollUpJob, prepared: list[Prepared]) -> Iterator[Prepared]:
    """Yield all widths of one series after the other, until those computed have used up the round's readings.

    The series that had no turn go first in the next round.
    """
    begun: set[tuple[str, str]] = set()
    reading_count = 0
    for index, one in enumerate(prepared):
        if one.name not in begun and 0 < job.stretch_readings <= reading_count:
            job.again[:0] = dict.fromkeys(later.name for later in prepared[index:])
            return
        begun.add(one.name)
        yield one
        reading_count += one.reading_count


def writable_windows(one: Prepared, raw_store: StoredReadings, written_store: StoredReadings) -> Windows:
    """Compute the windows, with emptied ones, and leave out late ones that must not replace the stored roll-up."""
    computed = _with_emptied(one, _compute_windows(one, raw_store), written_store)
    return one.late.writable(computed, written_store) if one.late else computed


def _changed_increases(one: Prepared, store: StoredReadings) -> dict[str, Columns]:
    """Return a meter's changed increases by statistic, WINDOWS_MAX at most. End the round before the rest."""
    rows = (
        one.increase_rows.changed(store, one.start, one.rolled.rolled_to_unix_nano)
        if one.increase_rows
        else {}
    )
    for statistic, columns in rows.items():
        if len(columns.times) > WINDOWS_MAX:
            one.rolled.rolled_to_unix_nano = columns.times.item(WINDOWS_MAX)
            rows[statistic] = Columns(columns.times[:WINDOWS_MAX], columns.values[:WINDOWS_MAX])
    return rows


def _time_means(one: Prepared, computed: Windows, changed: Windows, store: StoredReadings) -> list[Columns]:
    """Return the time means of the changed windows, after those of up to WINDOWS_MAX older ones that have none."""
    if not one.weighable or not changed:
        return []
    # Each value holds until the next, so one in late history would cover windows whose readings are gone.
    first = max(min(columns.times.item(0) for columns in changed.values()), one.whole_from)
    # A changed window also changes the value that holds in the next one.
    last = one.windows.end_of(max(columns.times.item(-1) for columns in changed.values()))
    last = min(last, one.rolled.rolled_to_unix_nano - 1)
    since = {kind: clip(columns, first, last) for kind, columns in computed.items()}
    readings = SeriesReader(one.weighable, store, offline_signs=one.offline_signs)
    steps = time_means(
        readings, one.windows, since, is_begun=one.weighted_from is not None, is_power=one.is_power
    )
    if steps is None or not len((steps := clip(steps, one.whole_from, TIME_MAX)).times):
        return []
    end = min(steps.times.item(0), TIME_MAX if one.weighted_from is None else one.weighted_from)
    parts = [steps]
    if one.weighable_from < end:
        start = one.windows.begin_of(max(one.weighable_from, end - WINDOWS_MAX * usual_ns(one.width)))
        if earlier := time_means_between(readings, one.windows, start, end, is_power=one.is_power):
            parts.insert(0, earlier)
    if one.late:
        parts = [one.late.writable_time_means(part, store) for part in parts]
    return [part for part in parts if len(part.times)]


def _readings(one: Prepared, store: StoredReadings) -> Iterator[Columns]:
    """Yield the readings from `start` until `end`, and note the first later one."""
    raw = one.raw
    for piece in read_ascending(raw, store, first=max(one.start, raw.first_time), last=raw.last_time):
        cut = int(piece.times.searchsorted(one.end))
        yield Columns(piece.times[:cut], piece.values[:cut])
        if cut < len(piece.times):
            one.ahead = int(piece.times[cut])
            return


def _compute_windows(one: Prepared, store: StoredReadings) -> Windows:
    """Aggregate the raw readings into windows, as many as the round can use. End the round early if there are more.

    Stored windows are mostly unchanged, so WINDOWS_READ_MAX are computed. Each later one is written: WINDOWS_MAX.
    """
    results: list[Windows] = []
    stored_until = max((view.last_time for view in one.written.values()), default=TIME_MIN)
    count_left = WINDOWS_READ_MAX
    new_count_left = WINDOWS_MAX
    one.reading_count = 0
    aggregator = Aggregator(AGGREGATIONS, one.windows.grid())
    for result in aggregator.run(rechunk(_readings(one, store), QUERY_CHUNK_READINGS)):
        times = result[Aggregation.COUNT].times
        stored_count = int(times.searchsorted(stored_until, side="right"))
        wanted_count = min(count_left, stored_count + new_count_left)
        if one.stretch_readings:
            totals = one.reading_count + result[Aggregation.COUNT].values.cumsum()
            wanted_count = min(wanted_count, int(totals.searchsorted(one.stretch_readings)) + 1)
            one.reading_count = int(totals[:wanted_count].max(initial=one.reading_count))
        if len(times) >= wanted_count:
            one.end_with(int(times[wanted_count - 1]))
            results.append(windows_before(result, one.rolled.rolled_to_unix_nano))
            break
        results.append(result)
        count_left -= len(times)
        new_count_left -= len(times) - stored_count
    if not results:
        return {}
    return {kind: concatenate([result[kind] for result in results]) for kind in AGGREGATIONS}


def _with_emptied(one: Prepared, computed: Windows, store: StoredReadings) -> Windows:
    """Add the stored windows whose values were all corrected to NaN, as empty windows. May end the round early."""
    if one.emptiable is None:
        return computed
    end = one.rolled.rolled_to_unix_nano
    emptied, looked_to = emptied_windows(
        *one.emptiable,
        store,
        computed,
        start=one.start,
        end=end,
        windows=one.windows,
        windows_max=WINDOWS_READ_MAX,
    )
    if looked_to < end:
        one.rolled.rolled_to_unix_nano = looked_to
        computed = windows_before(computed, looked_to)
    return with_emptied(computed, emptied, AGGREGATIONS) if len(emptied) else computed


def _only_changed(one: Prepared, computed: Windows, store: StoredReadings) -> Windows:
    """Return the computed windows that differ from the stored ones, WINDOWS_MAX at most. End the round there."""
    if not one.written and all(len(columns.times) <= WINDOWS_MAX for columns in computed.values()):
        return computed
    changed = changed_windows(computed, one.written, store)
    if len(changed) > WINDOWS_MAX:
        changed = changed[:WINDOWS_MAX]
        one.end_with(int(changed[-1]))
    return only_windows(computed, changed)


def _encoded(one: Prepared, statistic: str, columns: Columns) -> command_pb2.SeriesColumns:
    sensor, metric = one.name
    return encode_columns(
        sensor,
        roll_up_metric(metric, one.width, statistic),
        columns.times,
        columns.values,
        value_type=value_type_in(columns.values),
    )
