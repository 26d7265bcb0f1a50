"""Reads the values that hold in a span, and ends each at a silence, by the rule in gaps/ for its kind of series.

Invariant: whether an interval is a silence depends on the series alone, not on the span or the windows of a query.
Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain

import numpy as np

from appliance.names.roll_ups import TIME_MEAN_STATISTIC, usual_ns
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, TIME_MAX
from appliance.tsdb.encoding.columns import Columns, Times, without_nan
from appliance.tsdb.format.summaries import Mask, Summaries
from appliance.tsdb.query.caveats import Caveats, Doubts, Reason
from appliance.tsdb.query.gaps.bursts import BURST_INTERVALS, INSTANT_NS, BurstEnds, may_hide_pause
from appliance.tsdb.query.gaps.intervals import TICK_NS
from appliance.tsdb.query.gaps.outages import HELD_NS, Outage, state_outages
from appliance.tsdb.query.gaps.power import PAUSE_NS, PowerSilences, held_too_long, online_until, stays_online
from appliance.tsdb.query.gaps.reporting_intervals import ReportingIntervals
from appliance.tsdb.query.held import WINDOWS_AT_ONCE, Floats
from appliance.tsdb.query.history import History
from appliance.tsdb.query.iterator import overlapping, rechunk
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.plain_means import PlainMeans, can_judge
from appliance.tsdb.query.rolled.parts import Part
from appliance.tsdb.query.series_reader import SeriesReader, Usable, all_of
from appliance.tsdb.query.summaries import synthetic
from appliance.tsdb.query.summaries.reading import Summarized, Use
from appliance.tsdb.query.windows import Numbering, WindowGrid


def holding(readings: SeriesReader, first: int, last: int, usable: Usable = all_of) -> Iterator[Columns]:
    """Return the usable readings with first <= time <= last, preceded by the one that holds at `first`."""
    return _after_previous(readings, first, readings.between(first, last), usable)


def _after_previous(
    readings: SeriesReader, first: int, pieces: Iterator[Columns], usable: Usable
) -> Iterator[Columns]:
    """Return the last usable reading before `first`, and then the usable readings of the pieces."""
    even = readings.checked(rechunk(pieces, readings.at_once))
    return chain([readings.last_before(first, 1, usable)], map(usable, even))


def _with_synthetic(
    readings: SeriesReader,
    first: int,
    last: int,
    grid: WindowGrid,
    interval_ns_max: int,
    accepts: Callable[[Summaries], Mask],
) -> Iterator[Columns]:
    """Return the readings of first..last, with synthetic ones for summaries, of the same integral in each window.

    interval_ns_max: the longest interval that the caller's rule never takes for a silence or a pause.
    accepts: says which rows that rule allows otherwise.
    """
    in_window = synthetic.in_one_window(grid, first)

    def applies(rows: Summaries) -> Mask:
        # The value that holds at `first` is reported, so it must be a real one.
        is_inside: Mask = (rows.begin > first) & in_window.applies(rows)
        return is_inside & synthetic.can_hold(rows, interval_ns_max) & accepts(rows)

    use = Use(applies, min(in_window.length_ns_max, synthetic.HELD_READINGS_MAX * interval_ns_max))
    return (synthetic.held(piece, interval_ns_max) for piece in readings.summarized(first, last, use))


def _of_signal(
    readings: SeriesReader,
    first: int,
    last: int,
    use: Use | None,
    bursts: BurstEnds,
    plain: PlainMeans | None,
) -> Iterator[Columns]:
    """Return the real or synthetic readings whose values hold within first..last, and show them to both observers."""
    before = readings.last_before(first, BURST_INTERVALS + 1)
    bursts.noted(Summarized(before))
    pieces = readings.summarized(first, last, use) if use else map(Summarized, readings.between(first, last))
    pieces = plain.watching(before, readings.evenly(pieces)) if plain else readings.evenly(pieces)
    held = (synthetic.held_in_bursts(bursts.noted(piece), TICK_NS) for piece in pieces)
    previous = Columns(before.times[-1:], before.values[-1:])
    return chain([previous], readings.checked(rechunk(held, readings.at_once)))


def _use_of_signal(first: int, grid: WindowGrid, lines: ReportingIntervals) -> Use:
    """Return the use of the rows that `_with_synthetic` would take, and of those with several bursts."""
    in_window = synthetic.in_one_window(grid, first)

    def applies(rows: Summaries) -> Mask:
        is_usable: Mask = (rows.begin > first) & in_window.applies(rows) & ~may_hide_pause(rows)
        is_usable &= can_judge(rows)
        return is_usable & synthetic.can_hold_in_bursts(rows, TICK_NS) & lines.have_no_outage(rows)

    return Use(applies, min(in_window.length_ns_max, DAY_NS), needs_interval_before=True)


def holding_in_bursts(readings: SeriesReader, first: int, last: int, until: int) -> Iterator[Columns]:
    """Yield the readings whose values hold within first..last through any silence or NaN, with a NaN after a burst."""
    bursts = BurstEnds(readings)
    bursts.noted(Summarized(readings.last_before(first, BURST_INTERVALS + 1)))
    pieces = (bursts.noted(Summarized(piece)).readings for piece in readings.between(first, last))
    for edges, values in _intervals(
        _after_previous(readings, first, pieces, without_nan), readings, last, until
    ):
        cut = bursts.among(edges)
        yield _ended(edges[:-1], values, cut, edges[cut] + INSTANT_NS, last)


def _ended(times: Times, values: Floats, cut: Indexes, ends: Times, last: int) -> Columns:
    """Return the readings up to `last`, with a NaN at each of `ends`, after the readings at `cut`."""
    if len(cut):
        times, values = np.insert(times, cut + 1, ends), np.insert(values, cut + 1, np.nan)
    count = times.searchsorted(last, "right")
    return Columns(times[:count], values[:count])


def _has_no_partial_nan(rows: Summaries) -> Mask:
    """Return which rows have no NaN, or nothing else. The area of the others lacks the values that hold through NaN."""
    is_uniform: Mask = (rows.nan_count == 0) | (rows.valid_count == 0)
    return is_uniform


def held_through(
    readings: SeriesReader,
    first: int,
    last: int,
    until: int,
    caveats: Caveats,
    *,
    is_power: bool,
    grid: WindowGrid,
) -> Iterator[Columns]:
    """Yield the readings whose values hold within first..last, without NaN. Add a HELD caveat for each silence.

    until: the end of the interval after the series' last reading. grid: the windows that the caller integrates over.
    Within them, synthetic readings may replace summaries.
    """
    find = PowerSilences(readings).among
    pieces = _with_synthetic(readings, first, last, grid, PAUSE_NS - 1, _has_no_partial_nan)
    pieces = _after_previous(readings, first, pieces, without_nan)
    for edges, values in _intervals(pieces, readings, last, until):
        doubts = held_too_long(edges[:-1], edges[1:], values) if is_power else np.zeros(len(values))
        doubts[find(edges, values, edges[1:])] = np.inf
        held = np.flatnonzero(doubts > 0)
        caveats.add(Reason.HELD, edges[held], edges[held + 1], Doubts(doubts[held]))
        yield Columns(edges[:-1], values)


def held_until_silent(
    readings: SeriesReader,
    first: int,
    last: int,
    until: int,
    caveats: Caveats,
    *,
    is_power: bool,
    is_state: bool = False,
    is_signal: bool = False,
    part: Part | None = None,
    grid: WindowGrid | None = None,
    plain: PlainMeans | None = None,
    is_continued: bool = False,
) -> Iterator[Columns]:
    """Yield the readings whose values hold within first..last, with a NaN and a caveat for each silence.

    until: the end of the interval after the series' last reading. part: the readings are the means of this part's
    windows, each of which holds to the end of its own. grid: as for `held_through`. Without it, all readings are real.
    is_signal: a NaN also follows each burst, without a caveat. plain: is shown the readings of a signal.
    is_continued: another source goes on at `until`, so no interval reaches beyond it.
    """
    powers, lines = PowerSilences(readings), ReportingIntervals(readings, until, is_exact=grid is None)
    bursts = BurstEnds(readings) if is_signal else None
    instant_ns = 0 if is_power else INSTANT_NS
    # The mean of a window is no state.
    has_states = is_state and not part
    outages = list(state_outages(readings, first, last, until)) if has_states else []
    if bursts:
        use = _use_of_signal(first, grid, lines) if grid else None
        pieces = _of_signal(readings, first, last, use, bursts, plain)
    elif grid is None:
        pieces = holding(readings, first, last)
    else:
        interval_ns_max = PAUSE_NS - 1 if is_power else TICK_NS
        is_online = partial(stays_online, readings)
        pieces = _with_synthetic(
            readings, first, last, grid, HELD_NS if outages else interval_ns_max, is_online
        )
        pieces = _after_previous(readings, first, pieces, all_of)
    for edges, values in _intervals(pieces, readings, last, until, is_continued=is_continued):
        times, ends = edges[:-1], online_until(readings, edges, values)
        if has_states:
            silent = _end_at_outages(times, ends, outages)
        else:
            silent = powers.among(edges, values, ends) if is_power else lines.outages_among(edges, values)
            ends[silent] = (
                part.window_ends(times[silent]) if part and len(silent) else times[silent] + instant_ns
            )
        if is_power and not (is_state or part):
            doubts = held_too_long(times, ends, values)
            held = np.flatnonzero(doubts > 0)
            caveats.add_within(Reason.HELD, times[held], ends[held], first, last, Doubts(doubts[held]))
        if len(cut := np.flatnonzero((ends < edges[1:]) & ~np.isnan(values))):
            hours = (edges[cut + 1] - ends[cut]).view(np.uint64) / HOUR_NS
            # A device that is offline for a moment or a night may have gone on as it was. Of others nothing is known.
            with np.errstate(over="ignore"):
                doubts = np.where(np.isin(cut, silent) | (hours > 24), np.inf, values[cut] * hours)
            caveats.add_within(Reason.SILENCE, ends[cut], edges[cut + 1], first, last, Doubts(doubts))
        if bursts and plain:
            plain.reach(edges.item(-1))
        if bursts and len(paused := bursts.among(edges)):
            ends[paused] = times[paused] + INSTANT_NS
            cut = np.flatnonzero((ends < edges[1:]) & ~np.isnan(values))
        yield _ended(times, values, cut, ends[cut], last)


def _end_at_outages(times: Times, ends: Times, outages: list[Outage]) -> Indexes:
    """Move the `ends` of the readings before outages to where these start, and return their indexes."""
    starts = {outage.last_seen: outage.start for outage in outages}
    indexes = np.flatnonzero(np.isin(times, np.array(list(starts), np.int64)))
    ends[indexes] = [starts[time] for time in times[indexes].tolist()]
    return indexes


def held_in_history(
    history: History,
    part: Part | None,
    first: int,
    last: int,
    until: int,
    caveats: Caveats,
    *,
    is_power: bool,
    is_state: bool,
    plain: PlainMeans | None,
    grid: WindowGrid,
    moves_cut_windows: bool,
) -> Iterator[Columns]:
    """Yield the readings whose values hold in one of a history's `spans`, with a NaN and a caveat for each silence.

    In a part, the means of its windows stand in for the readings. until: the end of the interval after the series'
    last reading. plain: given for a signal. grid: as for `held_through`. moves_cut_windows: a roll-up's window that
    the grid cuts counts wholly where its middle lies.
    """
    if part:
        sources = list(_means_of(part, first, last))
        end, is_continued = min(part.end, TIME_MAX), False
    else:
        sources = [(history.readings, first, last)]
        starts = [later.start for later in history.parts if later.start > last]
        end, is_continued = min(starts, default=until), bool(starts)
    is_moved = part is not None and moves_cut_windows and cuts_windows(grid, part, first, last)
    for readings, since, through in sources:
        pieces = held_until_silent(
            readings,
            since,
            through,
            end,
            caveats,
            is_power=is_power,
            is_state=is_state,
            is_signal=plain is not None and not part,
            part=part,
            grid=None if is_moved else grid,
            plain=plain,
            is_continued=is_continued,
        )
        if part and is_moved:
            pieces = (_moved_to_edges(piece, grid, part, since, through) for piece in pieces)
        yield from _from(pieces, since) if history.parts else pieces


def cuts_windows(grid: WindowGrid, part: Part, first: int, last: int) -> bool:
    """Return whether a grid cuts a part's windows in first..last. Narrower windows all get the mean that holds."""
    # A calendar's windows differ in width, but a month has more than nine tenths of the usual one.
    if not grid.has_steps or grid.width_at(first) < 0.9 * usual_ns(part.roll_up.width):
        return False
    numbering = Numbering(grid, first, last)
    edges = numbering.starts(np.arange(1, min(numbering.count, WINDOWS_AT_ONCE), dtype=np.uint64))
    return bool((_begins_of(part.roll_up.windows.grid(), edges) != edges).any()) if len(edges) else False


