"""A backup from journal and store holds what a checkpoint at the log's end holds, and writes nothing."""

from __future__ import annotations

import io
from pathlib import Path

import pytest

from appliance.model import Position
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.stored_backup import backup_of_directory, backup_with_log
from appliance.state import StateMachine
from appliance.storage.overlay import Overlay
from appliance.storage.store import StoreBatch
from raftberry.internal.v1 import backup_pb2
from tests.node.recovery.founders import LAST, make_founder, open_directory
from tests.simulation.schedule import SECOND_NS
from tests.simulation.script import calm_world
from tests.storage.memory import MemoryDisk, MemoryJournal, MemoryStore


def backup_of(disk: MemoryDisk) -> BackupReader:
    chunks = backup_with_log(
        backup_pb2.BackupHeader(), MemoryStore(disk).snapshot(), MemoryJournal(disk), None
    )
    return BackupReader(io.BytesIO(b"".join(chunks)))


@pytest.mark.parametrize("is_tiny", [True, False], ids=["after checkpoints", "without a checkpoint"])
@pytest.mark.slow
def test_a_backup_holds_the_log_beyond_checkpoint_and_commit_index(is_tiny: bool) -> None:
    with calm_world(size=1, is_tiny=is_tiny) as world:
        world.run_for(SECOND_NS)
        disk = world.machines[0].disk
        world.run_until(lambda: disk.journal_state().last.index > disk.image.position.index + 1)
        disk = disk.copy()
    before = (disk.image, disk.state)
    backup = backup_of(disk)
    last = disk.journal_state().last
    assert disk.journal_state().hard_state.commit_index < last.index
    assert Position(backup.header.index, backup.header.term) == last
    assert (disk.image, disk.state) == before

    store = MemoryStore(disk)
    state = StateMachine.restore(store.snapshot())
    for entry, index, term in MemoryJournal(disk).read(
        state.position.index + 1, count_max=9_999, bytes_max=1 << 30
    ):
        state.apply_entry(index, term, entry)
    for batch in state.capture_checkpoint().batches(store.snapshot):
        store.commit(batch)
    assert list(backup.records()) == list(store.snapshot().records())
    assert list(backup_of(disk).records()) == list(store.snapshot().records())


def test_a_backup_of_a_directory_holds_the_entries_of_the_ring(tmp_path: Path) -> None:
    make_founder(tmp_path)
    assert b"k%d" % LAST in (tmp_path / "data/journal/ring").read_bytes()
    with open_directory(tmp_path) as directory:
        backup = BackupReader(io.BytesIO(b"".join(backup_of_directory(directory, wall_ns=1))))
    assert backup.header.index == LAST


def test_an_overlay_shows_what_the_store_would_hold() -> None:
    store = MemoryStore(MemoryDisk())
    store.commit(
        StoreBatch(Position(2, 1), [("keys", key, b"0") for key in (b"a", b"b1", b"b2", b"c", b"d")])
    )
    overlay = Overlay.over(store.snapshot())
    for batch in (
        StoreBatch(Position(3, 1), [("keys", b"b3", b"1"), ("keys", b"c", b"1"), ("meta", b"b", b"1")]),
        StoreBatch(
            Position(4, 1), [("keys", b"b2", b"2")], [("keys", b"a"), ("keys", b"b2")], [("keys", b"b")]
        ),
        StoreBatch(Position(5, 1), [("keys", b"a", b"3")], [("keys", b"c")]),
    ):
        store.commit(batch)
        overlay = overlay.after(batch)
        stored = store.snapshot()
        assert (overlay.position, list(overlay.records())) == (stored.position, list(stored.records()))
        assert list(overlay.keys("keys")) == list(stored.keys("keys"))
        assert list(overlay.scan("keys", b"b2", b"c")) == list(stored.scan("keys", b"b2", b"c"))
        for key in (b"a", b"b1", b"b2", b"b3", b"c", b"d"):
            assert overlay.get("keys", key) == stored.get("keys", key)
