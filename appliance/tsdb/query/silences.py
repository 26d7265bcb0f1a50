"""The silences of a sensor, through which its last value does not hold.

The rule for power: a value holds until the next reading, or until its device says that it is offline. If that takes

    up to an hour       it counts
    up to twelve hours  it counts, with a caveat, unless the sensor was reporting by the clock
    longer              it is a silence, and counts nothing

A value of 0 counts nothing anyway, so it holds for a day: an inverter at night leaves no gap and has its weight in a
mean. That of a plug which reports only changes holds for a month.

A state holds however long, unless its sensor repeats it by a timer (gaps/outages.py).

The lines of other series have no total to get wrong, and many are read once a day. So their silences follow from
their reporting interval (reporting_intervals.py).

Invariant: whether an interval is a silence depends on the series alone, not on the span or the windows of a query.
Any thread, one at a time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from typing import Final

import numpy as np

from appliance.names.roll_ups import TIME_MEAN_FIGURE
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.columns import Columns, Times, without_nan
from appliance.tsdb.format.summaries import Mask, Summaries
from appliance.tsdb.query.caveats import Caveats, Doubts, Reason
from appliance.tsdb.query.gaps.outages import HELD_NS, Outage, state_outages
from appliance.tsdb.query.held import Floats
from appliance.tsdb.query.history import History, Part
from appliance.tsdb.query.iterator import overlapping, rechunk
from appliance.tsdb.query.pieces import Indexes
from appliance.tsdb.query.reporting_intervals import TICK_NS, ReportingIntervals
from appliance.tsdb.query.series_reader import SeriesReader, Usable, all_of
from appliance.tsdb.query.summaries import stand_ins
from appliance.tsdb.query.summaries.reading import Use
from appliance.tsdb.query.windows import WindowGrid

SILENCE_NS: Final = 12 * HOUR_NS
"""A plug that reports only changes may be steady for a night, but seldom for longer."""

BUSY_NS: Final = HOUR_NS
PAUSE_NS: Final = 720 * SECOND_NS
"""A sensor that has reported for BUSY_NS without such a pause reports by the clock. It is out after another BUSY_NS.

