"""The benchmark of large queries at a small size, on a real node. Counts and bytes are compared, never times."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.loads import large_queries
from benchmarks.loads.large_data import TwoYears
from benchmarks.reports import speed_tables
from raftberry.v1 import reading_pb2
from tests.process.support.disk_use import RING_BYTES
from tests.process.support.nodes import Program


@pytest.mark.long
@pytest.mark.process
def test_queries_give_every_row_within_their_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A command that kept these rows would need more than 80 MiB."""
    monkeypatch.setattr(speed_tables, "KEPT", tmp_path)
    data = TwoYears(series=12, per_series=7_500)
    monkeypatch.setattr(speed_tables, "SETTLE_S", 0)
    [rows] = speed_tables.large([Program()], data=data, with_influxdb=False).values()
    assert rows["two years by day: means"] == 12 * 730
    assert "two years by day, Asia/Kathmandu, s" in rows
    for output in large_queries.OUTPUTS:
        for printed, count in ((output, 75_000), (f"{output}, 100 series", 90_000)):
            assert rows[f"`raftberry query`, {printed}: rows"] == count
            assert 0 < rows[f"`raftberry query`, {printed}: peak, MiB"] <= 80
    # At this size the journal still holds every reading too, and the ring's fixed space exceeds all else.
    assert rows["disk per reading, bytes"] < 16 + RING_BYTES / data.count


@pytest.mark.long
@pytest.mark.process
def test_verify_succeeds_right_after_a_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(speed_tables, "KEPT", tmp_path)
    lines = speed_tables.markdown(speed_tables.verify([Program()], readings=260_000)).splitlines()
    assert "| verify: readings | 260,000 |" in lines
    assert "| verify: exit status | 0 |" in lines


@pytest.mark.slow
def test_influxdb_gets_the_same_readings() -> None:
    data = TwoYears(series=2, per_series=2_600)
    assert b"".join(data.bodies()).decode().strip().splitlines() == [
        f"readings,sensor={readings.sensor} value={value} {time // 1_000_000}"
        for request in data.requests()
        for readings in reading_pb2.WriteRequest.FromString(request).readings
        for time, value in zip(readings.time_unix_nano, readings.value, strict=True)
    ]
