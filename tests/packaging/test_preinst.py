"""The package refuses an upgrade from data that it could not open, before it stops the old node."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.archives import unpack

ROOT = Path(__file__).resolve().parents[2]


def preinst(folder: Path, commit: str | None, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run the script beside a node that sends the backup of this release. None: the node is stopped."""
    if commit:
        unpack(ROOT / f"tests/data/stored-{commit}.tar.xz", folder)
    command = folder / "raftberry"
    command.write_text(f"#!/bin/sh\nexec cat {folder}/backup\n")
    command.chmod(0o755)
    script = (ROOT / "packaging/debian/raftberry.preinst").read_text().replace("#DEBHELPER#", "echo stopped")
    return subprocess.run(
        ["sh", "-c", script, "preinst", *arguments],
        env={"PATH": f"{folder}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.parametrize(
    ("version", "commit"), [("0.8.0", None), ("0.9.0", "ae32dc0"), ("0.9.0", "5270f80"), ("0.9.0", "eee7bda")]
)
def test_an_old_version_or_feature_level_keeps_its_node(
    tmp_path: Path, version: str, commit: str | None
) -> None:
    done = preinst(tmp_path, commit, "upgrade", version)
    assert (done.returncode, done.stdout) == (1, "")
    assert "run 0.9.0 on all members" in done.stderr


@pytest.mark.parametrize("commit", ["e4ca8da", None])
def test_the_previous_release_is_upgraded(tmp_path: Path, commit: str | None) -> None:
    done = preinst(tmp_path, commit, "upgrade", "0.9.0")
    assert (done.returncode, done.stdout, done.stderr) == (0, "stopped\n", "")


def test_an_installation_after_a_removal_goes_on_so_that_old_data_can_be_salvaged(tmp_path: Path) -> None:
    assert preinst(tmp_path, "b0a9ced", "install", "0.7.0").returncode == 0
