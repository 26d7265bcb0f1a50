"""docs/programs/live.html in Chromium, from another origin, on three nodes with TLS."""

from __future__ import annotations

import json
import re
import signal
import threading
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.process.support.forks import FORKS
from tests.process.support.nodes import HOST, ROOT, Cluster, free_port
from tests.public_ca import PublicCa
from tests.system.browser.tour import WAIT_MS, launch

pytestmark = pytest.mark.process


@contextmanager
def serving(folder, port):
    with ThreadingHTTPServer((HOST, port), partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield
        finally:
            server.shutdown()


def page_for(cluster, token):
    text = (ROOT / "docs/programs/live.html").read_text("utf-8")
    nodes = json.dumps([f"https://{node.web_address}" for node in cluster])
    return re.sub(r"(?<=const NODES = ).*(?=;)", nodes, text).replace('"TOKEN"', json.dumps(token))


def test_the_page_follows_a_value_through_the_death_of_its_node(tmp_path) -> None:
    port = free_port()
    # On loopback, the web port has TLS only with the owner's certificate.
    certificate = PublicCa().issue(tmp_path, "nodes.example.org")
    settings = {
        "RAFTBERRY_WEB__ALLOW_ORIGINS": f"http://localhost:{port}",
        "RAFTBERRY_WEB__CERTIFICATE_FILE": str(certificate / "fullchain.pem"),
        "RAFTBERRY_WEB__KEY_FILE": str(certificate / "privkey.pem"),
    }
    (site := tmp_path / "site").mkdir()
    with (
        FORKS.opened(),
        Cluster(tmp_path, secured=True, settings=settings) as cluster,
        serving(site, port),
        sync_playwright() as playwright,
        launch(playwright) as browser,
    ):
        cluster.form()
        first, second, third = cluster
        (site / "index.html").write_text(page_for(cluster, first.token("kiosk", "--read", "hall/*")), "utf-8")
        first.command("write", "hall", "<b>warmth", "20.5")
        first.command("write", "safe", "code", "1234")
        context = browser.new_context(ignore_https_errors=True)
        expect.set_options(timeout=4 * WAIT_MS)

        other = context.new_page()
        errors = []
        other.on("console", lambda message: errors.append(message.text))
        other.goto(f"http://{HOST}:{port}/")
        expect(other.locator("#problem")).to_contain_text(f"{third.web_address}: Failed to fetch")
        assert other.locator("tr").count() == 0
        assert any("blocked by CORS policy" in error for error in errors), errors
        other.close()

        page = context.new_page()
        requests = []
        page.on("request", lambda request: requests.append(request.url))
        page.goto(f"http://localhost:{port}/")
        table, values = page.locator("table"), page.locator("td:nth-child(3)")
        expect(values).to_have_text(["20.5"])
        expect(page.locator("td:nth-child(2)")).to_have_text(["<b>warmth"])
        first.command("write", "hall", "<b>warmth", "21.5")
        expect(values).to_have_text(["21.5"])

        def watched():
            return next(node for node in cluster if node.web_address in requests[-1])

        ahead = "2099-01-01T00:00:00Z"
        first.command("write", "hall", "<b>warmth", "99", "--time", ahead)
        expect(values).to_have_text(["99"])
        first.command("write", "hall", "<b>warmth", "21.7")
        expect(values).to_have_text(["21.7"])
        first.command("write", "hall", "<b>warmth", "98", "--time", "2099-01-02T00:00:00Z")
        first.command("write", "hall", "gone", "1")
        expect(values).to_have_text(["98", "1"])
        first.command("series", "delete", "hall", "<b>warmth", "--start", ahead, "--yes")
        first.command("series", "delete", "hall", "gone", "--yes")

        dead = watched()
        dead.kill()
        expect(values).to_have_text(["21.7"])
        survivor, _ = cluster.others(dead)
        survivor.command("write", "hall", "<b>warmth", "22.5")
        survivor.command("write", "hall", "<b>warmth", "3", "--time", "2024-01-01T00:00:00Z")
        survivor.command("write", "hall", "light", "7")
        expect(values).to_have_text(["22.5", "7"])

        # As in a power cut, the connection stays open. The last node has no majority.
        hanging = watched()
        hanging.signal(signal.SIGSTOP)
        expect(table).to_have_class("stale")
        dead.serve()
        dead.command("write", "hall", "light", "8")
        expect(values).to_have_text(["22.5", "8"])
        expect(table).not_to_have_class("stale")

        dead.command("token", "revoke", "kiosk")
        hanging.signal(signal.SIGCONT)
        with page.expect_response(lambda answer: answer.status == 401, timeout=4 * WAIT_MS):
            page.reload()
        expect(page.locator("#problem")).to_have_text(re.compile(r"^https://\S+: [^{}]*token[^{}]*$"))
        assert not any("Traceback" in node.log for node in (first, second, third))
