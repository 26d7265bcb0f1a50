"""A cluster imports its own exports and backups: nothing changes, and what was deleted comes back with its roll-ups."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator
from pathlib import Path

import pytest

from appliance.errors import PermissionDenied
from appliance.times.nanoseconds import DAY_NS, SECOND_NS
from tests.cli.conftest import AtTerminal, Raftberry
from tests.cli.served_node import ServedNode, served_cluster
from tests.memory_node import NOW_NS, until

HOUR_NS = DAY_NS // 24


@pytest.fixture
def today() -> int:
    return NOW_NS // DAY_NS * DAY_NS


@pytest.fixture
def node() -> Iterator[ServedNode]:
    """Yield a node with a fixed date, since the weekday decides where a policy cuts a window of 7 days."""
    with served_cluster(1, now_ns=NOW_NS) as (served,):
        yield served


def apply_policies(node: ServedNode) -> None:
    """Let the leader roll up, and then drop."""

    async def search() -> None:
        keeper = node.node.core.housekeeping.retention
        keeper._next_look_ns = 0
        await node.node.wait()
        await until(lambda: node.node.guarded(node.node.core.upkeep) or is_idle(keeper))

    for _ in range(2):
        node.run(search)


def is_idle(keeper) -> bool:
    return (
        keeper._next_look_ns > 0 and keeper._names is None and keeper._job is None and not keeper.is_dropping
    )


@pytest.fixture
def corrected(raftberry: Raftberry, node: ServedNode, today: int) -> None:
    """Store uneven readings of each type with times of arrival, roll them up, and correct them in every way."""
    begin = today - 4 * DAY_NS
    times = [begin + step * step * 97 * SECOND_NS + 123_456_789 for step in range(50)]
    node.store("old", "total", {at: 5000 + 7 * step for step, at in enumerate(times[:25])})
    node.store("new", "total", {at: step / 3 for step, at in enumerate(times[25:])})
    node.store("old", "mode", {times[0]: "on"})
    node.store("new", "mode", {times[30]: "off"})
    odd = {3: -127.0, 5: -0.0, 7: math.nan, 9: 1e22}
    node.store("probe", "t", {at: odd.get(step, step / 7) for step, at in enumerate(times)})
    assert raftberry("policy", "set", "*", "--rollup", "1h").status == 0
    apply_policies(node)
    assert ("probe", "t@1h-Weighted.mean") in node.series
    for words in (
        "convert old total --factor 0.001",
        "continue new total --from old total --new-meter",
        "continue new mode --from old mode",
        f"strike new total --start {times[30]} --end {times[33]}",
        "range probe t --min -40",
        f"convert probe t --factor -1.8 --offset 32 --start {times[10]} --end {times[40]}",
        f"new-meter new total --at {times[44]}",
    ):
        assert raftberry("correction", *words.split()).status == 0


@pytest.mark.slow
@pytest.mark.usefixtures("corrected")
def test_an_own_export_changes_nothing(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, today: int
) -> None:
    file = str(tmp_path / "house.csv")
    one = "--sensor new --metric total"
    zone = "--timezone Europe/Rome"
    writes = len(node.writes)
    for exporting, importing in (
        ("", ""),
        ("--raw", ""),
        ("--wide", ""),
        ("--text", ""),
        (f"--text --wide --start {today - 3 * DAY_NS + 10**12}", ""),
        (one, one),
        (f"--for-excel de {zone}", zone),
        ("--for-excel en --raw --wide --text", ""),
        (f"{one} --for-excel de {zone}", f"{one} {zone}"),
    ):
        assert raftberry("export", file, *exporting.split()).status == 0
        result = raftberry("import", file, *importing.split())
        assert (result.status, len(node.writes)) == (0, writes), (exporting, result.err)
        assert "warning" not in result.err
    before = repr(node.series)
    assert "as an export shows them" in raftberry("import", file, *importing.split(), "--again").err
    assert repr(node.series) == before


@pytest.mark.slow
@pytest.mark.usefixtures("corrected")
def test_an_own_export_changes_nothing_after_further_corrections(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, today: int
) -> None:
    forms = {str(tmp_path / "plain.csv"): "--text", str(tmp_path / "excel.csv"): "--for-excel de"}
    for file, form in forms.items():
        assert raftberry("export", file, *form.split()).status == 0
    writes = len(node.writes)
    span = f"--start {today - 4 * DAY_NS + HOUR_NS // 2} --end {today - 3 * DAY_NS}"
    for words in (
        f"strike probe t {span}",
        f"strike old total {span}",
        f"strike old mode --start 1970-01-02 --end {today}",
        "range new total --max 5",
        "convert old total --offset 1",
    ):
        assert raftberry("correction", *words.split()).status == 0
    for file in forms:
        result = raftberry("import", file)
        assert (result.status, len(node.writes)) == (0, writes), (file, result.err)
        assert "are left out" in result.err


def test_a_converted_value_is_replaced_only_with_again(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path
) -> None:
    node.store("hall", "t", {day * DAY_NS: 1.0 for day in range(3)})
    raftberry("correction", "convert", "hall", "t", "--factor", "2", "--start", "1970-01-03")
    raftberry("correction", "range", "hall", "t", "--max", "50")
    file = tmp_path / "hall.csv"
    file.write_text("timestamp,t\n" + "".join(f"1970-01-0{day}T00:00:00Z,7\n" for day in (2, 3, 4)))
    said = raftberry("import", str(file)).err
    assert "warning: 1 readings are left out, such as those of hall t" in said
    assert "warning: 1 readings will replace another stored value" in said
    assert list(node.series["hall", "t"].values()) == [1, 7, 2, 14]
    assert "left out" not in raftberry("import", str(file), "--again").err
    assert list(node.series["hall", "t"].values()) == [1, 7, 14, 14]


@pytest.mark.parametrize("options", [(), ("--again",)])
def test_a_person_is_asked_before_a_stored_value_is_replaced(
    raftberry: Raftberry, node: ServedNode, at_terminal: AtTerminal, tmp_path: Path, options: tuple[str, ...]
) -> None:
    node.store("hall", "t", {DAY_NS: 1.5})
    file = tmp_path / "hall.csv"
    file.write_text("timestamp,t\n1970-01-02T00:00:00Z,2.5\n1970-01-03T00:00:00Z,3.5\n")
    at_terminal("n")
    said = raftberry("import", str(file), *options).err
    assert "warning: 1 readings will replace another stored value, such as '1.5' of hall t" in said
    assert node.series == {("hall", "t"): {DAY_NS: 1.5}}
    assert raftberry("import", str(file), *options, "--yes").status == 0
    assert node.series == {("hall", "t"): {DAY_NS: 2.5, 2 * DAY_NS: 3.5}}
    node.answers = dict.fromkeys(("ListSeries", "ListCorrections"), PermissionDenied("token t may not read"))
    assert "not known which stored values will be replaced" in raftberry("import", str(file)).err


def test_readings_that_would_be_converted_twice_are_named(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path
) -> None:
    node.store("meter", "total", {day * DAY_NS: 5000.0 for day in range(4)})
    raftberry("correction", "convert", "meter", "total", "--factor", "0.001", "--end", "1970-01-03")
    file = str(tmp_path / "house.csv")
    assert "--raw" in raftberry("export", file).err
    raftberry("series", "delete", "meter", "total", "--start", "1970-01-02", "--yes")
    assert "warning: a correction will convert 1 of the readings" in raftberry("import", file).err


@pytest.mark.slow
@pytest.mark.parametrize(("command", "goes_on"), [("backup", False), ("backup", True), ("export", False)])
def test_deleted_history_comes_back_with_its_roll_ups_and_stays(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, today: int, command: str, goes_on: bool
) -> None:
    node.store("hall", "t", {today - hour * HOUR_NS: hour for hour in range(1, 60 * 24)})
    assert raftberry("policy", "set", "*", "--keep", "10d", "--rollup", "1d", "--rollup", "7d").status == 0
    apply_policies(node)
    before = node.series
    assert len(before["hall", "t"]) < 11 * 24 < sum(before["hall", "t@1d.count"].values())
    file = str(tmp_path / "monday")
    assert raftberry(command, file).status == 0
    raftberry("series", "delete", "hall", "*", "--yes")
    if goes_on:
        node.store("hall", "t", {today - HOUR_NS: 1})
        apply_policies(node)
    result = raftberry("import", file, "--yes")
    assert result.status == 0, result.err
    apply_policies(node)
    after = node.series
    for name, windows in before.items():
        assert "@" not in name[1] or windows.items() <= after[name].items(), name
    # The cluster can go on with them, so they have the types that it computes.
    forecast = raftberry("policy", "set", "*", "--rollup", "1d", "--dry-run", "-o", "json")
    assert json.loads(forecast.out)["refused_count"] == 0


def test_roll_ups_of_a_zone_that_the_cluster_never_had_are_not_dropped_as_readings(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path
) -> None:
    file = tmp_path / "house.csv"
    metrics = ("t@1mo-Europe.Rome.max", "t@1mo-No.Where.max")
    file.write_text(
        "time,sensor,metric,value\n" + "".join(f"2019-12-31T23:00:00Z,hall,{one},7\n" for one in metrics)
    )
    raftberry("policy", "set", "*", "--keep", "30d")
    assert "warning: 1 readings are older" in raftberry("import", str(file)).err
    apply_policies(node)
    assert list(node.series) == [("hall", metrics[0])]


def test_a_time_zone_is_added_only_after_a_yes(
    raftberry: Raftberry, node: ServedNode, at_terminal: AtTerminal, tmp_path: Path
) -> None:
    file = tmp_path / "house.csv"
    file.write_text("time,t@1mo-Europe.Rome.max,t@1mo-Europe.Rome.min\n2019-12-31T23:00:00Z,7,5\n")
    at_terminal("n")
    assert "Write 2 readings into 2 series?" in raftberry("import", str(file)).err
    assert "AddTimeZone" not in node.calls
    at_terminal("y")
    assert raftberry("import", str(file)).status == 0
    assert "AddTimeZone" in node.calls


@pytest.mark.slow
def test_an_import_says_beforehand_which_readings_no_roll_up_will_hold(
    raftberry: Raftberry, node: ServedNode, at_terminal: AtTerminal, tmp_path: Path
) -> None:
    def write(*days: str) -> None:
        file.write_text("timestamp,t\n" + "".join(f"2020-{day}T12:00:00Z,{int(day[3:])}\n" for day in days))

    file = tmp_path / "hall.csv"
    raftberry("policy", "set", "*", "--keep", "35d", "--rollup", "1d", "--rollup", "1mo", "--rollup", "1h:1y")
    write("10-01", "10-02")
    said = raftberry("import", str(file)).err
    assert "hall t: 2 of 2, rolled up first to 1d, 1mo-UTC\n" in said
    assert "no roll-up" not in said
    apply_policies(node)
    write("10-20", "10-21", "10-22", "11-01")
    at_terminal("n")
    said = raftberry("import", str(file)).err
    assert "hall t: 4 of 4, rolled up first to 1d\n" in said
    assert "warning: 3 readings of hall t will be in no roll-up of 1mo-UTC" in said
    assert "no roll-up of 1d" not in said
    assert raftberry("import", str(file), "--yes").status == 0
    apply_policies(node)
    assert list(node.series["hall", "t@1mo-UTC.count"].values()) == [2, 1]
    assert sum(node.series["hall", "t@1d.count"].values()) == 6


def test_readings_that_are_still_kept_may_miss_their_roll_up_too(
    raftberry: Raftberry, node: ServedNode, at_terminal: AtTerminal, tmp_path: Path
) -> None:
    node.store("hall", "t@1d.count", {0: 5, DAY_NS: 1})
    node.store("hall", "t", {DAY_NS: 1.0})
    raftberry("policy", "set", "*", "--rollup", "1d")
    file = tmp_path / "hall.csv"
    file.write_text("timestamp,t\n1970-01-01T12:00:00Z,1\n1970-01-02T12:00:00Z,1\n")
    at_terminal("n")
    result = raftberry("import", str(file))
    assert "warning: 1 readings of hall t will be in no roll-up of 1d" in result.err
    assert node.series["hall", "t"] == {DAY_NS: 1.0}
