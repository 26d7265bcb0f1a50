"""One measured program: `sensor.py LOAD SENSOR COUNT SPOOL NODE...`. It prints its figures as JSON.

It imports only what its load needs, because its memory is measured.
"""

from __future__ import annotations

import importlib
import json
import math
import re
import sys
import time
from pathlib import Path

STEP_NS = 10**7
"""100 readings a second."""


def measure(load: str, sensor: str, count: int, spool: str, nodes: list[str]) -> dict[str, float]:
    first_ns = time.time_ns() - count * STEP_NS
    readings = ((first_ns + n * STEP_NS, round(3 + math.sin(n / 50), 3)) for n in range(count))
    if load.startswith("influxdb"):
        influx = importlib.import_module("influxdb_client")
        # Its documentation recommends batches of 5,000.
        options = influx.WriteOptions(batch_size=5_000)
        # Debian's InfluxDB 1.6 has no /api/v2/write. This URL turns that path into a parameter, which it ignores.
        url = f"http://{nodes[0]}/write?db=bench&path="
        client = influx.InfluxDBClient(url, token="-", org="-").write_api(options)
    else:
        client = importlib.import_module("raftberry_grpc").Client(nodes, spool=spool)
    if load == "write_many":
        times, values = map(importlib.import_module("numpy").array, zip(*readings, strict=True))
    if load == "outage":
        client.latest(sensor)
        print("connected", flush=True)
        input()

    began_s, began_cpu_s = time.monotonic(), time.process_time()
    if load == "write_many":
        for at in range(0, count, 1_000):
            client.write_many(sensor, "bar", times[at : at + 1_000], values[at : at + 1_000])
    for number, (time_ns, value) in enumerate(readings):
        if load == "influxdb_points":
            client.write("bench", record=influx.Point(sensor).field("bar", value).time(time_ns))
        elif load == "influxdb_lines":
            client.write("bench", record=f"{sensor} bar={value} {time_ns}")
        else:
            client.write(sensor, {"bar": value}, time_ns)
        if load == "steady":
            time.sleep(max(0, began_s + number * STEP_NS / 1e9 - time.monotonic()))
        elif load == "outage" and number % 1_000 == 0:
            # The hour passes in 36 s.
            time.sleep(0.1)
    if load == "outage":
        print("written", flush=True)
    assert load.startswith("influxdb") or client.flush(300)
    client.close()
    peak_kib = re.findall(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[0]
    return {
        "seconds": time.monotonic() - began_s,
        "cpu_s": time.process_time() - began_cpu_s,
        "peak_mb": int(peak_kib) * 1024 / 1e6,
    }


if __name__ == "__main__":
    print(json.dumps(measure(sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4], sys.argv[5:])))
