"""Backup files: written, read back, damaged in every byte; and the data directory made of one."""

from __future__ import annotations

import io
import os
from hashlib import sha256
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from appliance import features
from appliance.errors import CorruptData, DataDirectoryRefused
from appliance.model import MachineId, Position
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.jump import JUMP_MIN
from appliance.node.recovery.restoring import restore
from appliance.state import StateMachine, operations
from appliance.state.settings.operations import set_last_backup
from appliance.storage.directory import DataDirectory
from appliance.storage.lmdb_store import POSITION_KEY, LmdbInstaller
from appliance.storage.records import encode_record
from appliance.storage.store import Record, StoreBatch, full_key
from raftberry.internal.v1.settings_pb2 import LastBackup
from tests.node.recovery.backups import GOLDEN, OLD, a_backup, a_header, a_node, a_state, an_alarmed_state
from tests.state.alarms.home import PHONE
from tests.state.broker import changes
from tests.state.broker.changes import contents_of
from tests.storage.memory import MemoryDisk, MemoryStore


def read(data: bytes) -> list[Record]:
    return list(BackupReader(io.BytesIO(data)).records())


def test_a_backup_is_read_back_unchanged() -> None:
    _, store = a_state()
    data = a_backup(store)
    reader = BackupReader(io.BytesIO(data))
    assert reader.header == a_header()
    with store.snapshot() as stored:
        assert list(reader.records()) == list(stored.records())


def test_no_damaged_byte_goes_unnoticed() -> None:
    data = a_backup(a_state()[1])
    for place in range(len(data)):
        damaged = bytearray(data)
        damaged[place] ^= 0x20
        with pytest.raises(CorruptData):
            read(bytes(damaged))


def test_a_backup_that_ends_early_or_late_is_refused() -> None:
    data = a_backup(a_state()[1])
    for length in range(len(data)):
        with pytest.raises(CorruptData):
            read(data[:length])
    with pytest.raises(CorruptData, match="something follows its end"):
        read(data + b"\0")


def test_a_later_format_is_refused_with_what_to_do() -> None:
    data = bytearray(a_backup(a_state()[1]))
    data[16:18] = b"\0\3"
    with pytest.raises(CorruptData, match="format 3, this version reads up to 2; restore it with the"):
        BackupReader(io.BytesIO(bytes(data)))


def test_a_backup_of_format_1_can_still_be_restored(tmp_path: Path) -> None:
    """The file was made by the first version; it must stay restorable. Its bytes are golden."""
    data = GOLDEN.read_bytes()
    assert sha256(data).hexdigest() == "3a3521f18dff2d406bb8ea3880e808c1bdc756dea096b429a054f06c74570f20"
    restored = restore(BackupReader(io.BytesIO(data)), tmp_path / "data", a_node(), set_aside=None)
    assert (restored.series_count, restored.reading_count, restored.key_count) == (1, 100, 1)
    assert restored.position == Position(4, 2)


def test_the_hash_of_a_state_is_the_same_in_every_version() -> None:
    """`raftberry verify` compares it between nodes of neighbouring versions: a difference puts a node in doubt."""
    backup = BackupReader(io.BytesIO(GOLDEN.read_bytes()))
    installer = MemoryStore(MemoryDisk()).begin_install(Position(backup.header.index, backup.header.term))
    installer.add(backup.records())
    store = installer.finish()
    state = StateMachine.restore(store.snapshot())
    golden = "b4c2c1dc706c2635ae1e22d8e3d823bdfd56c43b169533d8b7476e216e727b6f"
    assert state.hash(store.snapshot()).hex() == golden


def test_a_restored_directory_is_a_new_cluster_of_one_with_the_old_content(tmp_path: Path) -> None:
    state, store = a_state()
    restored = restore(BackupReader(io.BytesIO(a_backup(store))), tmp_path / "data", a_node(), set_aside=None)
    assert restored.cluster_id == 10
    with DataDirectory.open(
        tmp_path / "data", name="new", machine_id=MachineId("machine"), founders=[], draw_member_id=lambda: 1
    ) as directory:
        assert (directory.identity.member_id, directory.identity.cluster_id) == (9, 10)
        assert (
            directory.identity.restored_from
            == BackupReader(io.BytesIO(a_backup(store))).header.cluster_id
            > 0
        )
        with directory.store.snapshot() as reader:
            again = StateMachine.restore(reader)
            # One more entry has raised the level, so that the first write meets today's rules.
            assert again.position == Position(state.position.index + JUMP_MIN + 1, state.position.term)
            assert again.feature_level == features.LEVEL
            assert [member.name for member in again.members()] == ["new"]
            assert again.key("mode") == state.key("mode")
            assert again.producer_highest("p") == 1
            assert list(again.latest("", "")) == list(state.latest("", ""))


