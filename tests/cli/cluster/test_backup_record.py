"""When the command `backup` has the cluster record its file."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

from appliance.errors import NoLeader
from appliance.node.recovery.backup_file import BackupReader
from tests.cli.conftest import Raftberry
from tests.cli.served_node import ServedNode


def test_a_backup_counts_only_if_its_file_was_written(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path
) -> None:
    failed = raftberry("backup", "/dev/full")
    assert (failed.status, node.node.state.settings.last_backup.time_unix_nano) == (1, 0)
    assert raftberry("backup", str(tmp_path / "file")).status == 0
    with (tmp_path / "file").open("rb") as source:
        made_ns = BackupReader(source).header.time_unix_nano
    assert node.node.state.settings.last_backup.time_unix_nano == made_ns


def test_no_backup_of_the_cluster_is_written_without_a_majority(raftberry, node, tmp_path):
    file = tmp_path / "home.backup"
    with patch.object(node.node.core.engine, "silence", lambda: NoLeader("no leader is known")):
        assert raftberry("backup", str(file), "--timeout", "1s").status
        assert not file.exists()
    assert raftberry("backup", str(file)).status == 0


def test_a_backup_to_fat_is_written_after_a_warning(raftberry, node, tmp_path):
    with patch("appliance.cli.cluster.backup.file_bytes_max", return_value=2**32 - 1):
        done = raftberry("backup", str(tmp_path / "file"))
    assert done.status == 0
    assert "exFAT" in done.err
