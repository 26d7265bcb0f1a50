"""What restore says about a disk that is too small, and about its progress."""

from __future__ import annotations

import io
import os
import sys
import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from appliance.cli.byte_progress import byte_progress
from appliance.cli.cluster.own_service import OwnService
from appliance.limits import MIB
from appliance.model import Position
from appliance.node.recovery import restore_room
from appliance.state.broker.records import MESSAGE
from appliance.storage.files import disk_full
from appliance.storage.lmdb_store import LmdbInstaller
from appliance.storage.replacement import BUILDING
from appliance.storage.store import StoreBatch
from tests.node.recovery.backups import a_backup, a_state

pytestmark = pytest.mark.slow


def backup_with(table, key):
    """Return a backup of a little more than 10 MiB, nearly all of it in one record."""
    _, store = a_state()
    store.commit(StoreBatch(Position(4, 2), [(table, key, bytes(10 * MIB))]))
    return a_backup(store)


@pytest.fixture
def restore(without_node, tmp_path, monkeypatch):
    def run(*, free_mib, reserved_mib=0, kind="ext4", file=tmp_path / "home.backup"):
        disk = SimpleNamespace(f_frsize=MIB, f_bavail=free_mib, f_bfree=free_mib + reserved_mib)
        monkeypatch.setattr(restore_room, "os", Mock(statvfs=lambda _: disk, geteuid=lambda: 0))
        monkeypatch.setattr(restore_room, "mount_of", lambda _: SimpleNamespace(type=kind))
        return without_node(
            "restore", str(file), "--data", str(tmp_path / "data"), "--name", "new", "--replace"
        )

    (tmp_path / "home.backup").write_bytes(backup_with("outcomes", bytes(8)))
    return run


def test_a_backup_that_cannot_fit_is_refused_before_the_service_stops(restore, tmp_path, monkeypatch):
    monkeypatch.setattr(OwnService, "stopped", Mock(side_effect=AssertionError))
    done = restore(free_mib=10)
    assert done.status == 1
    assert "has 10 MiB free, so at least 1 MiB is missing, and up to 10 MiB. Nothing was changed" in done.err
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize(
    ("disk", "warns"),
    [
        ({"free_mib": 20}, False),
        ({"free_mib": 19}, True),
        ({"free_mib": 11}, True),
        ({"free_mib": 5, "kind": "btrfs"}, True),
        ({"free_mib": 5, "reserved_mib": 6}, True),
    ],
)
def test_a_backup_that_may_fit_is_restored(restore, disk, warns):
    done = restore(**disk)
    assert (done.status, "warning: the backup may not fit" in done.err) == (0, warns), done.err


def test_a_restore_that_fills_the_disk_says_which_and_that_the_old_data_stays(restore, tmp_path, monkeypatch):
    assert restore(free_mib=20).status == 0
    identity = (tmp_path / "data/identity").read_bytes()
    monkeypatch.setattr(LmdbInstaller, "add", Mock(side_effect=disk_full("store install", "cut short")))
    done = restore(free_mib=11)
    assert done.status == 1
    assert (
        f"the disk is full, so the backup does not fit into {tmp_path / 'data'}. Nothing was replaced"
        in done.err
    )
    assert (tmp_path / "data/identity").read_bytes() == identity


def test_what_a_restore_leaves_out_or_deletes_needs_no_room(restore, tmp_path):
    (tmp_path / "data" / BUILDING).mkdir(parents=True)
    (tmp_path / "data" / BUILDING / "half").write_bytes(os.urandom(8 * MIB))
    assert restore(free_mib=5).status == 0
    (tmp_path / "home.backup").write_bytes(backup_with("broker", MESSAGE + bytes(8)))
    assert restore(free_mib=5).status == 0


@pytest.mark.parametrize(("left_out_mib", "status"), [(4, 1), (6, 0)])
def test_a_large_backup_is_judged_by_its_size(restore, monkeypatch, left_out_mib, status):
    monkeypatch.setattr(restore_room, "SCANNED_BYTES_MAX", MIB)
    monkeypatch.setattr(restore_room, "LEFT_OUT_BYTES_MAX", left_out_mib * MIB)
    assert restore(free_mib=5).status == status


def test_a_backup_from_a_pipe_gets_a_warning(restore, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    content = (tmp_path / "home.backup").read_bytes()
    threading.Thread(target=pipe.write_bytes, args=[content], daemon=True).start()
    done = restore(free_mib=5, file=pipe)
    assert (done.status, "from a pipe is not known" in done.err) == (0, True), done.err


@pytest.mark.parametrize(
    ("is_terminal", "total_bytes", "shown"),
    [(True, 4 * MIB + 60, ["50%", "100%"]), (True, None, ["2 MiB", "4 MiB"]), (False, 4 * MIB, [])],
)
def test_only_a_terminal_gets_a_progress_bar(monkeypatch, is_terminal, total_bytes, shown):
    screen = io.StringIO()
    screen.isatty = lambda: is_terminal
    monkeypatch.setattr(sys, "stderr", screen)
    with byte_progress("restoring", total_bytes) as count:
        count(2 * MIB + 30)
        count(2 * MIB)
    assert all(text in screen.getvalue() for text in shown), screen.getvalue()
    assert bool(screen.getvalue()) == is_terminal
    assert ("--]" in screen.getvalue()) == (is_terminal and total_bytes is not None), "a bar needs a total"
