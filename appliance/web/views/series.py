"""Answers requests for the list of series: searched, sorted, one page at a time, each with its newest reading."""

from __future__ import annotations

import time
from typing import Final

from msgspec import Struct
from starlette.requests import Request

from appliance.devices.descriptions import Descriptions
from appliance.errors import InvalidArgument
from appliance.limits import NAME_BYTES_MAX
from appliance.times.nanoseconds import MILLISECOND_NS
from appliance.web.interfaces import WebNode
from appliance.web.views.alarms import Alarms
from appliance.web.views.names import Name
from appliance.web.views.parameters import series_names, whole
from appliance.web.views.series_sorting import COLUMNS, Order, Orders
from appliance.web.views.sliced import ROWS_AT_ONCE, slices
from appliance.web.views.values import SeriesRow, described

PAGE_MAX: Final = 200


class ListedSeries(SeriesRow, kw_only=True):
    labels: dict[str, str]
    reading_count: int
    size_bytes: int
    first_time_ms: float


class SeriesAnswer(Struct):
    total: int
    """The number of series that were found, on all pages."""

    now_ms: float
    series: list[ListedSeries]


async def list_series(request: Request) -> SeriesAnswer:
    """Answer GET /api/v1/series?q=TEXT&offset=N&limit=N&sort=COLUMN&rollups=0.

    `sort` is one of COLUMNS. With `-` before it, the highest value comes first. With s=SENSOR%0AMETRIC the answer has
    only these series, for a page that shows them already.
    """
    node: WebNode = request.app.state.node
    orders: Orders = request.app.state.orders
    alarms: Alarms = request.app.state.alarms
    offset = whole(request, "offset", default=0, high=10_000_000)
    limit = whole(request, "limit", default=50, high=PAGE_MAX)
    order = _order(request)
    if named := series_names(request):
        total = len(named)
        page = iter(named[offset : offset + limit])
    else:
        found = await orders.find(request.query_params.get("q", "")[:NAME_BYTES_MAX], order)
        total = len(found)
        page = found.part(offset, limit)
    await alarms.look()
    rows = [
        row async for part in slices(page, ROWS_AT_ONCE) for name in part if (row := _row(node, alarms, name))
    ]
    return SeriesAnswer(total, time.time() * 1_000, rows)


def _order(request: Request) -> Order:
    text = request.query_params.get("sort", "sensor")
    column = text.removeprefix("-")
    if column not in COLUMNS:
        raise InvalidArgument("sort", f"{text[:40]!r} is none of {', '.join(COLUMNS)}")
    with_rollups = whole(request, "rollups", default=1, high=1) == 1
    return Order(column, is_descending=column != text, with_rollups=with_rollups)


def _row(node: WebNode, alarms: Alarms, name: Name) -> ListedSeries | None:
    """Return one row for the numbers and the text of a name."""
    state = node.state
    infos = list(state.series(*name, include_text=True))
    if not infos:
        return None
    info = infos[0]
    first_time = min((one.first_time for one in infos if one.first_time is not None), default=0)
    row = ListedSeries(
        **described(Descriptions(state).describe(*name)),
        **alarms.of_series(name),
        labels=dict(info.labels),
        reading_count=sum(one.reading_count for one in infos),
        size_bytes=sum(one.size_bytes for one in infos),
        first_time_ms=first_time / MILLISECOND_NS,
    )
    if (numbers := state.find_series(*name)) and numbers.value_type is not None:
        row.take_number(numbers.last_time, numbers.last_value)
    row.take_newer_text(state.find_series(*name, is_text=True))
    return row
