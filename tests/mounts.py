"""Mount namespaces for the tests that need file systems of their own."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.system.cluster.sandbox import find_sandbox

AS_ROOT = ("unshare", "--mount")
AS_ANY_USER = ("unshare", "--map-root-user", "--mount")
"""The kernel refuses this in a chroot, also to root."""


def mount_namespace(folder: Path, ways=(AS_ROOT, AS_ANY_USER)) -> tuple[str, ...]:
    """Return the words that run a command with mounts of its own. Skip the test if no way can mount on `folder`."""
    refusals = []
    for words in ways:
        probe = [*words, "mount", "-t", "tmpfs", "tmpfs", str(folder)]
        done = subprocess.run(probe, capture_output=True, text=True, check=False)
        if not done.returncode:
            return words
        refusals.append(done.stderr.strip())
    pytest.skip(
        "it mounts in a namespace of its own, which needs root, and in a chroot a root folder that is a mount point: "
        + "; ".join(refusals)
    )


def require_mounts(folder: Path) -> None:
    mount_namespace(folder, [AS_ROOT])


def network_sandbox(folder: Path) -> tuple[str, ...]:
    """Return the words that run a command with mounts and networks of its own. Skip the test if nothing can mount."""
    mount_namespace(folder)
    words, reason = find_sandbox()
    assert words, reason
    return words
