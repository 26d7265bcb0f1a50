"""When a function that promises durability returns, a power cut changes none of its files.

durable_steps.py takes the steps, on the disk of synced_files.py. `script/check power-cut` cuts within them.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.storage.synced_files import build_library

ROOT = Path(__file__).resolve().parents[2]
SYNC = re.compile(r"(?<!def )\b(fsync|fdatasync|sync_directory)\(")
ONLY_MEASURING = ("host/disk.py", "host/filesystem.py")
EXPECTED = re.compile(r"LOCK\b|^spool had its name before")
"""The lock only names a process. The spool grows in place, and its reader skips a frame that was cut."""


@pytest.mark.slow
def test_a_power_cut_after_a_durable_step_loses_nothing(tmp_path: Path) -> None:
    environment = {"LD_PRELOAD": str(build_library(tmp_path)), "PYTHONPATH": f"{ROOT}:{ROOT}/generated"}
    command = [sys.executable, "-m", "tests.storage.durable_steps", tmp_path]
    found = json.loads(subprocess.check_output(command, env=os.environ | environment))

    assert found["losses"].pop("careless") == [
        "changed has old content",
        "removed returns",
        "renamed is lost",
    ]
    losses = [
        (step, loss) for step, some in found["losses"].items() for loss in some if not EXPECTED.search(loss)
    ]
    assert losses == []
    syncs = {
        f"{path}:{number}"
        for path in ROOT.glob("appliance/**/*.py")
        for number, line in enumerate(path.read_text().splitlines(), start=1)
        if SYNC.search(line) and not str(path).endswith(ONLY_MEASURING)
    }
    assert syncs - set(found["callers"]) == set(), "add a step to durable_steps.py for each of these lines"
