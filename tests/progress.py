"""The plugin behind `--progress FILE`, from which script/test shows how far each of its parts is."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TextIO

import pytest


class Progress:
    """Appends a line such as `12/300, 1 failed` after each test. It runs in the process that controls the workers."""

    def __init__(self, file: TextIO) -> None:
        self._file = file
        self._total = 0
        self._ended = 0
        self._failed: set[str] = set()

    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        self._total = len(ids)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._failed.add(report.nodeid)
        # The last report is that of the teardown, or that of a worker's crash.
        if report.when not in ("setup", "call"):
            self._ended += 1
            failed = f", {len(self._failed)} failed" if self._failed else ""
            self._file.write(f"{self._ended}/{self._total}{failed}\n")
            self._file.flush()

    def pytest_unconfigure(self) -> None:
        self._file.close()
