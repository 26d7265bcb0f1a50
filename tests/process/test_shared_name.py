"""The cluster's name in a network of its own: it resolves to the leader, also after the leader was killed."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tests.process.support.nodes import ROOT
from tests.system.cluster.sandbox import find_sandbox


def test_the_name_moves_to_the_next_leader(tmp_path: Path) -> None:
    sandbox, reason = find_sandbox()
    assert sandbox, reason
    done = subprocess.run(
        [*sandbox, sys.executable, "-m", "tests.process.support.shared_name_trial", str(tmp_path)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    _, *rest = done.stdout.splitlines()
    assert rest == ["foreign []", "foreign to another cluster True", "moved True", "withdrawn True"]
