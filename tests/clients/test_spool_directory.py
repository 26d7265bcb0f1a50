"""Clients that share a directory as their spool."""

from __future__ import annotations

import re
import sqlite3
import subprocess
import sys

import pytest

import raftberry_client as base
from appliance import errors
from raftberry_grpc import Client
from tests.process.support.nodes import ROOT, wait_for

T = 1_700_000_040 * 10**9
LONG_S = 120
NOWHERE = "unix:/dev/null/raftberry.sock"


def abandon(folder, workers, count=1):
    """Let clients run side by side in an outage, and end."""
    clients = [Client(NOWHERE, spool=f"{folder}/") for _ in range(workers)]
    for number, client in enumerate(clients):
        client.write_many(f"worker-{number}", "n", range(T, T + count), range(count))
    for client in clients:
        client.close(0)


def stored(node):
    return sum(map(len, node.series.values()))


def test_one_client_sends_what_several_have_left(node, tmp_path):
    abandon(tmp_path / "new[1]", 3, 9_000)
    node.answers["Write"] = errors.Unauthenticated("revoked")
    with Client(node.address, spool=tmp_path / "new[1]") as client:
        assert client.waiting == 27_000
        node.answers.clear()
        assert client.flush(LONG_S)
        assert (client.waiting, stored(node)) == (0, 27_000)


def test_restarts_in_an_outage_leave_at_most_two_files_for_each_client(node, tmp_path):
    for _ in range(8):
        abandon(tmp_path, 2)
    assert len(list(tmp_path.glob("*.db"))) <= 4
    with Client(node.address, spool=tmp_path) as client:
        assert client.flush(LONG_S)
    assert stored(node) == 2


@pytest.mark.slow
def test_a_running_client_sends_the_file_of_a_killed_process(node, tmp_path, monkeypatch):
    monkeypatch.setattr(base, "SCAN_EVERY_S", 0)
    program = f"""if True:
        import os, raftberry_grpc
        client = raftberry_grpc.Client({NOWHERE!r}, spool={str(tmp_path)!r})
        client.write("pump", dict(bar=1))
        client._outbox.backlog.spool_all()
        os.kill(os.getpid(), 9)
    """
    with Client(node.address, spool=tmp_path):
        subprocess.run([sys.executable, "-c", program], check=False)
        wait_for("its reading", lambda: stored(node))


def test_refused_readings_of_each_file_wait_for_a_start_with_the_right(node, tmp_path, monkeypatch):
    abandon(tmp_path, 3)
    monkeypatch.setattr(base, "SCAN_EVERY_S", 0)
    node.answers["Write"] = errors.PermissionDenied("no right")
    with Client(node.address, spool=tmp_path) as client:
        for _ in range(2):
            client.flush(LONG_S)
            client._outbox.backlog.maintain_spool()
        assert (client.waiting, client.undelivered) == (0, 3)
    node.answers.clear()
    with Client(node.address, spool=tmp_path) as client:
        assert client.flush(LONG_S)
    assert stored(node) == 3


def test_a_start_with_the_right_may_overlap_the_refused_program(node, tmp_path, monkeypatch):
    monkeypatch.setattr(base, "SCAN_EVERY_S", 0)
    node.answers["Write"] = errors.PermissionDenied("no right")
    with Client(node.address, spool=tmp_path) as old:
        old.write("pump", {"bar": 1})
        assert not old.flush(LONG_S)
        node.answers.clear()
        with Client(node.address, spool=tmp_path) as new:
            old.close()
            new._outbox.backlog.maintain_spool()
            assert new.flush(LONG_S)
    assert stored(node) == 1


def test_the_manuals_programs_share_no_spool():
    programs = [path.read_text("utf-8") for path in (ROOT / "docs/programs").glob("*.py")]
    spools = re.findall(r'spool="(.*?)"', "".join(programs))
    assert len(spools) == len(set(spools)) > 1


def test_a_damaged_file_is_salvaged_and_a_foreign_one_is_named_and_left(node, tmp_path, caplog):
    abandon(tmp_path, 2, 9_000)
    with next(tmp_path.glob("*.db")).open("r+b") as file:
        file.write(bytes(4_096))
    (tmp_path / "spool-notes.db").write_text("my notes")
    with Client(node.address, spool=tmp_path) as client:
        client.flush(LONG_S)
        assert (client.waiting, stored(node)) == (0, 18_000)
    assert "spool-notes.db cannot be opened" in caplog.text
    assert "is corrupt" in caplog.text
    assert (tmp_path / "spool-notes.db").read_text() == "my notes"


def test_files_that_cannot_be_written_are_sent_once(node, tmp_path, monkeypatch):
    def prepare(_):
        raise sqlite3.OperationalError("database or disk is full")

    abandon(tmp_path, 3)
    monkeypatch.setattr(base, "SCAN_EVERY_S", 0)
    monkeypatch.setattr(base.SpoolFile, "prepare", prepare)
    monkeypatch.setattr("raftberry_client.ExclusiveFile.clear", prepare)
    with Client(node.address, spool=tmp_path) as client:
        for _ in range(2):
            assert client.flush(LONG_S)
            client._outbox.backlog.maintain_spool()
    assert stored(node) == node.calls.count("Write") == 3
    Client(node.address, spool=f"{tmp_path}/new/").close()
    assert list((tmp_path / "new").iterdir()) == []


def test_the_file_that_a_release_made_of_a_path_with_a_slash_is_sent(node, tmp_path):
    with Client(NOWHERE, spool=tmp_path / "spool") as client:
        client.write("pump", {"bar": 1})
        client.close(0)
    with Client(node.address, spool=f"{tmp_path}/spool/") as client:
        assert client.flush(LONG_S)
    assert stored(node) == 1
