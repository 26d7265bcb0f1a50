"""The scripts that make and try packages explain themselves, and refuse what they do not know before they work."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

SCRIPTS = Path(__file__).resolve().parents[2] / "script"
EXPLAINED = sorted(
    path.name for path in SCRIPTS.iterdir() if re.search(r"--help\) sed -n", path.read_text(encoding="utf-8"))
)


def run(name: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a script from its own folder: scripts must find the project from anywhere."""
    command = [f"./{name}", *arguments]
    return subprocess.run(command, cwd=SCRIPTS, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize("name", EXPLAINED)
def test_help_is_the_comment_at_the_top(name: str) -> None:
    text = (SCRIPTS / name).read_text(encoding="utf-8")
    comment = text.split("\n", 1)[1].split("\nset -", 1)[0]
    done = run(name, "--help")
    assert done.returncode == 0
    assert done.stdout == re.sub(r"^# ?", "", comment, flags=re.MULTILINE) + "\n"


@pytest.mark.parametrize("name", ["build", "build-deb", "release", "setup"])
def test_an_unknown_option_is_refused_by_name(name: str) -> None:
    done = run(name, "--sign")
    assert (done.returncode, done.stdout) == (2, "")
    assert "unknown option --sign" in done.stderr


def test_all_missing_tools_are_named_at_once() -> None:
    done = run("require", "no-such-tool:its-package", "sh", "nor-this")
    assert done.returncode == 1
    assert done.stderr.endswith(" its-package nor-this\n")


@pytest.mark.parametrize("name", ["build", "release"])
def test_a_machine_of_32_bits_is_refused_before_anything_is_made(name: str) -> None:
    done = run(name, "--arch", "armhf")
    assert (done.returncode, done.stdout) == (2, "")
    assert "amd64 or arm64" in done.stderr
