"""correction: commands that change how a series is read, and leave its stored readings as they are."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from typing import Any, Final

import click

from appliance.cli.common import note, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.output import Row, emit, emit_one, set_result
from appliance.cli.time_options import TimeType, current_zone, zone_option
from appliance.errors import RaftberryError
from appliance.names.roll_ups import roll_ups_glob
from appliance.rpc.methods import ADD_CORRECTION, DELETE_CORRECTION, LIST_CORRECTIONS, QUERY
from appliance.times.text import Instant, format_local_time, format_time
from appliance.tools.calls.series import list_series
from appliance.tools.calls.texts import numbers_of
from appliance.util.options import Options, number_option, option_words
from appliance.util.plural import counted
from appliance.util.shell import shell_command
from raftberry.v1 import correction_pb2
from raftberry.v1.reading_pb2 import AGGREGATION_COUNT, Correction, QueryRequest
from raftberry_grpc.connection import Connection

TABLE_COLUMNS: Final = ("id", "sensor", "metric", "kind", "start", "end", "at", "detail")
COLUMNS: Final = (
    *TABLE_COLUMNS[:-1],
    "min",
    "max",
    "factor",
    "offset",
    "old_sensor",
    "old_metric",
    "new_meter",
)

_zone_option: Final = zone_option(
    "Time zone of the times, such as Europe/Rome.  [default: that of this machine]"
)
_start_option: Final = click.option(
    "--start", type=TimeType(), help="From this time on.  [default: the beginning]"
)
_end_option: Final = click.option(
    "--end", type=TimeType(), help="Before this time.  [default: also readings that arrive later]"
)


@click.group()
def correction() -> None:
    """Correct how a series is read: hide, convert or join readings.

    Stored readings never change, and deleting a correction brings back what was there. Queries, pages, alarms and
    roll-ups show corrected values, and watches and forwarding apply convert and range. `--raw` gives the stored ones.

    \b
    Example: raftberry correction range freezer temperature --min -40 --max 60
    """


def _subcommand(name: str) -> Callable[[Callable[..., None]], click.Command]:
    """Return a decorator that registers `correction NAME SENSOR METRIC`."""

    def register(command: Callable[..., None]) -> click.Command:
        return correction.command(name)(click.argument("sensor")(click.argument("metric")(command)))

    return register


def _adds_correction(make: Callable[..., Correction]) -> Callable[..., None]:
    """Turn a function that builds a Correction from its own options into a command that stores it."""

    @_zone_option
    @pass_connection
    @output_option
    @wraps(make)
    def add(connection: Connection, sensor: str, metric: str, output: str, zone: object, **own: Any) -> None:
        wanted = make(**own)
        wanted.sensor = sensor
        wanted.metric = metric
        if wanted.kind == Correction.KIND_CONVERT:
            with suppress(RaftberryError):
                _note_sent_again(connection, wanted)
        request = correction_pb2.AddCorrectionRequest(correction=wanted)
        response = connection.call(ADD_CORRECTION, request, is_repeatable=False)
        emit_one(_fields(response.correction) | set_result(response), output)
        for text in response.notes:
            note(text)
        if response.warning:
            note(f"warning: {response.warning}")
        try:
            _note_effect(connection, response.correction)
        except RaftberryError as error:
            # The correction is stored, so the command must not fail and be repeated.
            note(f"the readings that it concerns are not known: {error}")
        note(f"to undo it: raftberry correction delete {response.correction.id}")

    return add


def _note_sent_again(connection: Connection, changed: Correction) -> None:
    """Say how many readings the forwardings will send again for a correction that is to be added or deleted."""
    names: dict[str, Any] = {"sensor": changed.sensor, "metric": changed.metric}
    parts = connection.collect(LIST_CORRECTIONS, correction_pb2.ListCorrectionsRequest(**names))
    # The node adds no convert that it has already.
    wanted = _conversion(changed)
    is_repeated = not changed.id and any(
        _conversion(correction) == wanted for part in parts for correction in part.corrections
    )
    if is_repeated or not (receiver_count := parts[0].forwarding_count):
        return
    span = {
        field.name: time for field, time in changed.ListFields() if field.name.endswith("_time_unix_nano")
    }
    request = QueryRequest(**names, **span, aggregations=[AGGREGATION_COUNT], raw=True)
    count = sum(
        sum(numbers_of(readings)) for part in connection.collect(QUERY, request) for readings in part.readings
    )
    if count:
        note(
            f"this sends {counted(int(count), spec=',')} again, to {counted(receiver_count, 'receiver', 'receivers')}"
        )


def _conversion(one: Correction) -> tuple[object, ...]:
    return one.kind, one.factor or 1, one.offset, one.start_time_unix_nano, one.end_time_unix_nano


def _note_effect(connection: Connection, added: Correction) -> None:
    """Say which readings a correction meets, so that a time that is slightly off shows."""
    if added.kind == Correction.KIND_STRIKE:
        span = _span(added.start_time_unix_nano, added.end_time_unix_nano)
        if _nearest_readings(connection, added, raw=True, **span):
            return
        roll_ups = list_series(connection, added.sensor, roll_ups_glob(added.metric, "max"))
        if any(roll_up.first_time_unix_nano < added.end_time_unix_nano for roll_up in roll_ups):
            note(
                "warning: no reading is stored in this span. It hides each whole window of a roll-up that it touches"
            )
        else:
            note("warning: the series has no stored reading in this span, which excludes its end")
    elif added.kind in (Correction.KIND_NEW_METER, Correction.KIND_CONTINUE):
        at = added.at_time_unix_nano
        before = _nearest_readings(connection, added, end_time_unix_nano=at, descending=True)
        if not before:
            note(f"warning: the series has no reading before {format_time(at)}")
            return
        after = _nearest_readings(connection, added, start_time_unix_nano=at)
        is_cancelled = added.kind == Correction.KIND_NEW_METER or added.new_meter
        effect = "counts 0" if is_cancelled else "joins the two series"
        note(f"the step from {before[-1]} to {after[0] if after else 'the next reading'} {effect}")


def _nearest_readings(connection: Connection, added: Correction, **fields: Any) -> list[str]:
    """Query the first number and the first text of a correction's series, and describe them, the older first."""
    request = QueryRequest(
        sensor=added.sensor,
        metric=added.metric,
        limit=1,
        include_text=True,
        **fields,
    )
    found = sorted(
        (
            readings.time_unix_nano[0],
            repr((readings.text_value or numbers_of(readings))[0]).removesuffix(".0"),
        )
        for response in connection.collect(QUERY, request)
        for readings in response.readings
        if readings.time_unix_nano
    )
    return [f"{value} at {format_time(time)}" for time, value in found]


