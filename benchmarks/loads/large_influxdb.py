"""Debian's InfluxDB with the readings of large_queries.py: start, memory, disk, and the mean of each day."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from itertools import islice
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from benchmarks.harness import machine, packages
from benchmarks.loads.large_data import END_NS, METRIC, START_NS, TwoYears
from benchmarks.loads.large_queries import Costs, Days, fill_once, memory_mib
from benchmarks.systems.influxdb import Influxdb
from tests.process.support.nodes import wait_for

TIMEOUT_S: Final = 600
SERIES_PER_BODY: Final = 20

COMPRESS_SOON: Final = 'cache-snapshot-write-cold-duration = "1s"\n'
"""InfluxDB is measured when it has compressed its write-ahead log. By default it waits ten minutes with that.

The setting is used only after all writes: with 20 s during the writes, InfluxDB 1.6.7 lacked readings afterwards.
"""


def fill(folder: Path, data: TwoYears) -> None:
    with _running(folder) as (_, connection):
        bodies = data.bodies()
        while body := b"".join(islice(bodies, SERIES_PER_BODY)):
            _post(connection, "/write?db=bench&precision=ms", body)
    _compress(folder)


def measure(folder: Path, data: TwoYears) -> Costs:
    packages.fetch("influxdb")
    fill_once(folder, lambda: fill(folder, data))
    began = time.perf_counter()
    with _running(folder) as (system, connection):
        costs = Costs(
            time.perf_counter() - began, memory_mib(system.pids()[0]), machine.disk_bytes(system.data(0))
        )
        costs.days[""] = _by_day(connection)
        return costs


@contextmanager
def _running(folder: Path, data_settings: str = "") -> Iterator[tuple[Influxdb, HTTPConnection]]:
    system = Influxdb(folder, keeps_data=True, data_settings=data_settings)
    try:
        system.start()
        with closing(HTTPConnection(system.endpoints[0], timeout=TIMEOUT_S)) as connection:
            yield system, connection
    finally:
        system.stop()


def _compress(folder: Path) -> None:
    with _running(folder, COMPRESS_SOON) as (system, connection):
        wait_for("empty caches", lambda: _cached_bytes(connection) == 0, timeout_s=TIMEOUT_S)
    # InfluxDB keeps the files of the log that it found at its start, although it has stored their readings.
    shutil.rmtree(system.data(0) / "wal")


def _cached_bytes(connection: HTTPConnection) -> int:
    figures = json.loads(_post(connection, "/debug/vars", b""))
    return sum(one["values"]["memBytes"] for name, one in figures.items() if name.startswith("tsm1_cache"))


def _by_day(connection: HTTPConnection) -> Days:
    span = f"time >= {START_NS} AND time < {END_NS}"
    statement = f"SELECT mean({METRIC}) FROM readings WHERE {span} GROUP BY time(1d), sensor fill(none)"
    began = time.perf_counter()
    answer = _post(connection, "/query?" + urlencode({"db": "bench", "epoch": "ms", "q": statement}), b"")
    seconds = time.perf_counter() - began
    means = [mean for series in json.loads(answer)["results"][0]["series"] for _, mean in series["values"]]
    return Days(seconds, len(means), sum(means))


def _post(connection: HTTPConnection, path: str, body: bytes) -> bytes:
    connection.request("POST", path, body)
    response = connection.getresponse()
    answer = response.read()
    assert response.status in (HTTPStatus.OK, HTTPStatus.NO_CONTENT), answer[:500]
    return answer
