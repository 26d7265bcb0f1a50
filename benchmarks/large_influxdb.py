"""Debian's InfluxDB with the readings of large_queries.py: start, memory, disk, and the mean of each day."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from itertools import islice
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

from benchmarks import machine, packages
from benchmarks.large_data import END_NS, METRIC, START_NS, TwoYears
from benchmarks.large_queries import Costs, Days, fill_once, memory_mib
from benchmarks.systems.influxdb import Influxdb
from tests.process.nodes import wait_for

TIMEOUT_S: Final = 600
SERIES_PER_BODY: Final = 20

COMPRESS_SOON: Final = 'cache-snapshot-write-cold-duration = "20s"\n'
"""InfluxDB is measured when it has compressed its write-ahead log. By default it waits ten minutes with that."""


def fill(folder: Path, data: TwoYears) -> None:
    with _running(folder) as (system, connection):
        bodies = data.bodies()
        while body := b"".join(islice(bodies, SERIES_PER_BODY)):
            _post(connection, "/write?db=bench&precision=ms", body)
        wait_for("an empty write-ahead log", lambda: _is_compressed(system), timeout_s=TIMEOUT_S)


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
def _running(folder: Path) -> Iterator[tuple[Influxdb, HTTPConnection]]:
    system = Influxdb(folder, keeps_data=True, data_settings=COMPRESS_SOON)
    try:
        system.start()
        with closing(HTTPConnection(system.endpoints[0], timeout=TIMEOUT_S)) as connection:
            yield system, connection
    finally:
        system.stop()


def _is_compressed(system: Influxdb) -> bool:
    try:
        return not any(path.stat().st_size for path in system.data(0).rglob("*.wal"))
    except FileNotFoundError:
        return False


def _by_day(connection: HTTPConnection) -> Days:
    span = f"time >= {START_NS} AND time < {END_NS}"
    statement = f"SELECT mean({METRIC}) FROM readings WHERE {span} GROUP BY time(1d), sensor"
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
