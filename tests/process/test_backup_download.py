"""The backup that an owner downloads from the dashboard, and those that a command has the node write."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from appliance.node.recovery.backup_file import BackupReader
from tests.process.support.logins import log_in, new_link, page_of
from tests.process.support.nodes import wait_for
from tests.process.support.secured import SecuredCluster, raftberry


def records_of(path: Path) -> list[tuple[str, bytes, bytes]]:
    """Return the records but for those that change with each backup, because the cluster records its time."""
    with path.open("rb") as source:
        records = [(table, bytes(key), bytes(value)) for table, key, value in BackupReader(source).records()]
    return [one for one in records if one[0] not in ("outcomes", "meta") and one[:2] != ("settings", b"l")]


def test_a_download_holds_what_the_command_writes_and_is_restored(tmp_path: Path) -> None:
    downloaded, written = tmp_path / "downloaded", tmp_path / "written"
    with SecuredCluster(tmp_path, size=1) as cluster:
        [node] = cluster.nodes
        node.start()
        node.wait_serving()
        assert node.command("auto-backup", "reminder", "off", "--timeout", "60s").returncode == 0
        with closing(log_in(page_of(node), new_link(node))) as page:
            assert page.post("/write", content="t,sensor=a value=1\nt,sensor=b value=2").status_code == 204
            # A browser that leaves must not keep the node's one backup busy.
            with page.stream("GET", "/api/v1/backup") as left:
                assert left.headers["content-disposition"].startswith("attachment")
                assert "content-length" not in left.headers
            whole = wait_for(
                "a backup", lambda: (got := page.get("/api/v1/backup")).is_success and got.content
            )
            downloaded.write_bytes(whole)
            sent = page.post("/api/v1/call/BackupService/GetBackups", json={}).json()
            assert page.post("/api/v1/call/MaintenanceService/RecordBackup", json={}).json()["is_counted"]
            known = page.post("/api/v1/call/BackupService/GetBackups", json={}).json()
            assert (sent["last_unix_nano"], known["last_unix_nano"] != "0", known["reminds"]) == (
                "0",
                True,
                False,
            )
        assert node.command("backup", str(written)).returncode == 0
    assert records_of(downloaded) == records_of(written)
    restored = raftberry("restore", str(downloaded), "--data", str(tmp_path / "new"), "--name", "new")
    assert "readings: 2" in restored.stdout, restored.stderr


def test_one_command_makes_the_folder_and_begins_backups_and_one_ends_them(tmp_path: Path) -> None:
    with SecuredCluster(tmp_path, size=1) as cluster, TemporaryDirectory(dir="/dev/shm") as disk:
        [node] = cluster.nodes
        node.start()
        node.wait_serving()
        refused = node.command("auto-backup", "on", str(tmp_path / "usb" / "raftberry"), "--timeout", "60s")
        assert "is the other disk mounted?" in refused.stderr
        assert (refused.returncode, (tmp_path / "usb").exists()) == (5, False)
        folder = Path(disk, "house", "raftberry")
        done = node.command("auto-backup", "on", str(folder), "--timeout", "60s")
        assert done.returncode == 0, done.stderr
        wait_for("a backup", lambda: list(folder.glob("*.backup")))
        earlier = Path(disk, "raftberry-pi-20260101T000000Z.backup")
        shutil.copy(Path(__file__).parent.parent / "data" / "backup-format-1.backup", earlier)
        assert node.command("auto-backup", "on", disk, "--timeout", "60s").returncode == 0
        wait_for(
            "the other cluster's file is named", lambda: str(earlier) in node.command("auto-backup").stderr
        )
        assert node.command("auto-backup", "off", "--timeout", "60s").returncode == 0
        assert '"folder": ""' in node.command("auto-backup", "-o", "json").stdout
