"""Clusters that forward to each other."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest

from appliance.times.nanoseconds import DAY_NS, HOUR_NS
from tests.process.support.membership import restored
from tests.process.support.nodes import Node, wait_for
from tests.process.test_auto_forward import auto_forward, shown

THEN = 1_700_000_000 * 10**9


def url_of(node: Node) -> str:
    return f"http://{node.web_address}/write"


def post(node: Node, lines: str) -> None:
    httpx.post(url_of(node), content=lines, trust_env=False, timeout=60).raise_for_status()


def exported(node: Node, *words: str) -> list[str]:
    return sorted(node.command("export", *words).stdout.splitlines())


def test_sites_are_kept_apart_get_their_readings_back_and_form_no_circle(tmp_path: Path) -> None:
    north, south, centre = (Node(name, tmp_path / name / "data") for name in ("north", "south", "centre"))
    with north, south, centre:
        for node in (north, south, centre):
            node.serve()
        for site, value in ((north, -4.5), (south, 17.5)):
            post(
                site,
                f'°C,domain=sensor,entity_id=outside value={value} {THEN}\ndisk,host=pi,path=/ on="yes" {THEN}',
            )
            site.command("forward", url_of(centre), "--tag", f"site={site.name}", "--as-written", "--once")
        assert "sensor.outside@site:south,°C,17.5" in "".join(exported(centre))
        asked = {"q": 'SELECT value FROM "°C" GROUP BY site', "epoch": "ns"}
        answer = httpx.get(
            f"http://{centre.web_address}/query", params=asked, trust_env=False, timeout=60
        ).json()
        found = {table["tags"]["site"]: table["values"] for table in answer["results"][0]["series"]}
        assert found == {"north": [[THEN, -4.5]], "south": [[THEN, 17.5]]}
        assert exported(centre, "--tag", "site=south") == exported(south)

        assert "circle" in auto_forward(north, "on", url_of(north), status=5)
        auto_forward(south, "on", url_of(centre), "--tag", "site=farm")
        wait_for("the readings", lambda: shown(south)["last_success"] and not shown(south)["waiting"])
        assert exported(centre, "--tag", "site=farm") == exported(south)
        auto_forward(north, "on", url_of(south), "--tag", "site=n", "--sensor", "pi*")
        wait_for("the readings", lambda: shown(north)["last_success"])
        for back in (south, north):
            assert "circle" in auto_forward(centre, "on", url_of(back), status=5)
        auto_forward(centre, "on", url_of(north), "--sensor", "centre-*")


def test_a_site_keeps_its_series_through_auto_forward_and_a_restore(tmp_path: Path) -> None:
    site, centre = (Node(name, tmp_path / name / "data") for name in ("site", "centre"))

    def correct(node: Node, value: float) -> None:
        post(node, f"forecast value={value} {THEN}\nforecast value={value} {THEN + int(value)}")
        wait_for("the correction", lambda: sum(line.endswith(f",{value}") for line in exported(centre)) == 2)
        assert exported(centre) == exported(node)

    with site, centre:
        for node in (site, centre):
            node.serve()
        post(site, f"forecast value=1.5 {THEN}")
        site.command("forward", url_of(centre), "--once")
        auto_forward(site, "on", url_of(centre), "--interval", "1s")
        correct(site, 2.5)
        site.command("backup", str(tmp_path / "site.backup"))
        site.kill()
        with restored(tmp_path / "site.backup", tmp_path / "spare" / "data") as spare:
            correct(spare, 3.5)


@pytest.mark.parametrize("option", ["--no-raw", "--raw"])
def test_a_restored_site_gets_back_the_values_that_it_had(tmp_path: Path, option: str) -> None:
    site, centre = (Node(name, tmp_path / name / "data") for name in ("site", "centre"))
    backup, gap, late = (tmp_path / name for name in ("site.backup", "gap.csv", "late.csv"))
    with site, centre:
        for node in (site, centre):
            node.serve()
        site.command("write", "meter", "wh", "1000", "--integer", "--time", "2024-01-01T01:00:00Z")
        site.command("correction", "convert", "meter", "wh", "--factor", "0.001")
        # This series has no reading in the backup.
        site.command("write", "hall", "t", "0", "--time", "2023-01-01T01:00:00Z")
        site.command(
            "correction", "convert", "hall", "t", "--offset", "-273.15", "--start", "2024-01-01T00:00:00Z"
        )
        site.command("backup", str(backup))
        site.command("write", "meter", "wh", "2001", "--integer", "--time", "2024-01-01T02:00:00Z")
        site.command("write", "hall", "t", "294.3", "--time", "2024-01-01T02:00:00Z")
        site.command("forward", url_of(centre), "--tag", "site=a", "--once", option)
        had = exported(site, "--raw")
        site.kill()
        centre.command("export", str(gap), "--tag", "site=a")
        centre.command("export", str(late), "--tag", "site=a", "--start", "2024-01-01T02:00:00Z")
        with restored(backup, tmp_path / "spare" / "data") as spare:
            assert "Add --no-raw" in spare.command("import", str(late), "--yes", status=1).stderr
            spare.command("import", str(gap))
            assert exported(spare, "--raw") == had


def test_integers_arrive_exactly_and_as_integers_or_are_counted(tmp_path: Path) -> None:
    site, centre = (Node(name, tmp_path / name / "data") for name in ("site", "centre"))
    with site, centre:
        for node in (site, centre):
            node.serve()
        site.command("write", "meter", "wh", str(2**53 + 1), "--integer")
        site.command("write", "meter", "starts", "5", "--integer")
        post(site, f"fan,host=pi rpm=5i {THEN}")
        for tag, *options in (("site=a",), ("site=b", "--as-written")):
            site.command("forward", url_of(centre), "--tag", tag, "--once", *options)
        post(site, f"fan,host=pi rpm=5.5 {THEN + 1}")
        for tag, *options in (("site=a",), ("site=b", "--as-written")):
            site.command("forward", url_of(centre), "--tag", tag, "--once", *options)
            assert exported(centre, "--tag", tag) == exported(site)
        centre.command("write", "meter", "wh", "0.5")
        assert "a float rounds: 1" in site.command("forward", url_of(centre), "--once").stderr


def values(node: Node) -> list[float]:
    rows = node.command("query", "pond*", "t", "-o", "csv", status=None).stdout.splitlines()
    return [float(row.rpartition(",")[2]) for row in rows[1:]]


def test_a_convert_of_integers_reaches_the_centre_and_is_taken_back(tmp_path: Path) -> None:
    site, centre = (Node(name, tmp_path / name / "data") for name in ("site", "centre"))

    def write(hour: int, value: int) -> None:
        site.command("write", "pond", "t", str(value), "--integer", "--time", f"2024-01-01T0{hour}:00:00Z")

    def wait_equal(expected: list[float]) -> None:
        wait_for("the readings", lambda: values(centre) == expected)
        assert values(site) == expected

    with site, centre:
        for node in (site, centre):
            node.serve()
        centre.command("alarm", "set", "cold", "pond/t", "--below", "100")
        write(1, 215)
        write(2, 220)
        auto_forward(site, "on", url_of(centre), "--interval", "1s")
        wait_equal([215, 220])
        centre.command("series", "set", "pond", "t", "--name", "Carp pond")
        centre.checkpoint()
        write(3, 231)
        wait_equal([215, 220, 231])

        centre.kill()
        site.command(
            "correction", "convert", "pond", "t", "--factor", "0.1", "--start", "2024-01-01T02:00:00Z"
        )
        site.kill()
        for node in (centre, site):
            node.serve()
        wait_equal([215, 22, 23.1])
        centre.kill()
        centre.serve()
        write(4, 240)
        wait_equal([215, 22, 23.1, 24])
        wait_for("the alarm", lambda: centre.row("alarm", "list")["state"] == "ringing")
        assert centre.row("series", "describe")["name"] == "Carp pond"

        site.command("correction", "delete", "1")
        wait_equal([215, 220, 231, 240])
        wait_for("its end", lambda: centre.row("alarm", "list")["state"] != "ringing")
        assert not shown(site)["refused"]


def test_a_convert_waits_while_it_would_round_integers_of_the_centre(tmp_path: Path) -> None:
    site, centre = (Node(name, tmp_path / name / "data") for name in ("site", "centre"))
    with site, centre:
        for node in (site, centre):
            node.serve()
        for hour, value in enumerate((-(2**53) - 1, 2**53, 215, 220)):
            site.command(
                "write", "pond", "t", str(value), "--integer", "--time", f"2024-01-01T0{hour}:00:00Z"
            )
        site.command("forward", url_of(centre), "--once")
        site.command(
            "correction", "convert", "pond", "t", "--factor", "0.1", "--start", "2024-01-01T03:00:00Z"
        )
        before = exported(centre)
        site.command("write", "pond", "level", "1.5")
        assert "pond/t: it has integers beyond 2^53" in (
            site.command("forward", url_of(centre), "--once", status=2).stderr
        )
        assert [row for row in exported(centre) if "level" not in row] == before != exported(centre)
        for node in (site, centre):
            node.command("series", "delete", "pond", "t", "--end", "2024-01-01T00:30:00Z", "--yes")
        site.command("forward", url_of(centre), "--once")
        assert exported(centre) == exported(site)


@pytest.mark.parametrize("form", [(), ("--as-written",)])
def test_totals_hold_from_a_site_to_the_centre_and_back(tmp_path: Path, form: tuple[str, ...]) -> None:
    site, centre, spare = (Node(name, tmp_path / name / "data") for name in ("site", "centre", "spare"))
    heads = ("kitchen value", "disk,host=pi,path=/ free", "flow,host=plc,site=barn value")
    heads += ("°C,domain=sensor,entity_id=out value", "sensor.on,domain=sensor,entity_id=on value")
    hour = THEN - THEN % HOUR_NS

    def counts(node: Node) -> list[str]:
        rows = node.command("query", "*", "*", "--aggregate", "count", "-o", "csv").stdout.splitlines()
        return [row.rpartition(",")[2] for row in rows[1:] if "@1h" not in row]

    with site, centre, spare:
        for node in (site, centre, spare):
            node.serve()
        post(site, "\n".join(f"{head}=1 {hour + DAY_NS}" for head in heads))
        windows = [
            f"{hour},{sensor},{metric}@1h.{figure},{value}"
            for _, sensor, metric, _ in (row.split(",") for row in exported(site)[:-1])
            for figure, value in (("min", 2.0), ("max", 2.0), ("mean", 2.0), ("count", 10.0))
        ]
        text = "\n".join(["time,sensor,metric,value", *windows])
        (tmp_path / "old.csv").write_text(text.replace(str(hour), "2023-11-14T22:00:00Z"))
        site.command("import", str(tmp_path / "old.csv"), "--yes")
        site.command("forward", url_of(centre), "--tag", "site=farm", "--once", *form)
        centre.command("export", str(tmp_path / "back.csv"), "--tag", "site=farm")
        spare.command("import", str(tmp_path / "back.csv"), "--yes")
        assert counts(site) == counts(centre) == counts(spare) == ["11"] * len(heads)
        assert exported(spare) == exported(site)


def test_imported_windows_in_a_gap_reach_the_centre_through_another_site(tmp_path: Path) -> None:
    nodes = site, region, centre = [
        Node(name, tmp_path / name / "data") for name in ("site", "region", "centre")
    ]

    def counts(node: Node) -> list[str]:
        rows = node.command("query", "*", "temp", "--aggregate", "count", "-o", "csv").stdout.splitlines()
        return [row.rpartition(",")[2] for row in rows[1:]]

    with site, region, centre:
        for node in nodes:
            node.serve()
        auto_forward(site, "on", url_of(region), "--interval", "1s")
        auto_forward(region, "on", url_of(centre), "--interval", "1s")
        post(site, f"temp,sensor=a value=1 {THEN - DAY_NS}\ntemp,sensor=a value=1 {THEN + DAY_NS}")
        wait_for("the readings", lambda: centre.command("export", status=None).stdout.count("\n") == 3)
        windows = [
            f"2023-11-14T22:00:00Z,{sensor},temp@1h.{figure},{value}"
            for sensor in "ab"
            for figure, value in (("min", 2.0), ("max", 2.0), ("mean", 2.0), ("count", 10))
        ]
        (tmp_path / "gap.csv").write_text("\n".join(["time,sensor,metric,value", *windows]))
        site.command("import", str(tmp_path / "gap.csv"), "--yes")
        wait_for("the windows", lambda: exported(centre) == exported(site))
        assert counts(site) == counts(centre) == ["12", "10"]
