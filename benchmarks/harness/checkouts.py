"""Other versions of the product, to measure beside this tree."""

from __future__ import annotations

import subprocess
from pathlib import Path

from tests.process.support.nodes import ROOT, Program


def checkout(version: str, folder: Path) -> Program:
    """Return the program of a version: a commit, which is set up in `folder`, or a checkout that is set up already."""
    tree = Path(version).resolve()
    if not (tree / ".venv").is_dir():
        tree = folder / version
        subprocess.run(["git", "clone", "--quiet", "--shared", str(ROOT), str(tree)], check=True)
        subprocess.run(["git", "-C", str(tree), "checkout", "--quiet", "--detach", version], check=True)
        subprocess.run([str(tree / "script" / "setup")], check=True, stdout=subprocess.DEVNULL)
    return Program(name=tree.name, root=tree, command=(str(tree / ".venv/bin/python"), "-m", "appliance"))
