"""Backups that a command begins and ends, the record of the newest one, and its reminder."""

from __future__ import annotations

import asyncio
import stat
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import grpc
import pytest

from appliance import limits
from appliance.alarms.problem_notifier import END_AFTER_NS
from appliance.api.services.backups import BackupService
from appliance.config.sections import BackupOptions
from appliance.daemon.backups import folder as backup_folder
from appliance.daemon.backups import keeper as backup_keeper
from appliance.daemon.backups.keeper import BackupKeeper
from appliance.node.recovery.last_backup import AHEAD_NS_MAX, REMIND_AFTER_NS, is_overdue, record_backup
from appliance.problems import PROBLEMS
from appliance.rpc.methods import (
    BACKUP,
    GET_BACKUPS,
    RECORD_BACKUP,
    SET_BACKUP_REMINDER,
    START_BACKUPS,
    STOP_BACKUPS,
)
from appliance.state.alarms.operations import set_alarm_target
from appliance.state.alarms.rules import Target
from appliance.state.settings import operations
from appliance.state.settings.backups import BackupSchedule
from raftberry.internal.v1.settings_pb2 import LastBackup
from raftberry.v1 import reading_pb2
from tests.api.harness import Api, serving
from tests.memory_node import CLUSTER_ID, NOW_NS, MemoryNode, memory_cluster, memory_node, until

pytestmark = pytest.mark.slow

DAY_NS = 86_400 * 10**9


@pytest.fixture
def disk() -> Iterator[Path]:
    with TemporaryDirectory(dir="/dev/shm") as made:
        yield Path(made)


@asynccontextmanager
async def keeping(
    node: MemoryNode, data: Path, folder: str = "", *, is_service: bool = False
) -> AsyncIterator[Api]:
    keeper = BackupKeeper(BackupOptions(folder=folder), data, node, is_service=is_service)
    node.other_problems.append(keeper.problems)
    async with keeper.running(), serving(node, extras=[BackupService(node, keeper)]) as api:
        yield api


def has_backup_problem(node: MemoryNode) -> bool:
    return any(problem.code == "backup" for problem in node.status().problems or ())


async def test_backups_begin_at_once_move_to_another_node_and_end_from_any(
    tmp_path: Path, disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backup_keeper, "FOLLOW_EVERY_S", 0.01)
    async with (
        memory_cluster(3) as (first, second, third),
        keeping(first, tmp_path) as one,
        keeping(second, tmp_path) as two,
    ):
        await one.call(START_BACKUPS, folder=str(disk), every_nano=DAY_NS, keep=2)
        await until(lambda: third.state.settings.last_backup.written_by == "node-1")
        (file,) = disk.iterdir()
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        second.pass_time(2 * 10**9)
        moved = await two.call(START_BACKUPS, folder=str(disk), every_nano=DAY_NS, keep=3)
        assert moved.replaced_node == "node-1"
        await until(lambda: first.state.settings.last_backup.written_by == "node-2")
        shown = await one.call(GET_BACKUPS)
        assert (shown.node, shown.folder, shown.keep, shown.is_overdue) == ("node-2", str(disk), 3, False)
        await first.commit(operations.set_backup_schedule(BackupSchedule("node-1", "/missing", DAY_NS, 1)))
        await until(lambda: has_backup_problem(first))
        assert not has_backup_problem(second)
        await two.call(STOP_BACKUPS)
        await until(lambda: not has_backup_problem(first))
        assert len(list(disk.iterdir())) == 2


async def test_a_repeated_schedule_retries_a_failed_backup_but_ends_no_running_one(
    tmp_path: Path, disk: Path
) -> None:
    schedule = {"folder": str(disk), "every_nano": DAY_NS, "keep": 2}
    may_go_on = asyncio.Event()
    async with memory_node() as node, keeping(node, tmp_path) as api:
        with patch.object(node, "backup", side_effect=OSError("unplugged")):
            await api.call(START_BACKUPS, **schedule)
            await until(lambda: has_backup_problem(node))

        async def held_backup(*arguments, **options):
            await may_go_on.wait()
            return await MemoryNode.backup(node, *arguments, **options)

        with patch.object(node, "backup", side_effect=held_backup) as backup:
            await api.call(START_BACKUPS, **schedule)
            await until(lambda: backup.called)
            await api.call(START_BACKUPS, **schedule)
            may_go_on.set()
            await until(lambda: node.state.settings.last_backup.written_by)
        assert backup.call_count == 1


