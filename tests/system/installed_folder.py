"""Tests when the executable runs from the folder that its package unpacks. Run by script/check package."""

from __future__ import annotations

import os
import re
import resource
import shutil
import signal
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.process.support.nodes import Cluster, Command, Program, wait_for

NOBODY = 65_534
IN_MEMORY = "/dev/shm"


@pytest.fixture
def executable(tmp_path: Path):
    (tmp_path / "usr/lib").mkdir(parents=True)
    (tmp_path / "usr/bin").mkdir()
    yield Path(shutil.copy(os.environ["RAFTBERRY_EXECUTABLE"], tmp_path / "usr/bin"))
    shutil.rmtree(tmp_path / "usr")


def unpack(executable: Path) -> Path:
    """Unpack as the postinst does, and return the only folder."""
    subprocess.run([executable, "--unpack"], check=True)
    (folder,) = (executable.parents[1] / "lib/raftberry").iterdir()
    return folder


def runs_from(executable: Path, **variables: str) -> str:
    """Run a command, and return the folder from which it has loaded Python's extension modules."""
    environment = {"LD_DEBUG": "files", **variables}
    done = subprocess.run(
        [executable, "version"], env=environment, capture_output=True, text=True, check=True
    )
    assert done.stdout.startswith("raftberry ")
    (folder,) = set(re.findall(r"calling init: (\S+)/python3\.\d+/lib-dynload/", done.stderr))
    return folder.partition("/_MEI")[0]


def a_library(folder: Path) -> Path:
    return next(folder.glob("grpc/_cython/*.so"))


def inodes(folder: Path) -> dict[Path, tuple[int, int]]:
    return {path: (path.lstat().st_ino, path.lstat().st_ctime_ns) for path in folder.rglob("*")}


def test_neither_a_command_nor_a_second_unpacking_changes_the_folder(executable: Path) -> None:
    folder = unpack(executable)
    before = inodes(folder)
    assert runs_from(executable) == str(folder)
    assert unpack(executable) == folder
    assert inodes(folder) == before


def test_everybody_can_read_the_folder_and_only_root_can_write_it(executable: Path) -> None:
    subprocess.run([executable, "--unpack"], check=True, umask=0)
    parent = executable.parents[1] / "lib/raftberry"
    found = {(path.stat().st_uid, path.stat().st_mode & 0o7777) for path in (parent, *parent.rglob("*"))}
    assert found == {(0, 0o755), (0, 0o644)}


DAMAGES: dict[str, Callable[[Path], object]] = {
    "missing": lambda folder: shutil.rmtree(folder.parent),
    "of another build": lambda folder: folder.rename(folder.with_name("0123456789abcdef")),
    "interrupted by a power cut": lambda folder: folder.rename(folder.with_name("partial")),
    "without a file": lambda folder: a_library(folder).unlink(),
    "with an empty file": lambda folder: os.truncate(a_library(folder), 0),
    "of another user": lambda folder: os.chown(folder, NOBODY, NOBODY),
    "writable by a group": lambda folder: folder.chmod(0o775),
    "in a folder that all can write": lambda folder: folder.parent.chmod(0o777),
    "with a file of another user": lambda folder: os.chown(a_library(folder), NOBODY, NOBODY),
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_an_unfit_folder_is_not_used_until_it_is_unpacked_again(executable: Path, damage: str) -> None:
    folder = unpack(executable)
    DAMAGES[damage](folder)
    assert runs_from(executable) == IN_MEMORY
    assert unpack(executable) == folder
    assert runs_from(executable) == str(folder)


def test_an_unpacking_that_is_cut_short_leaves_no_folder_that_is_used(executable: Path) -> None:
    def limit_files() -> None:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_FSIZE, (5 << 20, 5 << 20))

    done = subprocess.run([executable, "--unpack"], preexec_fn=limit_files, check=False)
    assert done.returncode == -signal.SIGXFSZ
    assert runs_from(executable) == IN_MEMORY
    folder = unpack(executable)
    assert runs_from(executable) == str(folder)


def test_a_full_disk_gets_its_space_back(executable: Path) -> None:
    steps = 'mount -t tmpfs -o size=20M none "$1"; "$0" --unpack; echo $?; ls -A "$1"'
    command = ["unshare", "--mount", "sh", "-c", steps, executable, executable.parents[1] / "lib"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert (done.stdout, "No space left" in done.stderr) == ("1\n", True)


def test_unpacking_deletes_nothing_of_a_folder_with_other_files(executable: Path) -> None:
    notes = executable.parents[1] / "lib/raftberry/notes.txt"
    notes.parent.mkdir()
    notes.write_text("mine")
    done = subprocess.run([executable, "--unpack"], capture_output=True, text=True, check=False)
    assert (done.returncode, "holds other files" in done.stderr) == (1, True)
    assert list(notes.parent.iterdir()) == [notes]


def test_a_copy_does_not_depend_on_the_folder(executable: Path) -> None:
    unpack(executable)
    assert runs_from(Path(shutil.copy(executable, executable.with_name("copy")))) == IN_MEMORY


def test_a_child_of_a_process_from_before_an_upgrade_uses_its_own_folder(executable: Path) -> None:
    folder = unpack(executable)
    inherited = {
        "_PYI_ARCHIVE_FILE": str(executable),
        "_PYI_PARENT_PROCESS_LEVEL": "1",
        "_PYI_APPLICATION_HOME_DIR": str(folder.with_name("0123456789abcdef")),
    }
    assert runs_from(executable, **inherited) == str(folder)


def test_locks_outlive_their_folder_and_their_executable(executable: Path, tmp_path: Path) -> None:
    folder = unpack(executable)
    program = Program(command=(str(executable),))
    with Cluster(tmp_path, secured=True) as cluster, ExitStack() as stack:
        cluster.form()
        own, other = cluster.followers()
        words = "kv", "lock", "lock", "--ttl", "30s", "-e", own.socket
        script = "sh", "-c", "echo running >&2; exec sleep 600"
        holder = stack.enter_context(Command(*words, "--", *script, program=program))
        wait_for("the holder", lambda: "running" in holder.stderr)
        waiter = stack.enter_context(Command(*words, "--", *script, program=program))
        wait_for("the waiter", lambda: "waiting for the lock" in waiter.stderr)

        shutil.rmtree(folder.parent)
        executable.unlink()
        own.terminate()
        holder.process.send_signal(signal.SIGTERM)
        assert holder.wait(status=128 + signal.SIGTERM).stderr == "running\n"
        wait_for("the next holder", lambda: "running" in waiter.stderr)
        other.command("kv", "delete", "lock")
        assert "no longer held" in waiter.wait(status=os.EX_TEMPFAIL).stderr
