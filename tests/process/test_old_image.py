"""A Pi that starts from an old image while its replica is off, and the manual's way back to all readings."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from raftberry.v1 import cluster_pb2
from tests.process.support.client import readings_of
from tests.process.support.joining import wait_role
from tests.process.support.nodes import wait_for
from tests.process.support.secured import SecuredCluster, SecuredNode


def typed(node: SecuredNode, *words: str) -> None:
    done = node.command(*words)
    assert done.returncode == 0, done.stderr


def values(node: SecuredNode, sensor: str) -> list[float]:
    return [value for _, value in readings_of(node.channel, sensor, "t")]


@pytest.mark.timeout(600)
def test_the_readings_of_both_sides_come_together_again(tmp_path: Path) -> None:
    with SecuredCluster(tmp_path / "s", size=2) as cluster:
        pi, nas = cluster.nodes
        for node in cluster.nodes:
            node.start()
        for node in cluster.nodes:
            node.wait_serving()
        assert nas.join(pi, pi.invite("--copy")).returncode == 0
        assert pi.terminate() == 0
        shutil.copytree(pi.data, tmp_path / "image", ignore=shutil.ignore_patterns("*.sock"))
        pi.start()
        pi.wait_serving()
        typed(pi, "write", "freezer", "t", "1")
        wait_for("the replica to follow", lambda: "freezer" in nas.command("latest").stdout)
        nas.kill()
        pi.kill()
        shutil.rmtree(pi.data)
        (tmp_path / "image").rename(pi.data)
        pi.start()
        pi.wait_serving()
        for value in (60, 61, 62):
            typed(pi, "write", "boiler", "t", str(value))
        nas.start()
        wait_for("the replica to stand by", lambda: "backup --local FILE" in nas.command("status").stderr)
        told = wait_role(nas, cluster_pb2.ROLE_QUARANTINED)
        assert "diverged: n1 has started from an older disk image" in told.alarms[0]
        assert "n2 keeps the readings of that time" in pi.command("status").stderr

        saved = str(tmp_path / "nas.backup")
        typed(nas, "backup", "--local", saved)
        typed(pi, "import", saved)
        assert nas.join(pi, pi.invite("--replace", "n2"), "--discard-data").returncode == 0
        assert (values(nas, "freezer"), values(nas, "boiler")) == ([1.0], [60.0, 61.0, 62.0])
        assert "refused" not in pi.command("status").stderr
        typed(pi, "verify")
