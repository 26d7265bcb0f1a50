"""export and backup: how they replace an existing FILE, and the file that errors name."""

from __future__ import annotations

import errno
import os
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from raftberry.v1 import maintenance_pb2
from raftberry_grpc.connection import Connection
from tests.cli.conftest import Raftberry, Result
from tests.cli.served_node import ServedNode

pytestmark = pytest.mark.slow

SERIES: Final = ("--sensor", "machine", "--metric", "temperature")
BACKUP: Final = next(
    Path(__file__).parent.parent.joinpath("data").rglob("backup-format-1.backup")
).read_bytes()
CSV: Final = b"timestamp,value\n1970-01-01 00:00:00.000000001,2.5\n"

COMMANDS: Final = {"export": (("export",), SERIES, CSV), "backup": (("backup",), (), BACKUP)}


@pytest.fixture(params=list(COMMANDS))
def kind(request: pytest.FixtureRequest, node: ServedNode, monkeypatch: pytest.MonkeyPatch) -> str:
    """Return export or backup, each with something to write."""
    node.store("machine", "temperature", {1: 2.5})
    if request.param == "backup":

        def stream(*_: object) -> Iterator[maintenance_pb2.BackupResponse]:
            yield maintenance_pb2.BackupResponse(data=BACKUP)

        monkeypatch.setattr(Connection, "stream", stream)
    return str(request.param)


def save(raftberry: Raftberry, kind: str, file: Path) -> Result:
    command, options, _ = COMMANDS[kind]
    return raftberry(*command, str(file), *options)


def test_a_fifo_is_written_into(raftberry: Raftberry, kind: str, tmp_path: Path) -> None:
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    reading = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)
    try:
        assert save(raftberry, kind, fifo).status == 0
        assert os.read(reading, 1 << 16) == COMMANDS[kind][2]
    finally:
        os.close(reading)
    assert [one.name for one in tmp_path.iterdir()] == ["fifo"]
    assert stat.S_ISFIFO(fifo.stat().st_mode)


def test_a_closed_pipe_is_an_error(raftberry: Raftberry, kind: str) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    try:
        result = save(raftberry, kind, Path(f"/proc/self/fd/{writing}"))
    finally:
        os.close(writing)
    assert result.status == 1
    assert f"/proc/self/fd/{writing}: its reader has gone" in result.err


@pytest.mark.parametrize(("mask", "mode"), [(0o077, 0o600), (0o022, 0o644), (0o027, 0o640)])
def test_the_umask_decides_the_permissions_of_an_export_and_a_backup_is_private(
    raftberry: Raftberry, kind: str, tmp_path: Path, mask: int, mode: int
) -> None:
    file = tmp_path / "file"
    before = os.umask(mask)
    try:
        assert save(raftberry, kind, file).status == 0
    finally:
        os.umask(before)
    assert stat.S_IMODE(file.stat().st_mode) == (0o600 if kind == "backup" else mode)
    assert file.read_bytes() == COMMANDS[kind][2]


@pytest.mark.parametrize(("user", "sudo_user"), [(0, "1234"), (0, ""), (1000, "1234")])
def test_a_backup_that_root_writes_for_sudo_goes_to_the_user_who_typed_it(
    raftberry: Raftberry,
    kind: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    user: int,
    sudo_user: str,
) -> None:
    owners: list[tuple[int, ...]] = []
    monkeypatch.setattr(os, "geteuid", lambda: user)
    monkeypatch.setattr(os, "fchown", lambda _, *owner: owners.append(owner))
    monkeypatch.setenv("SUDO_UID", sudo_user)
    monkeypatch.setenv("SUDO_GID", "77")
    assert save(raftberry, kind, tmp_path / "file").status == 0
    assert owners == ([(1234, 77)] if (kind, user, sudo_user) == ("backup", 0, "1234") else [])


def test_a_full_disk_names_the_file_and_leaves_nothing(
    raftberry: Raftberry, kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr("appliance.host.whole_file.os.fsync", full)
    result = save(raftberry, kind, tmp_path / "file")
    assert (result.status, result.err) == (1, f"raftberry: {tmp_path / 'file'}: No space left on device\n")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("name", ["m.backup", "link"])
def test_an_export_keeps_a_backup_under_a_free_name(
    raftberry: Raftberry, node: ServedNode, tmp_path: Path, name: str
) -> None:
    file, taken, kept = (tmp_path / f"m.backup{suffix}" for suffix in ("", ".1", ".2"))
    file.write_bytes(BACKUP)
    taken.write_bytes(b"other")
    (tmp_path / "link").symlink_to(file)
    assert save(raftberry, "export", tmp_path / name).status == 4
    assert file.read_bytes() == BACKUP, "an export that fails moves nothing"

    node.store("machine", "temperature", {1: 2.5})
    result = save(raftberry, "export", tmp_path / name)
    assert (result.status, result.out) == (0, "")
    assert f"{tmp_path / name} was a backup, which is kept as {kept}\n" in result.err
    assert (file.read_bytes(), taken.read_bytes(), kept.read_bytes()) == (CSV, b"other", BACKUP)

    assert save(raftberry, "export", tmp_path / name).status == 0
    assert len(list(tmp_path.iterdir())) == 4, "an earlier export is replaced"


def test_an_export_refuses_a_file_that_it_may_not_read(raftberry, node, tmp_path, monkeypatch):
    file = tmp_path / "other-users.backup"
    file.write_text("old")
    node.store("machine", "temperature", {1: 2.5})
    real_access = os.access
    # A mode would not stop root.
    monkeypatch.setattr(os, "access", lambda path, mode: path != str(file) and real_access(path, mode))
    assert save(raftberry, "export", file).status == 2
    assert file.read_text() == "old"


def test_an_export_that_does_not_fit_leaves_a_backup_its_name(raftberry, node, tmp_path, monkeypatch):
    file = tmp_path / "house.backup"
    node.store("machine", "temperature", {1: 2.5})
    assert save(raftberry, "backup", file).status == 0

    def fail(_descriptor):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fsync", fail)
    assert save(raftberry, "export", file).status != 0
    assert list(tmp_path.iterdir()) == [file]


def test_export_starts_without_loading_the_store():
    code = "import sys, appliance.cli.data.export_command; sys.exit('appliance.storage.store' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
