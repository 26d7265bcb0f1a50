"""Panels over few and many series, beside InfluxDB and VictoriaMetrics: the part `panels` of a comparison.

One node and the two others get the same 2.7 million readings by line protocol, in order of time. Each is then asked in
turn for each panel, without a cache of answers. A time lasts until the whole answer is there. At the end,
100,000 more series are written, and the panel of one series is asked again.

The answers of the node and of InfluxDB must be alike. Those of VictoriaMetrics must have the same values.
"""

from __future__ import annotations

import http.client
import json
import math
import time
import urllib.parse
from collections.abc import Iterator
from contextlib import ExitStack, closing
from itertools import islice
from pathlib import Path
from typing import Any, Final, NamedTuple

import numpy as np

from benchmarks.harness.addresses import connect_http
from benchmarks.harness.figures import Figures
from benchmarks.harness.installed import InstalledCluster
from benchmarks.reports.goals import OURS
from benchmarks.systems.influxdb import Influxdb
from benchmarks.systems.victoriametrics import VictoriaMetrics
from tests.process.support.nodes import Program, wait_for
from tests.system.influxql_answers import is_alike

DAY_S: Final = 86_400
END_S: Final = 1_766_016_000
LINES_AT_ONCE: Final = 5_000
SYSTEMS: Final = (OURS, "influxdb", "victoriametrics")
CROWD_SERIES: Final = 100_000 - 1_010


class Panel(NamedTuple):
    """A question in both languages. `span_s` ends at END_S. Without `step_s`, it has one value of each series."""

    title: str
    influxql: str
    promql: str | None
    span_s: int
    step_s: int = 0


ONE_SERIES: Final = Panel(
    "mean of 1 of 1,000 series, by 5 min",
    "SELECT mean(value) FROM power WHERE plug = 'p500' AND {span} GROUP BY time(5m)",
    'avg_over_time(power_value{plug="p500"}[5m])',
    DAY_S,
    300,
)

PANELS: Final = (
    Panel(
        "mean of 10 series, 30 days, by 30 min",
        "SELECT mean(value) FROM air WHERE {span} GROUP BY time(30m), room",
        "avg_over_time(air_value[30m])",
        30 * DAY_S,
        1_800,
    ),
    Panel(
        "mean of 1,000 series in 10 groups, by 5 min",
        "SELECT mean(value) FROM power WHERE {span} GROUP BY time(5m), floor",
        "avg by (floor) (avg_over_time(power_value[5m]))",
        DAY_S,
        300,
    ),
    ONE_SERIES,
    Panel(
        "last of each of 1,000 series",
        "SELECT last(value) FROM power GROUP BY plug",
        "last_over_time(power_value[1d])",
        DAY_S,
    ),
    Panel(
        "last of each of 1,000, before the last hour",
        f"SELECT last(value) FROM power WHERE time < {END_S - 3_600}s GROUP BY plug",
        "last_over_time(power_value[1d] offset 1h)",
        DAY_S,
    ),
    Panel(
        "max of 1,000 series together, by 5 min",
        "SELECT max(value) FROM power WHERE {span} GROUP BY time(5m)",
        "max(max_over_time(power_value[5m]))",
        DAY_S,
        300,
    ),
    Panel(
        "count of each of 1,000 series, by the hour",
        "SELECT count(value) FROM power WHERE {span} GROUP BY time(1h), plug",
        "count_over_time(power_value[1h])",
        DAY_S,
        3_600,
    ),
    Panel(
        "mean of each of 100 series, an hour by 5 min",
        "SELECT mean(value) FROM power WHERE floor = 'f3' AND {span} GROUP BY time(5m), plug",
        'avg_over_time(power_value{floor="f3"}[5m])',
        3_600,
        300,
    ),
    Panel(
        "readings of 10 series, 6 hours", "SELECT value FROM air WHERE {span} GROUP BY room", None, DAY_S // 4
    ),
)


def series_lines(names: list[str], span_s: int, step_s: int) -> Iterator[str]:
    """Yield the lines of series that wander, with one digit after the point."""
    times = range(END_S - span_s, END_S, step_s)
    steps = np.random.default_rng(len(names)).normal(0, 0.05, (len(times), len(names)))
    for time_s, values in zip(times, np.round(20 + steps.cumsum(axis=0), 1), strict=True):
        for name, value in zip(names, values.tolist(), strict=True):
            yield f"{name} value={value} {time_s}"


def plug_lines() -> Iterator[str]:
    return series_lines([f"power,floor=f{plug % 10},plug=p{plug}" for plug in range(1_000)], DAY_S, 60)


