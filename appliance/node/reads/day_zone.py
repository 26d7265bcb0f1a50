"""Chooses the time zone of a query's windows where the user has named none.

It is the caller's, unless the readings are gone and only roll-ups of another zone hold the windows. Those cannot be
cut anew. The choice goes by the bounds of the series, and reads nothing from the store.
"""

from __future__ import annotations

from collections import defaultdict
from datetime import datetime
from functools import cache
from itertools import islice
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from msgspec.structs import replace

from appliance.names.roll_ups import CalendarWidth, Width, is_roll_up, roll_ups_glob, usual_ns
from appliance.node.reads.scan import capture
from appliance.node.yielding import yielding
from appliance.state import StateMachine
from appliance.times.calendar_windows import CalendarWindows, find_zone, fits_every_zone
from appliance.times.nanoseconds import DAY_NS, SECOND_NS, TIME_MAX, TIME_MIN
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.query.spec import QuerySpec

SAMPLED_EDGES: Final = 3
"""The consecutive edges of a query's windows that show whether it cuts a roll-up. Two months may begin on a Monday."""


class _Held(NamedTuple):
    """A roll-up that stands in for readings from `start` on."""

    width: Width
    start: int


async def in_zone_of_roll_ups(
    state: StateMachine, spec: QuerySpec, now_ns: int, *, is_start_local: bool, is_end_local: bool
) -> tuple[QuerySpec, str]:
    """Return the query in the zone of its roll-ups, and the name of that zone.

    The query stays, and the name is "", if its own zone will do or no other does for all of its series.
    is_start_local, is_end_local: the user gave that time without a zone, so it moves to the new one.
    """
    calendar = spec.calendar
    if calendar is None or fits_every_zone(calendar.step) or not spec.uses_roll_ups:
        return spec, ""
    needs = await _needed_widths(state, spec, usual_ns(CalendarWidth(calendar.step, "")))
    sampled_ns = min(spec.last, now_ns)

    @cache
    def fits(width: Width, zone: str) -> bool:
        windows = state.retention.policies.zones.windows_of(width)
        asked = CalendarWindows(calendar.step, find_zone(zone))
        return all(windows.begin_of(edge) == edge for edge in _sampled_edges(asked, sampled_ns))

    others = {"UTC" if isinstance(width, int) else width.zone for widths in needs for width in widths}
    fitting = (
        zone
        for zone in (calendar.zone.key, *sorted(others))
        if all(any(fits(width, zone) for width in widths) for widths in needs)
    )
    name = next(fitting, calendar.zone.key)
    if name == calendar.zone.key:
        return spec, ""
    old, new = find_zone(calendar.zone.key), find_zone(name)
    start = _moved(spec.start, old, new) if is_start_local else spec.start
    end = _moved(spec.end, old, new) if is_end_local else spec.end
    if start is not None and end is not None:
        end = max(start, end)
    return replace(spec, calendar=CalendarWindows(calendar.step, new), start=start, end=end), name


async def _needed_widths(state: StateMachine, spec: QuerySpec, step_ns: int) -> set[frozenset[Width]]:
    """Return for each series whose readings are gone in the range the roll-ups that reach furthest back in it."""
    asks_for_roll_up = is_roll_up(spec.metric)
    metric = spec.metric if asks_for_roll_up else roll_ups_glob(spec.metric or "*", "max")
    held: defaultdict[Names, list[_Held]] = defaultdict(list)
    found = state.begin_names(spec.sensor, metric)
    await capture(found)
    async for sensor, rolled in yielding(found.results()):
        source, width = state.retention.policies.rolled_from(rolled)
        names = sensor, rolled if asks_for_roll_up else source
        if width is None or usual_ns(width) > step_ns or (spec.is_visible and not spec.is_visible(*names)):
            continue
        if (roll_up := state.find_series(sensor, rolled)) and roll_up.value_type:
            start = max(roll_up.first_time, spec.first)
            gone_before = TIME_MAX if asks_for_roll_up else _gone_before(state, names, width)
            if start < min(gone_before, roll_up.last_time + usual_ns(width), spec.last + 1):
                held[names].append(_Held(width, start))
    return {_furthest_back(roll_ups) async for roll_ups in yielding(held.values())}


def _gone_before(state: StateMachine, names: Names, width: Width) -> int:
    """Return the time before which the windows of a roll-up have lost readings, or never had them here."""
    series = state.find_series(*names)
    if series is None or series.value_type is None:
        return TIME_MAX
    return max(
        series.dropped_before, state.retention.policies.zones.windows_of(width).begin_of(series.first_time)
    )


def _furthest_back(roll_ups: list[_Held]) -> frozenset[Width]:
    """Return the widths of the roll-ups that begin within the first window of the earliest."""
    earliest = min(roll_ups, key=lambda one: one.start)
    return frozenset(
        roll_up.width for roll_up in roll_ups if roll_up.start < earliest.start + usual_ns(earliest.width)
    )


def _sampled_edges(windows: CalendarWindows, time_ns: int) -> list[int]:
    """Return some edges of the windows in summer and in winter."""
    reach_ns = SAMPLED_EDGES * usual_ns(CalendarWidth(windows.step, ""))
    return [
        edge
        for last in (time_ns, time_ns - 182 * DAY_NS)
        for edge in islice(windows.begins(max(last - reach_ns, TIME_MIN), max(last, TIME_MIN)), SAMPLED_EDGES)
    ]


def _moved(time_ns: int | None, old: ZoneInfo, new: ZoneInfo) -> int | None:
    """Return the time at which the clocks of the new zone show what those of the old one show at `time_ns`."""
    if time_ns is None:
        return None
    seconds, rest_ns = divmod(time_ns, SECOND_NS)
    moved_s = int(datetime.fromtimestamp(seconds, old).replace(tzinfo=new).timestamp())
    return min(max(moved_s * SECOND_NS + rest_ns, TIME_MIN), TIME_MAX)
