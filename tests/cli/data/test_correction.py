"""The commands that correct a series, and what the commands that read then show."""

from __future__ import annotations

import json
from typing import Any

import pytest

from appliance.times.nanoseconds import SECOND_NS
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode

BEGIN_S = 1_767_000_000


def at(minute: int) -> str:
    return str(BEGIN_S + 60 * minute)


def store(node: ServedNode, sensor: str, *values: Any, first: int = 0) -> None:
    node.store(sensor, "m", {int(at(minute)) * SECOND_NS: one for minute, one in enumerate(values, first)})


def rows(raftberry: Raftberry, *words: str) -> Any:
    result = raftberry(*words, "-o", "json")
    assert result.status == 0, result.err
    return json.loads(result.out)


def values(raftberry: Raftberry, *words: str) -> list[Any]:
    return [row["value"] for row in rows(raftberry, *words)]


def counted(raftberry: Raftberry, sensor: str = "s") -> float:
    (amount,) = values(raftberry, "query", sensor, "m", "--aggregate", "increase")
    return round(amount, 9)


def test_a_struck_spike_is_gone_until_the_strike_is_deleted(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "s", 1.0, 900.0, 3.0)
    added = rows(raftberry, "correction", "strike", "s", "m", "--start", at(1), "--end", at(2))
    assert values(raftberry, "query", "s", "m") == [1, 3]
    assert values(raftberry, "query", "s", "m", "--raw") == [1, 900, 3]
    export = ("export", "--sensor", "s", "--metric", "m")
    assert (",900" in raftberry(*export).out, ",900" in raftberry(*export, "--raw").out) == (False, True)
    assert raftberry("correction", "delete", str(added["id"])).status == 0
    assert values(raftberry, "query", "s", "m") == [1, 900, 3]
    assert raftberry("correction", "delete", str(added["id"])).status == 4


def test_the_strike_of_one_reading_is_listed_with_an_end_after_its_start(
    raftberry: Raftberry, node: ServedNode
) -> None:
    store(node, "s", 1.0)
    span = "--start", "2026-01-01T00:00:00Z", "--end", "2026-01-01T00:00:00.000000001Z"
    rows(raftberry, "correction", "strike", "s", "m", *span)
    assert raftberry("correction", "list").out.count(":00.000000001 ") == 1


def test_a_range_hides_what_arrives_later_too(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "s", -127.0)
    rows(raftberry, "correction", "range", "s", "m", "--min", "-40", "--max", "60")
    assert "--raw shows them" in raftberry("latest", "s").err
    store(node, "s", -40.0, 60.0, 85.0, first=1)
    assert values(raftberry, "query", "s", "m") == [-40, 60]
    assert (values(raftberry, "latest"), values(raftberry, "latest", "--raw")) == ([60], [85])


def test_watt_hours_are_converted_up_to_the_change(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "s", 5000.0, 5100.0, 5.2, 5.3, 5.4, 5.5, 5.6)
    assert counted(raftberry) == 105.6
    rows(raftberry, "correction", "convert", "s", "m", "--factor", "0.001", "--end", at(2))
    assert counted(raftberry) == 0.6
    assert values(raftberry, "query", "s", "m", "--limit", "3") == [5, 5.1, 5.2]


def test_the_step_to_a_new_meter_counts_nothing(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "s", 100, 101, 102, *range(5000, 5005))
    assert counted(raftberry) == 4904
    rows(raftberry, "correction", "new-meter", "s", "m", "--at", at(3))
    assert counted(raftberry) == 6
    assert values(raftberry, "query", "s", "m", "--aggregate", "rate") == [pytest.approx(6 / 420)]
    assert values(raftberry, "latest") == [5004]


@pytest.mark.parametrize(("options", "amount"), [(["--new-meter"], 6), ([], 18)])
def test_a_series_continues_an_old_one(
    raftberry: Raftberry, node: ServedNode, options: list[str], amount: int
) -> None:
    store(node, "old", 8450, 8451, 8452)
    store(node, "s", *range(12, 17), first=3)
    rows(raftberry, "correction", "continue", "s", "m", "--from", "old", "m", *options)
    assert (counted(raftberry), counted(raftberry, "old")) == (amount, 2)
    (listed,) = rows(raftberry, "correction", "list", "s")
    assert (listed["kind"], listed["old_sensor"], listed["at"]) == (
        "continue",
        "old",
        rows(raftberry, "query", "s", "--raw")[0]["time"],
    )
    assert " ".join(["--from old m", *options]) in raftberry("correction", "list").out
    assert rows(raftberry, "correction", "list", "old") == []
    assert "circle" in raftberry("correction", "continue", "old", "m", "--from", "s", "m").err


def test_a_span_is_deleted_although_its_readings_are_hidden(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "s", 1.0, 900.0, 3.0, 900.0)
    rows(raftberry, "correction", "range", "s", "m", "--max", "10")
    assert raftberry("series", "delete", "s", "m", "--start", at(0), "--end", at(2), "--yes").status == 0
    assert values(raftberry, "query", "s", "m", "--raw") == [3, 900]
    assert values(raftberry, "latest", "--raw") == [900]


@pytest.mark.parametrize(
    ("words", "status", "said"),
    [
        ("strike s m --start 5 --end 5", 2, "must lie after"),
        ("strike s m --start 5", 2, "--end"),
        ("range s m", 2, "--min, --max or both"),
        ("range s m --min 2 --max 1", 2, "below min"),
        ("range s m --min nan", 2, "finite"),
        ("range * m --min 1", 2, "patterns"),
        ("convert s m", 2, "--factor"),
        ("convert s m --factor 0", 2, "0 would"),
        ("convert s m@1h.mean --factor 2", 2, "is a roll-up"),
        ("convert door m --factor 2", 5, "holds text"),
        ("continue s m --from door m", 5, "holds numbers"),
        ("continue s m --from nobody m", 4, "no series nobody/m"),
        ("new-meter nobody m --at 5", 4, "no series nobody/m"),
    ],
)
def test_a_senseless_correction_is_refused(
    raftberry: Raftberry, node: ServedNode, words: str, status: int, said: str
) -> None:
    store(node, "s", 1.0)
    store(node, "door", "open")
    result = raftberry("correction", *words.split())
    assert (result.status, said in result.err) == (status, True), result.err
    assert rows(raftberry, "correction", "list") == []


def test_a_range_warns_of_the_alarm_that_cannot_ring_with_it(raftberry: Raftberry, node: ServedNode) -> None:
    store(node, "s", 60.0)
    assert raftberry("alarm", "set", "hot", "s/m", "--above", "90").status == 0
    assert "warning" not in raftberry("correction", "range", "s", "m", "--max", "120").err
    assert "warning: alarm hot cannot ring" in raftberry("correction", "range", "s", "m", "--max", "84").err