No usual interval is near it, and Tasmota's five minutes stay below it when a message is lost.
"""

REST_NS: Final = 31 * DAY_NS
"""A washer may rest through a holiday. After a month, its plug is more likely gone."""

RUN_NS: Final = 6 * HOUR_NS
"""Longer than a washer's programme, and shorter than an inverter's day in winter."""


class PowerSilences:
    """Finds silences by the rule for power. Each call of `among` must continue where the one before ended."""

    def __init__(self, readings: SeriesReader) -> None:
        self._readings = readings
        self._busy_since: int | None = None
        """The end of the last pause, once one has been seen."""

    def among(self, edges: Times, values: Floats, ends: Times) -> Indexes:
        """Return the indexes of the intervals that are silences.

        edges: n + 1 rising times. values: the n between them. ends: the time at which each value ends.
        """
        lengths = np.diff(edges).view(np.uint64)
        pauses = np.flatnonzero(lengths >= PAUSE_NS)
        if not len(pauses):
            return pauses
        if self._busy_since is None:
            # Earlier readings are read only if they decide about the first pause.
            is_in_doubt = BUSY_NS < ends.item(pauses[0]) - edges.item(pauses[0]) <= SILENCE_NS
            time = edges.item(pauses[0])
            self._busy_since = self._last_pause_before(time, BUSY_NS) if is_in_doubt else time
        # For each pause, the end of the pause before it.
        busy_since = np.append(self._busy_since, edges[pauses[:-1] + 1])
        self._busy_since = edges.item(pauses[-1] + 1)
        was_busy = (edges[pauses] - busy_since).view(np.uint64) >= BUSY_NS
        longest_ns = np.where(values[pauses] == 0, DAY_NS, np.where(was_busy, BUSY_NS, SILENCE_NS))
        long = pauses[(ends[pauses] - edges[pauses]).view(np.uint64) > longest_ns]
        rests = [at for at in long[values[long] == 0] if self._is_rest(edges.item(at), ends.item(at))]
        return long[~np.isin(long, rests)]

    def _is_rest(self, start: int, end: int) -> bool:
        """Return whether a long pause after a reading of 0 is that of an idle plug which reports only changes."""
        readings = self._readings
        if end - start > REST_NS or any(map(len, _offline_times(readings, start, end - 1))):
            return False
        # A plug may send its 0 twice as it switches off, but one that repeats it later has a timer.
        since = max(start - PAUSE_NS, TIME_MIN)
        has_just_stopped = any(piece.values.any() for piece in holding(readings, since, start, without_nan))
        return has_just_stopped and start - self._last_pause_before(start, RUN_NS) < RUN_NS

    def _last_pause_before(self, time: int, within_ns: int) -> int:
        """Return the end of the last pause before a reading, or a time that is more than `within_ns` before it."""
        found = None
        short_rows = Use(lambda rows: rows.lengths_ns < PAUSE_NS, PAUSE_NS)
        pieces = self._readings.summarized(time - within_ns - PAUSE_NS, time, short_rows)
        for times, _ in overlapping(map(stand_ins.ends, pieces)):
            ends = times[1:][np.diff(times) >= PAUSE_NS]
            if len(ends):
                found = ends.item(-1)
            elif found is None:
                found = times.item(0)
        return time if found is None else found


def holding(readings: SeriesReader, first: int, last: int, usable: Usable = all_of) -> Iterator[Columns]:
    """Return the usable readings with first <= time <= last, preceded by the one that holds at `first`."""
    return _after_previous(readings, first, readings.between(first, last), usable)


def _after_previous(
    readings: SeriesReader, first: int, pieces: Iterator[Columns], usable: Usable
) -> Iterator[Columns]:
    """Return the last usable reading before `first`, and then the usable readings of the pieces."""
    even = readings.checked(rechunk(pieces, readings.at_once))
    return chain([readings.last_before(first, 1, usable)], map(usable, even))


def _with_stand_ins(
    readings: SeriesReader,
    first: int,
    last: int,
    grid: WindowGrid,
    interval_ns_max: int,
    accepts: Callable[[Summaries], Mask],
) -> Iterator[Columns]:
    """Return the readings of first..last, with stand-ins for summaries that have the same integral in each window.

    interval_ns_max: the longest interval that the caller's rule never takes for a silence or a pause.
    accepts: says which rows that rule allows otherwise.
    """
    in_window = stand_ins.in_one_window(grid, first)

    def applies(rows: Summaries) -> Mask:
        # The value that holds at `first` is reported, so it must be a real one.
        is_inside: Mask = (rows.begin > first) & in_window.applies(rows)
        return is_inside & stand_ins.can_hold(rows, interval_ns_max) & accepts(rows)

    use = Use(applies, min(in_window.length_ns_max, stand_ins.HELD_STAND_INS_MAX * interval_ns_max))
    return (stand_ins.held(piece, interval_ns_max) for piece in readings.summarized(first, last, use))


def _has_no_partial_nan(rows: Summaries) -> Mask:
    """Return which rows have no NaN, or nothing else. The area of the others lacks the values that hold through NaN."""
    is_uniform: Mask = (rows.nan_count == 0) | (rows.valid_count == 0)
    return is_uniform


def _stays_online(readings: SeriesReader, rows: Summaries) -> Mask:
    is_online = np.ones(rows.row_count, np.bool_)
    for times in _offline_times(readings, rows.begin.item(0), rows.end.item(-1)):
        is_online[rows.containing(times)] = False
    return is_online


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
    Within them, readings may be stand-ins for summaries.
    """
    find = PowerSilences(readings).among
    pieces = _with_stand_ins(readings, first, last, grid, PAUSE_NS - 1, _has_no_partial_nan)
    pieces = _after_previous(readings, first, pieces, without_nan)
    for edges, values in _intervals(pieces, readings, last, until):
        doubts = _held_too_long(edges[:-1], edges[1:], values) if is_power else np.zeros(len(values))
        doubts[find(edges, values, edges[1:])] = np.inf
        held = np.flatnonzero(doubts > 0)
        caveats.add(Reason.HELD, edges[held], edges[held + 1], Doubts(doubts[held]))
        yield Columns(edges[:-1], values)


def _held_too_long(begins: Times, ends: Times, values: Floats) -> Floats:
    """Return the energy that each value of a power counts after its first hour."""
    lengths = (ends - begins).view(np.uint64)
    long = np.flatnonzero(lengths > BUSY_NS)
    energies = np.zeros(len(values))
    with np.errstate(over="ignore"):
        energies[long] = np.abs(values[long]) * ((lengths[long] - BUSY_NS) / HOUR_NS)
    return energies


def _online_until(readings: SeriesReader, edges: Times, values: Floats) -> Times:
    """Return the end of each interval, or for a value other than 0 the time in it at which the device went offline."""
    ends = edges[1:].copy()
    for times in _offline_times(readings, edges.item(0) + 1, edges.item(-1) - 1):
        indexes = edges.searchsorted(times) - 1
        is_on = values[indexes] != 0
        np.minimum.at(ends, indexes[is_on], times[is_on])
    return ends


def _offline_times(readings: SeriesReader, first: int, last: int) -> Iterator[Times]:
    """Yield the times within first..last at which the series' device said that it is offline."""
    for sign in readings.offline_signs:
        for piece in readings.of(sign.view).between(first, last):
            yield piece.times[np.isin(piece.values, sign.values)]


