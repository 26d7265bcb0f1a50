"""A real InfluxDB is migrated with the manual's commands. Its statements then get the same answers from both."""

from __future__ import annotations

import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from benchmarks.systems.influxdb import Influxdb
from tests.process.support.nodes import ROOT
from tests.system.influxql_answers import is_alike, tables_of

pytestmark = pytest.mark.process

MONDAY_S = 1_767_571_200
LAST_WEEK = f"time >= {MONDAY_S}s + 2w"
STATEMENTS = [
    "SELECT sum(kwh) FROM energy WHERE meter = 'house'",
    "SELECT * FROM energy",
    "SELECT * FROM home.daily.energy GROUP BY *",
    "SELECT max(kwh) FROM balcony..energy",
    "SELECT sum(kwh) FROM home.autogen.energy, home.daily.energy",
    "SELECT sum(a) - sum(b) FROM (SELECT kwh AS a FROM home.daily.energy), (SELECT kwh AS b FROM energy)",
    f"SELECT mean(watts) FROM inverter WHERE time >= {MONDAY_S}s AND time < {MONDAY_S}s + 4w GROUP BY time(1w)",
    "SELECT count(value) FROM Garden",
    "SELECT count(value) FROM Garden GROUP BY item",
    "SELECT * FROM Garden",
    "SELECT level FROM tank",
    "SELECT mode::string FROM pump",
    "SELECT mode::float FROM pump",
    f"SELECT running FROM pump WHERE {LAST_WEEK}",
    'SELECT * FROM "front door"',
    'SELECT last(value) FROM "°C" GROUP BY entity_id',
    f'SELECT mean(value) FROM "°C" WHERE {LAST_WEEK} GROUP BY friendly_name',
    "SHOW MEASUREMENTS",
    "SHOW MEASUREMENTS ON balcony",
    "SHOW TAG KEYS",
    "SHOW TAG VALUES WITH KEY = meter",
    "SHOW SERIES FROM energy, Garden",
    'SHOW FIELD KEYS FROM energy, "front door"',
    "SHOW FIELD KEYS FROM home.daily.energy",
]


def lines_of(day: int) -> dict[str, list[str]]:
    """Return one day's lines for each bucket. In the third week, types and tags change."""
    is_late = day >= 14
    return {
        "db=home": [
            f"energy,meter=house kwh={day / 2}",
            f"inverter watts={3000 + day}",
            f"Garden{',item=Garden' * is_late} value=12.5",
            f"tank level={day}{'.5' if is_late else 'i'}",
            "pump running=1,mode=2" if is_late else 'pump running=true,mode="eco"',
            f'front\\ door,a\\=b=c/d open={day % 2 == 0},"n.x"={day}i,by="a \\"b\\""',
            f"°C,domain=sensor,entity_id=hall,friendly_name={'Entrance' if is_late else 'Hall'} value={day}",
        ],
        "db=home&rp=daily": [f"energy,meter=house kwh={12 * day},peak={day}i", "summary days=1i"],
        "db=balcony": [f"inverter watts={400 + day}", "energy,meter=plug kwh=0.25"],
    }


@pytest.fixture
def influxdb(tmp_path: Path) -> Iterator[str]:
    program = shutil.which("influxd", path=Path(sys.executable).parent) or shutil.which("influxd")
    assert program, "there is no influxd: run script/setup --unpack influxdb"
    server = Influxdb(tmp_path / "influxdb", program=Path(program))
    try:
        server.start()
        yield server.endpoints[0]
    finally:
        server.stop()


def test_a_migrated_influxdb_gives_the_same_answers(start_cluster, influxdb: str) -> None:
    cluster = start_cluster(size=1)
    servers = cluster.nodes[0].web_address, influxdb
    section = (ROOT / "docs/write/import.md").read_text().split("### Move a whole server")[1].split("\n#")[0]
    with httpx.Client(timeout=120, trust_env=False) as http:

        def write(server: str, day: int) -> None:
            for bucket, lines in lines_of(day).items():
                body = "".join(f"{line} {MONDAY_S + day * 86_400}\n" for line in lines)
                http.post(f"http://{server}/write?{bucket}&precision=s", content=body).raise_for_status()

        def compare() -> None:
            for asked in STATEMENTS:
                for bucket in ({"db": "home"}, {"db": "balcony"}):
                    ours, theirs = (
                        tables_of(http.get(f"http://{one}/query", params=bucket | {"q": asked}), asked)
                        for one in servers
                    )
                    assert theirs or bucket["db"] != "home", asked
                    assert is_alike(ours, theirs), f"{bucket} {asked}\n{ours}\n{theirs}"

        for what in (
            "DATABASE home",
            "DATABASE balcony",
            "RETENTION POLICY daily ON home DURATION INF REPLICATION 1",
        ):
            http.post(f"http://{influxdb}/query", data={"q": f"CREATE {what}"}).raise_for_status()
        for day in range(0, 20, 2):
            write(influxdb, day)
        said = "".join(
            cluster.command(*shlex.split(line.replace("old-pi:8086", influxdb))).stderr
            for line in re.findall(r"^ +sudo raftberry (.+)", section, re.MULTILINE)
        )
        assert re.findall(r"the counts match the server's: (\d+)", said) == ["100", "30", "20"], said
        about_policy, about_tags = re.findall("warning.*", said)
        assert "only requests that name the policy daily will reach it" in about_policy
        assert about_tags.endswith("those tags: sensor.hall °C")
        compare()
        for server in servers:
            write(server, 19)
        compare()
