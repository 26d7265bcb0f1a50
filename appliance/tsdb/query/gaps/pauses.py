"""Learns from the last weeks of a series which pauses are usual for its sender, and so which silence proves an outage.

Invariant: the result depends on the readings' own times, and not on their rate. One interval is sampled in each
minute, and summaries stand in for readings without a longer one. Any thread, one at a time.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MIN
from appliance.tsdb.encoding.columns import Times, Values
from appliance.tsdb.format.summaries import Floats, Mask, Summaries
from appliance.tsdb.query.gaps.intervals import (
    IDLE_SHARE,
    STREAM_NS,
    TICK_NS,
    Intervals,
    limit_after,
    sample_intervals,
)
from appliance.tsdb.query.series_reader import SeriesReader
from appliance.tsdb.query.summaries import synthetic
from appliance.tsdb.query.summaries.reading import Use

WEEK_NS: Final = 7 * DAY_NS
MONTH_NS: Final = 30 * DAY_NS

LEARNED_NS: Final = WEEK_NS + DAY_NS // 2
"""The span that shows what is usual. Its first day lies around the same time a week ago."""

RECURRENCES: Final = 3
"""A pause that came so often is usual. One or two may have been outages."""

TIMER_INTERVALS: Final = 5
"""So many equal intervals in a row show a timer, and so many missed ones an outage."""

REGULAR_SHARE: Final = 0.9
"""The share of its intervals in which a regular sender must be so. Radio messages get lost."""

PAUSES_SEEN_MIN: Final = 20
"""The least span of readings without a timer, in multiples of their usual pause. One quiet night is too few."""

OFF_NS: Final = 36 * HOUR_NS
"""No daily schedule has a longer pause. A machine that spends most of a month in such pauses runs only now and then."""


class Pauses(NamedTuple):
    """The habits of a sender, as its series shows them."""

    interval_ns: float = 0
    """The median interval."""

    usual_ns: float = 0
    """The longest pause that recurs, if the sender is regular. Infinite if it runs only now and then."""

    limit_ns: float = math.inf
    """The silence after the last reading that proves an outage. Infinite if none does."""

    limit_at_rest_ns: float = math.inf
    """The same while the value stands still. Infinite unless the sender has not waited for changes for a day."""


class Absence(NamedTuple):
    """A run of readings that say `offline` or are NaN: when it began, and the length up to which it is usual."""

    begin: int
    limit_ns: float


def read_pauses(
    readings: SeriesReader, last: int, value: float, *, may_rest: bool, rests_at_zero: bool, is_load: bool
) -> Pauses:
    """Learn from the readings up to the one with this time and value.

    may_rest: it is known as a state or a meter. is_load: it is known as a power or a current, as plugs send them.
    """
    begins, lengths, values, repeats = _sampled(readings, last - LEARNED_NS, last)
    if len(lengths) < TIMER_INTERVALS:
        return Pauses()
    weekly_ns = _longest_around(begins, lengths, last - WEEK_NS)
    if weekly_ns > _recurring_ns(lengths):
        earlier = last - 2 * WEEK_NS
        pauses = _sampled(readings, earlier - DAY_NS // 2, last - LEARNED_NS + DAY_NS)[:2]
        weekly_ns = min(weekly_ns, _longest_around(*pauses, earlier))
    usual_ns, limit_ns = _usual_and_limit(lengths, weekly_ns)
    span_ns = last - begins.item(0)
    is_regular = _keeps_timer(lengths) or span_ns >= max(DAY_NS, PAUSES_SEEN_MIN * usual_ns)
    if not is_regular:
        return Pauses(_median(lengths))
    if _is_mostly_off(readings, *_long_pauses(readings, last), last):
        return Pauses(_median(lengths), math.inf)

    magnitudes = np.abs(values)
    idle_max = IDLE_SHARE * np.fmax.reduce(magnitudes)
    is_near_zero = rests_at_zero and abs(value) <= idle_max
    is_idle = is_near_zero and not _sends_any_value(lengths, repeats, magnitudes <= idle_max, is_load=is_load)
    # A plug reports every few seconds while something runs. Only its idle times show whether it does so always.
    alike = magnitudes <= (idle_max if is_idle else math.inf)
    if _sends_at_rest(lengths[alike], repeats[alike]):
        return Pauses(_median(lengths), usual_ns, limit_ns, limit_ns)

    rises, falls = np.count_nonzero(values[1:] > values[:-1]), np.count_nonzero(values[1:] < values[:-1])
    is_counter = rests_at_zero and rises > REGULAR_SHARE * (rises + falls)
    is_switch = ((values == 0) | (values == 1)).all()
    if may_rest or is_idle or is_counter or is_switch:
        return Pauses(_median(lengths), usual_ns)
    return Pauses(_median(lengths), usual_ns, limit_ns)


def _sends_any_value(lengths: Floats, repeats: Mask, is_near_zero: Mask, *, is_load: bool) -> bool:
    """Return whether a value near 0 is like any other for a sender, and no sign that something was switched off."""
    median_ns = _median(lengths)
    if median_ns < STREAM_NS:
        return True
    # A heater may run for days before its plug first falls silent.
    went_on = is_near_zero.sum() >= TIMER_INTERVALS and _are_near(lengths[is_near_zero], median_ns).all()
    return bool(went_on or not is_load) and _sends_at_rest(lengths, repeats)


def _long_pauses(readings: SeriesReader, last: int) -> tuple[Times, Floats]:
    """Return begin and length of the pauses over OFF_NS in the month before a reading. It reads about 20 blocks."""
    begins, lengths = [], []
    time = last
    while time > max(last - MONTH_NS, readings.view.first_time):
        earlier = readings.first_from(max(time - OFF_NS, TIME_MIN), 1).times
        if not len(earlier) or earlier.item() >= time:
            if not len(earlier := readings.last_before(time, 1).times):
                break
            begins.append(earlier.item())
            lengths.append(time - earlier.item())
        time = earlier.item()
    return np.array(begins, np.int64), np.array(lengths, np.float64)


def _is_mostly_off(readings: SeriesReader, begins: Times, lengths: Floats, now: int) -> bool:
    """Return whether recurring pauses over OFF_NS fill most of the series' month before `now`, as for a test rig."""
    first = max(now - MONTH_NS, readings.view.first_time)
    within = np.minimum(lengths, begins + lengths - first)[lengths > OFF_NS]
    return len(within) >= RECURRENCES and bool(within.sum() > (now - first) / 2)