def test_a_restored_cluster_knows_its_alarms_but_sends_no_message_that_waited(tmp_path: Path) -> None:
    data = a_backup(an_alarmed_state())
    restored = restore(BackupReader(io.BytesIO(data)), tmp_path / "data", a_node(), set_aside=None)
    assert restored.alarm_targets == (PHONE,)
    with (
        DataDirectory.open(
            tmp_path / "data",
            name="new",
            machine_id=MachineId("machine"),
            founders=[],
            draw_member_id=lambda: 1,
        ) as directory,
        directory.store.snapshot() as reader,
    ):
        alarms = StateMachine.restore(reader).alarms
    assert alarms.state_counts(0) == {"ringing": 1}
    assert (len(alarms.events.by_id), alarms.events.open_count) == (1, 0)


def test_a_restored_broker_has_its_retained_messages_and_sessions_but_no_queues_or_wills(
    tmp_path: Path,
) -> None:
    node = changes.serving_cluster()
    node.apply(operations.found_cluster([OLD]))
    node.state.broker.apply_changes(changes.one_of_each())
    store = MemoryStore(MemoryDisk())
    for batch in node.state.capture_checkpoint().batches(store.snapshot):
        store.commit(batch)
    restore(BackupReader(io.BytesIO(a_backup(store))), tmp_path / "data", a_node(), set_aside=None)
    with (
        DataDirectory.open(
            tmp_path / "data",
            name="new",
            machine_id=MachineId("machine"),
            founders=[],
            draw_member_id=lambda: 1,
        ) as directory,
        directory.store.snapshot() as reader,
    ):
        contents = contents_of(StateMachine.restore(reader).broker)
    kinds = [change.WhichOneof("kind") for change in contents]
    assert kinds == ["set_session", "set_session", "subscribe", "set_retained"]


def test_a_restored_cluster_has_no_last_backup_also_if_the_record_names_no_cluster(tmp_path):
    node = changes.serving_cluster()
    node.apply(set_last_backup(LastBackup(time_unix_nano=1_800_000_000 * 10**9, written_by="old")))
    assert node.state.settings.last_backup != LastBackup()
    store = MemoryStore(MemoryDisk())
    for batch in node.state.capture_checkpoint().batches(store.snapshot):
        store.commit(batch)
    restore(BackupReader(io.BytesIO(a_backup(store))), tmp_path / "data", a_node(), set_aside=None)
    with DataDirectory.open_as_found(tmp_path / "data") as directory, directory.store.snapshot() as reader:
        assert StateMachine.restore(reader).settings.last_backup == LastBackup()


def test_a_directory_in_use_is_left_alone_unless_it_may_be_set_aside(tmp_path: Path) -> None:
    data = a_backup(a_state()[1])
    occupied = tmp_path / "data"
    occupied.mkdir()
    (occupied / "precious").write_bytes(b"1")
    with pytest.raises(DataDirectoryRefused, match="nothing was changed"):
        restore(BackupReader(io.BytesIO(data)), occupied, a_node(), set_aside=None)
    assert [entry.name for entry in tmp_path.iterdir()] == ["data"]
    restore(BackupReader(io.BytesIO(data)), occupied, a_node(), set_aside="discarded.1")
    assert (occupied / "precious").read_bytes() == b"1"
    assert (occupied / "identity").exists()


def test_the_directory_of_a_running_node_is_not_set_aside(tmp_path: Path) -> None:
    data, place = a_backup(a_state()[1]), tmp_path / "data"
    running = DataDirectory.open(
        place, name="old", machine_id=MachineId("machine"), founders=[], draw_member_id=lambda: 7
    )
    with (
        running,
        pytest.raises(DataDirectoryRefused, match=r"is in use by process \d+; stop that node first"),
    ):
        restore(BackupReader(io.BytesIO(data)), place, a_node(), set_aside="discarded.1")
    assert [entry.name for entry in tmp_path.iterdir()] == ["data"]
    restore(BackupReader(io.BytesIO(data)), place, a_node(), set_aside="discarded.1")
    assert (tmp_path / "data/discarded.1" / "identity").exists()


