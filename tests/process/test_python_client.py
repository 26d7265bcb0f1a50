"""The Python package for sensors, while nodes die in turn, and the device restarts during an outage of all of them."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.process.support.client import readings_of
from tests.process.support.nodes import Cluster, wait_for

SENSOR = Path(__file__).parent / "support/client_sensor.py"


def test_every_reading_is_there_once(cluster: Cluster, tmp_path: Path) -> None:
    def start_sensor() -> subprocess.Popen[bytes]:
        return subprocess.Popen([sys.executable, SENSOR, tmp_path, *(node.web_address for node in cluster)])

    def count() -> int:
        written = tmp_path / "written"
        return len(written.read_text().splitlines()) if written.exists() else 0

    def wait_for_more(sensor: subprocess.Popen[bytes]) -> None:
        before = count()
        wait_for("further readings", lambda: count() > before + 20)
        assert sensor.poll() is None

    sensor = start_sensor()
    try:
        wait_for_more(sensor)
        for node in cluster:
            node.kill()
            wait_for_more(sensor)
            node.serve()
        cluster.kill_all()
        wait_for_more(sensor)
        sensor.terminate()
        sensor.wait()
        resumed_at = count()
        sensor = start_sensor()
        wait_for_more(sensor)
        cluster.start()
        wait_for_more(sensor)
        (tmp_path / "stop").touch()
        assert sensor.wait() == 0
    finally:
        sensor.kill()
        sensor.wait()
    stored = [value for _, value in readings_of(cluster.leader().channel, "greenhouse", "count")]
    # The signal may come between a write and the sensor's note of it. Its next run then writes that number anew.
    assert stored in ([*range(count())], [*range(resumed_at + 1), *range(resumed_at, count())])
