"""When the command `backup` has the cluster record its file."""

from __future__ import annotations

from pathlib import Path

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
