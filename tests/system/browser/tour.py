"""The shared parts of all tours: Chromium in front of real nodes, and the ways to find things on a page.

A wait fails after WAIT_MS and names its condition.
"""

from __future__ import annotations

import shutil
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from playwright.sync_api import (
    Browser,
    Error,
    Locator,
    Page,
    Playwright,
    StorageState,
    expect,
    sync_playwright,
)

from tests.process.support.nodes import ROOT
from tests.system.browser.cluster import Dev, dev_cluster

WAIT_MS: Final = 60_000
AXE: Final = ROOT / "node_modules" / "axe-core" / "axe.min.js"
ARGUMENTS: Final = [
    "--no-sandbox", "--headless", "--disable-gpu", "--disable-quic", "--no-first-run",
    "--disable-background-networking", "--disable-component-update", "--disable-sync",
]  # fmt: skip
LOOKS: Final = {
    "desktop": {"viewport": {"width": 1280, "height": 860}},
    "dark": {"viewport": {"width": 1280, "height": 860}, "color_scheme": "dark"},
    "phone": {"viewport": {"width": 390, "height": 844}, "is_mobile": True, "has_touch": True},
}
READERS: Final = {
    "german": {"locale": "de-DE", "timezone_id": "Europe/Berlin"},
    "american": {"locale": "en-US", "timezone_id": "America/New_York"},
}
ONE_EMPTY_NODE: Final = {"series": (), "own_sensors": False, "node_count": 1}
OVERFULL_CARDS: Final = """() => [...document.querySelectorAll(".group")]
  .filter((card) => card.scrollWidth > card.offsetWidth)
  .map((card) => card.querySelector("h3").textContent)"""
# Without `resultTypes`, axe also describes each element that passes, which takes nearly as long as the rules.
VIOLATIONS: Final = """axe
  .run({ runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"], resultTypes: ["violations"] })
  .then((found) => found.violations)"""


class Tour:
    def __init__(self, browser: Browser, dev: Dev, pictures: Path) -> None:
        self.browser, self.dev, self.pictures = browser, dev, pictures
        self.command = dev.command
        self.troubles: list[str] = []
        self._owner: StorageState | None = None

    @contextmanager
    def page(
        self,
        url: str,
        look: str = "desktop",
        *,
        troubles_allowed: bool = False,
        login: StorageState | None = None,
    ) -> Iterator[Page]:
        context = self.browser.new_context(storage_state=login, **{**LOOKS, **READERS}[look])  # type: ignore[arg-type]
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        expect.set_options(timeout=WAIT_MS)
        if not troubles_allowed:
            page.on("pageerror", lambda error: self.troubles.append(f"{url} {look}: {error}"))
            page.on("console", lambda message: self._console(f"{url} {look}", message))
        with context:
            page.goto(url)
            yield page

    @contextmanager
    def owner_page(
        self, route: str, look: str = "desktop", *, troubles_allowed: bool = False
    ) -> Iterator[Page]:
        """Open a route such as `#/alarms` as the owner. A refused call is a trouble, unless those are allowed."""
        if self._owner is None:
            with self.page(self.dev.login_link()) as page:
                page.locator("#logout:not([hidden])").wait_for(state="attached")
                self._owner = page.context.storage_state()
        url = f"{self.dev.web(1)}/{route}"
        with self.page(url, look, troubles_allowed=troubles_allowed, login=self._owner) as page:
            yield page

    def attempt(self, *visits: Callable[..., None], given: object = None) -> None:
        """Call each part of a tour with it, and with `given` if there is one. A failure does not end the tour."""
        for visit in visits:
            name = f"{Path(visit.__code__.co_filename).stem} {visit.__name__}"
            name += f" {given}" if isinstance(given, str) else ""
            try:
                visit(self, *(() if given is None else (given,)))
            except (AssertionError, Error):
                self.troubles.append(f"{name} failed")
                traceback.print_exc()
            else:
                print(f"ok {name}", flush=True)

    def inspect(self, page: Page, name: str, *, full: bool = False) -> None:
        """Take a picture of a page, and check its width and its accessibility."""
        self.shoot(page, name, full=full)
        check_width(page)
        self.check_accessibility(page, name)

    def _console(self, where: str, message: Any) -> None:
        if message.type in ("error", "warning"):
            self.troubles.append(f"{where}: {message.text} ({message.location['url']})")

    def shoot(self, page: Page, name: str, *, full: bool = False) -> None:
        page.screenshot(path=self.pictures / f"{name}.png", full_page=full)

    def check_accessibility(self, page: Page, name: str) -> None:
        """Check axe-core's rules of WCAG 2.1 A and AA, contrast included."""
        page.evaluate(AXE.read_text())
        for violation in page.evaluate(VIOLATIONS):
            targets = [node["target"] for node in violation["nodes"]][:4]
            self.troubles.append(f"{name}: {violation['id']}: {violation['help']} {targets}")


def launch(playwright: Playwright) -> Browser:
    return playwright.chromium.launch(executable_path=shutil.which("chromium-headless-shell"), args=ARGUMENTS)


@contextmanager
def touring(folder: Path, pictures: Path, **options: Any) -> Iterator[Tour]:
    """Run a browser, and the nodes of `dev_cluster` with these options."""
    with (
        dev_cluster(folder, **options) as dev,
        sync_playwright() as playwright,
        launch(playwright) as browser,
    ):
        yield Tour(browser, dev, pictures)


def card_of(page: Page, device: str) -> Locator:
    return page.locator("section.group", has=page.get_by_role("heading", name=device, exact=True))


def sheet(page: Page) -> Locator:
    """Return the dialog on top."""
    return page.locator("dialog[open]").last


def field(page: Page, label: str) -> Locator:
    """Return a visible field of the topmost dialog."""
    return page.get_by_role("dialog").last.get_by_label(label, exact=True).filter(visible=True)


def press(within: Page | Locator, name: str) -> None:
    """Press a button. If several have the name, that of the topmost dialog is the last."""
    within.get_by_role("button", name=name, exact=True).last.click()


def check_width(page: Page) -> None:
    wide = page.evaluate("document.documentElement.scrollWidth - innerWidth")
    assert wide <= 0, f"{page.url} is {wide} px too wide"
    assert not (found := page.evaluate(OVERFULL_CARDS)), f"{page.url}: wider than their cards: {found}"
