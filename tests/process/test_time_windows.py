"""Time windows, time zones and meter aggregates on a real node, as a user requests them."""

from __future__ import annotations

from tests.process.support.nodes import Cluster


def rows(cluster: Cluster, *arguments: str) -> list[tuple[object, object]]:
    found = cluster.rows("query", *arguments)
    return [(row["time"], row["value"]) for row in found]


def write(cluster: Cluster, sensor: str, values: dict[str, str]) -> None:
    for time, value in values.items():
        cluster.command("write", sensor, "m", value, "--time", time)


def test_windows_follow_the_time_zone_and_the_calendar(shared_cluster: Cluster) -> None:
    night = {"2026-03-28T23:30:00+01:00": "1", "2026-03-29T00:30:00+01:00": "2", "2026-04-01": "4"}
    write(shared_cluster, "zones", night)
    count = ("zones", "m", "--aggregate", "sum", "--step")
    assert rows(shared_cluster, *count, "1d", "--timezone", "europe/rome") == [
        ("2026-03-27T23:00:00Z", 1.0),
        ("2026-03-28T23:00:00Z", 2.0),
        ("2026-03-31T22:00:00Z", 4.0),
    ]
    assert rows(shared_cluster, *count, "1d") == [
        ("2026-03-28T00:00:00Z", 3.0),
        ("2026-04-01T00:00:00Z", 4.0),
    ]
    assert rows(shared_cluster, *count, "1mo") == [
        ("2026-03-01T00:00:00Z", 3.0),
        ("2026-04-01T00:00:00Z", 4.0),
    ]
    assert rows(shared_cluster, *count, "1y") == [("2026-01-01T00:00:00Z", 7.0)]
    assert rows(shared_cluster, *count, "1w") == [
        ("2026-03-23T00:00:00Z", 3.0),
        ("2026-03-30T00:00:00Z", 4.0),
    ]
    midnight = ("--start", "2026-03-29", "--timezone", "Europe/Rome")
    assert [value for _, value in rows(shared_cluster, "zones", "m", *midnight)] == [2.0, 4.0]
    wrong = shared_cluster.command("query", "zones", "--timezone", "Europe/Roma", status=2)
    assert "do you mean Europe/Rome?" in wrong.stderr


def test_an_empty_result_gives_its_reason(shared_cluster: Cluster) -> None:
    write(shared_cluster, "one", {"2026-02-01T00:00Z": "5"})
    write(shared_cluster, "nan", {"2026-02-01T00:00Z": "nan"})
    for sensor, aggregation, reason in (
        ("one", "rate", "there are readings in this span, but rate and increase need two"),
        ("nan", "mean", "the readings in this span are NaN"),
    ):
        done = shared_cluster.command("query", sensor, "m", "--aggregate", aggregation)
        assert reason in done.stderr
