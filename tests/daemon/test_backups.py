"""Automatic backups: their time, place and number, and the messages when they fail."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from appliance.daemon.backup_folder import BackupFolder
from appliance.daemon.backups import Backups
from appliance.errors import NoLeader
from appliance.node.alarms.interfaces import Delivery, DeliveryVerdict
from appliance.node.recovery.backup_file import encode_backup
from appliance.state.settings.backups import BackupSchedule
from appliance.storage.memory import MemoryDisk, MemoryStore
from raftberry.internal.v1 import backup_pb2
from raftberry.v1 import reading_pb2

DAY_NS = 86_400 * 10**9
NOW_NS = 1_800_000_000 * 10**9


class Clock:
    def __init__(self) -> None:
        self.now_ns = NOW_NS

    def wall_ns(self) -> int:
        return self.now_ns

    def monotonic_ns(self) -> int:
        return self.now_ns


class Scan:
    def __init__(self, chunks: list[bytes]) -> None:
        self._chunks = chunks
        self.is_closed = False

    async def __aiter__(self) -> AsyncIterator[Sequence[bytes]]:
        for chunk in self._chunks:
            yield [chunk]

    async def aclose(self) -> None:
        self.is_closed = True


class FakeNode:
    """A node that returns backups of an empty state and records the messages to alarm targets."""

    def __init__(self) -> None:
        with MemoryStore(MemoryDisk()).snapshot() as reader:
            self.chunks = list(encode_backup(backup_pb2.BackupHeader(node="pi-1"), reader))
        self.scans: list[Scan] = []
        self.said: list[tuple[str, str]] = []
        self.verdict = DeliveryVerdict.SENT
        self.asked: list[int] = []
        self.is_alone = False

    async def backup(self, consistency: int, *, deadline_ns: int | None) -> Any:
        self.asked.append(consistency)
        if self.is_alone and consistency == reading_pb2.CONSISTENCY_LINEARIZABLE:
            raise NoLeader("no majority")
        self.scans.append(Scan(self.chunks))
        return self.scans[-1]

    async def tell_targets(self, text: str, is_wanted: Callable[[str], bool]) -> dict[str, Delivery]:
        names = list(filter(is_wanted, ("phone", "tablet")))
        self.said += [(name, text) for name in names]
        return {name: Delivery(self.verdict) for name in names}


class Home:
    """A node with a backup folder on another disk. The disk is in memory."""

    def __init__(self, data: Path, disk: Path, *, keep: int = 2) -> None:
        self.disk = disk
        self.node, self.clock = FakeNode(), Clock()
        self.recorded: list[int] = []
        schedule = BackupSchedule("pi-1", str(disk), DAY_NS, keep)
        self.backups = Backups(schedule, BackupFolder(disk, data, "pi-1"), self.node, self.clock, self.record)

    async def record(self, newest_ns: int) -> None:
        self.recorded.append(newest_ns)

    async def later(self, duration_ns: int = 0) -> str:
        self.clock.now_ns += duration_ns
        await self.backups.look()
        return self.backups.problem

    @property
    def names(self) -> list[str]:
        return sorted(file.name for file in self.disk.iterdir())


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with TemporaryDirectory(dir="/dev/shm") as disk:
        made = Home(tmp_path, Path(disk))
        yield made
        made.backups.close()


async def test_a_backup_is_taken_when_due_and_the_oldest_is_deleted(home: Home) -> None:
    (home.disk / "holiday.jpg").write_bytes(b"of the family")
    assert await home.later() == ""
    assert home.names == ["holiday.jpg", "raftberry-pi-1-20270115T080000Z.backup"]
    assert await home.later(DAY_NS - 1) == ""
    assert len(home.node.scans) == 1
    assert home.recorded == [NOW_NS, NOW_NS]
    for _ in range(3):
        await home.later(DAY_NS)
    assert home.names == [
        "holiday.jpg",
        "raftberry-pi-1-20270118T075959Z.backup",
        "raftberry-pi-1-20270119T075959Z.backup",
    ]
    assert all(scan.is_closed for scan in home.node.scans)


async def test_backups_with_a_future_date_are_named_and_change_nothing(
    home: Home, caplog: pytest.LogCaptureFixture
) -> None:
    future = [home.disk / f"raftberry-pi-1-{year}0101T000000Z.backup" for year in (2098, 2099)]
    for file in future:
        file.write_bytes(b"by a wrong clock")
    for duration_ns in (0, 60 * 10**9, DAY_NS, 60 * 10**9, DAY_NS):
        assert await home.later(duration_ns) == ""
    assert len(home.node.scans) == 3
    assert [name[15:23] for name in home.names] == ["20270116", "20270117", "20980101", "20990101"]
    assert [caplog.text.count(str(file)) for file in future] == [1, 1]
    assert f"{future[0]} and 1 more" in home.backups.describe()
    for file in future:
        file.unlink()
    await home.later()
    assert home.backups.describe() == ""


async def test_a_clock_that_is_set_back_deletes_no_later_backup(home: Home) -> None:
    await home.later()
    await home.later(DAY_NS)
    names = home.names
    await home.later(-60 * 10**9)
    assert (home.names, home.backups.describe()) == (names, "")
    await home.later(-30 * DAY_NS)
    assert home.names[1:] == names


async def test_nothing_is_written_below_the_mount_point_of_a_missing_disk(tmp_path: Path) -> None:
    place = tmp_path / "usb"
    place.mkdir()
    home = Home(tmp_path, place)
    assert "is the other disk mounted?" in await home.later()
    assert home.names == []
    assert home.backups.describe().startswith(f"no fresh backup: {place}")
    place.rmdir()
    assert "no such file or directory" in await home.later()
    home.backups.close()


async def test_a_backup_without_a_majority_has_the_nodes_own_data(home: Home) -> None:
    home.node.is_alone = True
    assert await home.later() == ""
    assert home.node.asked == [reading_pb2.CONSISTENCY_LINEARIZABLE, reading_pb2.CONSISTENCY_LOCAL]
    assert len(home.names) == 1


async def test_a_new_backup_is_read_back(home: Home) -> None:
    home.node.chunks = home.node.chunks[:-1]
    assert "cannot be restored" in await home.later()
    assert (home.names, home.recorded) == ([], [])


async def test_a_lasting_problem_and_its_end_are_each_reported_once(home: Home) -> None:
    chunks, home.node.chunks = home.node.chunks, [b"rubbish"]
    await home.later()
    assert home.node.said == []
    home.node.verdict = DeliveryVerdict.FAILED
    await home.later(600 * 10**9)
    home.node.verdict = DeliveryVerdict.SENT
    home.node.said.clear()
    await home.later(600 * 10**9)
    await home.later(600 * 10**9)
    assert [name for name, _ in home.node.said] == ["phone", "tablet"]
    assert home.node.said[0][1].startswith("There is no fresh backup: ")
    home.node.said.clear()
    home.node.chunks = chunks
    await home.later(600 * 10**9)
    await home.later(600 * 10**9)
    assert home.node.said == [(name, "There is a fresh backup again.") for name in ("phone", "tablet")]


async def test_what_a_power_cut_left_of_this_nodes_backups_is_deleted(home: Home) -> None:
    others = [".holiday.jpg.0123abcd.partial", ".raftberry-pi-1-b-20270101T000000Z.backup.0123abcd.partial"]
    for name in (*others, ".raftberry-pi-1-20270101T000000Z.backup.0123abcd.partial"):
        (home.disk / name).write_bytes(b"half")
    assert await home.later() == ""
    assert home.names == [*others, "raftberry-pi-1-20270115T080000Z.backup"]