def panel_lines() -> Iterator[str]:
    yield from series_lines([f"air,room=r{room}" for room in range(10)], 30 * DAY_S, 20)
    yield from plug_lines()


def crowd_lines() -> Iterator[str]:
    return series_lines([f"power,floor=g{plug % 10},plug=q{plug}" for plug in range(CROWD_SERIES)], 120, 60)


def fill(connections: list[http.client.HTTPConnection], lines: Iterator[str]) -> None:
    while body := "\n".join(islice(lines, LINES_AT_ONCE)).encode():
        for connection in connections:
            connection.request("POST", "/write?db=bench&precision=s", body)
        for connection in connections:
            response = connection.getresponse()
            text = response.read()
            assert response.status == http.client.NO_CONTENT, text


def paths_of(panel: Panel) -> list[str]:
    """Return the panel's request to the node, to InfluxDB and, if it has one, to VictoriaMetrics."""
    span = f"time >= {END_S - panel.span_s}s AND time < {END_S}s"
    influxql = urllib.parse.urlencode({"db": "bench", "epoch": "ms", "q": panel.influxql.format(span=span)})
    paths = [f"/query?{influxql}"] * 2
    # A window of PromQL ends at its time and includes it.
    if panel.promql and panel.step_s:
        fields = {"start": END_S - panel.span_s + panel.step_s - 1, "end": END_S - 1, "step": panel.step_s}
        paths.append(f"/api/v1/query_range?{urllib.parse.urlencode({'query': panel.promql, **fields})}")
    elif panel.promql:
        paths.append(f"/api/v1/query?{urllib.parse.urlencode({'query': panel.promql, 'time': END_S - 1})}")
    return paths


def ask(connection: http.client.HTTPConnection, path: str) -> tuple[float, bytes]:
    """Return the milliseconds until the whole answer was there, and the answer."""
    begun = time.perf_counter()
    connection.request("GET", path)
    response = connection.getresponse()
    body = response.read()
    took_ms = 1_000 * (time.perf_counter() - begun)
    assert response.status == http.client.OK, body
    return took_ms, body


def influxql_values(answer: Any) -> list[float]:
    return sorted(row[1] for table in answer["results"][0]["series"] for row in table["values"])


def promql_values(answer: Any) -> list[float]:
    results = answer["data"]["result"]
    return sorted(float(value) for one in results for _, value in one.get("values") or [one["value"]])


def measure_panel(
    figures: Figures, connections: list[http.client.HTTPConnection], panel: Panel, rounds: int
) -> None:
    """Measure the milliseconds of each system, after one query whose answers are compared."""
    asked = list(zip(connections, paths_of(panel), strict=False))
    ours, influxdb, *others = (json.loads(ask(*one)[1]) for one in asked)
    assert is_alike(ours, influxdb), f"the answer differs from InfluxDB's: {panel.title}"
    for other in others:
        pairs = zip(influxql_values(ours), promql_values(other), strict=True)
        assert all(math.isclose(*pair) for pair in pairs), f"VictoriaMetrics has other values: {panel.title}"
    for _ in range(rounds):
        for system, one in zip(SYSTEMS, asked, strict=False):
            figures.note(f"panel-{panel.title}", panel.title, "ms", system, ask(*one)[0])


def wait_until_searchable(
    victoria: VictoriaMetrics, connection: http.client.HTTPConnection, count: int
) -> None:
    """Wait until VictoriaMetrics has indexed this many series."""

    def has_all() -> bool:
        victoria.flush()
        return int(json.loads(ask(connection, "/api/v1/series/count")[1])["data"][0]) >= count

    wait_for("victoria-metrics to index the series", has_all)


def measure_panels(figures: Figures, folder: Path, program: Program, *, rounds: int) -> None:
    with ExitStack() as stack:
        cluster = stack.enter_context(InstalledCluster(folder, program, size=1))
        influxdb = Influxdb(folder / "influxdb")
        victoria = VictoriaMetrics(folder / "victoriametrics")
        for system in (influxdb, victoria):
            stack.callback(system.stop)
            system.start()
        cluster.open()
        connections = [
            stack.enter_context(closing(connect_http(address)))
            for address in (cluster.web_address(cluster.nodes[0]), influxdb.endpoints[0], victoria.address)
        ]
        among_all = ONE_SERIES._replace(title="mean of 1 of 100,000 series, by 5 min")
        for lines, count, panels in ((panel_lines(), 1_010, PANELS), (crowd_lines(), 100_000, [among_all])):
            fill(connections, lines)
            wait_until_searchable(victoria, connections[2], count)
            for connection in connections:
                connection.close()  # The server may have closed it meanwhile. The next request opens another.
            for panel in panels:
                measure_panel(figures, connections, panel, rounds)
