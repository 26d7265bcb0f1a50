"""Follows docs/run/outside.md on machines. Run by script/check outside.

The page's files and commands are used as printed, but for the shared address. Caddy gets the check's certificate in
place of one from ACME.
"""

from __future__ import annotations

import itertools
import re
import shlex
import sys
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from playwright.sync_api import Page, expect, sync_playwright

from tests.process.support.nodes import ROOT
from tests.public_ca import PublicCa
from tests.system.browser.chart import route
from tests.system.browser.home import save
from tests.system.browser.tour import card_of, field, press
from tests.system.commands import enter, run
from tests.system.house.house import PIS, House
from tests.system.house.machines import HOSTS, NETWORK, Machine, curl, wait_until
from tests.system.house.phone import WAIT_MS

SHARED: Final = f"{NETWORK}.50"
PAGE: Final = (ROOT / "docs/run/outside.md").read_text("utf-8").replace("192.168.1.50", SHARED)
NAME: Final = "sensors.example.org"
AT_NAME: Final = f"https://{NAME}"
UNDER_PATH: Final = "https://home.example.org/sensors"
DIRECT: Final = f"{AT_NAME}:7442"
CLUSTER_CA: Final = "/etc/ssl/raftberry-ca.pem"
TAB_COUNT: Final = 8

WITHOUT_ACME: Final = """
{
	auto_https disable_certs
	skip_install_trust
}
*.example.org {
	tls /etc/caddy/fullchain.pem /etc/caddy/privkey.pem
}
"""


def blocks(title: str) -> list[str]:
    """Return the code blocks of a section of the page."""
    section = PAGE.partition(f"# {title}\n")[2].partition("\n##")[0]
    found = re.findall(r"^ *```\w+\n(.*?)\n *```$", section, re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block) for block in found]


def changed(text: str, pattern: str, replacement: str) -> str:
    text, count = re.subn(pattern, replacement, text)
    assert count, f"the page has no {pattern}"
    return text


def follow(machine: Machine, file: str, commands: str) -> None:
    """Save a file under the path in its first line, and type the commands."""
    machine.write(file.splitlines()[0].removeprefix("# "), f"{file}\n")
    for command in commands.splitlines():
        machine.type(command)


def recipe(proxy: str, url: str, *, is_loopback: bool) -> tuple[str, str]:
    """Return a proxy's file, with the changes that the page asks for, and its command."""
    file, command, for_path = blocks(proxy)
    if url == UNDER_PATH:
        file = changed(file, "import raftberry|location / {", for_path).replace(NAME, urlsplit(url).netloc)
    for_caddy, for_nginx = blocks("A node on loopback")
    if proxy == "Caddy":
        file = changed(file, r"(?s)reverse_proxy.*?\n\t}", for_caddy) if is_loopback else file
        file = file.replace("\n", WITHOUT_ACME, 1)
    elif is_loopback:
        file = changed(file, "proxy_ssl.*", "")
        for line in for_nginx.splitlines():
            file = changed(file, f"{line.split()[0]} .*;", line)
    return file, command


