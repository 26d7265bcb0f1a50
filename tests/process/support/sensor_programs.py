"""The programs of docs/programs, run as they stand there with the addresses of loopback nodes put in.

Each runs against a secured cluster, one node of which is killed after the second reading. script/check sensors also
uses this module, for programs that need more than the checks install.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.process.support.nodes import ROOT, Cluster, Node

PROGRAMS: Final = ROOT / "docs" / "programs"
READINGS: Final = 5
"""The number of readings that each program writes before it ends."""


def program(name: str) -> str:
    """Read a file of docs/programs."""
    return (PROGRAMS / name).read_text("utf-8")


def addressed(text: str, cluster: Cluster) -> str:
    """Replace pi-1.local:7440, pi-2.local:7440 and so on by the addresses of the cluster's nodes."""
    for number, node in enumerate(cluster.nodes, start=1):
        text = text.replace(f"pi-{number}.local:7440", node.client_address)
    return text


def board_program(first: str, second: str, token: str) -> str:
    """Return device.py with these two addresses and this token."""
    text = program("device.py").replace("rbt1_…", token)
    for number, address in enumerate((first, second), start=1):
        host, _, port = address.rpartition(":")
        text = text.replace(f'("pi-{number}.local", 8086)', f'("{host}", {port})')
    return text


def prepare(cluster: Cluster, folder: Path, name: str) -> dict[str, str]:
    """Write raftberry-ca.pem to the folder and return an environment with a token that may write to greenhouse."""
    node = cluster.nodes[-1]
    (folder / "raftberry-ca.pem").write_text(node.command("token", "ca").stdout)
    token = node.token(name, "--write", "greenhouse/*")
    return {
        **os.environ,
        "RAFTBERRY_TOKEN": token,
        "PYTHONUNBUFFERED": "1",
        "PYTHONPATH": str(ROOT / "generated"),
    }


def run_while_killing(
    command: Sequence[str], folder: Path, environment: Mapping[str, str], victim: Node
) -> list[str]:
    """Run the command and return its lines of output. Kill the victim after the second line."""
    lines: list[str] = []
    with subprocess.Popen(
        command, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line.rstrip())
            if len(lines) == 2:
                victim.kill()
    assert process.returncode == 0, lines
    return lines
