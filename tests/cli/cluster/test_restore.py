"""The command restore: its notes about a new cluster."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from appliance.cli.cluster import backup
from appliance.host.machine_id import machine_id
from appliance.model import ClusterId, MachineId
from appliance.node.recovery.backup_file import BackupReader
from appliance.node.recovery.own_member import own_member, record_location
from appliance.node.recovery.restoring import give, opened_for_its_owner
from appliance.security.kept import restore_advice
from appliance.security.keyring import Keyring
from appliance.storage.directory import DataDirectory, discarded_folders
from appliance.storage.identity import stored_identity
from raftberry.v1.cluster_pb2 import GetStatusResponse
from tests.cli.conftest import Raftberry
from tests.node.recovery import backups
from tests.node.recovery.backups import a_backup, an_alarmed_state
from tests.node.recovery.founders import LAST, make_founder

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _own_host(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup, "advertised_host", lambda: "pi-9.local")
    monkeypatch.setattr(backup, "other_cluster", lambda *_, **__: "")


@pytest.mark.parametrize("is_terminal", [True, False])
@pytest.mark.parametrize(
    ("old_address", "setting", "host"),
    [
        ("pi-1.local:7441", {}, "pi-9.local"),
        ("pi-1.local:7441", {"RAFTBERRY_SECURITY__INSECURE": "true"}, ""),
        ("pi-1.local:7441", {"RAFTBERRY_CLIENT__ADDRESS": "127.0.0.1:7440"}, ""),
        ("127.0.0.1:7441", {}, ""),
        ("[::1]:7441", {}, ""),
    ],
)
def test_a_restored_node_is_as_open_as_the_old_cluster_was_but_not_in_a_script(
    without_node: Raftberry,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    old_address: str,
    setting: dict[str, str],
    host: str,
    is_terminal: bool,
) -> None:
    monkeypatch.setattr(backup, "is_at_terminal", lambda: is_terminal)
    host = host if is_terminal else ""
    monkeypatch.setattr(backups, "OLD", replace(backups.OLD, peer_address=old_address))
    for variable, value in setting.items():
        monkeypatch.setenv(variable, value)
    file, data = tmp_path / "home.backup", tmp_path / "data"
    file.write_bytes(a_backup(an_alarmed_state()))
    done = without_node("restore", str(file), "--data", str(data), "--name", "new")
    assert done.status == 0, done.err
    assert Keyring(data).advertised_host == host
    assert ("listens for other machines" in done.err) == bool(host)


def test_restore_names_the_alarm_targets_but_not_their_secret_addresses(
    without_node: Raftberry, tmp_path: Path
) -> None:
    file = tmp_path / "home.backup"
    file.write_bytes(a_backup(an_alarmed_state()))
    done = without_node("restore", str(file), "--data", str(tmp_path / "data"), "--name", "new")
    assert done.status == 0, done.err
    assert "the new cluster sends messages about alarms to phone (http://phone.example)" in done.err
    assert "hook" not in done.out + done.err


@pytest.mark.parametrize("has_spool", [False, True])
def test_restore_names_the_spool_that_it_sets_aside(
    without_node: Raftberry, tmp_path: Path, has_spool: bool
) -> None:
    file, data = tmp_path / "home.backup", tmp_path / "data"
    file.write_bytes(a_backup(an_alarmed_state()))
    data.mkdir()
    name = "spool" if has_spool else "wear"
    (data / name).write_bytes(b"waiting")
    done = without_node("restore", str(file), "--data", str(data), "--name", "new", "--replace")
    assert done.status == 0, done.err
    (kept,) = data.glob(f"discarded.*/{name}")
    assert kept.read_bytes() == b"waiting"
    assert ("has unstored messages" in done.err, str(kept) in done.err) == (has_spool, has_spool)


def test_a_backup_is_read_from_the_directory_of_another_machine(
    without_node: Raftberry, tmp_path: Path
) -> None:
    make_founder(tmp_path)
    file = tmp_path / "card.backup"
    done = without_node("backup", str(file), "--data", str(tmp_path / "data"), "-o", "json")
    assert done.status == 0, done.err
    assert (json.loads(done.out)["index"], json.loads(done.out)["keys"]) == (LAST, 6)
    missing = without_node("backup", str(tmp_path / "other.backup"), "--data", str(tmp_path / "missing"))
    assert (missing.status, sorted(path.name for path in tmp_path.iterdir())) == (1, ["card.backup", "data"])


def test_giving_a_card_to_its_owner_follows_no_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    card, outside = tmp_path / "card", tmp_path / "outside"
    for folder in (card, outside):
        folder.mkdir()
        (folder / "file").touch()
    for name, target in (("link", outside / "file"), ("folder", outside), ("dangling", outside / "missing")):
        (card / name).symlink_to(target)
    given: set[int] = set()

    def chown(path: str, *_: int, follow_symlinks: bool = True) -> None:
        given.add(os.stat(path, follow_symlinks=follow_symlinks).st_ino)

    monkeypatch.setattr(os, "chown", chown)
    give(card, (os.geteuid() + 1, 0))
    assert given == {(card / name).lstat().st_ino for name in (".", "file", "link", "dangling")}


def test_a_command_as_root_gives_only_the_nodes_files_to_the_service(tmp_path, monkeypatch):
    make_founder(tmp_path)
    (tmp_path / "data/photo.jpg").touch()
    (tmp_path / "data/security").symlink_to(tmp_path)
    given = set()
    with opened_for_its_owner(tmp_path / "data"):
        monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
        monkeypatch.setattr(os, "chown", lambda path, *_, **__: given.add(Path(path).name))
    assert given & {"photo.jpg", "LOCK", "identity", "data.mdb"} == {"LOCK", "identity", "data.mdb"}


@pytest.fixture
def restore_over(without_node, tmp_path):
    """Make a node with a CA in `data`, and return a function that restores a backup over it."""
    make_founder(tmp_path)
    Keyring(tmp_path / "data").found(ClusterId(123))
    file = tmp_path / "home.backup"
    file.write_bytes(a_backup(an_alarmed_state()))
    return lambda *more: without_node(
        "restore", str(file), "--data", str(tmp_path / "data"), "--replace", *more
    )


@pytest.mark.parametrize(("damaged", "host"), [("", "chosen.example"), ("node.pem", "pi-9.local")])
def test_only_keep_ca_keeps_the_ca_and_the_node_open(restore_over, tmp_path, damaged, host):
    data = tmp_path / "data"
    old = Keyring(data)
    old.open_to_network("chosen.example")
    if damaged:
        (old.path / damaged).write_bytes(bytes(99))
    assert "--keep-ca" in restore_advice(data)
    done = restore_over("--keep-ca")
    assert (done.status, "warning" in done.err) == (0, False)
    assert (Keyring(data).authority.full_pem, Keyring(data).advertised_host) == (old.authority.full_pem, host)
    assert restore_over().status == 0
    assert (Keyring(data).authority, len(list(data.glob("discarded.*")))) == (None, 2)


@pytest.mark.parametrize("harm", ["missing", "zeroed", "without its key"])
def test_keep_ca_changes_nothing_if_no_ca_is_readable(restore_over, tmp_path, harm):
    data = tmp_path / "data"
    file = data / "security/authority.pem"
    file.write_bytes(bytes(99) if harm == "zeroed" else Keyring(data).authority.pem)
    if harm == "missing":
        file.unlink()
    before = sorted(data.rglob("*")), stored_identity(data)
    done = restore_over("--keep-ca")
    assert (done.status, f"{file}: nothing was changed" in done.err) == (1, True)
    assert (sorted(data.rglob("*")), stored_identity(data)) == before
    assert "--keep-ca" not in restore_advice(data)


def test_keep_ca_warns_of_the_ca_that_a_fresh_installation_has_made(restore_over, tmp_path):
    restore_over()
    Keyring(tmp_path / "data").found(stored_identity(tmp_path / "data").cluster_id)
    said = restore_over("--keep-ca").err
    assert "is the CA of another cluster than the backup's" in said
    assert "keep their" not in said


@pytest.mark.parametrize(
    "case", ["own", "new CA", "copy in its place", "moved", "other machine", "removed", "no location"]
)
def test_only_a_restore_over_the_own_member_with_its_ca_supersedes(restore_over, tmp_path, case):
    data = tmp_path / "data"
    with DataDirectory.open_as_found(data) as directory:
        directory.bind(MachineId("other") if case == "other machine" else machine_id())
        if case != "no location":
            record_location(directory)
        if case == "removed":
            directory.mark_removed("test")
        old = directory.identity
    if case == "copy in its place":
        shutil.copytree(data.rename(tmp_path / "original"), data, symlinks=True)
    if case == "moved":
        data.symlink_to(data.rename(tmp_path / "elsewhere"))
    done = restore_over() if case == "new CA" else restore_over("--keep-ca")
    assert (done.status, "supersedes the cluster" in done.err) == (0, case == "own")
    assert stored_identity(data).superseded == ((old.cluster_id,) if case == "own" else ())
    assert ("stops no other node" in done.err) == (case not in ("own", "new CA"))
    if case == "own":
        assert restore_over("--keep-ca").status == 0
        assert stored_identity(data).member_id_in(old.cluster_id) == old.member_id


def test_a_restore_with_the_ca_says_to_stop_the_old_members_before_it_changes_anything(restore_over):
    said = restore_over("--keep-ca").err
    assert said.index("keep them stopped") < said.index("the data that was there is now in")


def test_a_started_copy_is_no_own_member_while_its_original_exists(restore_over, tmp_path):
    def is_own_after_start(data: Path) -> bool:
        with DataDirectory.open_as_found(data) as directory:
            directory.bind(machine_id())
            record_location(directory)
        return own_member(data, machine_id()) is not None

    original = (tmp_path / "data").rename(tmp_path / "Küche 1:a")
    assert is_own_after_start(original)
    copy = shutil.copytree(original, tmp_path / "copy", symlinks=True)
    assert not is_own_after_start(copy)
    shutil.rmtree(original)
    assert is_own_after_start(copy)


@pytest.mark.parametrize("has_new_ca", [False, True])
def test_a_forgotten_keep_ca_is_made_up_for_by_the_suggested_command(restore_over, tmp_path, has_new_ca):
    data = tmp_path / "data"
    with (tmp_path / "home.backup").open("rb") as source:
        (data / "security/authority.pem").unlink()
        Keyring(data).found(BackupReader(source).header.cluster_id)
    old = Keyring(data).authority.full_pem
    restore_over()
    if has_new_ca:
        Keyring(data).found(stored_identity(data).cluster_id)
    command = restore_over("--keep-ca").err.partition("`sudo cp")[2].partition("`")[0]
    subprocess.run(["sh", "-c", f"cp{command}"], check=True)
    assert "warning" not in restore_over("--keep-ca").err
    assert Keyring(data).authority.full_pem == old


@pytest.mark.parametrize("counts", [{}, {"reading_count": 1}, {"key_count": 1}])
def test_only_a_node_without_readings_and_keys_is_set_aside_as_unused(
    restore_over, tmp_path, monkeypatch, counts
):
    monkeypatch.setattr(backup.OwnService, "status", lambda _: GetStatusResponse(**counts))
    assert restore_over().status == 0
    (kept,) = tmp_path.glob("data/*/identity")
    assert kept.parent.stem == ("discarded" if counts else "unused")
    assert bool(discarded_folders(tmp_path / "data")) == bool(counts)


@pytest.mark.parametrize(("second_secret", "said"), [("first", "the CA stays"), ("other", "its CA is new")])
def test_restore_says_whether_a_secret_changes_the_ca(
    without_node: Raftberry, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, second_secret: str, said: str
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTBERRY_CLUSTER__INITIAL_MEMBERS", "new=127.0.0.1:7441")
    Path("0.backup").write_bytes(a_backup(an_alarmed_state()))
    for number, secret in enumerate(("first", second_secret)):
        without_node("secret", "create", secret)
        monkeypatch.setenv("RAFTBERRY_CLUSTER__SECRET_FILE", secret)
        done = without_node("restore", f"{number}.backup", "--data", "data", "--name", "new", "--replace")
        assert without_node("backup", f"{number + 1}.backup", "--data", "data").status == 0
    assert said in done.err
