"""script/install refuses machines that cannot run the node, and keeps the operator's configuration.

The whole installation is tried by script/check install, on fresh machines.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.archives import unpack

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = ROOT / "script/install"
# Fake commands that describe a suitable machine. A test overrides one of them.
SUITABLE = """
id() { echo 0; }
apt-get() { false; }
systemctl() { false; }
getconf() { echo 64; }
dpkg-query() { return 1; }
"""


def call(lines: str, home: Path) -> subprocess.CompletedProcess[str]:
    """Run lines of bash with the script's functions, on an installation below `home`."""
    program = f"""
source {SCRIPT}
home={home} current={home}/current configuration={home}/etc/raftberry.toml release={home}/new
{SUITABLE}
{lines}
"""
    return subprocess.run(["bash", "-c", program], capture_output=True, text=True, check=False, timeout=60)


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def test_help_names_all_commands() -> None:
    shown = subprocess.run([SCRIPT, "--help"], capture_output=True, text=True, check=True).stdout
    assert "sudo script/install  " in shown
    assert "sudo script/install --join HOST INVITE" in shown
    assert "sudo script/install --remove" in shown


def test_an_unknown_option_changes_nothing_and_is_named() -> None:
    refused = subprocess.run([SCRIPT, "--purge"], capture_output=True, text=True, check=False)
    assert refused.returncode == 2
    assert "unknown option --purge" in refused.stderr


@pytest.mark.parametrize("arguments", ["", " --remove"])
def test_a_user_other_than_root_is_told_the_command_to_type(tmp_path: Path, arguments: str) -> None:
    refused = call(f"id() {{ echo 1000; }}; main{arguments}", tmp_path)
    assert refused.returncode == 1
    assert refused.stderr == f"install: needs root: sudo script/install{arguments}\n"


INVITE = "rbj1_" + "aZ9_-" * 12 + "abcd"
INSTALLING = """
has_systemd() { true; }
install_or_upgrade() {
  mkdir -p "$current/bin"
  printf '#!/bin/sh\\nprintf "[%%s]" "$@"; exit ${STATUS:-0}\\n' > "$current/bin/raftberry"
  chmod +x "$current/bin/raftberry"
}
"""


def test_an_installation_ends_by_naming_the_login(tmp_path: Path) -> None:
    assert call(f"{INSTALLING} main", tmp_path).stderr.endswith("sudo raftberry login\n")


def test_join_installs_and_passes_its_arguments_on(tmp_path: Path) -> None:
    done = call(f"{INSTALLING} main --join pi-1.local {INVITE} --discard-data", tmp_path)
    assert (done.returncode, done.stdout) == (0, f"[join][pi-1.local][{INVITE}][--discard-data]")
    assert done.stderr.endswith("sudo raftberry login\n")


def test_a_failed_join_says_that_the_program_is_installed(tmp_path: Path) -> None:
    done = call(f"{INSTALLING} export STATUS=5; main --join pi-1.local {INVITE}", tmp_path)
    assert done.returncode == 1
    assert "installed, and has not joined" in done.stderr


@pytest.mark.parametrize(
    "arguments", ["", "pi-1.local", INVITE, f"pi-1.local {INVITE[:-1]}", f"{INVITE} pi-1"]
)
def test_an_incomplete_join_installs_nothing(tmp_path: Path, arguments: str) -> None:
    refused = call(f"{INSTALLING} main --join {arguments}", tmp_path)
    assert refused.returncode == 2
    assert not list(tmp_path.iterdir())


def test_a_suitable_machine_is_accepted(tmp_path: Path) -> None:
    accepted = call("check_machine", tmp_path)
    assert (accepted.returncode, accepted.stderr) == (0, "")


@pytest.mark.parametrize(
    ("machine", "reason"),
    [
        ("getconf() { echo 32; }", "install the 64-bit system"),
        ("packaging/scripts/pcodec() { true; }", "nothing was installed"),
        ("dpkg-query() { printf installed; }", "the package raftberry is installed"),
    ],
)
def test_an_unsuitable_machine_is_refused_with_advice(tmp_path: Path, machine: str, reason: str) -> None:
    refused = call(f"{machine}; check_machine", tmp_path)
    assert refused.returncode == 1
    assert reason in refused.stderr


@pytest.mark.parametrize(("version", "accepted"), [("0.1.9", False), ("0.2.0", True), ("0.3.1", True)])
def test_a_version_that_cannot_read_the_data_is_refused(tmp_path: Path, version: str, accepted: bool) -> None:
    write(tmp_path / "current/share/raftberry/version", "0.3.0\n")
    write(tmp_path / "current/share/raftberry/format-since", "0.2.0\n")
    answer = call(f"version={version}; check_downgrade", tmp_path)
    assert (answer.returncode == 0) is accepted
    assert ("refusing to go from 0.3.0" in answer.stderr) is not accepted


@pytest.mark.parametrize(
    ("commit", "is_installed", "accepted"),
    [("e4ca8da", True, True), ("ae32dc0", True, False), ("ae32dc0", False, True)],
)
def test_old_data_ends_an_upgrade_before_the_node_is_stopped(
    tmp_path: Path, commit: str, is_installed: bool, accepted: bool
) -> None:
    unpack(ROOT / f"tests/data/stored-{commit}.tar.xz", tmp_path / "stored")
    if is_installed:
        (tmp_path / "current").mkdir()
    answer = call(
        f"""
export RAFTBERRY_STORAGE__DATA={tmp_path}/stored/young
install_packages() {{ true; }}
make_release() {{ ln -s {Path(sys.executable).parent} "$release/bin"; }}
activate() {{ echo restarted; }}
install_or_upgrade
""",
        tmp_path,
    )
    assert (answer.returncode, answer.stdout) == ((0, "restarted\n") if accepted else (1, ""))
    assert ("run 0.9.0 on all members" in answer.stderr) is not accepted
    assert bool(list(tmp_path.glob("release.*"))) is accepted


@pytest.mark.parametrize(
    ("found", "kept"),
    [(None, "new"), ("installed", "new"), ("installed, then edited", "installed, then edited")],
)
def test_only_an_unedited_configuration_is_replaced(tmp_path: Path, found: str | None, kept: str) -> None:
    write(tmp_path / "current/share/raftberry/raftberry.toml", "installed")
    write(tmp_path / "new/share/raftberry/raftberry.toml", "new")
    configuration = tmp_path / "etc/raftberry.toml"
    if found is not None:
        write(configuration, found)
    placed = call("place_configuration", tmp_path)
    assert placed.returncode == 0
    assert configuration.read_text() == kept
    assert ("was edited and stays" in placed.stderr) is (kept != "new")


def test_remove_is_refused_if_nothing_is_installed(tmp_path: Path) -> None:
    refused = call(f"home={tmp_path}/none; remove", tmp_path)
    assert refused.returncode == 1
    assert "sudo apt remove raftberry" in refused.stderr
