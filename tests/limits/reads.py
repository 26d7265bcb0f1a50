"""Reads of a node with many series and long ones: InfluxQL, the routes of the web port, and gRPC."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPConnection, HTTPResponse
from typing import Final
from urllib.parse import quote, urlencode

import numpy as np

from appliance.limits import HTTP_WATCHES_MAX
from raftberry.v1 import device_pb2, reading_pb2
from tests.limits.case import Case, Target, unique
from tests.limits.grpc_requests import METHODS, WRITE, call
from tests.process.support.nodes import wait_for

LONG_SERIES: Final = 19
READINGS: Final = 100_000
SHORT_SERIES: Final = 50_000
START_S: Final = 1_767_225_600
FORM_BYTES: Final = 65_000
URL_BYTES: Final = 7_000


def fill(target: Target, short_series: int = SHORT_SERIES, long_series: int = LONG_SERIES) -> None:
    """Write the series that the cases read: `t` has a reading every second, `wide` one for each of many sensors."""
    times = ((START_S + np.arange(READINGS)) * 10**9).tolist()
    values = np.random.default_rng(1).random(READINGS).tolist()
    for number in range(long_series):
        readings = reading_pb2.Readings(
            sensor=f"s{number:02}", metric="t", time_unix_nano=times, value=values
        )
        assert call(target, WRITE, reading_pb2.WriteRequest(readings=[readings]).SerializeToString()) == "OK"
    for first in range(0, short_series, 5_000):
        request = reading_pb2.WriteRequest()
        for number in range(first, first + 5_000):
            sensor = f"house{number * 7_919 % short_series}/floor={number % 50}"
            request.readings.add(sensor=sensor, metric="wide", time_unix_nano=times[:1], value=[1])
        assert call(target, WRITE, request.SerializeToString()) == "OK"


def query(name: str, make: Callable[[int], str], size: int, outcomes: str) -> Case:
    def send(target: Target, size: int) -> str:
        return target.http(
            "POST", "/query", urlencode({"q": make(size)}, safe="(),*/;=~'\"\\{}[]|^$:?.<>").encode()
        )

    return Case(name, send, size, outcomes)


def span(seconds: int) -> str:
    return f"time >= {START_S}s AND time < {START_S + seconds}s"


def pattern(name: str, piece: str, size: int, outcomes: str = "400") -> Case:
    return query(
        f"a pattern of {name}",
        lambda count: f"SELECT value FROM t WHERE host =~ /{piece * count}/ LIMIT 1",
        size,
        outcomes,
    )


def get(name: str, make: Callable[[int], str], size: int, outcomes: str = "200") -> Case:
    return Case(name, lambda target, size: target.http("GET", make(size)), size, outcomes)


def post(path: str, make: Callable[[int], bytes], size: int) -> Case:
    headers = {"Content-Type": "application/json"}
    return Case(
        path, lambda target, size: target.http("POST", path, make(size), headers), size, "400 403 413"
    )


def watch_long_entry(target: Target, count: int) -> str:
    """Send one entry of `count` readings to as many streams as a node takes. Return the status of one more."""
    sensor = f"watched{unique()}"
    path = f"/api/v1/watch?sensor={sensor}"
    with ExitStack() as held:

        def begin() -> HTTPResponse | None:
            connection = HTTPConnection(target.node.web_address, timeout=target.timeout_s)
            held.enter_context(closing(connection)).request("GET", path)
            answer = held.enter_context(connection.getresponse())
            return answer if answer.status == 200 else None

        # The node may not have noticed yet that the streams of an earlier case have ended.
        streams = [wait_for("a free stream", begin) for _ in range(HTTP_WATCHES_MAX)]
        times = range(START_S * 10**9, START_S * 10**9 + count)
        readings = reading_pb2.Readings(sensor=sensor, metric="w", time_unix_nano=times, value=[1] * count)
        assert call(target, WRITE, reading_pb2.WriteRequest(readings=[readings]).SerializeToString()) == "OK"
        # All read at once, because the node ends a stream that takes nothing for half a minute.
        with ThreadPoolExecutor(len(streams)) as readers:
            list(readers.map(partial(read_events, count), streams))
        return target.http("GET", path)


def read_events(count: int, stream: HTTPResponse) -> None:
    while count > 0:
        piece = stream.read1(1 << 20)
        assert piece
        count -= piece.count(b"{")


def read(
    name: str, method: str, make: Callable[[int], object], size: int, service: str = "ReadingService"
) -> Case:
    found = METHODS[f"raftberry.v1.{service}.{method}"]
    return Case(name, lambda target, size: call(target, found, make(size).SerializeToString()), size, "OK")


def houses(count: int) -> str:
    """Return a glob for all short series, or for a tenth of them."""
    return "house*" if count == SHORT_SERIES else "house*0/*"


def windows(seconds: int, **more: object) -> reading_pb2.QueryRequest:
    end_ns = (START_S + seconds) * 10**9
    return reading_pb2.QueryRequest(sensor="s00", end_time_unix_nano=end_ns, aggregations=[3, 9, 11], **more)


INFLUXQL: Final = [
    query("streamed rows", lambda count: f"SELECT value FROM t WHERE {span(count)}", READINGS, "200"),
    query("many rows", lambda count: f"SELECT value FROM t LIMIT {count}", READINGS, "200"),
    query("changes", lambda count: f"SELECT difference(value) FROM t WHERE {span(count)}", 20_000, "200"),
    query(
        "many columns", lambda count: f"SELECT {'value,' * count}value FROM t WHERE host = 's00'", 200, "400"
    ),
    query(
        "the most values",
        lambda count: (
            f"SELECT {'mean(value),' * 8}sum(value) FROM t WHERE host = 's00' AND {span(count)} "
            "GROUP BY time(1s)"
        ),
        READINGS,
        "200",
    ),
    query(
        "many columns of windows",
        lambda count: (
            f"SELECT {'difference(max(value)),' * count}max(value) FROM t WHERE {span(86_400)} "
            "AND host = 's00' GROUP BY time(1s)"
        ),
        200,
        "400",
    ),
    query(
        "windows of many series",
        lambda count: f"SELECT max(value) FROM t WHERE {span(count)} GROUP BY time(1s)",
        READINGS,
        "200",
    ),
    query("many statements", lambda count: "SHOW DATABASES;" * count, 4_000, "200"),
    query(
        "many large statements",
        lambda count: f"SELECT {'value,' * 8}value FROM t WHERE host = 's00' LIMIT 20000;" * count,
        100,
        "400",
    ),
    query(
        "arithmetic",
        lambda count: (
            f"SELECT count(value){'*1' * count} FROM t WHERE {span(86_400)} AND host = 's00' "
            "GROUP BY time(1s)"
        ),
        30_000,
        "400",
    ),
    query(
        "many tags",
        lambda count: "SELECT last(value) FROM t GROUP BY " + ",".join(f"t{k}" for k in range(count)),
        10_000,
        "200",
    ),
    query(
        "a long name and many fields",
        lambda count: f"SELECT {','.join(f'f{k}' for k in range(count))} FROM {'m' * 2_000}",
        5_000,
        "200",
    ),
    query(
        "a condition on a field",
        lambda count: f"SELECT mean(value) FROM t WHERE value > 0.5 AND {span(count)}",
        READINGS,
        "200",
    ),
    query(
        "medians of windows",
        lambda count: f"SELECT median(value) FROM t WHERE {span(count)} GROUP BY time(1m)",
        READINGS,
        "200",
    ),
    query("one median", lambda count: f"SELECT median(value) FROM t WHERE {span(count)}", READINGS, "400"),
    query(
        "distinct values", lambda count: f"SELECT distinct(value) FROM t WHERE {span(count)}", READINGS, "200"
    ),
    query(
        "a long moving average",
        lambda count: (
            f"SELECT moving_average(value, {count // 2}) FROM t WHERE host = 's00' AND {span(count)}"
        ),
        READINGS,
        "200",
    ),
    query(
        "many comparisons of a field",
        lambda count: f"SELECT count(value) FROM t WHERE {span(1_000)} AND ({'value<2 OR ' * count}value<1)",
        4_000,
        "200",
    ),
    query(
        "many functions",
        lambda count: (
            "SELECT "
            + ",".join(f"percentile(value,{50 + k / 100})" for k in range(count))
            + f" FROM t WHERE {span(10)}"
        ),
        500,
        "200",
    ),
    query("many wildcards", lambda count: f"SELECT {'*,' * count}* FROM t LIMIT 1", 10_000, "200"),
    query(
        "many subqueries",
        lambda count: (
            f"SELECT count(value) FROM {'(SELECT value FROM t LIMIT 1),' * count}t WHERE {span(10)}"
        ),
        1_500,
        "400",
    ),
    query(
        "subqueries inside each other",
        lambda count: (
            f"SELECT max(a) FROM {'(SELECT difference(a) + cumulative_sum(a) AS a FROM ' * count}"
            f"(SELECT value AS a FROM t WHERE host = 's00' AND {span(100)}){')' * count}"
        ),
        29,
        "200",
    ),
    query("comments", lambda count: f"SELECT {'/**/' * count} value FROM t LIMIT 1", 16_000, "200"),
    query("parentheses", lambda count: "SELECT value FROM t WHERE " + "(" * count, FORM_BYTES, "400"),
    query("a text without an end", lambda count: "SELECT '" + "\\'" * (count // 2), FORM_BYTES, "400"),
    query(
        "a long duration",
        lambda count: "SELECT value FROM t WHERE time > " + "1s" * (count // 2) + "x",
        FORM_BYTES,
        "400",
    ),
    query("tag values", lambda count: f"SHOW TAG VALUES WITH KEY =~ /./ LIMIT {count}", 250_000, "200"),
    query(
        "many patterns",
        lambda count: (
            "SELECT value FROM t WHERE " + " OR ".join(rf"host =~ /\pL{{20}}{k}/" for k in range(count))
        ),
        2_000,
        "400",
    ),
    query(
        "a variable with many values",
        lambda count: (
            f"SELECT last(value) FROM wide WHERE host =~ /^({'|'.join(f'house{k}x' for k in range(count))})$/"
        ),
        5_000,
        "200",
    ),
    pattern("Unicode classes", r"\pL{200}", 10),
    pattern("optional letters", "a?", 30_000),
    pattern("optional letters that are allowed", "b?a?", 1_000, "200"),
    pattern("repetitions", "a{1,1000}b{1,1000}", 3_000),
    pattern("open classes", "[[:", 20_000),
]

WEB: Final = [
    get("readings", lambda count: f"/api/v1/readings?sensor=s00&limit={count}&format=json", READINGS),
    get("readings of many series", lambda count: f"/api/v1/readings?sensor={houses(count)}", SHORT_SERIES),
    get(
        "readings of a long time",
        lambda size: "/api/v1/readings?sensor=s00&start=" + "1" * size,
        URL_BYTES,
        "400",
    ),
    get("a watch of many series", lambda count: f"/api/v1/watch?sensor={houses(count)}", SHORT_SERIES),
    get("a watch with a glob of stars", lambda count: "/api/v1/watch?sensor=" + "*%3F" * count + "x", 90),
    get("a watch with a long glob", lambda size: "/api/v1/watch?sensor=" + "o" * size, URL_BYTES, "400"),
    Case(
        "a watch from a long id",
        lambda target, size: target.http("GET", "/api/v1/watch", headers={"Last-Event-ID": "1" * size}),
        15_000,
        "400",
    ),
    get("a glob of stars", lambda count: "/api/v1/readings?sensor=" + "*%3F" * count + "x", 90),
    get(
        "a chart",
        lambda count: f"/api/v1/chart?sensor=s00&metric=t&start=0&end={2 * START_S}000&points={count}",
        2_000,
    ),
    get(
        "a chart with bars",
        lambda count: f"/api/v1/chart?sensor=s00&metric=t&start=0&end={count * 3_600_000}&per=hour",
        1_000,
    ),
    get(
        "a glob of wide ranges",
        lambda count: "/api/v1/readings?sensor=" + quote("[ -\uffff]" * count),
        28,
        "400",
    ),
    get("curves", lambda count: "/api/v1/curves?" + "&".join(f"s=s{k:02}%0At" for k in range(count)), 20),
    get("a search of series", lambda count: "/api/v1/series?sort=value&q=" + "o+" * count, 90),
    get("a search of sensors", lambda count: "/api/v1/home?q=" + "o+" * count, 90),
    get("a long id of a device", lambda size: "/api/v1/device?id=" + "o" * size, URL_BYTES, "200 400"),
    get(
        "a long name to describe",
        lambda size: "/api/v1/description?s=a%0A" + "o" * size,
        URL_BYTES,
        "200 400",
    ),
    get("a long search", lambda size: "/api/v1/series?q=" + "o+" * (size // 2), URL_BYTES, "200 400"),
    *(
        get(path, lambda size, path=path: f"{path}?" + "a&" * (size // 2), URL_BYTES, "200 204 400 404")
        for path in (
            *("/", "/api/v1/cluster", "/api/v1/session", "/metrics", "/healthz", "/readyz", "/ca.pem"),
            *("/ping", "/health", "/ready", "/query", "/api/v1/alarms", "/api/v1/ringing"),
        )
    ),
    get("a long path", lambda size: "/" + "a/" * (size // 2), 100_000, "400 414 431"),
    *(
        Case(
            f"a cookie of {part}",
            lambda target, size, part=part: target.http(
                "GET", "/api/v1/session", headers={"Cookie": f'a="{part * (size // len(part))}"'}
            ),
            15_000,
            "200",
        )
        for part in ("\\", ";", ";raftberry_login=x")
    ),
    post("/api/v1/session", lambda size: b"[" * size, 4_000),
]

GRPC: Final = [
    read(
        "latest", "GetLatest", lambda count: reading_pb2.GetLatestRequest(sensor=houses(count)), SHORT_SERIES
    ),
    read(
        "a list",
        "ListSeries",
        lambda count: reading_pb2.ListSeriesRequest(sensor=houses(count)),
        SHORT_SERIES,
    ),
    read(
        "descriptions",
        "ListDescriptions",
        lambda count: device_pb2.ListDescriptionsRequest(sensor=houses(count)),
        SHORT_SERIES,
        "DeviceService",
    ),
    read(
        "the owner's fields",
        "SetDescription",
        lambda count: device_pb2.SetDescriptionRequest(
            sensor=f"house1{'?' if count > 1_000 else '1'}???/*",
            metric="wide",
            name=str(unique()),
            replace=True,
        ),
        10_000,
        "DeviceService",
    ),
    read("all readings", "Query", lambda count: reading_pb2.QueryRequest(metric="t", limit=count), READINGS),
    read("small windows", "Query", lambda count: windows(count, step_nano=1), READINGS),
    read(
        "windows of a zone",
        "Query",
        lambda count: windows(count, step="1s", time_zone="Europe/Rome"),
        READINGS,
    ),
]

CASES: Final = [
    *INFLUXQL,
    *WEB,
    *GRPC,
    Case("the most watches of a long entry", watch_long_entry, 5_000, "429"),
]
