"""The parts of the Debian package that are text agree with the program and with each other.

Checks that need a built package are in script/check package and script/check system.
"""

from __future__ import annotations

import configparser
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import msgspec
import pytest

from appliance.cli.main import COMMANDS
from appliance.config.load import SECTIONS, load
from tests.mounts import mount_namespace
from tests.packaging.prerm import prerm

ROOT = Path(__file__).resolve().parents[2]
PACKAGING = ROOT / "packaging"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]


def unit() -> dict[str, dict[str, str]]:
    parser = configparser.ConfigParser(strict=False, interpolation=None, delimiters=("=",))
    parser.optionxform = str  # type: ignore[assignment,method-assign]
    parser.read(PACKAGING / "systemd/raftberry.service")
    return {name: dict(section) for name, section in parser.items()}


def keys() -> list[str]:
    return [
        f"{name}.{field.encode_name}"
        for name, kind in SECTIONS.items()
        for field in msgspec.structs.fields(kind)
    ]


def test_the_installed_configuration_is_accepted_and_changes_nothing() -> None:
    installed = load(path=PACKAGING / "systemd/raftberry.toml", environment={}, flags={})
    assert installed == load(path=None, environment={}, flags={})


def test_the_examples_in_the_installed_configuration_are_known_keys(tmp_path: Path) -> None:
    text = (PACKAGING / "systemd/raftberry.toml").read_text()
    # `#key = value`: an example; `# text`: a sentence.
    examples = re.sub(r"^#(\w+ = )", r"\1", text, flags=re.MULTILINE)
    found = tomllib.loads(examples)
    assert {f"{section}.{key}" for section, values in found.items() for key in values} <= set(keys())


@pytest.mark.parametrize("key", keys())
def test_the_manual_explains_each_key(key: str) -> None:
    page = (PACKAGING / "man/raftberry.toml.5").read_text()
    described = {
        word for line in page.splitlines() if line.startswith(".B") for word in re.findall(r"[\w.]+", line)
    }
    assert key in described, f"packaging/man/raftberry.toml.5 does not explain {key}"


@pytest.mark.slow
def test_the_manual_of_the_commands_names_each_command() -> None:
    page = subprocess.run(
        [sys.executable, PACKAGING / "manual.py"], capture_output=True, text=True, check=True, cwd=ROOT
    ).stdout.replace("\\-", "-")
    assert [name for name in COMMANDS if f"raftberry {name}" not in page] == []


def test_the_service_may_ask_for_the_state_of_the_clock_but_not_set_it() -> None:
    """The last filter decides. script/check system reads the metric under a real systemd."""
    service = unit()["Service"]
    assert {"adjtimex", "clock_adjtime"} <= set(service["SystemCallFilter"].split())
    assert "ProtectClock" not in service
    assert service["CapabilityBoundingSet"] == ""


def test_the_service_starts_a_command_that_is_there() -> None:
    program, command = unit()["Service"]["ExecStart"].split()
    installed = dict(
        line.split() for line in (PACKAGING / "debian/raftberry.install").read_text().splitlines()
    )
    assert program == f"/{installed['frozen/raftberry']}/raftberry"
    assert command in COMMANDS


def test_the_service_unpacks_the_executable_into_memory_of_its_own() -> None:
    """The path is compiled in. In a directory shared with the machine, unpacked files would remain after SIGKILL."""
    [directory] = re.findall(
        r'runtime_tmpdir="(.*?)"', (PACKAGING / "pyinstaller/raftberry.spec").read_text()
    )
    assert unit()["Service"]["TemporaryFileSystem"].startswith(f"{directory}:")


def test_a_wrong_configuration_is_not_tried_again_and_again() -> None:
    """A refused configuration ends with exit status 2 (appliance/cli/main.py)."""
    assert unit()["Service"]["RestartPreventExitStatus"] == "2"


def test_the_changelog_of_the_package_has_the_version_of_the_project() -> None:
    first = (PACKAGING / "debian/changelog").read_text().splitlines()[0]
    assert first.startswith(f"raftberry ({PROJECT['version']}) ")


@pytest.mark.parametrize(
    ("arguments", "is_refused"),
    [
        (("upgrade", "0.2.0"), True),
        (("upgrade", "0.3.0"), False),
        (("upgrade", "0.4.0"), False),
        (("upgrade", "0.6.0"), False),
        (("remove",), False),
        (("failed-upgrade", "0.4.0"), False),
        (("failed-upgrade", "0.6.0"), True),
    ],
)
def test_a_version_that_cannot_read_the_data_is_refused(
    tmp_path: Path, arguments: tuple[str, ...], is_refused: bool
) -> None:
    """The installed version is 0.5.0. Versions from 0.3.0 on can read its data."""
    status, said = prerm(tmp_path, version="0.5.0", format_since="0.3.0", arguments=arguments)
    assert (status != 0) is is_refused
    if arguments[0] == "upgrade" and is_refused:
        assert "refusing to go from 0.5.0 to 0.2.0" in said
        assert "let this node join again" in said


def postrm(unpacked: Path) -> str:
    """Return the postrm script, with another folder in place of this machine's unpacked executable."""
    return (PACKAGING / "debian/raftberry.postrm").read_text().replace("/usr/lib/raftberry", str(unpacked))


@pytest.mark.parametrize(
    ("action", "stays"), [("remove", False), ("upgrade", False), ("abort-upgrade", True)]
)
def test_the_unpacked_executable_goes_only_with_its_version(tmp_path: Path, action: str, stays: bool) -> None:
    (tmp_path / "unpacked/build").mkdir(parents=True)
    subprocess.run(["sh", "-c", postrm(tmp_path / "unpacked"), "postrm", action], check=True)
    assert (tmp_path / "unpacked").exists() is stays


@pytest.mark.slow
def test_purge_empties_a_disk_that_is_mounted_for_the_readings(tmp_path: Path) -> None:
    """The script removes fixed paths, so it runs in its own mount namespace."""
    steps = """
        mount -t tmpfs none /etc
        mount -t tmpfs none /var/lib
        mkdir /etc/raftberry /var/lib/raftberry
        mount -t tmpfs none /var/lib/raftberry
        touch /etc/raftberry/raftberry.toml /var/lib/raftberry/store
        sh -c "$1" postrm purge
        find /etc /var/lib -mindepth 1
    """
    script = postrm(tmp_path / "unpacked")
    done = subprocess.run(
        [*mount_namespace(tmp_path), "sh", "-euc", steps, "steps", script],
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stdout) == (0, "/var/lib/raftberry\n"), done.stderr
    assert "raftberry: /var/lib/raftberry stays" in done.stderr
