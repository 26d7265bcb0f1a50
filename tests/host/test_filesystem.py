"""Which directories count as being in memory."""

from __future__ import annotations

from pathlib import Path

import pytest

from appliance.host import filesystem
from appliance.host.checkup import Harm, check_filesystem
from appliance.host.filesystem import memory_below

MOUNTS = """\
1 1 0:1 / / rw - rootfs rootfs rw
2 1 179:2 / / rw - ext4 /dev/root rw
3 2 0:20 / /run rw shared:5 - tmpfs tmpfs rw
4 2 0:21 / /my\\040ram rw - ramfs none rw
5 3 179:2 /data /run/disk rw - ext4 /dev/root rw
6 2 0:22 / /covered rw - tmpfs tmpfs rw
7 6 179:2 /data /covered rw - ext4 /dev/root rw
8 2 252:0 / /zram rw - ext4 /dev/zram0 rw
9 2 0:23 / /btrfs rw - btrfs /dev/zram0 rw
10 2 259:0 / /partition rw - ext4 /dev/ram0p1 rw
11 2 7:0 / /image rw - ext4 /dev/loop0 rw
12 2 7:1 / /itself rw - ext4 /dev/loop1 rw
13 2 254:0 / /encrypted rw - ext4 /dev/mapper/secret rw
14 2 9:0 / /mirror rw - ext4 /dev/md0 rw
15 2 0:24 / /overlay rw - overlay overlay rw,lowerdir=/card,upperdir={root}/upper,workdir=/work
16 2 252:0 / {root}/upper rw - ext4 /dev/zram0 rw
17 2 0:25 / /container rw - overlay overlay rw,lowerdir=/card,upperdir=/run/of/the/host,workdir=/work
"""

DEVICES = {
    "179:2": "mmcblk0/mmcblk0p2",
    "252:0": "zram0",
    "259:0": "ram0/ram0p1",
    "7:0": "loop0",
    "7:1": "loop1",
    "254:0": "dm-0",
    "9:0": "md0",
}


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """Return the kernel's files of a machine with all these mounts."""
    for folder in ("proc/self", "sys/dev/block", "sys/class/block", "upper"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "proc/self/mountinfo").write_text(MOUNTS.format(root=tmp_path))
    devices = tmp_path / "sys/devices"
    for number, name in DEVICES.items():
        (devices / name / "slaves").mkdir(parents=True)
        (tmp_path / "sys/dev/block" / number).symlink_to(devices / name)
        (tmp_path / "sys/class/block" / Path(name).name).symlink_to(devices / name)
        if "/" in name:
            (devices / name / "partition").touch()
    for name, image in (("loop0", "/run/image"), ("loop1", "/itself/image")):
        (devices / name / "loop").mkdir()
        (devices / name / "loop/backing_file").write_text(f"{image}\n")
    for name, below in (("dm-0", "zram0"), ("md0", "zram0"), ("md0", "mmcblk0/mmcblk0p2")):
        (devices / name / "slaves" / Path(below).name).symlink_to(devices / below)
    return tmp_path


@pytest.mark.parametrize(
    ("place", "memory"),
    [
        ("/var/lib", ""),
        ("/run", "tmpfs"),
        ("/running", ""),
        ("/my ram", "ramfs"),
        ("/run/disk", ""),
        ("/covered", ""),
        ("/zram", "zram0"),
        ("/btrfs", "zram0"),
        ("/partition", "ram0"),
        ("/image", "an image on tmpfs"),
        ("/itself", ""),
        ("/encrypted", "zram0"),
        ("/mirror", ""),
        ("/overlay", "an overlay over zram0"),
        ("/container", ""),
    ],
)
def test_the_node_and_doctor_follow_a_directory_to_what_holds_it(place: str, memory: str, root: Path) -> None:
    data = Path(place, "no-such-folder/raftberry")
    assert memory_below(data, root) == memory
    assert (f"it is memory ({memory})" in check_filesystem(data, root).advice) == bool(memory)


def test_without_a_list_of_mounts_nothing_is_claimed(tmp_path: Path) -> None:
    assert memory_below(Path("/run"), tmp_path) == ""
    assert check_filesystem(Path("/run"), tmp_path).harm is Harm.UNKNOWN


def test_a_flushed_page_stays_dirty_in_memory_only(tmp_path: Path) -> None:
    assert filesystem._stays_dirty(Path("/dev/shm"))
    assert not filesystem._stays_dirty(tmp_path)
    assert list(tmp_path.iterdir()) == []
