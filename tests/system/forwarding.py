"""`raftberry forward` sends two million readings to real databases. They are killed and started again: none is missing.

Run by script/check forward.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import httpx

from appliance.forward.lines import Dialect, LineFormat
from benchmarks.harness import packages
from benchmarks.systems.influxdb import Influxdb
from benchmarks.systems.processes import Processes
from benchmarks.systems.victoriametrics import VictoriaMetrics
from raftberry.v1 import reading_pb2
from tests.process.support.nodes import ROOT, Cluster, Node, wait_for
from tests.process.test_auto_forward import auto_forward
from tests.system.bad_uplink import check_bad_uplink
from tests.system.forwarding_as_written import check_as_written

SERIES: Final = 500
STORED: Final = 2_000_000
LATER: Final = 100_000
START_MS: Final = 1_760_000_000_000
LINES_PER_BODY: Final = 20_000
TIMEOUT_S: Final = 300.0

NAMES: Final = {
    r"a\,b": "a%5C,b",
    r"a\=b": "a%5C=b",
    r"a\ b": "a%5C b",
    r"a\"b": 'a%5C"b',
    r"a\\,b": r"a\%5C,b",
    r"a\b": r"a\b",
    r"a\\b": r"a\\b",
    "a, =b": "a, =b",
}
"""Names, and the measurements that they become in InfluxDB."""

Figures = dict[str, tuple[int, int]]
"""Number and sum of the values of each sensor."""


def write(http: httpx.Client, url: str, first: int, count: int) -> None:
    """Write one reading after the other, of each sensor in turn."""
    for start in range(first, first + count, LINES_PER_BODY):
        numbers = range(start, min(start + LINES_PER_BODY, first + count))
        lines = [f"count,sensor=s{one % SERIES} value={one % 1000} {START_MS + one}" for one in numbers]
        answer = http.post(f"{url}/write?precision=ms", content="\n".join(lines))
        assert answer.status_code == 204, answer.text


def expected(count: int) -> Figures:
    figures: dict[str, tuple[int, int]] = defaultdict(lambda: (0, 0))
    for number in range(count):
        sensor = f"s{number % SERIES}"
        found = figures[sensor]
        figures[sensor] = found[0] + 1, found[1] + number % 1000
    return dict(figures)


def in_influxdb(http: httpx.Client, address: str) -> Figures:
    parameters = {"db": "bench", "q": 'SELECT count(value), sum(value) FROM "count" GROUP BY sensor'}
    answer = http.get(f"http://{address}/query", params=parameters).json()
    return {
        one["tags"]["sensor"]: (one["values"][0][1], int(one["values"][0][2]))
        for one in answer["results"][0].get("series", [])
    }


def in_victoriametrics(http: httpx.Client, address: str) -> Figures:
    text = http.get(f"http://{address}/api/v1/export", params={"match[]": "count_value"}).text
    times: dict[str, dict[int, float]] = defaultdict(dict)
    for one in map(json.loads, text.splitlines()):
        # A reading that was sent twice may appear twice until the database merges its files.
        times[one["metric"]["sensor"]] |= dict(zip(one["timestamps"], one["values"], strict=True))
    return {sensor: (len(found), int(sum(found.values()))) for sensor, found in times.items()}


@contextmanager
def forwarding(url: str, cluster: Cluster, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    endpoints = [part for address in cluster.endpoints for part in ("-e", address)]
    process = subprocess.Popen([sys.executable, "-m", "appliance", "forward", url, *endpoints, *options])
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


def wait_until_there(http: httpx.Client, name: str, system: Processes, wanted: Figures) -> None:
    wait_for(f"every reading in {name}", lambda: found(http, system) == wanted, timeout_s=TIMEOUT_S)


def check_names(http: httpx.Client, cluster: Cluster, influxdb: Influxdb, metrics: VictoriaMetrics) -> None:
    """Send names with backslashes, and find each series by its name."""
    line_format = LineFormat({}, lambda: Dialect.RAFTBERRY)
    for name in NAMES:
        readings = reading_pb2.Readings(
            sensor=name, metric=name, time_unix_nano=[START_MS * 10**6], value=[1]
        )
        http.post(f"http://{cluster.leader().web_address}/write", content=line_format.lines(readings)[0])
    for url in (f"http://{influxdb.endpoints[0]}/write?db=bench", f"http://{metrics.address}/write"):
        with forwarding(url, cluster, "--once", "--sensor", "a*") as process:
            assert process.wait() == 0
    for name, measurement in NAMES.items():
        query = f"SELECT * FROM {json.dumps(measurement)}"
        answer = http.get(f"http://{influxdb.endpoints[0]}/query", params={"db": "bench", "q": query}).json()
        assert answer["results"][0]["series"][0]["values"][0][1] == name, answer

    def series() -> set[tuple[str, str]]:
        text = http.get(f"http://{metrics.address}/api/v1/export", params={"match[]": '{sensor=~"a.*"}'}).text
        return {
            (one["metric"]["sensor"], one["metric"]["__name__"]) for one in map(json.loads, text.splitlines())
        }

    wanted = {(name, f"{name}_value") for name in NAMES}
    wait_for("every name in VictoriaMetrics", lambda: series() == wanted, timeout_s=TIMEOUT_S)


def check_raftberry(http: httpx.Client, cluster: Cluster, folder: Path, written: int) -> None:
    """Let the cluster forward to another one. That dies, and so does the leader, while an old reading is replaced."""
    with Node("centre", folder / "data") as centre:
        centre.serve()
        auto_forward(cluster.leader(), "on", f"http://{centre.web_address}/write?db=bench")
        wait_for("the first readings", lambda: in_influxdb(http, centre.web_address), timeout_s=TIMEOUT_S)
        centre.kill()
        leader = cluster.leader()
        write(http, f"http://{leader.web_address}", written, LATER)
        replaced = f"count,sensor=s0 value=7 {START_MS}"
        http.post(f"http://{leader.web_address}/write?precision=ms", content=replaced).raise_for_status()
        leader.kill()
        centre.serve()
        leader.serve()
        wanted = expected(written + LATER)
        wanted["s0"] = wanted["s0"][0], wanted["s0"][1] + 7

        def has_all() -> bool:
            time.sleep(2)
            return in_influxdb(http, centre.web_address) == wanted

        wait_for("every reading in Raftberry", has_all, timeout_s=TIMEOUT_S)
        auto_forward(cluster.leader(), "off")
        print(
            f"Raftberry: {written + LATER:,} readings there after it and the leader were killed", flush=True
        )


def main() -> None:
    parts = {"bulk": check_bulk, "uplink": check_bad_uplink}
    if not parts.keys() >= set(sys.argv[1:]):
        sys.exit("usage: script/check forward [bulk] [uplink]")
    for system in ("influxdb", "victoriametrics"):
        packages.fetch(system)
    for name in sys.argv[1:] or parts:
        folder = ROOT / "build" / "forward" / name
        shutil.rmtree(folder, ignore_errors=True)
        parts[name](folder)


def check_bulk(folder: Path) -> None:
    influxdb, victoriametrics = Influxdb(folder / "influxdb"), VictoriaMetrics(folder / "victoriametrics")
    with Cluster(folder / "cluster") as cluster, httpx.Client(timeout=60, trust_env=False) as http:
        try:
            influxdb.start()
            victoriametrics.start()
            with Cluster(folder / "written", size=1) as small:
                small.start()
                check_as_written(http, small, influxdb)
            cluster.start()
            web = f"http://{cluster.leader().web_address}"
            write(http, web, 0, STORED)
            trials = (
                ("InfluxDB", influxdb, f"http://{influxdb.endpoints[0]}/write?db=bench"),
                ("VictoriaMetrics", victoriametrics, f"http://{victoriametrics.address}/write"),
            )
            written = STORED
            for name, system, url in trials:
                began_s = time.monotonic()
                with forwarding(url, cluster, "--once") as process:
                    assert process.wait() == 0
                rate = written / (time.monotonic() - began_s)
                with forwarding(url, cluster):
                    write(http, web, written, LATER // 2)
                    system.kill(0)
                    write(http, web, written + LATER // 2, LATER // 2)
                    system.start()
                    written += LATER
                    wait_until_there(http, name, system, expected(written))
                print(
                    f"{name}: {rate:,.0f} readings/s; {written:,} readings there after it was killed",
                    flush=True,
                )
            check_raftberry(http, cluster, folder / "centre", written)
            check_names(http, cluster, influxdb, victoriametrics)
        finally:
            influxdb.stop()
            victoriametrics.stop()


def found(http: httpx.Client, system: Processes) -> Figures | None:
    """Return what a database has, or None while it starts."""
    try:
        if isinstance(system, Influxdb):
            return in_influxdb(http, system.endpoints[0])
        assert isinstance(system, VictoriaMetrics)
        return in_victoriametrics(http, system.address)
    except (httpx.HTTPError, KeyError, ValueError):
        return None


if __name__ == "__main__":
    main()
