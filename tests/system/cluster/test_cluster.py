"""The short form of script/check cluster: four faults, one of each sort, and every checker."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.process.support.nodes import ROOT

KINDS: Final = ("kill_leader", "partition_leader_in_minority", "full_disk_of_follower", "cut_streams")
TIMEOUT_S: Final = 840
"""The timeout. On an idle machine the test takes less than a minute."""


@pytest.mark.long
@pytest.mark.process
@pytest.mark.timeout(900)
def test_nothing_acknowledged_is_lost_under_faults_of_process_link_and_disk(tmp_path: Path) -> None:
    folder = tmp_path / "run"
    # The run ends with this process, however that ends.
    with_parent = ("setpriv", "--pdeathsig", "KILL") if shutil.which("setpriv") else ()
    command = (sys.executable, "-m", "tests.system.cluster", "--seed", "1", "--kinds", ",".join(KINDS))
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join((str(ROOT), str(ROOT / "generated")))}
    done = subprocess.run(
        (*with_parent, *command, "--folder", str(folder)),
        cwd=ROOT, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
    )  # fmt: skip
    assert done.returncode == 0, f"{done.stdout[-3000:]}\n{done.stderr[-6000:]}"
    result = json.loads((folder / "result.json").read_text())
    print(done.stdout)
    assert result["verdict"] == "all checks passed"
    assert result["faults"] == dict.fromkeys(sorted(KINDS), 1)
    # Every checker has checked something.
    wanted = {
        "log_matching", "entries", "acknowledged", "read", "register_reads", "local_reads", "watched_readings",
        "watched_keys", "contents",
    }  # fmt: skip
    assert {check for check in wanted if not result["checks"].get(check)} == set()
