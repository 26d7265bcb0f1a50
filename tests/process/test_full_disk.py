"""Real processes on a disk that is full."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import grpc
import pytest

from appliance.storage.lmdb_files import CheckDepth
from appliance.storage.lock import DirectoryLock
from tests.mounts import require_mounts
from tests.process.support.nodes import Node, Program

COMMIT = """
import sys
from pathlib import Path
from appliance.errors import DiskFull
from appliance.model import Position
from appliance.storage.lmdb_store import LmdbStore
from appliance.storage.store import StoreBatch

store = LmdbStore.create(Path(sys.argv[1]))
try:
    store.commit(StoreBatch(Position(2, 1), [("blocks", b"large", bytes(3 << 20))]))
except DiskFull as error:
    print(error)
"""


def on_small_disk(folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    require_mounts(folder)
    steps = 'mount -t tmpfs -o size=2M tmpfs "$0"; exec "$@"'
    command = ["unshare", "--mount", "sh", "-ec", steps, str(folder), sys.executable, *words]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.slow
def test_a_short_write_of_lmdb_says_that_the_disk_is_full(tmp_path: Path) -> None:
    done = on_small_disk(tmp_path, "-c", COMMIT, str(tmp_path))
    assert done.stdout.startswith("store commit: the disk is full (a write was cut short)"), done.stderr


FAILING_CHECKPOINTS = """
import os
from appliance import errors
from appliance.__main__ import main
from appliance.replication.integrity import scrub
from appliance.storage.lmdb_store import LmdbStore

def fail(*_):
    raise getattr(errors, os.environ["FAILURE"])("store commit failed")

LmdbStore.commit = fail
# A scrub that ends would reset the count of crashes.
scrub.AFTER_CRASH_DELAY_NS = 10**15
main()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failure", "depth"), [("DiskFull", CheckDepth.RECENT), ("StorageFailed", CheckDepth.FULL)]
)
def test_only_repeated_exits_for_another_cause_lead_to_the_full_check(tmp_path, failure, depth):
    program = Program("failing", command=(sys.executable, "-c", FAILING_CHECKPOINTS))
    with Node("pi", tmp_path / "data", program=program, settings={"FAILURE": failure}) as node:
        for number in range(2):
            node.serve()
            node.command("kv", "put", "note", str(number))
            with pytest.raises(grpc.RpcError):
                node.checkpoint()
            assert node.wait_exit() == 1
        lock = DirectoryLock(node.data)
        lock.release()
        assert lock.due_depth is depth
