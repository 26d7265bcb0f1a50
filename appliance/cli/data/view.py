"""view: commands that save, list and delete the named charts of the dashboard."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import click

from appliance.cli.common import DurationType, output_option
from appliance.cli.connecting import pass_connection
from appliance.cli.editing import ALL, edits, is_reset
from appliance.cli.output import Row, emit, emit_change, emit_one, set_result
from appliance.rpc.methods import DELETE_VIEW, LIST_VIEWS, SET_VIEW
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.util.options import Options, duration_option
from appliance.util.units import Duration, format_duration
from raftberry.v1 import view_pb2
from raftberry_grpc.connection import Connection

COLUMNS: Final = ("name", "series", "period", "back", "span", "as", "compare", "side_by_side", "home")


@click.group()
def view() -> None:
    """Keep charts under a name. The dashboard lists them under Chart, and they follow today.

    \b
    Example: raftberry view set 'Last month' -s meter tariff1 -s meter tariff2 --period month --back 1 --home
    """


def view_options(message: view_pb2.View) -> Options:
    return {
        "--series": [(series.sensor, series.metric) for series in message.series],
        "--period": message.period or None,
        "--back": str(message.periods_back) if message.periods_back else None,
        "--span": duration_option(message.span_ms * MILLISECOND_NS),
        "--as": message.look or None,
        "--compare": message.compare or None,
        "--side-by-side": message.side_by_side,
        "--home": message.on_home,
    }


def _read_view(connection: Connection, typed: Mapping[str, Any]) -> view_pb2.View:
    views = connection.call(LIST_VIEWS, view_pb2.ListViewsRequest()).views
    return next((listed for listed in views if listed.name == typed["name"]), view_pb2.View())


@view.command("set")
@click.argument("name")
@click.option(
    "-s",
    "--series",
    nargs=2,
    multiple=True,
    metavar="SENSOR METRIC",
    help="A series. Repeat it for more.",
)
@click.option(
    "--period", type=click.Choice(("day", "week", "month", "year")), help="A period of the calendar."
)
@click.option(
    "--back",
    type=click.IntRange(0, 2**32 - 1),
    default=0,
    metavar="N",
    help="0 is the running period, 1 the one before.",
)
@click.option("--span", type=DurationType(), help="In place of --period: the time up to now, such as 7d.")
@click.option(
    "--as",
    "look",
    type=click.Choice(("hour", "day", "month", "line", "rms")),
    help="The width of bars, a line, or a line of the RMS.",
)
@click.option(
    "--compare", type=click.Choice(("previous", "year")), help="Show the period before, or a year ago."
)
@click.option("--side-by-side", is_flag=True, help="Do not stack and add meters of one quantity.")
@click.option("--home", is_flag=True, help="Show it on Home.")
@pass_connection
@output_option
@edits(
    view_pb2.View,
    _read_view,
    view_options,
    replaces={"--period": ["--span"], "--span": ["--period"]},
    needs={"--back": "--period"},
)
def set_view(
    connection: Connection,
    stored: view_pb2.View,
    name: str,
    series: tuple[tuple[str, str], ...],
    period: str | None,
    back: int,
    span: Duration | None,
    look: str | None,
    compare: str | None,
    side_by_side: bool,
    home: bool,
    output: str,
) -> None:
    """Save a view, or edit the one of this name. What you omit stays.

    With --reset all, its series need not exist yet.

    \b
    Example: raftberry view set Gas -s gas total --period year --compare year
    """
    if not series:
        raise click.UsageError("Give at least one --series.")
    if (period is None) == (span is None):
        raise click.UsageError("Give either --period or --span.")
    saved = view_pb2.View(
        name=name,
        series=[view_pb2.View.Series(sensor=sensor, metric=metric) for sensor, metric in series],
        period=period,
        periods_back=back,
        span_ms=span // MILLISECOND_NS if span else 0,
        look=look,
        compare=compare,
        side_by_side=side_by_side,
        on_home=home,
    )
    request = view_pb2.SetViewRequest(view=saved, replace=True, allow_missing=is_reset(ALL))
    response = connection.call(SET_VIEW, request)
    settings = {"view" if key == "name" else key: value for key, value in _row(saved).items()}
    emit_change(settings, {"view": name} | set_result(response), output)


@view.command("list")
@pass_connection
@output_option
def list_views(connection: Connection, output: str) -> None:
    """List the views."""
    response = connection.call(LIST_VIEWS, view_pb2.ListViewsRequest())
    emit(map(_row, response.views), COLUMNS, output)


@view.command()
@click.argument("name")
@pass_connection
@output_option
def delete(connection: Connection, name: str, output: str) -> None:
    """Delete a view. Its series stay."""
    response = connection.call(DELETE_VIEW, view_pb2.DeleteViewRequest(name=name), is_repeatable=False)
    emit_one({"deleted": name, "index": response.index, "term": response.term}, output)


def _row(message: view_pb2.View) -> Row:
    return {
        "name": message.name,
        "series": [f"{series.sensor} {series.metric}" for series in message.series],
        "period": message.period or None,
        "back": message.periods_back if message.period else None,
        "span": format_duration(message.span_ms * MILLISECOND_NS) if message.span_ms else None,
        "as": message.look or None,
        "compare": message.compare or None,
        "side_by_side": message.side_by_side,
        "home": message.on_home,
    }
