"""The owner's phone in a network of machines: Chromium at 390 px, mDNS, and a receiver in place of ntfy."""

from __future__ import annotations

import shlex
import threading
from typing import Final

from playwright.sync_api import Locator, expect, sync_playwright

from tests.system.commands import enter
from tests.system.house.house import House, program
from tests.system.house.machines import HOSTS, wait_until

NAME: Final = "raftberry-cluster.local"
WAIT_MS: Final = 180_000

_FINGERPRINT: Final = (
    "import hashlib, ssl; "
    f"print(hashlib.sha256(ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate(('{NAME}', 7442)))).hexdigest())"
)


class Phone:
    """`machine` shares its network with the browser. `errors` are the exceptions of the page's scripts."""

    def __init__(self, house: House, *, ntfy_on: str = "phone") -> None:
        """Start the browser beside the house's machine `phone`. The receiver listens at port 80 of `ntfy_on`."""
        self._pictures = house.results
        self._picture_count = 0
        self.machine = house.machines["phone"]
        self._is_off = threading.Event()
        resolver = threading.Thread(target=self._follow_name)
        resolver.start()
        house.callback(resolver.join)
        house.callback(self._is_off.set)
        self._ntfy = house.start("ntfy", program(ntfy_on, "ntfy"))

        launcher = house.folder / "chromium"
        launcher.write_text(f'#!/bin/sh\nexec {shlex.join(enter("phone", "/usr/bin/chromium"))} "$@"\n')
        launcher.chmod(0o755)
        expect.set_options(timeout=WAIT_MS)
        browser = house.enter_context(sync_playwright()).chromium.launch(
            executable_path=launcher,
            args=["--no-sandbox", "--headless", "--disable-gpu", "--no-proxy-server"],
        )
        house.callback(browser.close)
        # The owner accepts the certificate once. The walk checks that it stays the same.
        context = browser.new_context(
            ignore_https_errors=True, viewport={"width": 390, "height": 844}, is_mobile=True, has_touch=True
        )
        context.set_default_timeout(WAIT_MS)
        self.page = context.new_page()
        house.callback(self.page.screenshot, path=house.results / "last.png")
        self.errors: list[str] = []
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))

    def _follow_name(self) -> None:
        """Give Chromium the answers of the phone's Avahi, through the hosts file."""
        while not self._is_off.wait(2):
            found = self.machine.sh("getent", "ahostsv4", NAME, is_checked=False).split()
            text = "127.0.0.1 localhost\n" + (f"{found[0]} {NAME}\n" if found else "")
            if text != HOSTS.read_text():
                HOSTS.write_text(text)

    def scan(self, link: str) -> None:
        wait_until(f"the phone finds {NAME}", lambda: NAME in HOSTS.read_text())
        self.page.goto(link)

    def fingerprint(self) -> str:
        """Return the SHA-256 of the certificate that the browser gets now."""
        return self.machine.sh("python3", "-c", _FINGERPRINT).strip()

    def go(self, title: str) -> None:
        if title == "Connect":
            self.go("Settings")
            self.page.get_by_role("main").get_by_role("link", name="Connect").tap()
            return
        self.page.get_by_role("navigation", name="Pages", exact=True).get_by_role("link", name=title).tap()

    def tap(self, name: str) -> None:
        self.page.get_by_role("button", name=name, exact=True).last.tap()

    def value(self, label: str) -> Locator:
        """Return a value that the page offers to copy."""
        return self.page.locator(".copyable", has=self.page.locator(".label", has_text=label)).locator("code")

    def messages(self) -> list[str]:
        """Return what the receiver has got, each message with its path in front."""
        return [f"{line.word} {line.rest}" for line in self._ntfy.lines if line.word.startswith("/")]

    def wait_for_message(self, words: str, *, skipped: int = 0) -> None:
        """Wait for a message with these words, behind the first `skipped` ones."""

        def found() -> list[str]:
            return [line for line in self.messages()[skipped:] if words in line]

        wait_until(f"a message with {words!r}", found)
        print(f"          the phone rings: {found()[0]}", flush=True)

    def shoot(self, name: str) -> None:
        """Save a picture of the page, and check that it does not scroll sideways."""
        self._picture_count += 1
        self.page.screenshot(path=self._pictures / f"{self._picture_count:02}-{name}.png", full_page=True)
        assert self.page.evaluate("document.documentElement.scrollWidth") <= 390, f"{name} is too wide"
