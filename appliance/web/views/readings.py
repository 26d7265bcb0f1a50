"""Sends readings as CSV or JSON while they are read, for pandas, spreadsheets and scripts.

Invariant: an incomplete answer never looks complete. An error after the first byte breaks the connection. The answer
has every write that was acknowledged before, unless a local read was asked for.
"""

from __future__ import annotations

import csv
import io
import json
import logging
import math
import re
from collections.abc import AsyncIterator, Callable, Sequence
from datetime import UTC
from functools import partial
from typing import Final
from urllib.parse import quote
from zoneinfo import ZoneInfo

import numpy as np
from numpy.typing import NDArray
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from appliance.errors import InvalidArgument, RaftberryError, Unauthenticated
from appliance.host.streamed_response import StreamedResponse
from appliance.limits import NAME_BYTES_MAX
from appliance.model import TEXT_TYPE
from appliance.node import http_barrier
from appliance.node.access.access import Caller
from appliance.node.reads.day_zone import in_zone_of_roll_ups
from appliance.node.reads.scan import RunningScan
from appliance.node.reads.series_search import search_for
from appliance.node.standby import AnyNode
from appliance.node.yielding import maybe_yield
from appliance.times.calendar_windows import CalendarWindows, Step, parse_step
from appliance.times.iso import BareNumber, lacks_zone, read_time
from appliance.times.text import format_time
from appliance.tsdb.query.spec import HELD_AGGREGATIONS, Aggregation, QueryChunk, QuerySpec
from appliance.util.spreadsheet_text import to_spreadsheet
from appliance.util.text_cells import TYPE_COLUMN, text_cell
from appliance.web.logins.sessions import Sessions
from appliance.web.server.responses import JsonResponse
from appliance.web.views.parameters import check_names, choice, is_true, time_zone, whole

log = logging.getLogger(__name__)

FORMATS: Final = {"csv": "text/csv; charset=utf-8", "json": "application/json"}
PARAMETERS: Final = (
    "sensor",
    "metric",
    "start",
    "end",
    "aggregate",
    "step",
    "timezone",
    "limit",
    "format",
    "text",
    "raw",
    "as_chart",
    http_barrier.PARAMETER,
)
AGGREGATES: Final = {
    aggregation.name.lower(): aggregation for aggregation in Aggregation if aggregation is not Aggregation.RAW
}
LIMIT_MAX: Final = 2**32 - 1

_LOST_PLUS: Final = re.compile(r"(:\d\d(?:\.\d+)?) (\d\d:?\d\d)", re.ASCII)
"""A time zone whose `+` was lost: in a URL, a `+` that is not written as %2B means a space."""

_NOT_IN_FILE_NAMES: Final = re.compile(r'[/\\:"<>|%;]')
FILE_NAME_BYTES_MAX: Final = 200
"""The longest name of a download. With its extension, it fits the 255 bytes of common file systems."""

ROWS_PER_PIECE: Final = 1_000
"""The rows in one piece of a download. Formatting them is one step, which takes a millisecond or two."""

SERIES_COST: Final = 10
"""The cost of starting a series, counted in rows."""

TEXT_COST: Final = 10
"""The cost of a row with text, which may be long, counted in rows."""

CAVEAT_HEADER: Final = "raftberry-caveats"
ZONE_HEADER: Final = "raftberry-time-zone"
HELD_ROWS_MAX: Final = 100_000
"""The aggregates that are held back for their caveats, which the reader knows last: 2 MB."""
HEADER_BYTES_MAX: Final = 2_000
"""The caveats that the header names. By default, nginx takes 4 KiB of headers in all."""

_json_text: Final = json.JSONEncoder(ensure_ascii=False).encode

Rows = Callable[[QueryChunk, slice], list[str]]