def test_no_node_starts_in_a_directory_that_is_about_to_be_set_aside(tmp_path: Path) -> None:
    place = tmp_path / "data"
    DataDirectory.open(
        place, name="old", machine_id=MachineId("machine"), founders=[], draw_member_id=lambda: 7
    ).close()
    refusals: list[str] = []

    def draw_member_id() -> int:
        with pytest.raises(DataDirectoryRefused) as refused:
            DataDirectory.open(
                place, name="old", machine_id=MachineId("machine"), founders=[], draw_member_id=lambda: 7
            )
        refusals.append(str(refused.value))
        return 9

    node = replace(a_node(), draw_member_id=draw_member_id)
    restore(BackupReader(io.BytesIO(a_backup(a_state()[1]))), place, node, set_aside="discarded.1")
    assert "is in use by process" in refusals[0]


@pytest.mark.parametrize("is_cut_off", [False, True])
@pytest.mark.slow
def test_a_damaged_backup_leaves_no_directory(tmp_path: Path, is_cut_off: bool) -> None:
    data = bytearray(a_backup(a_state()[1]))
    data[-1] ^= 1
    damaged = bytes(data[: len(data) // 2] if is_cut_off else data)
    with pytest.raises(CorruptData):
        restore(BackupReader(io.BytesIO(damaged)), tmp_path / "data", a_node(), set_aside=None)
    assert list(tmp_path.iterdir()) == []
    restore(BackupReader(io.BytesIO(a_backup(a_state()[1]))), tmp_path / "data", a_node(), set_aside=None)
    assert [entry.name for entry in tmp_path.iterdir()] == ["data"]


@pytest.mark.parametrize("key", [full_key("keys", b"mode"), POSITION_KEY])
@pytest.mark.parametrize("fault", ["missing", "another version", "damaged"])
def test_a_disk_that_loses_a_write_is_noticed_before_the_switch(tmp_path, monkeypatch, key, fault):
    finish = LmdbInstaller.finish

    def finish_badly(installer):
        store = finish(installer)
        with store._opened().begin(write=True) as writing:
            record = writing.pop(key)
            if fault == "another version":
                writing.put(key, encode_record(key, bytes(len(record) - 5)))
            elif fault == "damaged":
                writing.put(key, record[:-1] + b"?")
        return store

    monkeypatch.setattr(LmdbInstaller, "finish", finish_badly)
    with pytest.raises(CorruptData, match="what was read back is not what was written"):
        restore(BackupReader(io.BytesIO(a_backup(a_state()[1]))), tmp_path / "data", a_node(), set_aside=None)
    assert not (tmp_path / "data").exists()


@pytest.mark.slow
@pytest.mark.parametrize("value_bytes", [150, 8_000, 300_000])
def test_a_backup_with_a_few_more_records_repeats_long_pieces_of_the_one_before(value_bytes):
    rng, store, piece_bytes = Random(1), MemoryStore(MemoryDisk()), 512 << 10
    count = 6_000_000 // value_bytes

    def backup_with(numbers):
        keys = [series.to_bytes(8) + (10**11 * number).to_bytes(8) for series in (1, 2) for number in numbers]
        store.commit(
            StoreBatch(Position(4, 2), [("blocks", key, rng.randbytes(value_bytes)) for key in keys])
        )
        return a_backup(store)

    first, second = backup_with(range(1, count)), backup_with([0, count])
    pieces = [second[at : at + piece_bytes] for at in range(0, len(second) - piece_bytes, piece_bytes)]
    assert sum(piece in first for piece in pieces) > 0.7 * len(pieces)
    assert len(second) < 1.001 * (2 * count + 2) * (value_bytes + 29)
    with store.snapshot() as stored:
        assert read(second) == list(stored.records())


def test_the_read_back_reads_the_disk_and_not_the_page_cache(tmp_path, monkeypatch):
    def show_the_disk(descriptor, _offset, _size_bytes, advice):
        if advice == os.POSIX_FADV_DONTNEED:
            with open(f"/proc/self/fd/{descriptor}", "r+b") as file:
                content = file.read()
                file.seek(0)
                file.write(content.replace(full_key("keys", b"mode\1"), full_key("keys", b"mood\1")))

    monkeypatch.setattr(os, "posix_fadvise", show_the_disk)
    with pytest.raises(CorruptData, match="what was read back is not what was written"):
        restore(BackupReader(io.BytesIO(a_backup(a_state()[1]))), tmp_path / "data", a_node(), set_aside=None)
