"""The broker of a node that `invite` has opened, as its owner sets it up at a terminal."""

from __future__ import annotations

import os
import pty
import ssl
import subprocess
from pathlib import Path

import pytest

from tests.process.support.mqtt import Device, Refused, mosquitto
from tests.process.support.nodes import READY_TIMEOUT_S, Node, Program


def typed(arguments: list[str], answers: list[bytes]) -> tuple[int, bytes]:
    """Run a command at a terminal, and answer its prompts. Return its exit status and what the terminal showed."""
    ours, theirs = pty.openpty()
    program = Program()
    with subprocess.Popen(
        [*program.command, *arguments],
        env=program.environment,
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        start_new_session=True,
    ) as process:
        shown = b""
        for answer in answers:
            prompt = b""
            while not prompt.endswith(b": "):
                prompt += os.read(ours, 1_000)
            shown += prompt
            os.write(ours, answer + b"\n")
        status = process.wait(READY_TIMEOUT_S)
    shown += os.read(ours, 10_000)
    os.close(ours)
    os.close(theirs)
    return status, shown


def test_a_typed_password_and_the_clusters_ca_let_a_client_in_after_invite(
    secured_node: Node, tmp_path: Path
) -> None:
    node = secured_node
    assert "login_required: no" in node.command("mqtt", "broker", "on").stdout
    with Device(node.broker_address) as before:
        before.publish("lamp/state", "on", retain=True)
    node.invite()
    assert "login_required: yes" in node.command("mqtt", "broker", "on").stdout

    add = ["mqtt", "user", "add", "tasmota", "-e", node.socket]
    assert typed(add, [b"hush hush", b"hush"])[0] == 2
    status, shown = typed(add, [b"hush hush", b"hush hush"])
    assert status == 0
    assert b"hush" not in shown

    ca = tmp_path / "ca.pem"
    ca.write_text(node.command("token", "ca").stdout)
    with pytest.raises(Refused, match="Not authorized"):
        Device(node.broker_tls_address, tls=ssl.create_default_context(cafile=ca))
    login = ("--cafile", str(ca), "-u", "tasmota", "-P", "hush hush")
    got = mosquitto("mosquitto_sub", node.broker_tls_address, *login, "-t", "lamp/#", "-C", "1")
    assert got.stdout == "on\n", got.stderr