async def test_a_wrong_schedule_is_refused_and_changes_nothing(tmp_path: Path, disk: Path) -> None:
    good = {"folder": str(disk), "every_nano": limits.BACKUP_EVERY_NS_MIN, "keep": 1}
    longest = "/a" * (limits.BACKUP_FOLDER_BYTES_MAX // 2)
    async with memory_node() as node, keeping(node, tmp_path) as api:
        for wrong in (
            {"folder": "usb"},
            {"folder": "/a\0"},
            {"folder": f"{longest}a"},
            {"every_nano": limits.BACKUP_EVERY_NS_MIN - 1},
            {"keep": 0},
        ):
            assert (
                await api.refusal(START_BACKUPS, **good | wrong)
            ).code() is grpc.StatusCode.INVALID_ARGUMENT
        for folder, why in ((str(tmp_path), "is the other disk mounted"), (longest, "no such file")):
            assert why in (await api.refusal(START_BACKUPS, **good | {"folder": folder})).details()
        assert node.state.settings.backup_schedule is None
        await api.call(START_BACKUPS, **good)


async def test_the_service_refuses_a_folder_that_would_not_outlast_it(
    tmp_path: Path, disk: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root, beside = disk / "media", disk / "media-2"
    root.mkdir()
    beside.mkdir()
    (root / "link").symlink_to(beside)
    monkeypatch.setattr(backup_folder, "SERVICE_ROOTS", (str(root),))
    async with memory_node() as node, keeping(node, tmp_path, is_service=True) as api:
        for folder in (beside, root / "link", root / ".."):
            refusal = await api.refusal(START_BACKUPS, folder=str(folder), every_nano=DAY_NS, keep=1)
            assert "the service cannot keep files there" in refusal.details()
        await api.call(START_BACKUPS, folder=str(root), every_nano=DAY_NS, keep=1)


@pytest.mark.parametrize("known_ahead_ns", [-DAY_NS, DAY_NS])
async def test_a_configured_folder_is_written_to_and_its_backup_replaces_an_older_or_future_record(
    tmp_path: Path, disk: Path, known_ahead_ns: int
) -> None:
    async with memory_node() as node:
        await record_backup(node, node.wall_ns() + known_ahead_ns)
        async with keeping(node, tmp_path, str(disk)) as api:
            await until(lambda: node.state.settings.last_backup.written_by)
            assert (await api.call(GET_BACKUPS)).folder == str(disk)
            assert "backup.folder" in (await api.refusal(STOP_BACKUPS)).details()
            refusal = await api.refusal(START_BACKUPS, folder=str(disk), every_nano=DAY_NS, keep=1)
            assert "backup.folder" in refusal.details()


async def test_a_schedule_whose_node_is_no_member_is_a_problem(tmp_path: Path) -> None:
    async with memory_node() as node, keeping(node, tmp_path):
        await node.commit(operations.set_backup_schedule(BackupSchedule("gone", "/media/usb", DAY_NS, 1)))
        assert node.status().alarms[-1].startswith("no fresh backup: gone wrote them and is no member")
        await node.commit(operations.set_backup_schedule(None))
        assert not any("backup" in text for text in node.status().alarms)


async def test_the_reminder_rests_for_30_days_after_a_manual_backup_and_can_be_switched_off(
    tmp_path: Path,
) -> None:
    async with memory_node() as node, keeping(node, tmp_path) as api:
        assert (await api.call(GET_BACKUPS)).is_overdue
        await api.call(SET_BACKUP_REMINDER, reminds=False)
        assert not (await api.call(GET_BACKUPS)).is_overdue
        await api.call(SET_BACKUP_REMINDER, reminds=True)
        await api.call(RECORD_BACKUP)
        for age_ns, expected in (
            (REMIND_AFTER_NS, False),
            (REMIND_AFTER_NS + 1, True),
            (-AHEAD_NS_MAX, False),
            (-AHEAD_NS_MAX - 1, True),
        ):
            node.clock.now_ns = NOW_NS + age_ns
            assert is_overdue(node) == expected


async def test_a_backup_counts_when_its_client_reports_it_and_not_when_it_is_sent(tmp_path: Path) -> None:
    async with memory_node() as node, keeping(node, tmp_path) as api:
        assert await api.call(BACKUP)
        for wrong in ({"cluster_id": "0000000000000abc"}, {"time_unix_nano": NOW_NS + AHEAD_NS_MAX + 1}):
            assert not (await api.call(RECORD_BACKUP, **wrong)).is_counted
        with node.without_majority():
            assert await api.call(BACKUP, consistency=reading_pb2.CONSISTENCY_LOCAL)
            assert not (await api.call(RECORD_BACKUP)).is_counted
        assert node.state.settings.last_backup == LastBackup()
        for made_ns in (NOW_NS - 5, NOW_NS - 9):
            answer = await api.call(RECORD_BACKUP, cluster_id="00000000000000ff", time_unix_nano=made_ns)
            assert answer.is_counted
        assert (await api.call(GET_BACKUPS)).last_unix_nano == NOW_NS - 5


@pytest.mark.parametrize(("cluster_id", "counts"), [(CLUSTER_ID, True), (0, True), (0xABC, False)])
async def test_the_record_of_an_earlier_cluster_id_does_not_count(
    tmp_path: Path, cluster_id: int, counts: bool
) -> None:
    async with memory_node() as node, keeping(node, tmp_path) as api:
        await node.commit(
            operations.set_last_backup(
                LastBackup(time_unix_nano=NOW_NS, written_by="", cluster_id=cluster_id)
            )
        )
        shown = await api.call(GET_BACKUPS)
        assert (shown.last_unix_nano, shown.is_overdue) == ((NOW_NS, False) if counts else (0, True))


async def test_the_record_gets_the_cluster_id() -> None:
    async with memory_node() as node:
        await record_backup(node, NOW_NS)
        assert node.state.settings.last_backup == LastBackup(
            time_unix_nano=NOW_NS, written_by="", cluster_id=CLUSTER_ID
        )


async def test_every_target_is_notified_of_a_lasting_lack_of_backups_and_of_its_end(tmp_path: Path) -> None:
    async with memory_node() as node, keeping(node, tmp_path) as api:
        await node.commit(
            set_alarm_target(Target("phone", "ntfy", "https://ntfy.example/a", wants_node_problems=False))
        )
        await node.commit(operations.set_backup_schedule(BackupSchedule("gone", "/media/usb", DAY_NS, 1)))
        await node.wait(60 * 10**9)
        assert node.outbox.messages == []
        await node.wait(PROBLEMS["backup"].notify.after_ns)
        await api.call(STOP_BACKUPS)
        await node.wait(END_AFTER_NS)
        told, ended = (message.note for message in node.outbox.messages)
        assert told.startswith("Node node-1: no fresh backup: ")
        assert ended == "Node node-1: its backups are in order again."
