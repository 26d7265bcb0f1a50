"""A Pi that starts from an old image while its replica is off, and the manual's way back to all readings."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from raftberry.v1 import cluster_pb2
from tests.process.support.client import values_of
from tests.process.support.nodes import wait_for


@pytest.mark.long
def test_the_readings_of_both_sides_come_together_again(start_cluster, tmp_path: Path) -> None:
    pi, nas = start_cluster(size=2, secured=True)
    nas.join(pi, pi.invite("--copy"))
    assert pi.terminate() == 0
    shutil.copytree(pi.data, tmp_path / "image", ignore=shutil.ignore_patterns("*.sock"))
    pi.serve()
    pi.command("write", "freezer", "t", "1")
    wait_for("the replica to follow", lambda: "freezer" in nas.command("latest", status=None).stdout)
    nas.kill()
    pi.kill()
    shutil.rmtree(pi.data)
    (tmp_path / "image").rename(pi.data)
    pi.serve()
    for value in (60, 61, 62):
        pi.command("write", "boiler", "t", str(value))
    nas.start()
    wait_for(
        "the replica to stand by", lambda: "backup --local FILE" in nas.command("status", status=None).stderr
    )
    told = nas.wait_role(cluster_pb2.ROLE_QUARANTINED)
    assert "diverged: n1 has started from an older disk image" in told.alarms[0]
    assert "n2 keeps the readings of that time" in pi.command("status").stderr

    saved = str(tmp_path / "nas.backup")
    nas.command("backup", "--local", saved)
    pi.command("import", saved)
    nas.join(pi, pi.invite("--replace", "n2"), "--discard-data")
    assert (values_of(nas, "freezer", "t"), values_of(nas, "boiler", "t")) == ([1.0], [60.0, 61.0, 62.0])
    assert "refused" not in pi.command("status").stderr
    pi.command("verify")
