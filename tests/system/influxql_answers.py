"""A node and Debian's influxd get the same readings and the statements of Grafana's builder: they answer alike.

Run by script/check influxql. The seed decides the readings and the statements.
"""

from __future__ import annotations

import math
import random
import shutil
import sys
from itertools import groupby
from typing import Any, Final

import httpx

from appliance.names.from_tags import series_name
from benchmarks.harness import packages
from benchmarks.systems.influxdb import Influxdb
from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import ROOT, Cluster, Node

START_S: Final = 1_743_202_800
"""Midnight in Berlin, one day before its clocks go forward."""

HOURS: Final = 72
STATEMENTS: Final = 400

ROOMS: Final = (("pi", "attic"), ("pi", "bath"), ("shed", "attic"))
"""Host and room of each sensor."""


def readings(rng: random.Random) -> str:
    """Return lines for three rooms: with gaps, at times that rooms share, and with whole numbers."""
    lines = ["wind,room=roof,side=north speed=4.5", "wind,room=roof speed=4.5,gusts=7"]
    lines = [f"{line} {START_S}" for line in lines]
    for host, room in ROOMS:
        lines.append(f"air,host={host},room={room} fans=1i {START_S}")
        time_s, warmth = START_S + 60, 20.0
        while time_s < START_S + HOURS * 3600:
            warmth += rng.uniform(-1, 1)
            fields = [f"warmth={warmth:.2f}", f"fans={rng.randrange(5)}i"]
            chosen = ",".join(rng.sample(fields, rng.randint(1, 2)))
            lines.append(f"air,host={host},room={room} {chosen} {time_s}")
            time_s += 60 * rng.choice([5, 5, 5, 10, 200])
    return "\n".join(lines)


def statement(rng: random.Random) -> str:
    """Return what the builder writes for choices made at random."""
    if rng.random() < 0.1:
        return rng.choice(SHOWN)
    has_windows = rng.random() < 0.8
    has_aggregates = has_windows or rng.random() < 0.5
    count = rng.choice([1, 1, 1, 2])
    # Both refuse changes of aggregates without windows, and a change beside a plain field.
    changes = [rng.choice(CHANGES)] * count if has_windows or not has_aggregates else [""] * count
    items = [item(rng, change, has_aggregates=has_aggregates) for change in changes]
    start_s = START_S + rng.randrange(-7200, HOURS * 3600)
    end_s = start_s + rng.choice([3600, 6 * 3600, 24 * 3600, 48 * 3600])
    where = rng.choice(CONDITIONS)
    text = (
        f'SELECT {", ".join(items)} FROM "air" WHERE {where}time >= {start_s}000ms and time <= {end_s}000ms'
    )
    groups = [f"time({rng.choice(['5m', '10m', '1h', '6h', '1d'])})"] if has_windows else []
    each_series = ['"host"::tag', '"room"::tag']
    # The changes in a merged table depend on the order of simultaneous readings, which InfluxDB leaves undefined.
    is_merged = has_aggregates or not changes[0]
    tags = rng.choice([[], [], ['"room"::tag'], each_series]) if is_merged else each_series
    groups += tags
    if groups:
        text += f" GROUP BY {', '.join(groups)}"
    if has_windows:
        text += rng.choice(["", *(f" fill({how})" for how in FILLS)])
    # InfluxDB applies LIMIT to each column separately. Two columns may together exceed it if they hold changes or
    # are not filled.
    has_even_rows = count == 1 or not (changes[0] or "fill(none)" in text)
    is_limited = has_even_rows and (has_aggregates or tags == each_series)
    for part in (" ORDER BY time DESC", f" LIMIT {rng.randint(1, 9)}", f" SLIMIT {rng.randint(1, 2)}"):
        if rng.random() < 0.2 and (is_limited or not part.startswith(" LIMIT")):
            text += part
    return text + (" tz('Europe/Berlin')" if rng.random() < 0.2 else "")


CONDITIONS: Final = (
    "",
    "",
    "(\"room\"::tag = 'attic') AND ",
    "(\"room\"::tag != 'attic') AND ",
    '("room"::tag =~ /^(attic|bath)$/) AND ',
    '("host"::tag = \'pi\' AND "room"::tag !~ /^b/) AND ',
    "(\"host\"::tag = 'shed' OR \"room\"::tag = 'bath') AND ",
)
SHOWN: Final = (
    "SHOW MEASUREMENTS LIMIT 100",
    "SHOW MEASUREMENTS WITH MEASUREMENT =~ /(?i)^A/ LIMIT 100",
    "SHOW MEASUREMENTS WHERE \"room\" = 'roof' LIMIT 1",
    "SHOW FIELD KEYS",
    'SHOW FIELD KEYS FROM "air"',
    'SHOW TAG KEYS FROM "wind"',
    'SHOW TAG KEYS FROM "wind" WHERE "side" = \'north\'',
    'SHOW TAG VALUES WITH KEY = "room"',
    'SHOW TAG VALUES FROM "air" WITH KEY = "host"',
    'SHOW TAG VALUES FROM "air" WITH KEY = "room" WHERE "host" = \'pi\' LIMIT 1',
    'SHOW TAG VALUES FROM "air" WITH KEY IN ("host", "room")',
    'SHOW TAG VALUES FROM "nothing" WITH KEY = "room"',
)
"""Statements with which the builder fills its lists.

Without a measurement, TAG KEYS differs: a name may have begun with any of several tags."""

