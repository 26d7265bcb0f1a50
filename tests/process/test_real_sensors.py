"""Real sensor files imported through one node and read through another, also after all were killed."""

from __future__ import annotations

import csv
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.process.support.client import readings_of
from tests.process.support.nodes import ROOT, Cluster, Node

SENSORS = sorted((ROOT / "tests" / "data" / "real-sensors").glob("*.csv"))


def expected_readings(path: Path) -> list[tuple[int, float]]:
    """Return the readings of a file in order of time. Of two lines with the same timestamp, the later one counts."""
    with path.open(newline="", encoding="utf-8") as lines:
        by_time = {
            round(datetime.fromisoformat(row["timestamp"]).replace(tzinfo=UTC).timestamp()) * 10**9: float(
                row["value"]
            )
            for row in csv.DictReader(lines)
        }
    return sorted(by_time.items())


def import_file(node: Node, path: Path) -> None:
    # One file has two values for some times.
    node.command("import", str(path), "--sensor", path.stem, "--metric", "value", "--keep-last")


def check_all_files(cluster: Cluster, node: str) -> None:
    for path in SENSORS:
        assert readings_of(cluster[node].channel, path.stem, "value") == expected_readings(path), path.name


@pytest.mark.long
def test_imported_files_are_read_back_equal_through_another_node_and_after_a_kill_of_all(
    cluster: Cluster,
) -> None:
    assert len(SENSORS) == 8
    for path in SENSORS:
        import_file(cluster["n1"], path)
    check_all_files(cluster, "n2")
    before = cluster.wait_equal_state()

    cluster.kill_all()
    cluster.start()
    check_all_files(cluster, "n3")
    assert cluster.wait_equal_state() == before


def test_a_repeated_import_changes_nothing(node: Node) -> None:
    for _ in range(2):
        import_file(node, SENSORS[0])
    assert readings_of(node.channel, SENSORS[0].stem, "value") == expected_readings(SENSORS[0])


def test_an_exported_file_equals_the_imported_one(node: Node, tmp_path: Path) -> None:
    path, copy = SENSORS[1], tmp_path / "copy.csv"
    import_file(node, path)
    copy.write_text(
        node.command("export", "--sensor", path.stem, "--metric", "value").stdout, encoding="utf-8"
    )
    assert expected_readings_of_export(copy) == expected_readings(path)


def expected_readings_of_export(path: Path) -> list[tuple[int, float]]:
    """Return the readings of an exported file, whose timestamps include their time zone."""
    with path.open(newline="", encoding="utf-8") as lines:
        return [
            (round(datetime.fromisoformat(row["timestamp"]).timestamp()) * 10**9, float(row["value"]))
            for row in csv.DictReader(lines)
        ]