async def get_readings(request: Request) -> Response:
    """Answer GET /api/v1/readings with the time, sensor, metric and value of each reading.

    The parameters are ?sensor&metric&start&end&aggregate&step&timezone&limit&format&text&raw&as_chart&consistency.
    With text=true each row has the type of its value too.
    """
    sessions: Sessions = request.app.state.sessions
    node: AnyNode = request.app.state.node
    caller = sessions.caller(request)
    has_login_ended = sessions.follow_login(request)
    if request.scope["http_version"] == "1.0":
        text = (
            "this needs HTTP/1.1: in HTTP/1.0 half an answer looks whole (nginx: `proxy_http_version 1.1;`)"
        )
        return JsonResponse({"error": text}, 505)
    await http_barrier.read_barrier(node, request.headers, request.query_params)
    spec, output = _query_of(request, node, caller)
    headers = {
        "content-type": FORMATS[output],
        "content-disposition": _disposition(request, output),
        "cache-control": "no-store",
    }
    if request.method == "HEAD":
        return Response(headers=headers)
    if not request.query_params.get("timezone"):
        start, end = (lacks_zone(request.query_params.get(field, "").strip()) for field in ("start", "end"))
        spec, other_zone = await in_zone_of_roll_ups(
            node.state, spec, node.cluster_clock.wall_ns(), is_start_local=start, is_end_local=end
        )
        if other_zone:
            headers[ZONE_HEADER] = other_zone
    result = await node.query(spec)
    try:
        batches = aiter(result)
        # With a tuple as its default, `anext` of Python 3.11 raises SystemError.
        batch = await anext(batches, None)
        first = list(batch or ())
        if spec.aggregations and (caveats := await _caveats(first, batches)):
            headers[CAVEAT_HEADER] = caveats
    except BaseException:
        await result.aclose()
        raise
    body = (_csv if output == "csv" else _json)(first, batches, with_types=spec.include_text)
    return _ReadingsDownload(result, _while_allowed(body, caller, has_login_ended), headers)


async def _caveats(held: list[QueryChunk], batches: AsyncIterator[Sequence[QueryChunk]]) -> str:
    """Read the rest of the aggregates into `held`, and return their warnings and moved edges in JSON, or else ""."""
    row_count = 0
    async for chunks in batches:
        held += chunks
        row_count += sum(len(chunk.times) + SERIES_COST for chunk in chunks)
        if row_count > HELD_ROWS_MAX:
            return json.dumps(
                [{"reason": "unchecked", "text": "The answer is too long to tell its caveats first."}]
            )
    found: list[dict[str, object]] = []
    warnings = (
        (chunk, caveat)
        for chunk in held
        if chunk.report
        for caveat in chunk.report.caveats
        if caveat.is_moved_edge or not caveat.is_detail
    )
    for chunk, caveat in warnings:
        span = {"start": format_time(caveat.start), "end": format_time(caveat.end)}
        found.append(
            {
                "sensor": chunk.sensor,
                "metric": chunk.metric,
                "reason": caveat.reason.name.lower(),
                **span,
                "text": caveat.text,
                **({"detail": True} if caveat.is_detail else {}),
            }
        )
        if len(json.dumps(found)) > HEADER_BYTES_MAX:
            found[-1] = {"reason": "more", "text": "Ask for fewer series to see the other caveats."}
            break
    return json.dumps(found) if found else ""


def _disposition(request: Request, extension: str) -> str:
    """Return a Content-Disposition header that names the file after sensor and metric, unless they are globs."""
    parts = (request.query_params.get(field, "") for field in ("sensor", "metric"))
    name = " ".join(part for part in parts if set(part).isdisjoint("*?["))
    name = _NOT_IN_FILE_NAMES.sub("-", "".join(filter(str.isprintable, name)))
    name = name.encode()[:FILE_NAME_BYTES_MAX].decode(errors="ignore").strip(" .-") or "readings"
    plain = name.encode("ascii", "replace").decode().replace("?", "_")
    header = f'attachment; filename="{plain}.{extension}"'
    return header if plain == name else f"{header}; filename*=UTF-8''{quote(name)}.{extension}"


