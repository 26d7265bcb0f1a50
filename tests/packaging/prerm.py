"""Runs the Debian package's prerm script."""

from __future__ import annotations

import subprocess
from pathlib import Path

PACKAGING = Path(__file__).resolve().parents[2] / "packaging"


def prerm(tmp_path: Path, *, version: str, format_since: str, arguments: tuple[str, ...]) -> tuple[int, str]:
    """Run the prerm script, filled in as by script/build-deb. Return its status and output."""
    text = (PACKAGING / "debian/raftberry.prerm").read_text()
    script = tmp_path / "prerm"
    script.write_text(text.replace("@FORMAT_SINCE@", format_since).replace("@VERSION@", version))
    done = subprocess.run(["sh", script, *arguments], capture_output=True, text=True, check=False)
    return done.returncode, done.stderr