def _span(start: int | None, end: int | None) -> dict[str, Any]:
    if start is not None and end is not None and end <= start:
        raise click.UsageError(
            "--end must lie after --start: a span includes its start and excludes its end."
        )
    return {"start_time_unix_nano": start, "end_time_unix_nano": end}


@_subcommand("strike")
@click.option("--start", type=TimeType(), required=True, help="From this time on.")
@click.option("--end", type=TimeType(), required=True, help="Before this time.")
@_adds_correction
def strike(start: int, end: int) -> Correction:
    """Hide the readings of a span, such as a spike.

    \b
    Example: raftberry correction strike plug power --start 2026-03-01T08:00Z --end 2026-03-01T08:05Z
    """
    return Correction(kind=Correction.KIND_STRIKE, **_span(start, end))


@_subcommand("range")
@click.option("--min", "low", type=float, help="The lowest stored value that is real.")
@click.option("--max", "high", type=float, help="The highest stored value that is real.")
@_start_option
@_end_option
@_adds_correction
def value_range(low: float | None, high: float | None, start: int | None, end: int | None) -> Correction:
    """Hide stored values outside the limits. They are no sign of life either.

    \b
    Example: raftberry correction range freezer temperature --min -40 --max 60
    """
    if low is None and high is None:
        raise click.UsageError("Give --min, --max or both.")
    return Correction(kind=Correction.KIND_RANGE, min=low, max=high, **_span(start, end))


@_subcommand("convert")
@click.option("--factor", type=float, help="Multiply each value by this.  [default: 1]")
@click.option("--offset", type=float, help="Then add this.  [default: 0]")
@_start_option
@_end_option
@_adds_correction
def convert(factor: float | None, offset: float | None, start: int | None, end: int | None) -> Correction:
    """Show each value times a factor, plus an offset: another unit, or a calibration.

    \b
    Example: raftberry correction convert meter energy --factor 0.001 --end 2026-03-01T08:00Z
    """
    if factor is None and offset is None:
        raise click.UsageError("Give --factor, --offset or both.")
    return Correction(kind=Correction.KIND_CONVERT, factor=factor, offset=offset, **_span(start, end))