async def _while_allowed(
    body: AsyncIterator[str], caller: Caller, has_login_ended: Callable[[], bool]
) -> AsyncIterator[str]:
    async for part in body:
        caller.check_valid()
        if has_login_ended():
            raise Unauthenticated("the login has ended")
        yield part


class _ReadingsDownload(StreamedResponse):
    """A response that always ends its read transaction."""

    def __init__(
        self, result: RunningScan[QueryChunk], body: AsyncIterator[str], headers: dict[str, str]
    ) -> None:
        super().__init__(body, headers=headers)
        self._result = result

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await super().__call__(scope, receive, send)
        except RaftberryError as error:
            # Logging is enough: the server closes the connection of an incomplete answer.
            log.warning("a download of readings broke off reason=%s", error)
        finally:
            await self._result.aclose()


async def _csv(
    first: Sequence[QueryChunk], batches: AsyncIterator[Sequence[QueryChunk]], *, with_types: bool
) -> AsyncIterator[str]:
    yield f"time,sensor,metric,value,{TYPE_COLUMN}\n" if with_types else "time,sensor,metric,value\n"
    async for rows in _rows(first, batches, partial(_csv_rows, with_types=with_types)):
        yield "".join(rows)


async def _json(
    first: Sequence[QueryChunk], batches: AsyncIterator[Sequence[QueryChunk]], *, with_types: bool
) -> AsyncIterator[str]:
    before = "["
    async for rows in _rows(first, batches, partial(_json_rows, with_types=with_types)):
        yield before + ",\n".join(rows)
        before = ",\n"
    yield "[]\n" if before == "[" else "]\n"


async def _rows(
    first: Sequence[QueryChunk], batches: AsyncIterator[Sequence[QueryChunk]], make: Rows
) -> AsyncIterator[list[str]]:
    """Format the chunks of `first` and then of `batches` with `make`, and yield about ROWS_PER_PIECE rows at a time."""
    rows: list[str] = []
    cost = 0
    chunks: Sequence[QueryChunk] | None = first
    while chunks is not None:
        for chunk in chunks:
            row_cost = TEXT_COST if chunk.value_type is TEXT_TYPE else 1
            at_once = ROWS_PER_PIECE // row_cost
            for begin in range(0, len(chunk.times), at_once):
                made = make(chunk, slice(begin, begin + at_once))
                rows += made
                cost += len(made) * row_cost + SERIES_COST
                if cost >= ROWS_PER_PIECE:
                    yield rows
                    rows = []
                    cost = 0
                    await maybe_yield()
        chunks = await anext(batches, None)
    if rows:
        yield rows


def _csv_rows(chunk: QueryChunk, part: slice, *, with_types: bool) -> list[str]:
    buffer = io.StringIO()
    csv.writer(buffer, lineterminator="").writerow(
        [to_spreadsheet(chunk.sensor), to_spreadsheet(chunk.metric)]
    )
    series = buffer.getvalue()
    pairs = zip(format_times(chunk.times[part]), chunk.values[part].tolist(), strict=True)
    cell = text_cell if chunk.value_type is TEXT_TYPE else repr
    end = f",{_type_name(chunk)}\n" if with_types else "\n"
    return [f"{time},{series},{cell(value)}{end}" for time, value in pairs]


def _json_rows(chunk: QueryChunk, part: slice, *, with_types: bool) -> list[str]:
    """Format a slice of a chunk as one JSON object for each reading. NaN and infinities become null."""
    sensor, metric = (json.dumps(name, ensure_ascii=False) for name in (chunk.sensor, chunk.metric))
    series = f'"sensor":{sensor},"metric":{metric}'
    pairs = zip(format_times(chunk.times[part]), chunk.values[part].tolist(), strict=True)
    end = f',"{TYPE_COLUMN}":"{_type_name(chunk)}"}}' if with_types else "}"
    if chunk.value_type is TEXT_TYPE:
        return [f'{{"time":"{time}",{series},"value":{_json_text(text)}{end}' for time, text in pairs]
    return [
        f'{{"time":"{time}",{series},"value":{repr(value) if math.isfinite(value) else "null"}{end}'
        for time, value in pairs
    ]


