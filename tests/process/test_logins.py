"""The life of a login on real nodes: the commands, restarts and a restore."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from tests.process.support.logins import log_in, new_link, page_of, role_of, secret_of
from tests.process.support.nodes import Node, raftberry

IPHONE = (
    "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 Version/17.5 Safari/604.1"
)


@pytest.fixture
def node(start_cluster) -> Node:
    return start_cluster(size=1, secured=True, settings={"RAFTBERRY_SECURITY__REQUIRE_TOKENS": "true"}).nodes[
        0
    ]


def test_commands_make_list_and_end_logins(node: Node) -> None:
    new_link(node)
    link = node.command("login", "--read-only", "--name", "hall").stdout.splitlines()[-1]
    assert link.startswith(f"http://{node.web_address}/#login=")
    with closing(page_of(node, **{"user-agent": IPHONE})) as page:
        assert page.get("/api/v1/series").status_code == 401
        cookie = page.post("/api/v1/session", json={"link": secret_of(link)}).headers["set-cookie"]
        assert {"HttpOnly", "SameSite=strict", "Max-Age=7776000"} <= set(cookie.split("; "))
        assert page.get("/api/v1/series").status_code == 200
        shown, unopened = node.rows("login", "list")
        assert (shown["name"], shown["may"], shown["browser"]) == ("hall", "read", "Safari on iPhone")
        assert unopened["browser"] == "(link not opened yet)"
        with page.stream("GET", "/api/v1/live") as live:
            node.command("login", "end", shown["id"])
            # The stream ends, or the test times out.
            live.read()
        assert page.get("/api/v1/series").status_code == 401
        node.command("login", "end", shown["id"], status=4)
        node.command("login", "end", "--all")
        assert node.rows("login", "list") == []
    assert secret_of(link) not in node.log
    refused = raftberry("login", "-e", node.client_address, status=1)
    assert refused.stdout == ""
    assert "with sudo" in refused.stderr


def test_a_login_survives_a_restart_and_ends_by_logging_out_or_a_restore(node: Node, tmp_path: Path) -> None:
    with closing(log_in(page_of(node), new_link(node))) as kept, closing(page_of(node)) as left:
        copied = dict(log_in(left, new_link(node)).cookies)
        assert left.delete("/api/v1/session").status_code == 200
        assert not left.cookies
        left.cookies.update(copied)
        node.kill()
        node.serve()
        assert (role_of(kept), role_of(left)) == ("owner", None)
        node.command("backup", str(tmp_path / "backup"))
        node.terminate()
        raftberry("restore", str(tmp_path / "backup"), "--name", "n1", "--data", str(node.data), "--replace")
        node.serve()
        assert role_of(kept) is None
