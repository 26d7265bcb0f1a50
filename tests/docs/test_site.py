"""The manual's site, as the release builds it: its links, and its pages and its search in Chromium."""

from __future__ import annotations

import os
import re
import subprocess
from functools import partial
from html import unescape
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from urllib.parse import unquote, urldefrag, urljoin

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.docs.pages import ROOT, anchors_of
from tests.system.browser.tour import LOOKS, WAIT_MS, launch

pytestmark = pytest.mark.process

DOCS = ROOT / "docs"
PATH = "/raftberry/manual"
SOURCE = "https://source.invalid/blob/v1"
PAGES = {
    str(page.relative_to(DOCS).with_suffix(".html")).replace("README", "index"): page
    for page in sorted(DOCS.rglob("*.md"))
}
QUESTIONS = dict(
    map(str.strip, line.split("|"))
    for line in Path(__file__).with_name("questions.txt").read_text("utf-8").splitlines()
    if line and not line.startswith("#")
)


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """The folder of a web server, with the site at `PATH`."""
    folder = tmp_path_factory.mktemp("served")
    environment = {**os.environ, "SITE_PATH": PATH, "SITE_SOURCE_URL": SOURCE}
    subprocess.run([ROOT / "script/site", "--build", f"{folder}{PATH}"], env=environment, check=True)
    return folder


@pytest.fixture(scope="module")
def address(served):
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=served)) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}{PATH}/"
        server.shutdown()


@pytest.fixture(scope="module")
def browser():
    expect.set_options(timeout=WAIT_MS)
    with sync_playwright() as playwright, launch(playwright) as browser:
        yield browser


@pytest.fixture
def phone(browser, address):
    """The site's first page on a phone. An error, or a request that leaves the site, fails the test."""
    troubles = []

    def refuse(route):
        troubles.append(route.request.url)
        route.abort()

    with browser.new_context(**LOOKS["phone"]) as context:
        context.set_default_timeout(WAIT_MS)
        context.route(re.compile(f"^(?!{re.escape(address)})"), refuse)
        page = context.new_page()
        page.on("pageerror", lambda error: troubles.append(str(error)))
        page.on("console", lambda message: message.type == "error" and troubles.append(message.text))
        page.goto(address)
        # Until Vue has taken the page over, its buttons do nothing.
        page.wait_for_function("document.querySelector('#app').__vue_app__")
        yield page
    assert troubles == []


def html_of(served, name):
    return Path(f"{served}{PATH}", name).read_text("utf-8")


def resolves(served, url):
    path, anchor = urldefrag(url)
    if path.startswith(f"{SOURCE}/"):
        return (ROOT / path.removeprefix(f"{SOURCE}/")).exists()
    if not path.startswith("/"):
        return path.startswith(("https://", "data:"))
    file = Path(f"{served}{path}", "index.html" if path.endswith("/") else "")
    return file.is_file() and (not anchor or f' id="{unquote(anchor)}"' in file.read_text("utf-8"))


def test_every_link_and_picture_leads_to_its_file_and_heading(served):
    urls = {
        urljoin(f"{PATH}/{name}", unescape(target))
        for name in PAGES
        for target in re.findall(r'<\w[^>]* (?:href|src)="([^"]*)"', html_of(served, name))
    }
    assert {f"{SOURCE}/CONTRIBUTING.md", f"{PATH}/programs/main.go.txt", f"{PATH}/#run-the-cluster"} <= urls
    assert [url for url in urls if not resolves(served, url)] == []


@pytest.mark.parametrize("url", [f"{PATH}/none.html", f"{PATH}/#none", f"{SOURCE}/NONE.md"])
def test_a_broken_link_is_noticed(served, url):
    assert not resolves(served, url)


def test_headings_have_the_anchors_that_they_have_on_github(served):
    for name, page in PAGES.items():
        anchors = set(re.findall(r'<h\d id="([^"]*)"', html_of(served, name)))
        assert anchors == anchors_of(page.read_text("utf-8")), name


def test_the_navigation_has_each_page_once(served):
    navigation = html_of(served, "index.html").partition('id="VPSidebarNav"')[2].partition("</nav>")[0]
    assert sorted(re.findall(f'href="{PATH}/([^"]*)"', navigation)) == sorted(PAGES.keys() - {"index.html"})


def test_every_page_fits_a_phone_and_asks_no_other_host(phone):
    for name in sorted(PAGES.keys() - {"index.html"}):
        phone.locator(f'#VPSidebarNav a[href="{PATH}/{name}"]').dispatch_event("click")
        (anchor,) = anchors_of(PAGES[name].read_text("utf-8").partition("\n")[0])
        phone.locator(f'h1[id="{anchor}"]').wait_for()
        assert phone.evaluate("document.documentElement.scrollWidth") == phone.viewport_size["width"], name


def search(page, question):
    """Return the pages that the open search lists for a question, such as `use/retention`."""
    results = page.locator("a.result")
    page.locator("#localsearch-input").fill("")
    expect(results).to_have_count(0)
    page.locator("#localsearch-input").fill(question)
    results.or_(page.locator(".no-results")).first.wait_for()
    links = results.evaluate_all("(links) => links.map((link) => link.pathname)")
    return list(dict.fromkeys(link.removeprefix(f"{PATH}/").removesuffix(".html") for link in links))


def test_the_search_has_the_right_page_among_the_first_three(phone):
    phone.get_by_role("button", name="Search").click()
    found = {question: search(phone, question)[:3] for question in QUESTIONS}
    missed = {
        question: pages
        for question, pages in found.items()
        if set(pages).isdisjoint(QUESTIONS[question].split())
    }
    assert missed == {}


def test_a_result_opens_its_section(phone, address):
    phone.get_by_role("button", name="Search").click()
    search(phone, "restoring backups")
    phone.locator("a.result", has_text="Restore a backup").first.click()
    expect(phone).to_have_url(f"{address}run/backups.html#restore-a-backup")
    expect(phone.locator("#restore-a-backup")).to_be_in_viewport()
