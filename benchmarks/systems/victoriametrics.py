"""One `victoria-metrics`, with default settings except for its address, its retention and its cache of answers."""

from __future__ import annotations

import shutil
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path

from benchmarks.harness import packages
from benchmarks.systems.processes import Processes
from tests.process.support.nodes import free_port, wait_for


class VictoriaMetrics(Processes):
    """A single node. It answers a write from memory."""

    name = "victoriametrics"
    protocol = "victoriametrics"

    def __init__(self, folder: Path, further_options: Sequence[str] = ()) -> None:
        self._further_options = further_options
        shutil.rmtree(folder, ignore_errors=True)
        self.address = f"127.0.0.1:{free_port()}"
        self.endpoints = [self.address]
        super().__init__(folder, ["n0"])

    def start(self) -> None:
        self.start_one(0)
        wait_for("victoria-metrics to serve", lambda: self._answers("/health"))

    def start_one(self, position: int) -> None:
        options = [f"-httpListenAddr={self.address}", "-storageDataPath=n0", "-retentionPeriod=100y"]
        self.run(
            position,
            [
                str(packages.program("victoriametrics")),
                *options,
                "-search.disableCache",
                *self._further_options,
            ],
        )

    def leader(self) -> int:
        return 0

    def row_count(self) -> int:
        """Return the number of values that it has taken, by its own metrics."""
        with urllib.request.urlopen(f"http://{self.address}/metrics", timeout=30) as answer:
            lines = answer.read().decode().splitlines()
        return next(
            int(line.split()[1]) for line in lines if line.startswith("vm_rows_added_to_storage_total ")
        )

    def flush(self) -> None:
        """Make everything that was written visible to queries."""
        wait_for("victoria-metrics to flush", lambda: self._answers("/internal/force_flush"))

    def _answers(self, path: str) -> bool:
        try:
            urllib.request.urlopen(f"http://{self.address}{path}", timeout=30).close()
        except (OSError, urllib.error.URLError):
            return False
        return True
