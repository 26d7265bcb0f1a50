"""A restore works inside its directory, and leaves the old or the new data wherever it is cut off."""

from __future__ import annotations

import io
import os
import re
import shutil
from pathlib import Path

import pytest

import appliance
from appliance.errors import DataDirectoryRefused
from appliance.model import MachineId
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.jump import JUMP_MIN
from appliance.node.recovery.restoring import restore
from appliance.storage.directory import DataDirectory, discard
from appliance.storage.identity import stored_name
from appliance.storage.remains.at_rest import at_rest
from appliance.storage.replacement import pending_replacement
from tests.node.recovery.backups import a_backup, a_node, a_state

ASIDE = "discarded.1"


def start(path: Path) -> tuple[str, int]:
    """Open the directory as a start does, and return the node's name and the index of its checkpoint."""
    name = stored_name(path) or "old"
    with DataDirectory.open(
        path, name=name, machine_id=MachineId("machine"), founders=[], draw_member_id=lambda: 7
    ) as opened:
        opened.journal.recover()
        return name, opened.store.checkpoint().index % JUMP_MIN


def restore_in(path: Path, set_aside: str | None = ASIDE) -> None:
    restore(BackupReader(io.BytesIO(a_backup(a_state()[1]))), path, a_node(), set_aside=set_aside)


def files_of(path: Path) -> dict[Path, bytes]:
    return {
        one.relative_to(path): one.read_bytes()
        for one in path.rglob("*")
        if one.is_file() and one.name != "LOCK"
    }


def test_a_link_to_a_fresh_disk_and_its_directory_stay_as_they_are(tmp_path):
    disk, link = tmp_path / "disk", tmp_path / "data"
    (disk / "lost+found").mkdir(parents=True)
    link.symlink_to(disk)
    inode = disk.stat().st_ino
    restore_in(link, None)
    restore_in(link)
    assert (link.readlink(), disk.stat().st_ino, sorted(tmp_path.iterdir())) == (disk, inode, [link, disk])
    assert (start(disk), (disk / "lost+found").exists()) == (("new", 5), True)


@pytest.mark.parametrize("way", ["restore", "join", "rebuild"])
def test_the_owners_files_and_data_that_was_set_aside_stay_in_place(tmp_path, way):
    start(tmp_path)
    others = [
        tmp_path / one for one in ("photos/1.jpg", "store.backup", "store.1.copy/x", "unused.2/identity")
    ]
    for file in others:
        file.parent.mkdir(exist_ok=True)
        file.touch()
    if way == "restore":
        restore_in(tmp_path)
    else:
        discard(tmp_path, keep_in=ASIDE if way == "join" else "")
    start(tmp_path)
    assert [file for file in others if not file.exists()] == []


def test_every_documented_file_of_a_node_is_set_aside(tmp_path):
    page = (Path(appliance.__file__).parent / "tsdb/format/README.md").read_text()
    table = page.partition("## The data directory")[2].split("\n\n")[2]
    cells = "".join(row.split("|")[1] for row in table.splitlines())
    names = set(re.findall(r" `([\w.-]+)", cells.replace(".N", ".7").replace("MEMBER_ID", "0a")))
    names = {one for one in names if not one.startswith(("LOCK", "restore.", "discarded.", "unused."))}
    for name in names:
        (tmp_path / name).touch()
    restore_in(tmp_path)
    assert set(os.listdir(tmp_path / ASIDE)) == names


@pytest.mark.parametrize("use", [restore_in, start])
@pytest.mark.parametrize("below", ["", "data"])
def test_a_link_to_a_missing_disk_is_named(tmp_path, use, below):
    (tmp_path / "link").symlink_to(tmp_path / "ssd")
    with pytest.raises(DataDirectoryRefused, match=r"link is a link to .*ssd, which does not exist"):
        use(tmp_path / "link" / below)
    assert os.listdir(tmp_path) == ["link"]


def test_a_mount_in_the_way_is_refused_before_any_change(tmp_path, monkeypatch):
    start(tmp_path)
    before = files_of(tmp_path)
    monkeypatch.setattr(os.path, "ismount", lambda path: path == tmp_path / "journal")
    with pytest.raises(DataDirectoryRefused, match="journal is a mount point"):
        restore_in(tmp_path)
    assert files_of(tmp_path) == before


@pytest.mark.slow
@pytest.mark.parametrize("has_node", [True, False])
def test_a_cut_at_any_step_leaves_the_old_or_the_new_data(tmp_path, monkeypatch, has_node):
    data, cuts = tmp_path / "data", []
    data.mkdir()
    if has_node:
        start(data)
        (data / "QUARANTINED").write_text("why")
    old = files_of(data)

    def after_a_copy(step):
        def take(*arguments, **options):
            cuts.append(shutil.copytree(data, tmp_path / str(len(cuts))))
            return step(*arguments, **options)

        return take

    with monkeypatch.context() as patch:
        for name in ("rename", "replace", "rmdir"):
            patch.setattr(os, name, after_a_copy(getattr(os, name)))
        restore_in(data)
    outcomes = []
    for cut in cuts:
        if pending_replacement(cut):
            with pytest.raises(DataDirectoryRefused, match="was interrupted"), at_rest(cut):
                pass
        outcomes.append(start(cut))
        if outcomes[-1] == ("new", 5):
            assert (files_of(cut), files_of(cut / ASIDE)) == (files_of(data), old)
        else:
            assert old.items() <= files_of(cut).items()
    assert set(outcomes) == {("old", 1), ("new", 5)}
    assert outcomes == sorted(outcomes, reverse=True)
    restore_in(cuts[0])
    assert (start(cuts[0]), list(cuts[0].glob("restore.*"))) == (("new", 5), [])


@pytest.mark.parametrize("way", ["restore", "join"])
def test_moved_files_are_durable_in_both_directories_before_the_next_stage(tmp_path, monkeypatch, way):
    """A file system may store the next stage first. After a power cut, a start would then skip the lost moves."""
    start(tmp_path)
    unsynced, moved = set(), []
    rename, fsync = os.rename, os.fsync

    def require_synced():
        assert not unsynced, f"after moving {moved}"

    def renaming(source, target):
        source, target = Path(source), Path(target)
        if source.parent == target.parent:
            require_synced()
        else:
            moved.append(source.name)
            unsynced.update(one.parent.stat().st_ino for one in (source, target))
        rename(source, target)

    def syncing(descriptor):
        unsynced.discard(os.fstat(descriptor).st_ino)
        fsync(descriptor)

    def after_the_syncs(remove):
        def removing(*arguments, **options):
            require_synced()
            remove(*arguments, **options)

        return removing

    monkeypatch.setattr(os, "rename", renaming)
    monkeypatch.setattr(os, "fsync", syncing)
    for name in ("rmdir", "unlink"):
        monkeypatch.setattr(os, name, after_the_syncs(getattr(os, name)))
    if way == "restore":
        restore_in(tmp_path)
    else:
        discard(tmp_path, keep_in=ASIDE)
        start(tmp_path)
    require_synced()
    assert "journal" in moved