def _moved_to_edges(piece: Columns, grid: WindowGrid, part: Part, first: int, last: int) -> Columns:
    """Move each begin of a roll-up's window onto the grid's edge within half a window of it, if there is one."""
    if not len(times := piece.times):
        return piece
    half_ns = usual_ns(part.roll_up.width) // 2
    edges = _begins_of(grid, np.minimum(times, TIME_MAX - half_ns) + half_ns)
    is_near = (times > first) & (times - edges < half_ns) & (edges > first) & (edges <= last)
    return Columns(np.maximum.accumulate(np.where(is_near, edges, times)), piece.values)


def _begins_of(grid: WindowGrid, times: Times) -> Times:
    numbering = Numbering(grid, times.item(0), times.item(-1))
    return numbering.starts(numbering.numbers(times))


def _means_of(part: Part, first: int, last: int) -> Iterator[tuple[SeriesReader, int, int]]:
    """Split first..last between a part's plain means and, from where they begin, its time-weighted means.

    Yield a reader with the first and last time of each.
    """
    stored = part.stored(TIME_MEAN_STATISTIC)
    change = TIME_MAX + 1
    if stored:
        # Imported windows may lack the weighted means that those around them have.
        since, usable = (part.start, without_nan) if part.fills_gap else (stored.view.first_time, all_of)
        change = min(stored.first_from(since, 1, usable).times.tolist(), default=change)
    for statistic, since, through in (
        ("mean", first, min(last, change - 1)),
        (TIME_MEAN_STATISTIC, max(first, change), last),
    ):
        if since <= through and (means := part.corrected(statistic)):
            yield means, since, through


def _from(pieces: Iterator[Columns], time: int) -> Iterator[Columns]:
    """Move readings before `time` onto it, after a NaN there that ends the value of the previous source."""
    yield Columns(np.array([time]), np.full(1, np.nan))
    yield from (Columns(np.maximum(piece.times, time), piece.values) for piece in pieces)


def _intervals(
    pieces: Iterator[Columns], readings: SeriesReader, last: int, until: int, *, is_continued: bool = False
) -> Iterator[tuple[Times, Floats]]:
    """Turn readings into intervals. Yield n + 1 rising edges with the n values between them.

    The last interval ends at the next reading after `last`, or at `until` if there is none. If the readings are
    continued by another source, it ends there at the latest.
    """
    newest: tuple[Times, Floats] | None = None
    for times, values in overlapping(pieces):
        newest = times[-1:], values[-1:]
        yield times, values[:-1]
    if newest is not None:
        following = readings.first_from(last + 1, 1).times
        end = following.item() if len(following) else max(until, newest[0].item())
        yield np.append(newest[0], min(end, until) if is_continued else end), newest[1]
