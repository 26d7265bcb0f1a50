"""The life of a login on real nodes: the commands, restarts, a restore, and the walk of a phone over three Pis."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.process.support.logins import log_in, new_link, page_of, role_of, secret_of
from tests.process.support.nodes import ROOT
from tests.process.support.secured import SecuredNode, raftberry
from tests.system.cluster.sandbox import find_sandbox

IPHONE = (
    "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 Version/17.5 Safari/604.1"
)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[SecuredNode]:
    one = SecuredNode("n1", tmp_path / "n1", settings={"RAFTBERRY_SECURITY__REQUIRE_TOKENS": "true"})
    try:
        one.start()
        one.wait_serving()
        yield one
    finally:
        one.kill()


def succeeded(done: subprocess.CompletedProcess[str]) -> str:
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_commands_make_list_and_end_logins(node: SecuredNode) -> None:
    new_link(node)
    link = succeeded(node.command("login", "--read-only", "--name", "hall")).splitlines()[-1]
    assert link.startswith(f"http://{node.web_address}/#login=")
    with closing(page_of(node, **{"user-agent": IPHONE})) as page:
        assert page.get("/api/v1/series").status_code == 401
        cookie = page.post("/api/v1/session", json={"link": secret_of(link)}).headers["set-cookie"]
        assert {"HttpOnly", "SameSite=strict", "Max-Age=7776000"} <= set(cookie.split("; "))
        assert page.get("/api/v1/series").status_code == 200
        shown, unopened = json.loads(succeeded(node.command("login", "list", "-o", "json")))
        assert (shown["name"], shown["may"], shown["browser"]) == ("hall", "read", "Safari on iPhone")
        assert unopened["browser"] == "(link not opened yet)"
        with page.stream("GET", "/api/v1/live") as live:
            succeeded(node.command("login", "end", shown["id"]))
            # The stream ends, or the test times out.
            live.read()
        assert page.get("/api/v1/series").status_code == 401
        assert node.command("login", "end", shown["id"]).returncode == 4
        succeeded(node.command("login", "end", "--all"))
        assert json.loads(succeeded(node.command("login", "list", "-o", "json"))) == []
    assert secret_of(link) not in node.log
    refused = raftberry("login", "-e", node.client_address)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "with sudo" in refused.stderr


def test_a_login_survives_a_restart_and_ends_by_logging_out_or_a_restore(
    node: SecuredNode, tmp_path: Path
) -> None:
    with closing(log_in(page_of(node), new_link(node))) as kept, closing(page_of(node)) as left:
        copied = dict(log_in(left, new_link(node)).cookies)
        assert left.delete("/api/v1/session").status_code == 200
        assert not left.cookies
        left.cookies.update(copied)
        node.kill()
        node.start()
        node.wait_serving()
        assert (role_of(kept), role_of(left)) == ("owner", None)
        succeeded(node.command("backup", str(tmp_path / "backup")))
        node.terminate()
        succeeded(
            raftberry(
                "restore", str(tmp_path / "backup"), "--name", "n1", "--data", str(node.data), "--replace"
            )
        )
        node.start()
        node.wait_serving()
        assert role_of(kept) is None


def test_one_login_and_one_certificate_serve_a_phone_on_every_node(tmp_path: Path) -> None:
    sandbox, reason = find_sandbox()
    assert sandbox, reason
    done = subprocess.run(
        [*sandbox, sys.executable, "-m", "tests.process.support.login_trial", str(tmp_path)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=500,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines() == [
        "opened",
        "logged in",
        "kept off",
        "joined",
        "moved",
        "reads without a majority",
    ]
