"""Real sensor files imported through one node and read through another, also after all were killed."""

from __future__ import annotations

import csv
from datetime import UTC, datetime
from pathlib import Path

from tests.process.support.client import readings_of
from tests.process.support.nodes import ROOT, Cluster, Program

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


def check_all_files(cluster: Cluster, node: str) -> None:
    for path in SENSORS:
        assert readings_of(cluster[node].channel, path.stem, "value") == expected_readings(path), path.name


def test_imported_files_are_read_back_equal_through_another_node_and_after_a_kill_of_all(
    cluster: Cluster,
) -> None:
    assert len(SENSORS) == 8
    for path in SENSORS:
        done = Program().run(
            *("import", str(path), "--sensor", path.stem, "--metric", "value"),
            *("--endpoint", cluster["n1"].client_address),
        )
        assert done.returncode == 0, done.stderr
    check_all_files(cluster, "n2")
    before = cluster.wait_equal_state()

    cluster.kill_all()
    cluster.start()
    check_all_files(cluster, "n3")
    assert cluster.wait_equal_state() == before


def test_a_repeated_import_changes_nothing(cluster: Cluster) -> None:
    path = SENSORS[0]
    for node in ("n1", "n2"):
        done = Program().run(
            *("import", str(path), "--sensor", path.stem, "--metric", "value"),
            *("--endpoint", cluster[node].client_address),
        )
        assert done.returncode == 0, done.stderr
    assert readings_of(cluster["n3"].channel, path.stem, "value") == expected_readings(path)


def test_an_exported_file_equals_the_imported_one(cluster: Cluster, tmp_path: Path) -> None:
    path = SENSORS[1]
    endpoint = ("--endpoint", cluster["n1"].client_address)
    series = ("--sensor", path.stem, "--metric", "value")
    assert Program().run("import", str(path), *series, *endpoint).returncode == 0
    done = Program().run("export", *series, *endpoint)
    assert done.returncode == 0, done.stderr
    copy = tmp_path / "copy.csv"
    copy.write_text(done.stdout, encoding="utf-8")
    assert expected_readings_of_export(copy) == expected_readings(path)


def expected_readings_of_export(path: Path) -> list[tuple[int, float]]:
    """Return the readings of an exported file, whose timestamps include their time zone."""
    with path.open(newline="", encoding="utf-8") as lines:
        return [
            (round(datetime.fromisoformat(row["timestamp"]).timestamp()) * 10**9, float(row["value"]))
            for row in csv.DictReader(lines)
        ]
