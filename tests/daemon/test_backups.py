"""Automatic backups: which files count, which are deleted, and when their lack is a problem."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, Any
from unittest.mock import Mock

import pytest

from appliance.daemon.backups import folder as backup_folder
from appliance.daemon.backups.folder import BackupFile, BackupFolder, folder_trouble
from appliance.daemon.backups.runner import Backups
from appliance.daemon.backups.size import will_exceed_soon
from appliance.host.filesystem import FAT_ADVICE, file_bytes_max
from appliance.host.whole_file import whole_file
from appliance.node.recovery.backup_file import BackupReader, encode_backup
from appliance.node.recovery.last_backup import last_backup, record_backup
from appliance.state.settings.backups import BackupSchedule
from raftberry.internal.v1 import backup_pb2
from tests.memory_node import CLUSTER_ID, NOW_NS, MemoryNode, memory_node
from tests.storage.memory import MemoryDisk, MemoryStore
from tests.virtual_loop import in_virtual_time

MINUTE_NS = 60 * 10**9
DAY_NS = 86_400 * 10**9
OTHER_ID = 0xABC


def backup_bytes(cluster_id: int, made_ns: int, index: int = 0) -> bytes:
    header = backup_pb2.BackupHeader(
        cluster_id=cluster_id, time_unix_nano=made_ns, node="node-1", index=index
    )
    with MemoryStore(MemoryDisk()).snapshot() as reader:
        return b"".join(encode_backup(header, reader))


class Home:
    """A node with a backup folder on another disk. The disk is in memory."""

    def __init__(self, node: MemoryNode, data: Path, disk: Path) -> None:
        self.node, self.data, self.disk = node, data, disk
        self.capacity = 100
        """The number of backups for which the disk has space."""

        self.start()

    def start(self, *, keep: int = 2) -> None:
        schedule = BackupSchedule("node-1", str(self.disk), DAY_NS, keep)
        self.backups = Backups(schedule, BackupFolder(self.disk, self.data, "node-1"), self.node)

    def restart(self, *, keep: int = 2) -> None:
        self.backups.folder.close()
        self.start(keep=keep)

    async def later(self, duration_ns: int = 0) -> str:
        self.node.clock.now_ns += duration_ns
        await self.backups.poll()
        return self.backups.problem()

    def put(self, day: int, cluster_id: int = CLUSTER_ID, node: str = "node-1", index: int = 0) -> Path:
        """Write a backup of a day, counted from the start, under the name that released versions give it."""
        made_ns = NOW_NS + day * DAY_NS
        file = self.disk / time.strftime(
            f"raftberry-{node}-%Y%m%dT%H%M%SZ.backup", time.gmtime(made_ns // 10**9)
        )
        file.write_bytes(backup_bytes(cluster_id, made_ns, index))
        return file

    @property
    def files(self) -> list[Path]:
        return sorted(self.disk.iterdir())

    @property
    def days(self) -> list[int]:
        """The days of all backups, counted from the start."""
        return [
            int(file.name.split("-")[3][6:8]) - 5 for file in self.files if file.match("raftberry-node-1-*")
        ]

    @property
    def last_ns(self) -> int:
        return last_backup(self.node).time_unix_nano

    @contextmanager
    def whole_file(self, file: Path, **options: Any) -> Iterator[IO[Any]]:
        with whole_file(file, **options) as out:
            yield out
            if len(self.files) > self.capacity:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def disk_usage(self, _: Path) -> Mock:
        """Report the free space. A full disk has half a backup, unless it is overfull."""
        size_bytes = max((file.stat().st_size for file in self.files), default=0)
        return Mock(free=max(0, self.capacity - len(self.files) + 0.5) * size_bytes)

    @contextmanager
    def asleep(self) -> Iterator[None]:
        away = self.disk.rename(self.disk.with_name("away"))
        yield
        away.rename(self.disk)


@pytest.fixture
async def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Home]:
    with TemporaryDirectory(dir="/dev/shm") as disk:
        Path(disk, "backups").mkdir()
        async with memory_node() as node:
            made = Home(node, tmp_path, Path(disk, "backups"))
            monkeypatch.setattr(backup_folder, "whole_file", made.whole_file)
            monkeypatch.setattr(shutil, "disk_usage", made.disk_usage)
            yield made
            made.backups.folder.close()


def damage(file: Path) -> None:
    """Change the last byte of a file, as a disk does: its size and modification time stay."""
    before, data = file.stat(), file.read_bytes()
    file.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))


async def test_a_backup_is_taken_when_due_and_the_oldest_is_deleted(home: Home) -> None:
    assert await home.later() == ""
    assert [file.name for file in home.files] == ["raftberry-node-1-20260105T100000Z-00000000000000ff.backup"]
    index = home.node.state.position.index
    assert await home.later(DAY_NS - 1) == ""
    home.restart()
    assert await home.later() == ""
    assert (home.days, home.last_ns, home.node.state.position.index) == ([0], NOW_NS, index)
    for duration_ns in (1, DAY_NS, DAY_NS):
        await home.later(duration_ns)
    assert (home.days, home.last_ns) == ([2, 3], NOW_NS + 3 * DAY_NS)


async def test_backups_with_writes_that_an_old_image_lacks_are_never_rotated(home):
    index = home.node.state.position.index
    home.put(-2, index=index)
    later = home.put(-1, index=index + 1)
    kept = later.with_suffix(".ahead.backup")
    advice = f"a backup has writes that this cluster lacks, as after a start from an old image: {kept}; "
    assert (await home.later()).startswith(advice)
    home.restart()
    for _ in range(3):
        assert (await home.later(DAY_NS)).startswith(advice)
    assert home.node.state.position.index > index + 1
    assert home.days == [-1, 2, 3]
    kept.unlink()
    assert await home.later() == ""


async def test_a_node_that_is_behind_its_backup_waits_for_a_majority_to_judge(home):
    files = [home.put(day, index=1_000) for day in (-2, -1)]
    with home.node.without_majority():
        for _ in range(3):
            assert await home.later(DAY_NS) == ""
    assert (home.files[:2], home.days) == (files, [-2, -1, 2, 3])


async def test_the_backups_of_released_versions_count_and_are_rotated(home: Home) -> None:
    for day in (-2, -1, 0):
        home.put(day)
    await home.later()
    assert (home.days, home.last_ns) == ([-2, -1, 0], NOW_NS)
    await home.later(DAY_NS)
    assert home.days == [0, 1]


async def test_the_files_of_other_cluster_ids_do_not_count_are_kept_and_are_named(
    home: Home, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    others = [home.put(day, OTHER_ID) for day in (-2, -1, 0)]
    assert await home.later() == ""
    assert len(home.files) == 4
    for _ in range(3):
        await home.later(DAY_NS)
    assert (home.files[:3], home.days[3:]) == (others, [2, 3])
    (named,) = home.backups.folder.others()
    assert (named.cluster_id, named.count, named.newest_file) == ("0000000000000abc", 3, str(others[-1]))
    assert named.size_bytes == sum(file.stat().st_size for file in others)
    assert caplog.text.count(str(others[-1])) == 1


async def test_manual_backups_and_those_of_another_node_are_not_deleted(home: Home) -> None:
    kept = [home.put(-3).rename(home.disk / "monday.backup"), home.put(-2, node="node-1-b")]
    for _ in range(4):
        await home.later(DAY_NS)
    assert all(file.exists() for file in kept)
    assert len(home.files) == 4


@pytest.mark.parametrize("size_bytes", [0, 20, -1])
async def test_an_empty_or_cut_file_is_no_backup(home: Home, size_bytes: int) -> None:
    file = home.put(0)
    file.write_bytes(file.read_bytes()[:size_bytes])
    await home.later(MINUTE_NS)
    assert home.last_ns == NOW_NS + MINUTE_NS


async def test_a_name_does_not_date_a_backup(home: Home) -> None:
    home.put(-3).replace(home.put(0))
    await home.later(MINUTE_NS)
    assert home.last_ns == NOW_NS + MINUTE_NS


async def test_a_damaged_backup_takes_the_place_of_no_good_one(home: Home) -> None:
    home.put(-2)
    damage(home.put(-1))
    await home.later()
    assert home.days == [-2, 0]


async def test_a_backup_is_read_once_until_it_changes(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    opened: list[str] = []

    def reader(source: IO[bytes], **options: str) -> BackupReader:
        opened.append(options.get("where", "header"))
        return BackupReader(source, **options)

    monkeypatch.setattr(backup_folder, "BackupReader", reader)
    *_, newest = (home.put(day) for day in (-2, -1, 0))
    for _ in range(3):
        await home.later(MINUTE_NS)
    assert opened == ["header", "header", "header", str(newest)]
    os.truncate(newest, 0)
    await home.later()
    assert home.last_ns == NOW_NS + 3 * MINUTE_NS


async def test_a_new_backup_is_read_back(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    @contextmanager
    def damaging(file: Path, **options: Any) -> Iterator[IO[Any]]:
        with whole_file(file, **options) as out:
            yield out
        damage(file)

    monkeypatch.setattr(backup_folder, "whole_file", damaging)
    assert "cannot be restored" in await home.later()
    assert (home.files, home.last_ns) == ([], 0)


async def test_the_record_goes_back_when_its_file_is_lost(home: Home) -> None:
    await home.later()
    await home.later(DAY_NS)
    home.capacity = 0
    home.files[1].unlink()
    assert (await home.later()).startswith("no fresh backup")
    assert home.last_ns == NOW_NS
    home.files[0].unlink()
    await home.later()
    assert home.last_ns == 0


async def test_backups_with_a_future_date_are_named_and_change_nothing(home: Home) -> None:
    future = [home.put(20), home.put(21)]
    for duration_ns in (0, DAY_NS, DAY_NS):
        assert f"a date of the future: {future[0]} and 1 more" in await home.later(duration_ns)
    assert (home.days, home.last_ns) == ([1, 2, 20, 21], NOW_NS + 2 * DAY_NS)
    for file in future:
        file.unlink()
    assert await home.later() == ""


async def test_a_clock_that_is_set_back_deletes_no_later_backup(home: Home) -> None:
    await home.later()
    await home.later(DAY_NS)
    assert await home.later(-MINUTE_NS) == ""
    assert home.days == [0, 1]
    await home.later(-3 * DAY_NS)
    assert home.days == [-2, 0, 1]


async def test_a_sleeping_share_is_a_problem_only_when_the_last_backup_is_old(home: Home) -> None:
    await home.later()
    with home.asleep():
        assert await home.later(MINUTE_NS) == ""
        home.restart()
        assert await home.later(DAY_NS - MINUTE_NS - 1) == ""
        assert await home.later(1) == f"no fresh backup: {home.disk}: no such file or directory"
        assert home.last_ns == NOW_NS
        await record_backup(home.node, NOW_NS + DAY_NS, written_by="node-2")
        assert await home.later(1)
        await record_backup(home.node, NOW_NS + DAY_NS + 1)
        assert await home.later() == ""
    assert await home.later() == ""
    assert home.days == [0, 1]


@pytest.mark.parametrize("keep", [2, 3])
async def test_a_stick_that_holds_exactly_the_kept_backups_gets_new_ones(home: Home, keep: int) -> None:
    home.restart(keep=keep)
    home.capacity = keep
    for _ in range(5):
        assert await home.later(DAY_NS) == ""
    assert home.days == [3, 4, 5][-keep:]


async def test_a_full_disk_gets_new_backups_for_its_oldest_and_the_owner_is_told(home: Home) -> None:
    home.restart(keep=7)
    home.capacity = 3
    problems = [await home.later(DAY_NS) for _ in range(5)]
    assert (home.days, problems[:2]) == ([3, 4, 5], ["", ""])
    home.restart(keep=7)
    assert all("only 3 of 7 backups fit" in one for one in (*problems[2:], await home.later()))
    home.capacity = 7
    assert await home.later() == ""


async def test_a_share_that_reports_no_size_is_not_full(home, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=0, total=0))
    assert await home.later() == ""


async def test_a_quota_that_the_free_space_hides_is_reported_when_it_costs_a_backup(home, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=10**9))
    home.restart(keep=7)
    home.capacity = 3
    assert ["of 7 backups fit" in await home.later(DAY_NS) for _ in range(4)] == [False, False, False, True]
    home.capacity = 7
    assert await home.later(DAY_NS) == ""


async def test_a_damaged_backup_makes_space_before_an_older_sound_one_and_is_named(home):
    home.restart(keep=7)
    home.capacity = 3
    for _ in range(3):
        await home.later(DAY_NS)
    damage(damaged := home.files[1])
    assert f"a backup was found corrupt: {damaged};" in await home.later(DAY_NS)
    assert home.days == [1, 3, 4]
    home.restart(keep=7)
    assert f"a backup was found corrupt: {damaged};" in await home.later()


@pytest.mark.parametrize("harm", [damage, lambda file: os.truncate(file, 9)], ids=["end", "header"])
async def test_a_damaged_backup_is_named_until_the_owner_deletes_it(home, harm):
    for _ in range(2):
        await home.later(DAY_NS)
    harm(damaged := home.files[0])
    home.restart(keep=7)
    for _ in range(2):
        assert f"a backup was found corrupt: {damaged};" in await home.later(DAY_NS)
    for file in home.backups.problem().split("`")[1].removeprefix("sudo rm -f").split():
        await asyncio.to_thread(Path(file).unlink, missing_ok=True)
    assert await home.later() == ""


@pytest.mark.parametrize(
    ("free", "needed", "left"),
    [
        (0.5, 1, [-3, -2, -1]),
        (0.5, 2, [-2, -1]),
        (0, 3, [-1]),
        (0, 3.1, [-4, -3, -2, -1]),
        (99, 1.5, [-2, -1]),
    ],
)
async def test_just_enough_backups_make_space_or_none(home, monkeypatch, free, needed, left):
    (size_bytes,) = {home.put(day).stat().st_size for day in range(-4, 0)}
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=free * size_bytes))
    await home.backups.folder.scan(CLUSTER_ID)
    assert await home.backups.folder.make_space(needed * size_bytes, NOW_NS, index=0) == (len(left) < 4)
    assert home.days == left


@pytest.mark.parametrize(("count", "left"), [(1, [1]), (6, [3, 4, 5, 6])])
async def test_a_disk_that_stays_full_costs_backups_only_once_and_never_the_last(home, count, left):
    home.restart(keep=7)
    for _ in range(count):
        await home.later(DAY_NS)
    home.capacity = 0
    for _ in range(3):
        assert f"no fresh backup: {home.disk} is full" in await home.later(DAY_NS)
    assert home.days == left


async def test_no_good_backup_makes_space_while_the_newer_one_has_rotted(home: Home) -> None:
    await home.later()
    await home.later(DAY_NS)
    damage(home.files[1])
    home.capacity = 0
    for duration_ns in (DAY_NS, MINUTE_NS):
        assert "is full" in await home.later(duration_ns)
    assert (home.days, home.last_ns) == ([0], NOW_NS)


async def test_a_disk_that_other_cluster_ids_fill_is_said_to_hold_them(home: Home) -> None:
    others = [home.put(day, OTHER_ID) for day in (-2, -1)]
    home.capacity = 2
    assert f"2 of other cluster ids, such as {others[1]}" in await home.later()
    assert home.files == others


async def test_nothing_is_written_below_the_mount_point_of_a_missing_disk(home: Home, tmp_path: Path) -> None:
    home.disk = tmp_path / "usb"
    home.disk.mkdir()
    home.restart()
    assert "is the other disk mounted?" in await home.later()
    assert home.files == []


@pytest.mark.parametrize(
    ("line", "is_refused"),
    [
        ("", False),
        ("/dev/sda2 / ext4 defaults 0 1\n\n/swap none swap sw", False),
        (r"LABEL=B {0}/my\040usb/ vfat nofail", True),
        (r"nas:/b {0}/my\040usb/backups nfs", True),
        (r"  #LABEL=B {0}/my\040usb vfat", False),
        ("LABEL=B {0}/my vfat", False),
        (r"{0}/etc {0}/my\040usb none bind", True),
        (r"{0}/my\040usb {0}/my\040usb none bind", False),
    ],
)
def test_a_folder_on_the_systems_disk_is_refused_if_fstab_misses_a_mount(
    tmp_path, monkeypatch, line, is_refused
):
    monkeypatch.setattr(backup_folder, "SYSTEM_ROOT", tmp_path)
    for folder in ("etc", "my usb/backups"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "etc/fstab").write_text(line.format(tmp_path))
    trouble = folder_trouble(tmp_path / "my usb/backups", Path("/dev/shm"))
    assert trouble.endswith("of /etc/fstab is not mounted") if is_refused else trouble == ""


async def test_the_systems_disk_gets_backups_with_a_warning_until_the_folder_was_on_another(
    home, monkeypatch, caplog
):
    with monkeypatch.context() as patch:
        patch.setattr(backup_folder, "SYSTEM_ROOT", home.disk)
        assert [await home.later(), await home.later()] == ["", ""]
    assert (home.days, caplog.text.count("on the system's disk")) == ([0], 1)
    await home.later()
    monkeypatch.setattr(backup_folder, "SYSTEM_ROOT", home.disk)
    home.restart()
    assert "is on the system's disk, unlike before" in await home.later(DAY_NS)
    assert home.days == [0]


@pytest.mark.parametrize(
    ("flags", "ending"),
    [
        ([0], "with the option uid=990"),
        (PermissionError, "uid=990"),
        ([os.ST_RDONLY], "is mounted read-only"),
    ],
)
def test_a_folder_that_takes_no_files_is_refused_with_the_way_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flags, ending: str
) -> None:
    flag = Mock(side_effect=flags)
    monkeypatch.setattr(backup_folder, "SYSTEM_ROOT", Path("/dev/shm"))
    monkeypatch.setattr(os, "statvfs", lambda _: Mock(f_flag=flag()))
    monkeypatch.setattr(os, "access", lambda *_: False)
    monkeypatch.setattr(os, "geteuid", lambda: 990)
    assert folder_trouble(tmp_path, Path("/dev/shm")).endswith(ending)


async def test_a_backup_without_a_majority_is_written_and_recorded_later(home: Home) -> None:
    with home.node.without_majority():
        assert await home.later() == ""
    assert (home.days, home.last_ns) == ([0], 0)
    await home.later(MINUTE_NS)
    assert (home.days, home.last_ns) == ([0], NOW_NS)


async def test_what_a_power_cut_left_is_deleted_if_it_is_of_this_node_and_cluster(home: Home) -> None:
    def leave(name: str, data: bytes = b"") -> Path:
        file = home.disk / f".{name}.0123abcd.partial"
        file.write_bytes(data)
        return file

    leave("raftberry-node-1-20260101T000000Z-00000000000000ff.backup")
    leave("raftberry-node-1-20260101T000000Z.backup", backup_bytes(CLUSTER_ID, NOW_NS)[:-9])
    others = {
        leave("holiday.jpg"),
        leave("raftberry-node-1-b-20260101T000000Z-00000000000000ff.backup"),
        leave("raftberry-node-1-20260101T000000Z-0000000000000abc.backup"),
        leave("raftberry-node-1-20260102T000000Z.backup", backup_bytes(OTHER_ID, NOW_NS)[:-9]),
    }
    assert await home.later() == ""
    assert set(home.disk.glob(".*")) == others


@pytest.mark.parametrize(("kind", "limit"), [("vfat", 2**32 - 1), ("exfat", None), ("cifs", None)])
def test_only_fat_has_a_known_largest_file(tmp_path, kind, limit):
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/mountinfo").write_text(f"2 1 8:1 / /media/usb rw - {kind} /dev/sda1 rw\n")
    assert file_bytes_max(Path("/media/usb/raftberry"), tmp_path) == limit


async def test_a_backup_beyond_the_largest_file_is_not_begun_until_the_disk_changes(home, monkeypatch):
    await home.later()
    limit = Mock(return_value=10)
    writing = Mock(wraps=home.whole_file)
    reading = Mock(wraps=home.node.backup)
    monkeypatch.setattr(backup_folder, "file_bytes_max", limit)
    monkeypatch.setattr(backup_folder, "whole_file", writing)
    monkeypatch.setattr(home.node, "backup", reading)
    assert await home.later() == f"backups will soon be too large for {home.disk}. {FAT_ADVICE}"
    for pause_ns in (DAY_NS, 10 * MINUTE_NS):
        assert await home.later(pause_ns) == f"no fresh backup: it is too large for {home.disk}. {FAT_ADVICE}"
    assert (home.days, writing.call_count, reading.call_count) == ([0], 0, 1)
    limit.return_value = None
    assert (await home.later(10 * MINUTE_NS), home.days) == ("", [0, 1])


@pytest.mark.parametrize(("spare_bytes", "days"), [(-1, []), (0, [0]), (1, [0])])
async def test_a_backup_that_fits_is_written_although_its_store_is_larger(
    home, monkeypatch, spare_bytes, days
):
    limit_bytes = await home.backups._measure() + spare_bytes
    monkeypatch.setattr(backup_folder, "file_bytes_max", lambda _: limit_bytes)
    monkeypatch.setattr(home.backups, "_store_bytes", lambda: 2 * limit_bytes)
    await home.later()
    assert home.days == days


async def test_a_share_that_refuses_the_size_is_tried_daily_or_when_the_store_has_shrunk(home, monkeypatch):
    writing = Mock(side_effect=OSError(errno.EFBIG, "File too large"))
    monkeypatch.setattr(backup_folder, "whole_file", writing)
    for pause_ns, store_bytes, count in ((0, 100, 1), (DAY_NS - 1, 95, 1), (1, 100, 2), (1, 94, 3)):
        monkeypatch.setattr(home.backups, "_store_bytes", Mock(return_value=store_bytes))
        assert FAT_ADVICE in await home.later(pause_ns)
        assert writing.call_count == count


@pytest.mark.parametrize(
    ("store_bytes", "daily_sizes", "is_warned"),
    [
        (2_999, [], False),
        (3_000, [], True),
        (2_900, [2_900, 2_900], False),
        (1_200, [1_200, 1_000, 800], False),
        (1_201, [1_201, 1_000, 800], True),
    ],
)
def test_the_largest_file_is_near_at_three_quarters_or_two_weeks_ahead(store_bytes, daily_sizes, is_warned):
    files = [BackupFile(Path(), size, 0, 1, NOW_NS - age * DAY_NS, 0) for age, size in enumerate(daily_sizes)]
    assert will_exceed_soon(4_000, store_bytes, files) is is_warned


async def test_a_large_backup_is_synced_in_parts(home, monkeypatch):
    synced_at = []
    monkeypatch.setattr(backup_folder, "SYNC_EVERY_BYTES", 20)
    monkeypatch.setattr(backup_folder, "sync_file", lambda out: synced_at.append(out.tell()))

    async def chunks():
        for _ in range(5):
            yield [bytes(10)]

    await home.backups.folder.write(chunks(), NOW_NS)
    assert synced_at == [20, 40]


@pytest.mark.parametrize(("attempt_s", "period_s"), [(1, 7), (3, 12)])
@in_virtual_time
async def test_a_long_attempt_that_fails_is_followed_by_a_longer_pause(monkeypatch, attempt_s, period_s):
    monkeypatch.setattr("appliance.daemon.backups.runner.RETRY_S", 6)
    began_s = asyncio.Queue()

    async def scan(_):
        began_s.put_nowait(asyncio.get_running_loop().time())
        await asyncio.sleep(attempt_s)
        raise OSError(errno.EIO, "Input/output error")

    node = Mock(**{"cluster_clock.wall_ns.return_value": NOW_NS})
    backups = Backups(BackupSchedule("node-1", "/media/usb", DAY_NS, 2), Mock(scan=scan), node)
    running = asyncio.create_task(backups.run())
    first_s = await began_s.get()
    assert await began_s.get() - first_s == pytest.approx(period_s)
    running.cancel()
    await asyncio.wait([running])
