"""The container's first process, with a script in the place of the node."""

from __future__ import annotations

import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from appliance.container.supervisor import IN_NO_CLUSTER
from appliance.host.container import ask_supervisor
from tests.process.support.nodes import ROOT, wait_for

pytestmark = pytest.mark.slow

NODE = """
import os, signal, socket
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
notices = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
notices.sendto(b"READY=1\\nSTATUS=serving\\nEXTEND_TIMEOUT_USEC=600000000", os.environ["NOTIFY_SOCKET"])
signal.sigwait([signal.SIGTERM])
print("stopped")
"""
FAILED_JOIN = """
import os, sys, time
if sys.argv[1:] != ["await-owner"]:
    sys.exit(5)
folder = os.environ["RUNTIME_DIRECTORY"]
while os.path.exists(folder) and not os.path.exists(folder + "/joined"):
    time.sleep(0.05)
"""
SUPERVISOR = """
import pathlib, sys
from appliance.container.supervisor import Supervisor
node, first_commands = ([sys.executable, "-Sc", script] for script in sys.argv[2:])
sys.exit(Supervisor(pathlib.Path(sys.argv[1]), node=node, first_commands=first_commands).run())
"""


@contextmanager
def supervising(
    node: str, first_commands: str = "print('typed')"
) -> Iterator[tuple[subprocess.Popen[str], Path]]:
    # The path of a socket must be short.
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-c", SUPERVISOR, folder, node, first_commands]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=ROOT) as process:
            try:
                yield process, Path(folder)
            finally:
                process.terminate()


def test_a_command_stops_and_starts_the_node_and_sigterm_ends_both() -> None:
    with supervising(NODE) as (process, folder):
        wait_for("the node", lambda: ask_supervisor("health", folder) == (True, "serving"))
        assert ask_supervisor("stop", folder)[0]
        assert ask_supervisor("is-active", folder) == (False, "inactive")
        assert not ask_supervisor("health", folder)[0]
        assert ask_supervisor("start", folder) == (True, "the node runs")
        assert ask_supervisor("is-active", folder) == (True, "active")
        process.send_signal(signal.SIGTERM)
        assert sorted(process.communicate()[0].split()) == ["stopped", "stopped", "typed"]
        assert process.returncode == 0
        assert not ask_supervisor("health", folder)[0]


def test_a_refused_configuration_ends_the_container() -> None:
    with supervising("raise SystemExit(2)") as (process, _):
        assert process.wait() == 2


def test_a_failed_join_fails_the_health_check_until_the_owner_has_joined_by_hand() -> None:
    with supervising(NODE, FAILED_JOIN) as (_, folder):
        wait_for("the verdict", lambda: ask_supervisor("health", folder) == (False, IN_NO_CLUSTER))
        (folder / "joined").touch()
        wait_for("the recovery", lambda: ask_supervisor("health", folder) == (True, "serving"))
