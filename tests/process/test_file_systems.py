"""Real nodes on file systems that need care. Each node mounts its own, in a mount namespace that ends with it."""

from __future__ import annotations

import base64
import os
import random
import subprocess
from pathlib import Path

import pytest

from appliance.limits import MIB
from tests.mounts import require_mounts
from tests.process.support.client import values_of, write
from tests.process.support.logins import fetch, store_lines
from tests.process.support.nodes import Node


def node_on(steps: str, folder: Path) -> Node:
    """Return a node whose data lies in `folder`/disk, after a shell has done these steps in `folder`."""
    (folder / "disk").mkdir()
    prefix = ("unshare", "--mount", "sh", "-ec", f'(cd "$0"; {steps}); exec "$@"', str(folder))
    return Node("pi", folder / "disk", prefix=prefix)


def data_of(node: Node) -> Path:
    """Return the path by which other mount namespaces see a node's data directory."""
    return Path(f"/proc/{node.pid}/root{node.data}")


def fill(disk: Path, size_bytes: int) -> None:
    """Take every free byte of a file system, but only if it has this size: any other may be the machine's own."""
    figures = os.statvfs(disk)
    assert figures.f_blocks * figures.f_frsize == size_bytes, f"{disk} is not the test's disk"
    with pytest.raises(OSError, match="No space"):
        (disk / "other").write_bytes(bytes(size_bytes))


def test_a_node_in_memory_says_so_and_takes_writes(tmp_path: Path) -> None:
    """The overlay's upper layer is out of sight, as when the initramfs has made it."""
    require_mounts(tmp_path)
    steps = """
        mkdir card memory; mount -t tmpfs tmpfs memory; mkdir -m 700 memory/upper memory/work
        mount -t overlay overlay -o lowerdir=card,upperdir=$0/memory/upper,workdir=$0/memory/work disk
        umount -l memory
    """
    with node_on(steps.strip(), tmp_path) as node:
        node.serve()
        store_lines(node, "hall temperature=21.5 1700000000")
        assert fetch(node, "/readyz").status_code == 200
        problems = fetch(node, "/api/v1/cluster").json()["status"]["problems"]
        (problem,) = (one for one in problems if one["code"] == "data_in_memory")
        assert problem["text"].startswith("the data directory is in memory (an overlay")
        assert "raftberry_written_bytes_uncertain 1.0" in fetch(node, "/metrics").text


def test_a_node_stops_in_order_on_a_disk_without_a_free_byte(tmp_path: Path) -> None:
    require_mounts(tmp_path)
    with node_on("mount -t tmpfs -o size=300M tmpfs disk", tmp_path) as node:
        node.serve()
        node.command("write", "hall", "temperature", "21.5")
        fill(data_of(node), 300 * MIB)
        node.wait_problem("the disk has 0 MiB free")
        assert node.terminate() == 0


def make_image(kind: str, image: Path, size_bytes: int) -> None:
    with image.open("wb") as file:
        file.truncate(size_bytes)
    probe = f'mkfs.{kind} -q "$0" && mount -o loop "$0" "$1"'
    done = subprocess.run(
        ["unshare", "--mount", "sh", "-c", probe, image, image.parent], capture_output=True, check=False
    )
    if done.returncode:
        pytest.skip(f"it needs root, mkfs.{kind}, and a kernel with {kind} and loop devices: {done.stderr!r}")


@pytest.mark.long
@pytest.mark.parametrize(("kind", "options"), [("xfs", "loop"), ("ext4", "loop,lazytime")])
def test_a_recommended_file_system_keeps_readings_through_a_crash_of_the_node(
    tmp_path: Path, kind: str, options: str
) -> None:
    make_image(kind, tmp_path / "image", 1_024 * MIB)
    with node_on(f"mount -o {options} image disk; chmod 700 disk", tmp_path) as node:
        node.serve()
        write(node, "hall", "temperature", [21.5])
        node.checkpoint()
        write(node, "hall", "temperature", [22.5])
        assert "raftberry_written_bytes_uncertain 0.0" in fetch(node, "/metrics").text
        node.kill()
        node.serve()
        assert values_of(node, "hall", "temperature") == [21.5, 22.5]


@pytest.mark.long
def test_a_store_on_a_small_btrfs_disk_keeps_its_size_and_overwrites_in_place(tmp_path: Path) -> None:
    make_image("btrfs", tmp_path / "image", 160 * MIB)
    node = node_on("mount -o loop image disk; chmod 700 disk", tmp_path)
    node.settings = {
        "RAFTBERRY_STORAGE__WHEN_FULL": "drop_oldest",
        "RAFTBERRY_STORAGE__DISK_FREE_MIN": "96MiB",
        "RAFTBERRY_WATCH__KEEP_BYTES": "1MiB",
    }
    rng = random.Random(1)
    with node:
        node.serve()
        disk = data_of(node)
        for turn in range(20):
            lines = "".join(
                f'diary{rng.randrange(3)} note="{base64.b64encode(rng.randbytes(750)).decode()}" '
                f"{1_700_000_000 + 1_000 * turn + place}\n"
                for place in range(1_000)
            )
            store_lines(node, lines)
            node.checkpoint()
        assert "dropping the oldest readings" in node.log
        assert (disk / "store.1/data.mdb").stat().st_size < 12 * MIB, "15 MB have arrived"
        # With copy on write, the files take ever more of the disk at the same size. It takes minutes to get stuck.
        files = ("store.1/data.mdb", "journal/data.mdb", "journal/ring")
        listed = subprocess.run(
            ["lsattr", *files], cwd=disk, capture_output=True, text=True, check=True
        ).stdout
        assert ["C" in line.split()[0] for line in listed.splitlines()] == [True, True, True]
