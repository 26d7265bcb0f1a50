"""Login by token on a secured cluster, in Chromium, by keyboard alone: wrong, scoped, read-only, revoked, expired.

A violation of the Content-Security-Policy counts as a failure.

Run by script/check web.
"""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from playwright.sync_api import Browser, Page, expect

from raftberry.v1 import reading_pb2, reading_pb2_grpc
from tests.process.support.alarm_steps import set_clock
from tests.process.support.nodes import Cluster, Node
from tests.system.browser.tour import WAIT_MS

NASTY: Final = "<script>alert(1)<img>"
"""A hostile name. Sensors may send any name."""

EXPECTED: Final = re.compile(r"the server responded with a status of (401|429)")
"""Console errors to ignore: Chromium logs each refused request, and these tests cause refusals on purpose."""

_WATCH_POLICY: Final = """
document.addEventListener("securitypolicyviolation", (event) => {
  console.error(`policy: ${event.violatedDirective} ${event.blockedURI}`);
});
"""


class Desk:
    """A secured cluster, its tokens, and a browser that has none of them yet."""

    def __init__(self, browser: Browser, cluster: Cluster, pictures: Path) -> None:
        self.browser, self.cluster, self.pictures = browser, cluster, pictures
        self.node = cluster.nodes[1]
        self.troubles: list[str] = []

    @contextmanager
    def page(self, look: str = "login") -> Iterator[Page]:
        """Open the page of the nodes in a fresh browser. On loopback it uses HTTP; script/check walk tests HTTPS."""
        context = self.browser.new_context(viewport={"width": 1280, "height": 860})
        context.add_init_script(_WATCH_POLICY)
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        page.on("pageerror", lambda error: self.troubles.append(f"{look}: {error}"))
        page.on("console", lambda message: self._console(look, message.type, message.text))
        page.goto(f"http://{self.node.web_address}/#/cluster")
        yield page
        context.close()

    def _console(self, look: str, kind: str, text: str) -> None:
        if kind in ("error", "warning") and not EXPECTED.search(text):
            self.troubles.append(f"{look}: {text}")

    def shoot(self, page: Page, name: str) -> None:
        page.screenshot(path=self.pictures / f"{name}.png")

    def try_token(self, page: Page, token: str) -> None:
        """Move to the token field with Tab, type the token, and press Enter."""
        tab_to(page, "Token")
        page.keyboard.press("Control+A")
        page.keyboard.type(token)
        page.keyboard.press("Enter")

    def log_in(self, page: Page, token: str) -> None:
        self.try_token(page, token)
        expect(page.locator("li.node")).to_have_count(3)


def tab_to(page: Page, name: str) -> None:
    """Press Tab until the element with this name has the focus, like a user without a mouse."""
    for _ in range(40):
        found = page.evaluate(
            "() => { const e = document.activeElement;"
            " return e.labels?.[0]?.textContent ?? e.getAttribute('aria-label') ?? e.textContent; }"
        )
        if found.strip() == name:
            return
        page.keyboard.press("Tab")
    raise AssertionError(f"no way to {name!r} by Tab")


def choose_of_more(page: Page, name: str) -> None:
    for step in ("More", name):
        tab_to(page, step)
        page.keyboard.press("Enter")


def refused(desk: Desk) -> None:
    """Check that each bad token is refused with its reason, and that the login stays open."""
    cases = {
        "no-token": ("rbt1_nonsense", "not known here"),
        "another-cluster": (f"rbt1_{secrets.token_urlsafe(32)}", "not known here"),
        "write-only": (desk.node.token("pump", "--write", "*"), "token pump may not read every series"),
        "scoped": (
            desk.node.token("greenhouse", "--read", "greenhouse/*", "--write", "greenhouse/*"),
            "token greenhouse may not read every series",
        ),
        "operator": (desk.node.token("anna", "--operator"), "token anna may not read every series"),
    }
    with desk.page() as page:
        expect(page.get_by_label("Token")).to_be_visible()
        desk.shoot(page, "login")
        for name, (token, why) in cases.items():
            desk.try_token(page, token)
            expect(page.get_by_role("alert")).to_contain_text(why)
            expect(page.get_by_label("Token")).to_be_visible()
            print(f"  {name}: {page.get_by_role('alert').text_content()}", flush=True)
        desk.shoot(page, "login-refused")
        expect(page.locator("li.node")).to_have_count(0)


