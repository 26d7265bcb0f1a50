"""The command drill with real nodes: it reports every fault, loses and repeats no write, and cleans up."""

from __future__ import annotations

import json
import signal
from pathlib import Path

import pytest

from tests.process.support.nodes import Command, Program, raftberry, wait_for

pytestmark = pytest.mark.long

ANEW = Program(may_fork=False)
"""A drill starts its nodes anew in any case, and the tests check what its own exit leaves behind."""


def processes_below(folder: Path) -> list[int]:
    """Return the ids of processes whose command line names the folder."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                command = (entry / "cmdline").read_bytes()
            except OSError:
                continue
            if f"{folder}/raftberry-drill-".encode() in command:
                found.append(int(entry.name))
    return found


def test_a_drill_of_two_faults_loses_no_write_and_reports_both(tmp_path: Path) -> None:
    home = tmp_path / "home"
    home.mkdir()
    report, figures = tmp_path / "drill.html", tmp_path / "drill.json"
    arguments = ["--fault", "leader-killed", "--fault", "leader-cut-off", "--hold", "2s", "--settle", "500ms"]
    arguments += ["--rate", "50", "--report", str(report), "--json", str(figures)]
    raftberry("drill", "--directory", str(home), *arguments, program=ANEW)
    record = json.loads(figures.read_text())
    assert (record["writes"]["lost"], record["writes"]["duplicated"]) == (0, 0)
    assert record["writes"]["acknowledged"] > 0
    assert [fault["name"] for fault in record["faults"]] == ["leader-killed", "leader-cut-off"]
    page = report.read_text()
    assert all(fault["title"] in page for fault in record["faults"])
    assert list(home.iterdir()) == []
    assert processes_below(home) == []


def test_an_interrupted_drill_leaves_nothing_behind(tmp_path: Path) -> None:
    arguments = ["--fault", "leader-frozen", "--hold", "120s", "--settle", "100ms", "--rate", "20"]
    with Command("drill", "--directory", str(tmp_path), *arguments, program=ANEW) as drill:
        wait_for("the fault", lambda: "frozen" in drill.stderr)
        assert processes_below(tmp_path), drill.stderr
        drill.process.send_signal(signal.SIGINT)
        drill.wait(status=130)
    wait_for("the nodes to be gone", lambda: not processes_below(tmp_path))
    assert list(tmp_path.iterdir()) == []
