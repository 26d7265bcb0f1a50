"""Measures the Python SDK against three secured nodes, and influxdb-client's batching writer against one InfluxDB.

A rate ends with the last acknowledgement. Afterwards, the stored readings are counted.
"""

from __future__ import annotations

import argparse
import json
import os
import secrets
import subprocess
import tempfile
import urllib.request
from pathlib import Path
from statistics import median
from typing import Final

from benchmarks.harness import packages
from benchmarks.systems.influxdb import Influxdb
from raftberry_grpc import Client
from tests.process.support.nodes import ROOT, Cluster

COUNTS: Final = {
    "influxdb_points": 100_000,
    "influxdb_lines": 100_000,
    "write": 500_000,
    "write_many": 3_000_000,
}
HOUR_READINGS: Final = 360_000


def stored_count(load: str, sensor: str, cluster: Cluster, influxdb: Influxdb) -> int:
    if load.startswith("influxdb"):
        url = f"http://{influxdb.endpoints[0]}/query?db=bench&q=SELECT+count(bar)+FROM+{sensor}"
        with urllib.request.urlopen(url) as response:
            return int(json.load(response)["results"][0]["series"][0]["values"][0][1])
    with Client(cluster.endpoints, token="", spool=None) as client:
        return sum(int(one.value) for one in client.query(sensor, aggregate="count"))


def compare(python: str, rounds: int, cluster: Cluster, influxdb: Influxdb, spool: str) -> None:
    environment = os.environ | {
        "RAFTBERRY_TOKEN": cluster.leader().token("bench", "--write", "*", "--read", "*")
    }

    def run(load: str, count: int, spool: str = spool) -> dict[str, float]:
        sensor = f"pump{secrets.token_hex(4)}"
        nodes = influxdb.endpoints if load.startswith("influxdb") else [one.client_address for one in cluster]
        command = [
            python,
            "-I",
            str(Path(__file__).with_name("sensor.py")),
            load,
            sensor,
            str(count),
            spool,
            *nodes,
        ]
        with subprocess.Popen(
            command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as program:
            assert program.stdout
            if load == "outage":
                program.stdout.readline()
                cluster.kill_all()
                print(file=program.stdin, flush=True)
                program.stdout.readline()
                cluster.start()
            figures: dict[str, float] = json.load(program.stdout)
        if (stored := stored_count(load, sensor, cluster, influxdb)) != count:
            assert load.startswith("influxdb"), f"{load}: {stored} of {count} readings are stored"
            print(f"{load}: only {stored} of {count} readings are stored")
        return figures

    runs = [{load: run(load, count) for load, count in COUNTS.items()} for _ in range(rounds)]
    for load, count in COUNTS.items():
        rates = [count / one[load]["seconds"] for one in runs]
        cpu_us = median(one[load]["cpu_s"] for one in runs) / count * 1e6
        print(
            f"{load}: {median(rates):,.0f}/s ({min(rates):,.0f} to {max(rates):,.0f}), {cpu_us:.2f} µs of CPU each"
        )
    before = cluster.leader().wait_status().commit_index
    steady = run("steady", 2_000)
    commits = cluster.leader().wait_status().commit_index - before
    print(f"100 Hz: {steady['peak_mb']:.1f} MB, {commits / steady['seconds']:.2f} commits/s")
    for name, path in (("with", spool), ("without", "")):
        peak_mb = run("outage", HOUR_READINGS, path)["peak_mb"]
        print(f"an hour's readings at 100 Hz in an outage, {name} a spool: {peak_mb:.1f} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("python", help="an interpreter that has both clients")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    packages.fetch("influxdb")
    with (
        tempfile.TemporaryDirectory(dir=ROOT / "build") as folder,
        Cluster(Path(folder), secured=True) as cluster,
    ):
        cluster.form()
        influxdb = Influxdb(Path(folder, "influxdb"))
        try:
            influxdb.start()
            compare(options.python, options.rounds, cluster, influxdb, f"{folder}/spool.db")
        finally:
            influxdb.stop()


if __name__ == "__main__":
    main()
