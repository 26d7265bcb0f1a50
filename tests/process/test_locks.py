"""`kv lock` with real programs. No lock expires here: `script/check locks` has the faults that take time."""

from __future__ import annotations

import os
import signal
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftberry_grpc import Client
from tests.process.support.nodes import Command, Node, wait_for
from tests.process.support.pids import is_running, pids_in

STUBBORN = """
trap '' TERM
(setsid sh -c 'echo $$ > "$0/child"; exec sleep 600' "$0" &)
echo $$ $PPID > "$0/program"
exec sleep 600
"""
"""A program that ignores SIGTERM, with a child that has left its session and lost its parent."""


def locking(node: Node, script: str, folder: Path, ttl: str = "1h") -> Command:
    return Command(
        "kv", "lock", "lock", "--ttl", ttl, "-e", node.socket, "--", "sh", "-c", script, str(folder)
    )


def test_three_commands_run_their_programs_one_after_the_other(node: Node, tmp_path: Path) -> None:
    script = """
    mkdir "$0/running" || exit 1
    trap 'rmdir "$0/running"; exit 7' USR1
    echo $RAFTBERRY_LOCK_REVISION $(cut -d' ' -f4 /proc/$PPID/stat) >> "$0/holders"
    while :; do sleep 0.05; done
    """
    holders = tmp_path / "holders"
    with ExitStack() as stack:
        commands = [stack.enter_context(locking(node, script, tmp_path)) for _ in range(4)]
        wait_for("three waiters", lambda: sum("waiting for the lock" in one.stderr for one in commands) == 3)
        impatient = next(one for one in commands if "waiting" in one.stderr)
        impatient.process.send_signal(signal.SIGTERM)
        impatient.wait(status=128 + signal.SIGTERM)
        for turn in range(1, 4):
            wait_for("the next holder", lambda: len(pids_in(holders)) == 2 * turn)  # noqa: B023
            revision, pid = pids_in(holders)[-2:]
            assert node.row("kv", "get", "lock")["create_revision"] == revision
            holder = next(one for one in commands if one.process.pid == pid)
            holder.process.send_signal(signal.SIGUSR1)
            holder.wait(status=7)
    assert node.rows("kv", "list") == []


@pytest.mark.parametrize("wait", ["0", "200ms"])
def test_a_command_that_gives_up_has_the_status_of_a_conflict(node: Node, wait: str) -> None:
    words = "kv", "lock", "lock", "--wait", wait, "-e", node.socket, "--", "echo", "ran"
    with Client(node.socket, spool=None) as client, client.lock("lock", ttl_s=3_600), Command(*words) as late:
        ended = late.wait(status=5)
        assert (f"pid {os.getpid()}" in ended.stderr, ended.stdout) == (True, "")
    with Command(*words) as command:
        assert command.wait(status=0).stdout == "ran\n"


@pytest.mark.parametrize("victim", ["command", "guardian", pytest.param("key", marks=pytest.mark.long)])
def test_no_process_of_a_program_outlives_its_lock(node: Node, tmp_path: Path, victim: str) -> None:
    files = tmp_path / "program", tmp_path / "child"
    with locking(node, STUBBORN, tmp_path, ttl="30s" if victim == "key" else "1h") as command:
        wait_for("the program", lambda: all(map(pids_in, files)))
        pids = [pid for file in files for pid in pids_in(file)]
        if victim == "key":
            node.command("kv", "delete", "lock", status=None)
            assert "no longer held" in command.wait(status=os.EX_TEMPFAIL).stderr
        elif victim == "command":
            command.process.send_signal(signal.SIGKILL)
            wait_for("the end of all processes", lambda: not any(map(is_running, pids)))
        else:
            os.kill(pids[1], signal.SIGKILL)
            command.wait(status=128 + signal.SIGKILL)
        assert not any(map(is_running, pids))


@pytest.mark.parametrize("secured", [False, True])
def test_holders_and_waiters_go_on_without_the_only_node_that_they_were_given(
    make_cluster, tmp_path: Path, secured: bool
) -> None:
    cluster = make_cluster(secured=secured)
    cluster.form() if secured else cluster.start()
    own, other = cluster.followers()
    token = other.token("plant", "--key-read", "*", "--key-write", "*") if secured else ""
    script = 'echo $RAFTBERRY_LOCK_REVISION >> "$0/holders"; exec sleep 600'
    with ExitStack() as stack:
        clients = Client(own.socket, spool=None), Client(own.client_address, token, spool=None)
        locks = [stack.enter_context(one).lock(f"sdk/{at}", ttl_s=3_600) for at, one in enumerate(clients)]
        holder = stack.enter_context(locking(own, script, tmp_path))
        wait_for("the holder", lambda: pids_in(tmp_path / "holders"))
        waiter = stack.enter_context(locking(own, script, tmp_path))
        wait_for("the waiter", lambda: "waiting for the lock" in waiter.stderr)
        own.signal(signal.SIGSTOP)
        for lock in locks:
            lock.release()
        holder.process.send_signal(signal.SIGTERM)
        assert "left to expire" not in holder.wait(status=128 + signal.SIGTERM).stderr
        wait_for("the successor", lambda: pids_in(tmp_path / "holders")[1:])
        caller = "local" if secured else "anonymous"
        assert [(row["key"], row["changed_by"]) for row in other.rows("kv", "list")] == [("lock", caller)]
        assert other.rows("token", "list")[1:] == []


def test_a_program_gets_the_users_environment_and_leaves_no_child(
    node: Node, tmp_path: Path, monkeypatch
) -> None:
    # A command that an earlier test ran in this process has set it.
    monkeypatch.delenv("GRPC_SSL_CIPHER_SUITES", raising=False)
    script = 'sleep 600 & echo $! > "$0/child"; echo "${GRPC_SSL_CIPHER_SUITES-unset}"; kill -USR2 $$'
    with locking(node, script, tmp_path) as command:
        assert command.wait(status=128 + signal.SIGUSR2).stdout == "unset\n"
    assert not is_running(*pids_in(tmp_path / "child"))


def test_a_lock_on_an_ordinary_key_says_so(node):
    node.command("kv", "put", "pump/limit", "4.5")
    with Command("kv", "lock", "pump/limit", "-e", node.client_address, "--", "true") as waiter:
        wait_for("the warning", lambda: "an ordinary key has this name" in waiter.stderr)
    assert node.row("kv", "get", "pump/limit")["value"] == "4.5"