class Outside(House):
    def __init__(self, package: str) -> None:
        super().__init__("outside", [*PIS, "proxy", "phone"])
        self._package = package and self.offer(package)
        layers = [] if package else [self.installed_layer("proxy")]
        self._ca = PublicCa()
        self._root = self.folder / "root.pem"
        self._root.write_text(self._ca.root_pem)
        for name in (*PIS, "proxy"):
            live = self.issue(self.add(name, layers=layers))
        self.proxy = self.machines["proxy"]
        for file in live.iterdir():
            self.proxy.write(f"/etc/caddy/{file.name}", file.read_text())
        store = self.folder / ".pki/nssdb"
        store.mkdir(parents=True)
        run("certutil", "-d", store, "-N", "--empty-password")
        run("certutil", "-d", store, "-A", "-t", "C,,", "-n", "check", "-i", self._root)
        self._playwright = self.enter_context(sync_playwright())
        expect.set_options(timeout=WAIT_MS)
        self._numbers = itertools.count(1)

    def set_up(self, *names: str) -> None:
        self.switch_on(*names)
        for name in names:
            if self._package:
                self.machines[name].install(self._package)
            wait_until(f"the node of {name} runs", self.machines[name].is_active)

    def issue(self, machine: Machine, **options: int) -> Path:
        return self._ca.issue(machine.root / "etc/letsencrypt", "*.example.org", machine.name, **options)

    def lead_names_to(self, address: str) -> None:
        HOSTS.write_text(f"127.0.0.1 localhost\n{address} {NAME} home.example.org\n")

    def fetch(self, url: str, *options: str, is_checked: bool = True) -> str:
        return curl(
            "phone", url, "--cacert", self._root, "--max-time", "300", *options, is_checked=is_checked
        )

    @contextmanager
    def browser(self, place: str = "phone") -> Iterator[Page]:
        launcher = self.folder / "chromium"
        launcher.write_text(
            f'#!/bin/sh\nHOME={self.folder} exec {shlex.join(enter(place, "chromium"))} "$@"\n'
        )
        launcher.chmod(0o755)
        flags = ["--no-sandbox", "--headless", "--disable-gpu", "--no-proxy-server"]
        # Only a browser with a profile offers to install a page.
        context = self._playwright.chromium.launch_persistent_context(
            "", executable_path=launcher, args=flags, viewport={"width": 390, "height": 844}
        )
        context.set_default_timeout(WAIT_MS)
        errors: list[str] = []
        context.on("weberror", lambda found: errors.append(str(found.error)))
        try:
            yield context.pages[0]
        finally:
            context.pages[0].screenshot(path=self.results / f"{next(self._numbers)}.png")
            context.close()
        assert not errors, errors

    def form_cluster(self) -> None:
        self.set_up(*PIS)
        first, *others = self.pis
        invite = first.sh("raftberry", "invite", "--uses", "2", "--host", self.network.addresses[first.name])
        for pi in others:
            join = re.findall(r"sudo raftberry join .*", invite)[0]
            pi.type(f"{join} --advertise {self.network.addresses[pi.name]}")
        first.sh("raftberry", "address", "set", SHARED)
        first.type(blocks("A reverse proxy")[0])
        self.proxy.write(CLUSTER_CA, first.sh("cat", CLUSTER_CA))

    def try_proxies(self, nodes: Sequence[Machine]) -> None:
        self.lead_names_to(self.network.addresses["proxy"])
        for url in (AT_NAME, UNDER_PATH):
            file, command = blocks("Set the address")
            for node in nodes:
                follow(node, changed(file, AT_NAME, url), command)
            for proxy in ("Caddy", "nginx"):
                print(f"{proxy} at {url}, in front of {', '.join(node.name for node in nodes)}")
                follow(self.proxy, *recipe(proxy, url, is_loopback=self.proxy in nodes))
                self.visit(url, nodes[0])
                self.proxy.sh("systemctl", "stop", proxy.lower())

    def visit(self, url: str, node: Machine, tab_count: int = 1) -> None:
        wait_until(f"{url} is ready", lambda: self.fetch(f"{url}/readyz", is_checked=False))
        assert "<title>Raftberry" in self.fetch(url, "--location")
        assert self.fetch(f"{url}/api/v1/home", "--write-out", "%{http_code}", is_checked=False) == "401"
        sensor = f"Room{next(self._numbers)}"
        self.write_largest_body(url, node, sensor)
        said = node.type("sudo raftberry login")
        assert said[-1].startswith(f"{url}/#login="), said
        assert "warn" not in "".join(said[:-1]), said
        with self.browser() as page:
            asked: list[str] = []
            page.on("request", lambda request: asked.append(request.url))
            page.goto(said[-1])
            expect(card_of(page, sensor)).to_contain_text("11.5")
            devtools = page.context.new_cdp_session(page)
            assert devtools.send("Page.getInstallabilityErrors") == {"installabilityErrors": []}
            assert [cookie["secure"] for cookie in page.context.cookies()] == [True]
            page.goto(f"{url}/" + route(f"{sensor}\ntemperature"))
            expect(page.locator(".uplot")).to_be_visible()
            page.goto(f"{url}/#/settings")
            with page.expect_download() as download:
                press(page, "Download a backup")
            run(
                ROOT / ".venv/bin/raftberry", "restore", download.value.path(), "--data", self.folder / sensor
            )
            press(page, "It is saved")
            expect(page.get_by_role("dialog")).to_have_count(0)
            tabs = open_tabs(page, url, tab_count)
            show_live(tabs, node, sensor, "12.5")
            if node is not self.proxy:
                self.fail_over(tabs, sensor)
            press(page, f"All of {sensor}")
            press(page, "Edit device")
            field(page, "Name").fill(f"New {sensor}")
            save(page)
            expect(card_of(page, f"New {sensor}")).to_be_visible()
            assert not [one for one in asked if not one.startswith(f"{url}/")], asked

    def write_largest_body(self, url: str, node: Machine, sensor: str) -> None:
        """Write 25 MB, of which only the last line is a reading."""
        body = self.folder / "body"
        last = f"temperature,sensor={sensor} value=11.5"
        body.write_text((f"{'#' * 999}\n" * 25_000 + last)[len(last) :])
        token = node.token(sensor, "--write", "*")
        self.fetch(f"{url}/write", "--oauth2-bearer", token, "--data-binary", f"@{body}")

    def fail_over(self, tabs: Sequence[Page], sensor: str) -> None:
        wait_until("one node has the address", lambda: len(self.holders(SHARED)) == 1)
        (dead,) = self.holders(SHARED)
        self.cut_power(dead)
        moved = f"connected to (?!{dead})"
        seconds = wait_until(
            "all tabs have another node",
            lambda: all(re.match(moved, tab.text_content("#link")) for tab in tabs),
        )
        print(f"  back {seconds:.0f} s after the power cut of {dead}")
        show_live(tabs, next(pi for pi in self.pis if pi.is_on), sensor, "13.5")
        self.switch_on(dead)

    def try_plain_tabs(self) -> None:
        print(f"{TAB_COUNT} visible tabs on plain HTTP")
        HOSTS.write_text("127.0.0.1 localhost pi.lan\n")
        self.proxy.rows("write", "Cellar", "temperature", "6.5")
        with self.browser("proxy") as page:
            tabs = open_tabs(page, "http://pi.lan:7442", TAB_COUNT)
            assert not any(tab.evaluate("isSecureContext || document.hidden") for tab in tabs)
            show_live(tabs, self.proxy, "Cellar", "7.5")
            tabs.pop().close()
            show_live(tabs, self.proxy, "Cellar", "8.5")

    def try_own_certificate(self) -> None:
        print(f"the owner's certificate at {DIRECT}")
        file, commands, _ = blocks("Your own certificate")
        for pi in self.pis:
            follow(pi, file, commands)
        self.lead_names_to(SHARED)
        self.visit(DIRECT, self.pis[0], TAB_COUNT)

    def try_renewal(self, pi: Machine) -> None:
        print("renewals, good and bad")
        file, commands, hook = blocks("Your own certificate")
        follow(pi, file, f"{commands}\n{hook}\n{blocks('A reverse proxy')[0]}")
        self.lead_names_to(self.network.addresses[pi.name])
        process = pi.unit("MainPID")

        def await_problem(words: str) -> None:
            wait_until(words, lambda: words in pi.sh("raftberry", "status", "-o", "json", is_checked=False))
            # The owner's certificate has this name too.
            pi.sh("curl", "--fail", "--cacert", CLUSTER_CA, f"https://{pi.name}:7442/healthz")

        def is_served(live: Path) -> bool:
            shown = self.fetch(f"{DIRECT}/healthz", "--write-out", "%{certs}", is_checked=False)
            return all(line in shown for line in (live / "fullchain.pem").read_text().splitlines())

        self.issue(pi, days=-1)
        pi.type("sudo $hook")
        await_problem("expired on")
        live = self.issue(pi, is_rsa=True)
        assert pi.status_of("sudo -u raftberry cat /etc/letsencrypt/live/example.org/privkey.pem") != 0
        pi.type("sudo $hook")
        wait_until("the renewed certificate is served", lambda: is_served(live))
        assert "web certificate" not in pi.sh("raftberry", "status", "-o", "json")
        (live / "privkey.pem").unlink()
        pi.type("sudo $hook")
        await_problem("No such file or directory, so the previous")
        assert is_served(live)
        assert pi.unit("MainPID") == process
        pi.sh("systemctl", "restart", "raftberry")
        await_problem("No such file or directory;")
        self.issue(pi)
        pi.type("sudo $hook")
        wait_until("the mended certificate is served", lambda: is_served(live))


def open_tabs(page: Page, url: str, count: int) -> list[Page]:
    tabs = [page, *(page.context.new_page() for _ in range(count - 1))]
    for tab in tabs:
        tab.goto(f"{url}/#/home")
    return tabs


def show_live(tabs: Sequence[Page], node: Machine, sensor: str, value: str) -> None:
    node.rows("write", sensor, "temperature", value)
    for tab in tabs:
        expect(card_of(tab, sensor)).to_contain_text(value)
        expect(tab.locator("#link")).to_contain_text("connected to")


def main(package: str = "") -> None:
    with Outside(package) as house:
        house.set_up("proxy")
        house.try_plain_tabs()
        house.try_proxies([house.proxy])
        house.try_renewal(house.proxy)
        house.proxy.sh("systemctl", "stop", "raftberry")
        house.form_cluster()
        house.try_proxies(house.pis)
        house.try_own_certificate()


if __name__ == "__main__":
    main(*sys.argv[1:])