def _type_name(chunk: QueryChunk) -> str:
    """Return the name of a chunk's value type. A count of texts is "text" too, to differ from a count of numbers."""
    return (TEXT_TYPE if chunk.is_text else chunk.value_type).value


def format_times(times_ns: NDArray[np.int64]) -> list[str]:
    """Format times in RFC 3339, in UTC, each with nine decimals.

    pandas does not parse a column whose times have different numbers of decimals.
    """
    texts: list[str] = times_ns.astype("datetime64[ns]").astype(str).tolist()
    return [f"{_FIRST if text == 'NaT' else text}Z" for text in texts]


_FIRST: Final = "1677-09-21T00:12:43.145224192"
"""The lowest time of 64 bits. numpy uses its number for "not a time"."""


def _query_of(request: Request, node: AnyNode, caller: Caller) -> tuple[QuerySpec, str]:
    """Parse the parameters into a QuerySpec and "csv" or "json". Raises InvalidArgument, or PermissionDenied."""
    asked = request.query_params
    check_names(request, PARAMETERS)
    sensor = _pattern(request, "sensor")
    metric = _pattern(request, "metric")
    zone = time_zone(request, "timezone")
    now_ns = node.cluster_clock.wall_ns()
    start = _timestamp(request, "start", zone, now_ns)
    end = _timestamp(request, "end", zone, now_ns)
    if start is not None and end is not None and end < start:
        raise InvalidArgument("end", f"{asked['end'][:40]!r} lies before the start, {asked['start'][:40]!r}")
    aggregate = choice(request, "aggregate", AGGREGATES)
    step = _step(request)
    if step and not aggregate:
        raise InvalidArgument("step", "needs aggregate, as in aggregate=mean")
    as_chart = choice(request, "as_chart", ("true", "false"))
    search = search_for(node.state.find_series, caller.check_read, sensor, metric)
    spec = QuerySpec(
        search.sensor,
        search.metric,
        start=start,
        end=end,
        limit=whole(request, "limit", default=0, high=LIMIT_MAX),
        aggregations=(AGGREGATES[aggregate],) if aggregate else (),
        calendar=CalendarWindows(step, zone or ZoneInfo("UTC")) if step else None,
        is_visible=search.is_visible,
        uses_roll_ups=True,
        caveats_max=1 if aggregate else 0,
        include_text=is_true(request, "text"),
        as_chart=as_chart == "true" if as_chart else AGGREGATES.get(aggregate) in HELD_AGGREGATIONS,
    )
    if is_true(request, "raw"):
        spec = spec.raw()
    return spec, choice(request, "format", FORMATS) or "csv"


def _pattern(request: Request, field: str) -> str:
    text = request.query_params.get(field) or "*"
    if len(text.encode()) > NAME_BYTES_MAX:
        raise InvalidArgument(field, f"has more than {NAME_BYTES_MAX} bytes")
    opened = text.rfind("[")
    if opened >= 0 and "]" not in text[opened + 2 :]:
        raise InvalidArgument(field, "'[' is never closed; write [abc]")
    return text


def _step(request: Request) -> Step | None:
    text = request.query_params.get("step")
    try:
        return parse_step(text[:40]) if text else None
    except ValueError as error:
        raise InvalidArgument("step", str(error)) from error


def _timestamp(request: Request, field: str, zone: ZoneInfo | None, now_ns: int) -> int | None:
    """Parse the time in the parameter `field` into nanoseconds since 1970. None if it is missing or empty."""
    text = request.query_params.get(field, "").strip()
    if not text:
        return None
    text = _LOST_PLUS.sub(r"\1+\2", text)
    try:
        return read_time(text, now_unix_nano=now_ns, zone=zone or UTC, number=BareNumber.MILLISECONDS)
    except ValueError as error:
        raise InvalidArgument(field, str(error)) from error