def held_until_silent(
    readings: SeriesReader,
    first: int,
    last: int,
    until: int,
    caveats: Caveats,
    *,
    is_power: bool,
    is_state: bool = False,
    part: Part | None = None,
    grid: WindowGrid | None = None,
) -> Iterator[Columns]:
    """Yield the readings whose values hold within first..last, with a NaN and a caveat for each silence.

    until: the end of the interval after the series' last reading. part: the readings are the means of this part's
    windows, each of which holds to the end of its own. grid: as for `held_through`. Without it, all readings are real.
    """
    powers, lines = PowerSilences(readings), ReportingIntervals(readings, until)
    # A line's lone reading holds for an instant, so that its window has a mean.
    instant_ns = 0 if is_power else 1
    # The mean of a window is no state.
    has_states = is_state and not part
    outages = list(state_outages(readings, first, last, until)) if has_states else []
    if grid is None:
        pieces = readings.between(first, last)
    elif outages:
        pieces = _with_stand_ins(readings, first, last, grid, HELD_NS, partial(_stays_online, readings))
    else:
        interval_ns_max = PAUSE_NS - 1 if is_power else TICK_NS
        pieces = _with_stand_ins(
            readings, first, last, grid, interval_ns_max, partial(_stays_online, readings)
        )
    pieces = _after_previous(readings, first, pieces, all_of)
    for edges, values in _intervals(pieces, readings, last, until):
        times, ends = edges[:-1], _online_until(readings, edges, values)
        if has_states:
            silent = _end_at_outages(times, ends, outages)
        else:
            silent = powers.among(edges, values, ends) if is_power else lines.outages_among(edges, values)
            ends[silent] = (
                part.window_ends(times[silent]) if part and len(silent) else times[silent] + instant_ns
            )
        if is_power and not (is_state or part):
            doubts = _held_too_long(times, ends, values)
            held = np.flatnonzero(doubts > 0)
            caveats.add_within(Reason.HELD, times[held], ends[held], first, last, Doubts(doubts[held]))
        if len(cut := np.flatnonzero((ends < edges[1:]) & ~np.isnan(values))):
            hours = (edges[cut + 1] - ends[cut]).view(np.uint64) / HOUR_NS
            # A device that is offline for a moment or a night may have gone on as it was. Of others nothing is known.
            with np.errstate(over="ignore"):
                doubts = np.where(np.isin(cut, silent) | (hours > 24), np.inf, values[cut] * hours)
            caveats.add_within(Reason.SILENCE, ends[cut], edges[cut + 1], first, last, Doubts(doubts))
            times, values = np.insert(times, cut + 1, ends[cut]), np.insert(values, cut + 1, np.nan)
        count = times.searchsorted(last, "right")
        yield Columns(times[:count], values[:count])


def _end_at_outages(times: Times, ends: Times, outages: list[Outage]) -> Indexes:
    """Move the `ends` of the readings before outages to where these start, and return their indexes."""
    starts = {outage.last_seen: outage.start for outage in outages}
    indexes = np.flatnonzero(np.isin(times, np.array(list(starts), np.int64)))
    ends[indexes] = [starts[time] for time in times[indexes].tolist()]
    return indexes


def held_in_history(
    history: History,
    first: int,
    last: int,
    until: int,
    caveats: Caveats,
    *,
    is_power: bool,
    is_state: bool,
    grid: WindowGrid,
) -> Iterator[Columns]:
    """Yield the readings whose values hold within first..last, with a NaN and a caveat for each silence.

    Where the readings are gone, the means of roll-up windows stand in for them. until: the end of the interval after
    the series' last reading. grid: as for `held_through`.
    """
    for part, low, high in history.spans(first, last):
        if part:
            sources = list(_means_of(part, low, high))
            end = min(part.end, TIME_MAX)
        else:
            sources = [(history.readings, low, high)]
            end = next((one.start for one in history.parts if one.start > high), until)
        for readings, since, through in sources:
            pieces = held_until_silent(
                readings,
                since,
                through,
                end,
                caveats,
                is_power=is_power,
                is_state=is_state,
                part=part,
                grid=grid,
            )
            yield from _from(pieces, since) if history.parts else pieces


def _means_of(part: Part, first: int, last: int) -> Iterator[tuple[SeriesReader, int, int]]:
    """Split first..last between a part's plain means and, from where they begin, its time-weighted means.

    Yield a reader with the first and last time of each.
    """
    stored = part.stored(TIME_MEAN_FIGURE)
    change = stored.first_from(stored.view.first_time, 1).times.item(0) if stored else TIME_MAX + 1
    for statistic, since, through in (
        ("mean", first, min(last, change - 1)),
        (TIME_MEAN_FIGURE, max(first, change), last),
    ):
        if since <= through and (means := part.corrected(statistic)):
            yield means, since, through


def _from(pieces: Iterator[Columns], time: int) -> Iterator[Columns]:
    """Move readings before `time` onto it, after a NaN there that ends the value of the previous source."""
    yield Columns(np.array([time]), np.full(1, np.nan))
    yield from (Columns(np.maximum(piece.times, time), piece.values) for piece in pieces)


def _intervals(
    pieces: Iterator[Columns], readings: SeriesReader, last: int, until: int
) -> Iterator[tuple[Times, Floats]]:
    """Turn readings into intervals. Yield n + 1 rising edges with the n values between them.

    The last interval ends at the next reading after `last`, or at `until` if there is none.
    """
    newest: tuple[Times, Floats] | None = None
    for times, values in overlapping(pieces):
        newest = times[-1:], values[-1:]
        yield times, values[:-1]
    if newest is not None:
        following = readings.first_from(last + 1, 1).times
        end = following.item() if len(following) else max(until, newest[0].item())
        yield np.append(newest[0], end), newest[1]