def _longest_around(begins: Times, lengths: Floats, time: int) -> float:
    """Return the longest of these pauses that began within half a day of a time, or 0."""
    return float(lengths[np.abs(begins - float(time)) <= DAY_NS // 2].max(initial=0))


def _recurring_ns(lengths: Floats) -> float:
    return float(np.sort(np.append(lengths, np.zeros(RECURRENCES)))[-RECURRENCES])


def _usual_and_limit(lengths: Floats, weekly_ns: float) -> tuple[float, float]:
    """Return the longest of a week's pauses that recurs, and the silence that is an outage beside it.

    weekly_ns: the pause that came at this time in both weeks before, as a weekend does. One may have been an outage.
    """
    usual_ns = max(_recurring_ns(lengths), weekly_ns)
    # Nights are alike. Pauses that come by chance are not, and the next may be far longer.
    is_scheduled = _are_near(np.array(_median(lengths[lengths > usual_ns / TIMER_INTERVALS])), usual_ns)
    return usual_ns, limit_after(usual_ns) if is_scheduled else TIMER_INTERVALS * usual_ns


def _keeps_timer(lengths: Floats) -> bool:
    """Return whether the intervals are equal, apart from long pauses such as nights and outages."""
    median_ns = _median(lengths)
    is_timed = _are_near(lengths, median_ns)
    has_run = sliding_window_view(is_timed, TIMER_INTERVALS).all(axis=1).any()
    return bool(has_run and is_timed[lengths <= limit_after(median_ns)].mean() >= REGULAR_SHARE)


def _sends_at_rest(lengths: Floats, repeats: Mask) -> bool:
    """Return whether a sender has kept its timer nearly all the time, or has a heartbeat of unchanged values."""
    # A shorter sample stands for its whole minute.
    filled = np.maximum(lengths, TICK_NS)
    total_ns = filled.sum()
    is_short = filled <= total_ns / PAUSES_SEEN_MIN
    is_steady = _are_near(lengths, _median(lengths))
    if filled[repeats & is_short].sum() > total_ns / 4:
        is_steady |= is_short
    return bool(
        is_steady.sum() >= TIMER_INTERVALS
        and filled[is_steady].sum() >= max(DAY_NS, REGULAR_SHARE * total_ns)
    )


def _median(lengths: Floats) -> float:
    return float(np.sort(lengths)[len(lengths) // 2]) if len(lengths) else 0


def _are_near(lengths: Floats, length_ns: float) -> Mask:
    """Return which lengths equal another, within the jitter of a timer whose times are whole seconds."""
    return np.abs(lengths - length_ns) <= length_ns / 4 + SECOND_NS


def _sampled(readings: SeriesReader, first: int, last: int) -> Intervals:
    """Return the intervals that cross the start of a minute, with estimates for those within summaries."""
    pieces = readings.summarized(first, last, Use(lambda rows: rows.longest_ns <= TICK_NS))
    sample, counts = sample_intervals(
        pieces, lambda rows: rows.lengths_ns / (rows.valid_count + rows.nan_count - 1)
    )
    return Intervals._make(np.repeat(column, counts) for column in sample)


def read_absence(readings: SeriesReader, last: int, words: tuple[float, ...]) -> Absence:
    """Find the run of `words`, or without any that of NaN, which lasts until the reading at `last`."""
    first = last - MONTH_NS
    edges = absence_edges(readings, first, last, words)
    if np.array_equal(edges, readings.first_from(first, 1).times):
        # It may be older than a month.
        edges = absence_edges(readings, readings.view.first_time, last, words)[-1:]
    if len(edges) % 2 == 0:
        return Absence(last, math.inf)
    begin, begins = edges.item(-1), edges[:-1:2]
    lengths = (edges[1::2] - begins).astype(np.float64)
    if _is_mostly_off(readings, begins, lengths, begin):
        return Absence(begin, math.inf)
    # An inverter is expected offline at dusk, also at a cloudy day's early one, but not at noon.
    margin_ns = 3 * HOUR_NS
    is_same_time_of_day = (begin - begins + margin_ns) % DAY_NS <= lengths + 2 * margin_ns
    begins, lengths = begins[is_same_time_of_day], lengths[is_same_time_of_day]
    weekly_ns = min(_longest_around(begins, lengths, begin - weeks * WEEK_NS) for weeks in (1, 2))
    return Absence(begin, _usual_and_limit(lengths[begins + lengths > begin - LEARNED_NS], weekly_ns)[1])


def absence_edges(readings: SeriesReader, first: int, last: int, words: tuple[float, ...]) -> Times:
    """Return the times at which runs of `words`, or without any those of NaN, begin and end, in turn."""

    def are_absent(values: Values) -> Mask:
        return np.isin(values, words) if words else np.isnan(values)

    use = synthetic.OF_ONE_VALUE if words else Use(_hide_no_run_of_nan)
    edges, was_absent = [np.empty(0, np.int64)], False
    for piece in map(synthetic.ends, readings.summarized(first, last, use)):
        is_absent = are_absent(piece.values)
        edges.append(piece.times[np.diff(is_absent, prepend=was_absent)])
        was_absent = is_absent.item(-1)
    return np.concatenate(edges)


def _hide_no_run_of_nan(rows: Summaries) -> Mask:
    has_valid_ends = (rows.first_time == rows.begin) & (rows.last_time == rows.end)
    hides_none: Mask = (rows.valid_count == 0) | (has_valid_ends & (rows.nan_ns <= TICK_NS))
    return hides_none
