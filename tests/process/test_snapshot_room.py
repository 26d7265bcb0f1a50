"""A node whose disk has no room for a snapshot says so in time, and its advice works."""

from __future__ import annotations

import random
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mounts import require_mounts
from tests.process.support.client import write
from tests.process.support.membership import wait_rebuilt
from tests.process.support.nodes import Cluster, Program, wait_for

SETTINGS = {
    "RAFTBERRY_STORAGE__DISK_FREE_MIN": "1MiB",
    "RAFTBERRY_WATCH__KEEP_BYTES": "1KiB",
    "RAFTBERRY_STORAGE__CHECKPOINT_BYTES": "1MiB",
}


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[tuple[str, ...]]:
    """Yield the words that run a command where the third node's directory is a disk of 100 MiB."""
    require_mounts(tmp_path)
    (tmp_path / "n3").mkdir()
    steps = 'mount -t tmpfs -o size=100M,mode=700 tmpfs "$0"; echo; exec cat'
    words = ["unshare", "--mount", "sh", "-ec", steps, tmp_path / "n3"]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline()
        # Without --root, the command would leave a chroot, and miss the disk.
        yield "nsenter", "--mount", "--root", f"--target={holder.pid}", "--wd"


def write_megabytes(cluster: Cluster, metric: str, count: int) -> None:
    rng = random.Random(1)
    for begin in range(1, 140_000 * count, 35_000):
        write(
            cluster.leader(),
            "mill",
            metric,
            [rng.random() for _ in range(35_000)],
            range(begin, begin + 35_000),
        )
    for node in cluster:
        if node.is_running:
            node.checkpoint()


@pytest.mark.long
@pytest.mark.parametrize("way_out", ["remove other files", "rebuild"])
def test_a_node_without_room_for_a_snapshot_keeps_its_store_and_names_the_way_out(
    tmp_path: Path, small_disk: tuple[str, ...], way_out: str
) -> None:
    def shell(line: str) -> None:
        subprocess.run([*small_disk, "sh", "-ec", line], check=True, capture_output=True)

    with Cluster(tmp_path, program=Program.variant("short_log"), settings=SETTINGS) as cluster:
        small = cluster["n3"]
        small.prefix = small_disk
        cluster.start()
        write_megabytes(cluster, "force", 20)
        assert "snapshot" not in small.problems()
        other = small.data / "other"
        # Any other disk than the small one may be the machine's own.
        shell(f"test $(df --output=size -m {small.data} | tail -n 1) -eq 100")
        shell(f"fallocate -l $(($(df --output=avail -k {small.data} | tail -n 1) - 14000))KiB {other}")
        old_id = small.wait_problem("a snapshot no longer fits on this disk").member_id

        small.terminate()
        write_megabytes(cluster, "torque", 2)
        small.start()
        small.wait_problem("this node needs a snapshot, which could not be written")
        shell(f"test -s {small.data}/store.1/data.mdb")

        if way_out == "rebuild":
            (advice,) = re.findall(r"`(echo [^`]*)`", small.problems())
            shell(advice.replace("sudo ", ""))
        else:
            shell(f"rm {other}")
        small.terminate()
        small.rebuild_after = "1s"
        small.start()
        if way_out == "rebuild":
            wait_rebuilt(small, old_id)
        small.wait_serving()
        cluster.wait_equal_state()
        wait_for("the problem to end", lambda: "needs a snapshot" not in small.problems())
