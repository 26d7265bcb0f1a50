"""Compares a meter's states with what Home Assistant has counted, and carries repaired jumps over as corrections.

An hourly statistic has the meter's last `state`, and `sum`, all that was counted until then. The recorder adds each
change of the state to `sum`, and counts from 0 after a reset. A repair adds an amount to `sum` from one hour on, and
leaves `state` alone. So it shows as an hour in which the state moves by more than `sum`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from appliance.errors import PermissionDenied, RaftberryError
from appliance.rpc.methods import ADD_CORRECTION, LIST_CORRECTIONS, QUERY
from appliance.times.text import format_time
from appliance.tools.calls.texts import numbers_of
from appliance.tools.importer.collected import Collected, CollectedSeries
from appliance.util.shell import shell_command
from raftberry.v1.correction_pb2 import AddCorrectionRequest, ListCorrectionsRequest
from raftberry.v1.reading_pb2 import Correction, QueryRequest
from raftberry_grpc.connection import Connection

Floats = NDArray[np.float64]

_ROUNDING: Final = 1e-9
"""The fraction of a value that counts as a rounding error. Home Assistant adds up `sum` in doubles."""

_RESTART_SHARE: Final = 0.9
"""A meter that falls below this share of its total has restarted, for Home Assistant as for `increase`."""


class Repair(NamedTuple):
    """The span between two statistics of a meter, with a jump that Home Assistant does not count."""

    series: int
    start_ns: int
    end_ns: int
    state_before: float
    step: float
    counted: float


class JumpOutcome(NamedTuple):
    """Whether a repaired jump has got its correction, and the lines that say so."""

    is_corrected: bool
    lines: tuple[str, ...]


class Mismatch(NamedTuple):
    """The number of hours in which a meter's states do not give Home Assistant's count, and the worst of them."""

    series: int
    hour_count: int
    end_ns: int
    step: float
    counted: float


def compare_with_sums(
    series: int, ends: NDArray[np.int64], states: Floats, sums: Floats, resets: Floats
) -> tuple[list[Repair], Mismatch | None]:
    """Find the repaired jumps in one meter's ascending statistics, and the mismatch of the other hours.

    `resets` has the `last_reset` of each statistic, or 0.
    """
    steps, changes, counted = _steps(states), np.diff(states), np.diff(sums)
    tolerance = _ROUNDING * (np.abs(states) + np.abs(sums))[1:]
    is_adjusted = np.abs(changes - counted) > tolerance
    # A correction makes the step count 0, which must be nearer to Home Assistant's count than the step is. Where
    # the sensor has announced a reset, the earlier state says nothing of what the hour should count.
    is_jump = is_adjusted & (np.diff(resets) == 0) & (np.abs(counted) + tolerance < np.abs(steps) / 2)
    repairs = [
        Repair(series, int(ends[hour]), int(ends[hour + 1]), states[hour], abs(steps[hour]), counted[hour])
        for hour in np.flatnonzero(is_jump).tolist()
    ]
    errors = np.abs(steps - counted)
    hours = np.flatnonzero((errors > tolerance) & ~is_jump)
    # The states suffice if all hours fit a meter that restarts, or all fit a net meter.
    if not len(hours) or not (is_adjusted & ~is_jump).any():
        return repairs, None
    worst = hours[errors[hours].argmax()]
    return repairs, Mismatch(series, len(hours), int(ends[worst + 1]), steps[worst], counted[worst])


def _steps(states: Floats) -> Floats:
    """Return each step of a meter, which counts from 0 after a restart."""
    is_restart = (states[1:] >= 0) & (states[1:] < _RESTART_SHARE * states[:-1])
    return np.where(is_restart, states[1:], np.diff(states))


def correct_jumps(
    connection: Connection, collected: Collected, repairs: Sequence[Repair]
) -> Iterator[JumpOutcome]:
    """Add a new-meter correction for each repaired jump that lacks one, and yield what became of it."""
    jumps: defaultdict[int, dict[Repair, dict[int, float]]] = defaultdict(dict)
    for repair in repairs:
        jumps[repair.series][repair] = {repair.start_ns: repair.state_before}
    for piece in collected.readings() if jumps else ():
        for number, readings in piece.by_series():
            for jump, values in jumps.get(number, {}).items():
                span = readings.at(slice(*readings.times.searchsorted((jump.start_ns, jump.end_ns), "right")))
                values.update(zip(span.times.tolist(), span.numbers().tolist(), strict=True))
    for number, of_series in jumps.items():
        for jump, values in of_series.items():
            if len(values) > 1:
                yield from _correct(connection, collected.series[number], jump, values)


def _correct(
    connection: Connection, series: CollectedSeries, jump: Repair, values: dict[int, float]
) -> Iterator[JumpOutcome]:
    """Correct the largest step among the imported `values` of a jump's span and the stored ones."""
    sensor, metric = series.sensor, series.metric
    corrected_at: list[int] = []
    with suppress(PermissionDenied):
        query = QueryRequest(
            sensor=sensor,
            metric=metric,
            start_time_unix_nano=jump.start_ns + 1,
            end_time_unix_nano=jump.end_ns,
            raw=True,
        )
        for found in (one for part in connection.stream(QUERY, query) for one in part.readings):
            values.update(zip(found.time_unix_nano, numbers_of(found), strict=True))
        parts = connection.collect(LIST_CORRECTIONS, ListCorrectionsRequest(sensor=sensor, metric=metric))
        corrected_at = [
            one.at_time_unix_nano
            for part in parts
            for one in part.corrections
            if one.kind == Correction.KIND_NEW_METER
        ]
    times = sorted(values)
    step = int(np.nan_to_num(np.abs(_steps(np.array([values[time] for time in times])))).argmax())
    before, at = times[step : step + 2]
    if any(before < time <= at for time in corrected_at):
        return
    wanted = Correction(sensor=sensor, metric=metric, kind=Correction.KIND_NEW_METER, at_time_unix_nano=at)
    what = f"the step of {series.name} from {values[before]:.12g} to {values[at]:.12g}"
    try:
        # With the time as its id, a token that may not list corrections adds each one once, too.
        request = AddCorrectionRequest(correction=wanted, request_id=abs(at))
        added = connection.call(ADD_CORRECTION, request, is_repeatable=True).correction
    except RaftberryError as error:
        command = shell_command(
            "sudo raftberry correction new-meter", sensor, metric, options=["--at", format_time(at)]
        )
        warning = f"  warning: {what} needs a correction, which was not added: {error}"
        yield JumpOutcome(False, (warning, f"    {command}"))
    else:
        yield JumpOutcome(True, (f"  {what} counts 0; to undo that: raftberry correction delete {added.id}",))
