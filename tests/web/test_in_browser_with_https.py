"""The dashboard as an owner has it: over HTTPS, at the shared address of three Pis in a network of their own."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.process.support.network import form, in_network
from tests.process.support.nodes import ROOT, wait_for
from tests.process.test_shared_address import ADDRESS, Trial
from tests.system.browser.connect import row
from tests.system.browser.login import ROLE
from tests.system.browser.tour import WAIT_MS, launch
from tests.system.commands import run

pytestmark = pytest.mark.process

WRITE_WITH_WRONG_TOKEN = """
import grpc, sys
from raftberry.v1 import reading_pb2, reading_pb2_grpc
channel = grpc.secure_channel(sys.argv[1], grpc.ssl_channel_credentials(sys.stdin.buffer.read()))
try:
    reading_pb2_grpc.ReadingServiceStub(channel).Write(
        reading_pb2.WriteRequest(), metadata=[("authorization", "Bearer wrong")], timeout=60
    )
except grpc.RpcError as error:
    assert error.code() is grpc.StatusCode.UNAUTHENTICATED, error
"""


@pytest.mark.long
@in_network
def test_a_login_follows_the_shared_address_to_another_node(tmp_path: Path) -> None:
    trial = Trial(tmp_path)
    form([pi.node for pi in trial.pis])
    first = trial.pis[0].node
    first.command("address", "set", ADDRESS)
    wait_for("the web port", lambda: trial.answering(7442) == ADDRESS)
    holder = trial.holder()
    secret = re.search(r"#/?login=\S+", first.command("login").stdout)[0]
    with sync_playwright() as playwright, launch(playwright) as browser:
        page = browser.new_context(ignore_https_errors=True).new_page()
        page.set_default_timeout(WAIT_MS)
        expect.set_options(timeout=WAIT_MS)
        page.goto(f"https://{ADDRESS}:7442/{secret}")
        expect(page.locator("#link")).to_have_text(f"connected to {holder.name}")
        (cookie,) = page.context.cookies()
        wanted = {"name": "__Host-raftberry_login", "secure": True, "httpOnly": True, "sameSite": "Strict"}
        assert wanted.items() <= cookie.items()

        command = [sys.executable, "-c", WRITE_WITH_WRONG_TOKEN, f"{ADDRESS}:7440"]
        subprocess.run(command, input=first.keyring.authority.pem, cwd=ROOT, check=True)
        page.evaluate("location.hash = '#/connect'")
        expect(row(page, "Login refused").locator("code")).to_have_text(
            "sudo raftberry token create NAME --write '*'"
        )

        page.evaluate("location.hash = '#/cluster'; window.isSamePage = true")
        expect(page.locator("li.node")).to_have_count(3)
        # The notice goes when another node takes the address, so those wait until it has been seen.
        others = [pi.node for pi in trial.pis if pi is not holder]
        for node in others:
            node.signal(signal.SIGSTOP)
        # As in a power cut, no connection is closed.
        run("ip", "link", "set", f"port-{holder.name}", "down")
        holder.node.kill()
        expect(page.locator(".lost-node")).to_contain_text("You need a new login there")
        for node in others:
            node.signal(signal.SIGCONT)
        expect(page.locator("#link")).to_have_text(f"connected to {trial.holder(holder).name}")
        expect(page.get_by_role("button", name=f"Replace {holder.name}")).to_be_visible()
        assert page.evaluate("window.isSamePage")
        assert page.evaluate(ROLE) == "owner"
