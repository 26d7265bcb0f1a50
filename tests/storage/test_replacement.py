"""A restore works inside its directory, and leaves the old or the new data wherever it is cut off."""

from __future__ import annotations

import io
import os
import shutil
from pathlib import Path

import pytest

from appliance.errors import DataDirectoryRefused
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.restoring import restore
from appliance.storage.directory import DataDirectory, stored_name
from appliance.storage.remains.at_rest import at_rest
from appliance.storage.replacement import pending_replacement
from tests.node.recovery.test_backup_file import a_backup, a_node, a_state

ASIDE = "discarded.1"


def start(path: Path) -> tuple[str, int]:
    """Open the directory as a start does, and return the node's name and the index of its checkpoint."""
    name = stored_name(path) or "old"
    with DataDirectory.open(
        path, name=name, machine_id="machine", founders=[], draw_member_id=lambda: 7
    ) as opened:
        opened.journal.recover()
        return name, opened.store.checkpoint().index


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
    assert (start(disk), (disk / "lost+found").exists()) == (("new", 4), True)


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
        if outcomes[-1] == ("new", 4):
            assert (files_of(cut), files_of(cut / ASIDE)) == (files_of(data), old)
        else:
            assert old.items() <= files_of(cut).items()
    assert set(outcomes) == {("old", 1), ("new", 4)}
    assert outcomes == sorted(outcomes, reverse=True)
    restore_in(cuts[0])
    assert (start(cuts[0]), list(cuts[0].glob("restore.*"))) == (("new", 4), [])