@_subcommand("new-meter")
@click.option("--at", type=TimeType(), required=True, help="Readings from this time on are the new meter's.")
@_adds_correction
def new_meter(at: int) -> Correction:
    """Count 0 for the step from a meter to the one that replaced it.

    \b
    Example: raftberry correction new-meter meter energy --at 2026-03-01T08:00Z
    """
    return Correction(kind=Correction.KIND_NEW_METER, at_time_unix_nano=at)


@_subcommand("continue")
@click.option(
    "--from",
    "old",
    nargs=2,
    required=True,
    metavar="OLD_SENSOR OLD_METRIC",
    help="The series that came before.",
)
@click.option("--at", type=TimeType(), help="The time of the change.  [default: this series' first reading]")
@click.option("--new-meter", "is_new_meter", is_flag=True, help="Count 0 for the step between the two.")
@_adds_correction
def continue_series(old: tuple[str, str], at: int | None, is_new_meter: bool) -> Correction:
    """Show an old series as the earlier history of this one.

    A token that may read this series then reads the whole history. Deleting the old series ends the correction.

    \b
    Example: raftberry correction continue new-plug energy --from old-plug energy --new-meter
    """
    return Correction(
        kind=Correction.KIND_CONTINUE,
        old_sensor=old[0],
        old_metric=old[1],
        at_time_unix_nano=at,
        new_meter=is_new_meter,
    )


@correction.command(name="list")
@click.argument("sensor", default="*")
@click.argument("metric", default="*")
@pass_connection
@output_option
def list_corrections(connection: Connection, sensor: str, metric: str, output: str) -> None:
    """List the corrections of the series that match the globs SENSOR and METRIC (default: all), the oldest first.

    \b
    Example: raftberry correction list freezer
    """
    request = correction_pb2.ListCorrectionsRequest(sensor=sensor, metric=metric)
    found = [
        _fields(correction)
        for part in connection.collect(LIST_CORRECTIONS, request)
        for correction in part.corrections
    ]
    if output == "table":
        emit(map(_table_row, found), TABLE_COLUMNS, output)
    else:
        emit([dict.fromkeys(COLUMNS) | row for row in found], COLUMNS, output)


@correction.command()
@click.argument("correction_id", metavar="ID", type=click.IntRange(0, 2**64 - 1))
@pass_connection
@output_option
def delete(connection: Connection, correction_id: int, output: str) -> None:
    """Delete a correction. Its series is then read as if it had never had it.

    \b
    Example: raftberry correction delete 3
    """
    with suppress(RaftberryError):
        for part in connection.collect(LIST_CORRECTIONS, correction_pb2.ListCorrectionsRequest()):
            for stored in part.corrections:
                if stored.id == correction_id and stored.kind in (
                    Correction.KIND_CONVERT,
                    Correction.KIND_RANGE,
                ):
                    _note_sent_again(connection, stored)
    request = correction_pb2.DeleteCorrectionRequest(id=correction_id)
    response = connection.call(DELETE_CORRECTION, request, is_repeatable=False)
    emit_one({"deleted": correction_id, "index": response.index, "term": response.term}, output)


def _fields(one: Correction) -> Row:
    """Convert the set fields of a correction to an output row."""
    row: Row = {}
    for field, value in one.ListFields():
        name = field.name.removesuffix("_time_unix_nano")
        row[name] = value if name == field.name else Instant(value)
    row["kind"] = kind_of(one)
    return row


def kind_of(one: Correction) -> str:
    return Correction.Kind.Name(one.kind).removeprefix("KIND_").lower().replace("_", "-")


def correction_options(one: Correction) -> Options:
    row = _fields(one)
    return {
        **{f"--{name}": str(row[name]) for name in ("start", "end", "at") if name in row},
        **_parameters(row),
    }


def _parameters(row: Row) -> Options:
    numbers = {name: value for name, value in row.items() if isinstance(value, float)}
    return {
        **{f"--{name}": number_option(number) for name, number in numbers.items()},
        "--from": (str(row["old_sensor"]), str(row["old_metric"])) if "old_sensor" in row else None,
        "--new-meter": "new_meter" in row,
    }


def _table_row(row: Row) -> Row:
    """Format a correction for the table. A span below a millisecond gets exact times, or it would look empty."""
    span = {key: time for key in ("start", "end") if isinstance(time := row.get(key), Instant)}
    cells = (
        dict.fromkeys(COLUMNS) | row | {"detail": shell_command("", options=option_words(_parameters(row)))}
    )
    if len(span) == 2 and span["end"] - span["start"] < 1_000_000:
        cells |= {key: format_local_time(time, current_zone(), is_exact=True) for key, time in span.items()}
    return cells