def read_only(desk: Desk) -> None:
    """Visit every page by keyboard. Check that neither a script nor the address bar can reveal the token."""
    token = desk.node.token("display", "--read", "*")
    with desk.page() as page:
        desk.log_in(page, token)
        desk.shoot(page, "cluster-secured")
        desk.node.command("alarm", "set", "warm", "*/temperature", "--above", "0")
        write(desk.node, NASTY, 22.5)
        tab_to(page, "Home")
        page.keyboard.press("Enter")
        expect(page.get_by_role("region", name="Alarms")).to_contain_text(NASTY)
        expect(page.get_by_role("button", name="Mute")).to_have_count(0)
        choose_of_more(page, "Sensors")
        row = page.locator("tbody tr", has_text=NASTY)
        expect(row).to_have_count(1)
        desk.shoot(page, "sensors-secured")
        row.get_by_role("link").first.focus()
        page.keyboard.press("Enter")
        expect(page.locator(".plot").first).to_be_visible()
        choose_of_more(page, "Raft")
        expect(page.locator(".stage .lead")).to_have_count(1)
        kept = page.evaluate("() => document.cookie + JSON.stringify({...localStorage, ...sessionStorage})")
        assert token not in kept + page.url + page.content()
        assert "raftberry_session" not in kept
        page.reload()
        expect(page.locator(".stage .lead")).to_have_count(1)
        choose_of_more(page, "Log out")
        expect(page.get_by_label("Token")).to_be_visible()
        page.reload()
        expect(page.get_by_label("Token")).to_be_visible()
        expect(page.locator(".stage")).to_have_count(0)


def revoked(desk: Desk) -> None:
    """Check that an open page hides its data and returns to the login when its token is revoked."""
    token = desk.node.token("visitor", "--read", "*")
    with desk.page() as page:
        desk.log_in(page, token)
        desk.node.command("token", "revoke", "visitor")
        expect(page.get_by_label("Token")).to_be_visible()
        expect(page.locator("li.node")).to_have_count(0)
        desk.shoot(page, "login-revoked")
        desk.try_token(page, token)
        expect(page.get_by_role("alert")).to_contain_text("it was revoked")


def ended(desk: Desk) -> None:
    """Let a token with --expires run out while the page is open."""
    token = desk.node.token("guest", "--read", "*", "--expires", "1h")
    with desk.page() as page:
        desk.log_in(page, token)
        set_clocks(desk.cluster, 7_200)
        expect(page.get_by_label("Token")).to_be_visible()
        desk.try_token(page, token)
        expect(page.get_by_role("alert")).to_contain_text("token guest has ended")


def slow_token(desk: Desk) -> None:
    """Check that a low rate limit suffices for an open page under load: its stream counts as one request."""
    token = desk.node.token("clock", "--read", "*", "--rate", "3/s")
    with desk.page() as page:
        desk.log_in(page, token)
        for value in range(60):
            write(desk.node, "kitchen", float(value))
        page.wait_for_timeout(3_000)
        expect(page.locator("li.node")).to_have_count(3)
        expect(page.locator("#link")).to_contain_text("connected to n")


def set_clocks(cluster: Cluster, ahead_s: int) -> None:
    for node in cluster:
        set_clock(node, f"{ahead_s} synchronized")


def write(node: Node, sensor: str, value: float) -> None:
    readings = reading_pb2.Readings(sensor=sensor, metric="temperature", value=[value])
    reading_pb2_grpc.ReadingServiceStub(node.channel).Write(
        reading_pb2.WriteRequest(readings=[readings]), timeout=60
    )


def tour(browser: Browser, build: Path, pictures: Path) -> list[str]:
    """Run all checks and return the failures."""
    expect.set_options(timeout=WAIT_MS)
    with Cluster(build / "cluster" / f"secured-{os.getpid()}", secured=True) as cluster:
        set_clocks(cluster, 0)
        cluster.form()
        write(cluster.nodes[0], NASTY, 21.5)
        desk = Desk(browser, cluster, pictures)
        for part in (refused, read_only, revoked, ended, slow_token):
            part(desk)
            print(f"ok {part.__name__}", flush=True)
    return desk.troubles
