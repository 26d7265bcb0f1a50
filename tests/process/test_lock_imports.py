"""`kv lock` imports nothing after its start. It runs for months, and an upgrade deletes its code."""

from __future__ import annotations

import signal
import sys
from contextlib import ExitStack

import pytest

from tests.process.support.nodes import Command, Node, Program, wait_for

LATE = "late import of"

_REPORTING = f"""
import os, sys
from appliance.__main__ import main
from appliance.host.programs.guardian import Guardian

def report(event, arguments):
    if event == "import":
        os.write(2, f"{LATE} {{arguments[0]}}\\n".encode())

start = Guardian.__init__
Guardian.__init__ = lambda *arguments, **options: sys.addaudithook(report) or start(*arguments, **options)
main()
"""
"""A command that reports each import from the fork of its guardian on, which comes before the first call."""


def locking(*options: str, key: str = "lock") -> Command:
    words = (
        "kv",
        "lock",
        key,
        "--ttl",
        "1h",
        *options,
        "--",
        "sh",
        "-c",
        "sleep 600 & echo running >&2; wait",
    )
    return Command(*words, program=Program(command=(sys.executable, "-c", _REPORTING)))


def late_imports(command: Command, status: int) -> list[str]:
    return [line for line in command.wait(status=status).stderr.splitlines() if LATE in line]


@pytest.mark.parametrize("is_local", [True, False])
def test_a_holder_and_a_waiter_import_nothing_when_their_node_ends(make_cluster, is_local: bool) -> None:
    cluster = make_cluster(secured=True)
    cluster.form()
    own, other = cluster.followers()
    options = ["-e", own.socket]
    if not is_local:
        token = other.token("plant", "--key-read", "*", "--key-write", "*")
        options = ["-e", own.client_address.replace("127.0.0.1", "localhost"), "--token", token]
    with ExitStack() as stack:
        holder = stack.enter_context(locking(*options))
        wait_for("the holder", lambda: "running" in holder.stderr)
        waiter = stack.enter_context(locking(*options))
        wait_for("the waiter", lambda: "waiting for the lock" in waiter.stderr)
        own.kill()
        holder.process.send_signal(signal.SIGTERM)
        assert late_imports(holder, 128 + signal.SIGTERM) == []
        wait_for("the next holder", lambda: "running" in waiter.stderr)
        waiter.process.send_signal(signal.SIGTERM)
        assert late_imports(waiter, 128 + signal.SIGTERM) == []


def test_a_command_that_gives_up_imports_nothing(node: Node) -> None:
    with locking("-e", node.socket) as holder:
        wait_for("the holder", lambda: "running" in holder.stderr)
        with locking("-e", node.socket, "--wait", "200ms") as late:
            assert late_imports(late, 5) == []


def test_a_message_with_a_control_character_imports_nothing(node: Node) -> None:
    key = "lock\u202e"
    with locking("-e", node.socket, key=key) as holder:
        wait_for("the holder", lambda: "running" in holder.stderr)
        with locking("-e", node.socket, "--wait", "0", key=key) as late:
            assert late_imports(late, 5) == []
            assert r"lock\u202e" in late.stderr
