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

from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.nodes import ROOT
from tests.process.support.secured import SecuredCluster, SecuredNode, token_of

PROGRAMS: Final = ROOT / "docs" / "programs"
READINGS: Final = 5
"""The number of readings that each program writes before it ends."""


def program(name: str) -> str:
    """Read a file of docs/programs."""
    return (PROGRAMS / name).read_text("utf-8")


def addressed(text: str, cluster: SecuredCluster) -> str:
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


def prepare(cluster: SecuredCluster, folder: Path, name: str) -> dict[str, str]:
    """Write raftberry-ca.pem to the folder and return an environment with a token that may write to greenhouse."""
    node = cluster.nodes[-1]
    authority = node.command("token", "ca")
    assert authority.returncode == 0, authority.stderr
    (folder / "raftberry-ca.pem").write_text(authority.stdout)
    token = token_of(node, name, "--write", "greenhouse/*")
    return {
        **os.environ,
        "RAFTBERRY_TOKEN": token,
        "PYTHONUNBUFFERED": "1",
        "PYTHONPATH": str(ROOT / "generated"),
    }


def run_while_killing(
    command: Sequence[str], folder: Path, environment: Mapping[str, str], victim: SecuredNode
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


def stored(node: SecuredNode, sensor: str, metric: str) -> list[float]:
    """Read every value of a series in order, with a linearizable read."""
    query = reading_pb2_grpc.ReadingServiceStub(node.channel).Query
    request = reading_pb2.QueryRequest(sensor=sensor, metric=metric)
    answers = query(request, timeout=60)
    return [value for answer in answers for readings in answer.readings for value in readings.value]
