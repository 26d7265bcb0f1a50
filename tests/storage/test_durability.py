"""When a function that promises durability returns, a power cut changes none of its files.

durable_steps.py takes the steps, on the disk of synced_files.py. `script/check power-cut` cuts within them.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from appliance.storage.ring_file import open_journal
from tests.storage.interrupted_copy import COMMITS, PREPARING_COUNT
from tests.storage.journal_files import content
from tests.storage.memory import MemoryDisk, MemoryJournal
from tests.storage.synced_files import build_library

ROOT = Path(__file__).resolve().parents[2]
SYNC = re.compile(r"(?<!def )\b(fsync|fdatasync|sync_directory)\(")
ONLY_MEASURING = ("host/disk.py", "host/filesystem.py")
EXPECTED = re.compile(r"LOCK\b|^spool had its name before")
"""The lock only names a process. The spool grows in place, and its reader skips a frame that was cut."""


def run_with_hooks(module: str, folder: Path, *arguments: str) -> bytes:
    environment = {"LD_PRELOAD": str(build_library(folder)), "PYTHONPATH": f"{ROOT}:{ROOT}/generated"}
    command = [sys.executable, "-m", f"tests.storage.{module}", folder, *arguments]
    return subprocess.check_output(command, env=os.environ | environment)


@pytest.mark.slow
def test_a_power_cut_after_a_durable_step_loses_nothing(tmp_path: Path) -> None:
    found = json.loads(run_with_hooks("durable_steps", tmp_path))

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


@pytest.mark.slow
@pytest.mark.parametrize("interruption", ["power cut", "kill"])
def test_an_interrupted_copy_of_the_journal_loses_no_commit(tmp_path: Path, interruption: str) -> None:
    model = MemoryJournal(MemoryDisk())
    states = [content(model)]
    for operations in COMMITS:
        model.commit(operations)
        states.append(content(model))
    run_with_hooks("interrupted_copy", tmp_path, interruption)

    commit_counts = {root: int(root.name.rpartition("-")[2]) for root in tmp_path.glob("*-after-*")}
    assert set(commit_counts.values()) == set(range(PREPARING_COUNT, len(states)))
    for root, commit_count in commit_counts.items():
        with closing(open_journal(root / "journal", raise_directory_format=lambda: None)) as journal:
            assert content(journal) in states[commit_count : commit_count + 2], root.name
        assert sorted(path.name for path in root.glob("journal/*")) == ["data.mdb", "ring"]