FILLS: Final = ("null", "none", "previous", "linear", "0", "2.5")
CHANGES: Final = (
    "", "", "", "derivative", "non_negative_derivative", "difference", "non_negative_difference"
)  # fmt: skip
AGGREGATES: Final = ("mean", "sum", "count", "min", "max", "first", "last", "spread")


def item(rng: random.Random, change: str, *, has_aggregates: bool) -> str:
    """Return one column."""
    text = f'"{rng.choice(["warmth", "fans"])}"'
    if has_aggregates:
        text = f"{rng.choice(AGGREGATES)}({text})"
    if change:
        unit = rng.choice(["", ", 1m", ", 1h"]) if "derivative" in change else ""
        text = f"{change}({text}{unit})"
    return text + rng.choice(["", "", "", " * 2", " / 10", " + 1.5"]) + rng.choice(["", "", ' AS "alias"'])


def is_alike(ours: object, theirs: object) -> bool:
    """Compare answers. Sums in another order differ in their last digits."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        return ours.keys() == theirs.keys() and all(is_alike(ours[key], theirs[key]) for key in ours)
    if isinstance(ours, list) and isinstance(theirs, list):
        return len(ours) == len(theirs) and all(map(is_alike, ours, theirs))
    if isinstance(ours, int | float) and isinstance(theirs, int | float):
        return math.isclose(ours, theirs, rel_tol=1e-9, abs_tol=1e-9)
    return ours == theirs


def ordered(answer: dict[str, Any]) -> dict[str, Any]:
    """Return the answer with simultaneous rows sorted by value, because InfluxDB leaves their order undefined."""
    for table in answer["results"][0].get("series", []):
        if table["columns"][0] == "time":
            groups = groupby(table["values"], key=lambda row: row[0])
            table["values"] = [row for _, rows in groups for row in sorted(rows, key=_row_order)]
    return answer


def _row_order(row: list[Any]) -> list[tuple[bool, float]]:
    return [(value is None, value or 0) for value in row[1:]]


def write_whole_numbers(node: Node) -> None:
    """Create the integer series. The suffix `i` in a line would not create one."""
    columns = [series_name("air", {"host": host, "room": room}, "fans") for host, room in ROOMS]
    readings = [
        reading_pb2.Readings(sensor=sensor, metric=metric, time_unix_nano=[START_S * 10**9], int_value=[1])
        for sensor, metric in columns
    ]
    stub = reading_pb2_grpc.ReadingServiceStub(node.channel)
    stub.Write(reading_pb2.WriteRequest(readings=readings), timeout=10)


def main(seed: int) -> None:
    packages.fetch("influxdb")
    folder = ROOT / "build" / "influxql"
    shutil.rmtree(folder, ignore_errors=True)
    rng = random.Random(seed)
    influxdb = Influxdb(folder / "influxdb")
    with Cluster(folder / "cluster", size=1) as cluster:
        try:
            influxdb.start()
            cluster.start()
            write_whole_numbers(cluster.nodes[0])
            urls = [f"http://{cluster.nodes[0].web_address}", f"http://{influxdb.endpoints[0]}"]
            count = compare(rng, urls)
        finally:
            influxdb.stop()
    print(f"seed {seed}: {STATEMENTS} statements, {count} answers with rows, all alike")


def compare(rng: random.Random, urls: list[str]) -> int:
    """Ask both. Return how many answers had rows. Fail with each difference."""
    lines = readings(rng)
    differences: list[str] = []
    count = 0
    with httpx.Client(timeout=30, trust_env=False) as http:
        for url in urls:
            written = http.post(f"{url}/write?db=bench&precision=s", content=lines)
            assert written.status_code == 204, written.text
        for _ in range(STATEMENTS):
            asked = statement(rng)
            parameters = {"db": "bench", "q": asked} | rng.choice([{"epoch": "ms"}, {"epoch": "ms"}, {}])
            ours, theirs = (ordered(http.get(f"{url}/query", params=parameters).json()) for url in urls)
            count += "series" in theirs["results"][0]
            if not is_alike(ours, theirs):
                differences.append(f"{asked}\n  ours   {ours}\n  theirs {theirs}")
    for difference in differences:
        print(difference)
    assert not differences, f"{len(differences)} of {STATEMENTS} answers differ"
    assert count > STATEMENTS / 2, f"only {count} answers had rows"
    return count


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 1)
