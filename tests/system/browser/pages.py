"""Checks every page in Chromium for function, security policy and accessibility, and takes a screenshot.

Run by script/check web.
"""

from __future__ import annotations

import json
import os
import re
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

from playwright.sync_api import (
    Locator,
    Page,
    Route,
    expect,
    sync_playwright,
)

from tests.process.support.nodes import wait_for
from tests.system.browser import (
    alarms,
    chart,
    connect,
    home,
    login,
    mending,
    questions,
    readings,
    settings,
    tokens,
)
from tests.system.browser.house import write_house
from tests.system.browser.tour import (
    LOOKS,
    ONE_EMPTY_NODE,
    Tour,
    card_of,
    launch,
    touring,
)

HOUSE_TOURS: Final[dict[str, Callable[[Tour], None]]] = {
    "home": home.visit_all,
    "alarms": alarms.visit_all,
    "chart": chart.visit_all,
    "connect": connect.visit_all,
    "login": login.visit_all,
    "mending": mending.visit_all,
    "settings": settings.visit_all,
}
"""The tours that each get one node of their own, with the house of house.py."""

MEMORY: Final = "pi-1 Memory used"
GROW_WITH_CURVE: Final = """() => {
  const sheet = new CSSStyleSheet();
  sheet.replaceSync(".first:has([href*=road-6005]):has(.curve path[d]) { padding-bottom: 40px; }");
  document.adoptedStyleSheets = [sheet];
}"""
"""A real row grows if its curve gives its value more digits, and it wraps. This makes one row do so."""

DRAWN_S: Final = """() => {
  const canvas = document.querySelector("canvas");
  const { width, height, data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
  const isColoured = (at) => {
    const colour = data.slice(at, at + 3);
    return data[at + 3] > 99 && Math.max(...colour) - Math.min(...colour) > 60;
  };
  const columns = Array.from({ length: width }, (_, x) => x);
  const drawn = columns.filter((x) => Array.from({ length: height }, (_, y) => 4 * (y * width + x)).some(isColoured));
  return 300 * (drawn.at(-1) - drawn[0]) / width;
}"""
"""A script that returns the seconds that the first graph on Cluster spans. They must exceed the page's age."""

ANNOUNCED: Final = """(region) => {
  window.announced = [];
  const note = () => region.textContent && announced.push(region.textContent);
  new MutationObserver(note).observe(region, { childList: true, characterData: true, subtree: true });
}"""
"""Collects what a screen reader would say."""

REPEAT_ELECTION: Final = """async () => {
  const { live, placeOf } = await import(new URL("live.js", document.scripts[0].src));
  const event = { ...live.events.findLast(({ kind }) => kind === "became_leader"), at_ms: live.now() };
  live.events.splice(placeOf(live.events, event.at_ms), 0, event);
}"""
"""Delivers the latest election's end again, without delay. The player only lists an event that arrives behind it."""

POST_FORM: Final = """([action, name]) => {
  const form = Object.assign(document.createElement("form"), { action, method: "POST", enctype: "text/plain" });
  form.append(Object.assign(document.createElement("input"), { name }));
  document.body.appendChild(form).submit();
}"""


def top_of(element: Locator) -> float:
    """Return the distance of an element from the top of the window."""
    return float(element.evaluate("(element) => element.getBoundingClientRect().top"))


def focus_far_down(page: Page) -> tuple[Locator, float]:
    """Give the focus to a row of Home that a small window must scroll to. Return the row and its `top_of`."""
    row = card_of(page, "road-7578").get_by_role("link")
    page.set_viewport_size({"width": 700, "height": 400})
    row.focus()
    assert page.evaluate("scrollY") > 0
    return row, top_of(row)


def harm(pid: int, number: signal.Signals, line: Locator, text: str) -> None:
    """Send a signal to a node, wait until the line has the text, and print how long that took."""
    begin_s = time.monotonic()
    os.kill(pid, number)
    line.page.wait_for_function(
        "([line, text]) => line.textContent.includes(text)", arg=[line.element_handle(), text]
    )
    print(f"  {time.monotonic() - begin_s:.1f} s after {number.name}: {text}", flush=True)


def first_page(tour: Tour, look: str) -> None:
    with tour.page(f"{tour.dev.web(2)}/", look) as page:
        expect(page.get_by_role("heading", name="office")).to_be_visible()
        expect(page.locator(".cluster-line")).to_have_text("All 3 nodes work.")
        expect(page.locator(".newest-reading")).to_have_text("Newest reading: now.")
        row = page.locator("section.group", has=page.get_by_role("heading", name="pi-1")).locator(".first")
        row.scroll_into_view_if_needed()
        expect(row.locator(".curve path")).to_have_attribute("d", re.compile("^M"))
        assert "@1m." not in page.content()
        page.evaluate("scrollTo(0, 0)")
        tour.inspect(page, f"home-{look}", full=look == "phone")
        page.keyboard.press("/")
        page.keyboard.type("6005 sp")
        expect(page.locator("section.group .num")).to_have_count(1)
        page.keyboard.press("Escape")
        expect(page.get_by_role("heading", name="office")).to_be_visible()
        link = page.get_by_role("link", name="temperature").first
        if look == "phone":
            link.tap()
        else:
            link.press("Enter")
        expect(page.locator(".chart-title")).to_contain_text("temperature")


def cluster(tour: Tour, look: str) -> None:
    with tour.page(f"{tour.dev.web(1)}/#/cluster", look) as page:
        expect(page.locator("li.node")).to_have_count(3)
        expect(page.locator("li.node .pill.lead")).to_have_count(1)
        expect(page.locator("li.node .pill.good")).to_have_count(2)
        expect(page.locator(".alarms")).to_contain_text("The nodes are working")
        page.wait_for_function(f"() => ({DRAWN_S})() > performance.now() / 1000 + 5")
        tour.inspect(page, f"cluster-{look}", full=look == "phone")


def sensors(tour: Tour, look: str) -> None:
    with tour.page(f"{tour.dev.web(2)}/#/sensors", look) as page:
        expect(page.locator("tbody tr").first).to_be_visible()
        tour.inspect(page, f"sensors-{look}")
        assert "@1m." not in page.content()
        page.get_by_role("button", name="Time").click()
        expect(page.locator("tbody tr").first).to_contain_text("machine")
        expect(page.locator("th[aria-sort=ascending]")).to_have_text("Time")
        page.get_by_role("searchbox").fill("road sp")
        page.get_by_role("searchbox").fill("6005 sp")
        expect(page.locator("tbody tr")).to_have_count(1)
        expect(page.locator("[role=status]", has_text="1 to 1 of 1 series")).to_be_visible()
        page.get_by_role("link", name="road-6005").press("Enter")
        expect(page.locator(".chart-title .own-name")).to_have_text("road-6005 speed")


def nothing_there(tour: Tour, look: str) -> None:
    with tour.page(f"{tour.dev.web(3)}/#/nonsense", look) as page:
        expect(page.get_by_role("heading", name="No such page")).to_be_visible()


def raft(tour: Tour, look: str) -> None:
    with tour.page(f"{tour.dev.web(1)}/#/raft", look) as page:
        expect(page.locator(".stage .lead")).to_have_count(1)
        expect(page.locator(".cell.committed").first).to_be_visible()
        page.wait_for_timeout(3_000)
        tour.inspect(page, f"raft-{look}", full=look == "phone")


def late_curves(tour: Tour) -> None:
    """Check that the focused row stays in its place when the curves arrive, and a row above it grows."""
    with tour.page("about:blank") as page:
        requests: list[Route] = []
        page.route("**/api/v1/curves?*", partial(readings.hold, requests))
        page.goto(f"{tour.dev.web(3)}/#/home")
        wait_for("the request for curves", partial(readings.is_held, page, requests))
        page.evaluate(GROW_WITH_CURVE)
        held, top = focus_far_down(page)
        page.unroute_all()
        expect(card_of(page, "road-6005").locator(".first .curve path[d]")).to_be_attached()
        assert abs(top_of(held) - top) <= 1, f"the row moved from {top} to {top_of(held)}"


def alarm(tour: Tour) -> None:
    """Let an alarm begin, be muted and end while a row has the keyboard focus."""
    with tour.page(f"{tour.dev.web(3)}/#/home") as page:
        held, top = focus_far_down(page)
        said, box = page.locator(".home .sr[role=status]"), page.get_by_role("region", name="Alarms")
        said.evaluate(ANNOUNCED)
        tour.command("alarm", "set", "memory", "pi-1/memory_used_percent", "--above", "0")
        expect(said).to_have_text(f"Alarm: {MEMORY}.")
        expect(held).to_be_focused()
        expect(box).to_contain_text("above 0")
        assert abs(top_of(held) - top) <= 1, f"the row moved from {top} to {top_of(held)}"
        tour.inspect(page, "home-alarm", full=True)
        mute_from_another_origin(tour)
        page.get_by_role("button", name=f"Mute {MEMORY}", exact=True).press("Enter")
        unmute = page.get_by_role("button", name=f"Unmute {MEMORY}", exact=True)
        expect(unmute).to_be_focused()
        unmute.press("Enter")
        expect(page.get_by_role("button", name=f"Mute {MEMORY}", exact=True)).to_be_focused()
        held.focus()
        tour.command("alarm", "delete", "memory")
        expect(said).to_have_text(f"Alarm over: {MEMORY}.")
        expect(box).to_have_count(0)
        expect(held).to_be_focused()
        assert page.evaluate("announced") == [f"Alarm: {MEMORY}.", f"Alarm over: {MEMORY}."]


def mute_from_another_origin(tour: Tour) -> None:
    """Check that the node refuses a request to mute from a page at another port."""
    url = f"{tour.dev.web(3)}/api/v1/call/AlarmService/MuteAlarm"
    body = json.dumps({"name": "memory", "sensor": "pi-1", "metric": "memory_used_percent"})
    # Another node's page plays the foreign site. Bypass our policy, which such a site would not have.
    with tour.browser.new_page(bypass_csp=True) as page:
        page.goto(f"{tour.dev.web(1)}/healthz")
        with page.expect_response(url) as answer:
            page.evaluate(POST_FORM, [url, body])
        assert answer.value.status == 403


def election(tour: Tour) -> None:
    """Kill the leader while another node's page is open, and step through the election."""
    leader = tour.dev.leader()
    watcher = next(number for number in (1, 2, 3) if number != leader)
    with tour.page(f"{tour.dev.web(watcher)}/#/raft") as page:
        picture, caption, story = (
            page.locator(".stage svg"),
            page.locator(".caption"),
            page.locator(".story li"),
        )
        expect(page.locator(".stage .lead")).to_have_count(1)
        expect(picture).to_have_attribute("aria-label", re.compile(r"(.*?(leader|follower), term [1-9]){3}"))
        term = max(map(int, re.findall(r"term (\d+)", picture.get_attribute("aria-label") or "")))
        newer = rf"term ({'|'.join(str(term + more) for more in range(1, 9))})\b"
        os.kill(tour.dev.pid(f"node-{leader}"), signal.SIGKILL)
        expect(story.filter(has_text=re.compile(f"for its vote in {newer}")).first).to_be_visible()
        tour.shoot(page, "raft-election")
        # The running player moves on from each step within seconds. A click in the list stops it at that step.
        elected = re.compile(f"has a majority and leads {newer}")
        story.filter(has_text=elected).first.get_by_role("button").click()
        expect(caption).to_contain_text(elected)
        steps = page.locator(".steps li")
        expect(steps.nth(2)).to_contain_text(re.compile(r"stands in term \d+: [23] of 3 votes; 2 are needed"))
        expect(steps.nth(3)).to_contain_text("Writes continue")
        tour.inspect(page, "raft-elected")
        story.filter(has_text="gives its vote").first.get_by_role("button").click()
        expect(page.locator(".explain")).to_contain_text("one vote in a term")
        tour.shoot(page, "raft-stepped-back")
        page.get_by_role("button", name="Live").click()
        expect(page.locator(".player .when")).to_have_text("now")
        caption.evaluate(ANNOUNCED)
        page.evaluate(REPEAT_ELECTION)
        page.wait_for_function(
            "() => announced.some((text) => text.includes('has a majority and leads term'))"
        )
        page.get_by_role("button", name="Step back to the event before").click()
        expect(page.get_by_role("button", name="Play")).to_be_visible()


def node_down(tour: Tour) -> None:
    """Freeze a follower. Unlike a killed one, it is not restarted."""
    leader = tour.dev.leader()
    hanging, watcher = (number for number in (1, 2, 3) if number != leader)
    pid = tour.dev.pid(f"node-{hanging}")
    with tour.page(f"{tour.dev.web(watcher)}/#/cluster") as page:
        expect(page.locator("li.node .pill.lead")).to_have_count(1)
        page.wait_for_timeout(5_000)
        os.kill(pid, signal.SIGSTOP)
        try:
            expect(page.locator("li.node.away h3")).to_contain_text(f"node-{hanging}")
            expect(page.locator(".alarms")).to_contain_text(f"node-{hanging} is unreachable")
            page.wait_for_timeout(6_000)
            tour.inspect(page, "cluster-node-down")
            page.goto(f"{tour.dev.web(watcher)}/#/home")
            expect(page.locator(".cluster-line")).to_contain_text(f"node-{hanging} has been silent since")
            page.goto(f"{tour.dev.web(watcher)}/#/raft")
            expect(page.locator(".stage .away")).to_have_count(1)
            page.wait_for_timeout(1_000)
            tour.shoot(page, "raft-node-down")
        finally:
            os.kill(pid, signal.SIGCONT)
        page.goto(f"{tour.dev.web(watcher)}/#/cluster")
        expect(page.locator("li.node.away")).to_have_count(0)


def majority_lost(tour: Tour) -> None:
    """Freeze the leader, then another node. Each page must report it and keep its values."""
    frozen = tour.dev.leader()
    watcher, other = (number for number in (1, 2, 3) if number != frozen)
    pids = [tour.dev.pid(f"node-{number}") for number in (frozen, other)]
    web = tour.dev.web(watcher)
    with tour.page(f"{web}/#/home") as home, tour.page(f"{web}/#/raft") as raft:
        line, caption = home.locator(".cluster-line"), raft.locator(".caption")
        expect(line).to_have_text("All 3 nodes work.")
        expect(caption).to_contain_text(f"node-{frozen} leads")
        try:
            harm(pids[0], signal.SIGSTOP, line, f"node-{frozen} has been silent since")
            expect(line).to_contain_text("Readings are still stored.")
            expect(caption).to_contain_text(
                re.compile(rf"node-{frozen} is unreachable\. node-({watcher}|{other}) leads")
            )
            expect(raft.locator(".stage .lead")).to_have_count(1)
            tour.shoot(home, "home-leader-frozen")
            tour.shoot(raft, "raft-leader-frozen")
            harm(pids[1], signal.SIGSTOP, line, "No majority since")
            expect(line).to_contain_text(f"nothing is stored. You see what node-{watcher} had then.")
            expect(caption).to_contain_text("No node leads")
            expect(raft.locator(".stage .lead")).to_have_count(0)
            expect(home.get_by_role("heading", name="office")).to_be_visible()
            tour.shoot(home, "home-no-majority")
            tour.shoot(raft, "raft-no-majority")
            tour.check_accessibility(home, "home without a majority")
            home.goto(f"{web}/#/cluster")
            expect(home.locator("li.node .pill.lead")).to_have_count(0)
            tour.shoot(home, "cluster-no-majority")
        finally:
            for pid in pids:
                os.kill(pid, signal.SIGCONT)
        home.goto(f"{web}/#/home")
        expect(line).to_have_text("All 3 nodes work.")


def node_of_the_page_down(tour: Tour) -> None:
    """Freeze a node, then kill it. Its own page and another node's must report it until it is back."""
    leader = tour.dev.leader()
    name = f"node-{leader}"
    with (
        tour.page(tour.dev.web(leader), troubles_allowed=True) as own,
        tour.page(f"{tour.dev.web(leader)}/#/raft", troubles_allowed=True) as raft,
        tour.page(tour.dev.web(leader % 3 + 1)) as other,
    ):
        expect(raft.locator(".caption")).to_contain_text("All is well")
        line = own.locator(".cluster-line")
        expect(line).to_have_text("All 3 nodes work.")
        expect(other.locator(".cluster-line")).to_have_text("All 3 nodes work.")
        for number in (signal.SIGSTOP, signal.SIGKILL):
            pid = tour.dev.pid(name)
            with tour.dev.no_restarts():
                try:
                    harm(pid, number, other.locator(".cluster-line"), f"{name} has been silent since")
                    expect(own.locator(".lost-node")).to_contain_text(f"{name} has not answered since")
                    expect(own.locator("#link.bad")).to_be_visible()
                    expect(own.locator(".unheard .num").first).not_to_be_empty()
                    tour.shoot(own, f"home-own-node-{number.name}")
                    for peer in {1, 2, 3} - {leader}:
                        link = raft.get_by_role("link", name=f"node-{peer}")
                        expect(link).to_have_attribute("href", f"{tour.dev.web(peer)}/#/raft")
                    expect(raft.locator("main")).not_to_contain_text(
                        re.compile("unreachable|nothing is stored")
                    )
                    tour.inspect(raft, f"raft-own-node-{number.name}")
                finally:
                    os.kill(pid, signal.SIGCONT)
            expect(own.locator("#link")).to_have_text(f"connected to {name}")
            for page in (own, other):
                expect(page.locator(".cluster-line")).to_have_text("All 3 nodes work.")
            expect(own.locator(".unheard, .lost-node")).to_have_count(0)
            expect(raft.locator(".stage .lead")).to_have_count(1)


def all_pages(tour: Tour) -> None:
    for look in LOOKS:
        tour.attempt(first_page, cluster, sensors, nothing_there, raft, given=look)


CLUSTER_TOURS: Final[dict[str, Callable[[Tour], None]]] = {
    "pages": all_pages,
    "readings": readings.visit_all,
    "curves": late_curves,
    "alarm": alarm,
    "election": election,
    "down": node_down,
}
"""The tours that share three nodes with real series, in this order."""

OUTAGE_TOURS: Final[dict[str, Callable[[Tour], None]]] = {
    "majority": majority_lost,
    "lost": node_of_the_page_down,
}
"""The tours that get three such nodes each. Together they lose the leader so often that the pages would report it."""

TOURS: Final = (*HOUSE_TOURS, "tokens", "questions", *CLUSTER_TOURS, *OUTAGE_TOURS)


def main(build: Path) -> int:
    pictures = build / "screenshots"
    pictures.mkdir(parents=True, exist_ok=True)
    wanted = sys.argv[2:] or TOURS
    if unknown := [name for name in wanted if name not in TOURS]:
        print(
            f"check web: {unknown[0]} is none of {', '.join(TOURS)}; see script/check web --help",
            file=sys.stderr,
        )
        return 2
    troubles = []
    if "tokens" in wanted:
        with sync_playwright() as playwright, launch(playwright) as browser:
            troubles += tokens.tour(browser, build, pictures)
    if "questions" in wanted:
        with touring(build / "house", pictures, series=()) as tour:
            tour.attempt(questions.visit_all)
        troubles += tour.troubles
    for name, visit in HOUSE_TOURS.items():
        if name in wanted:
            with touring(build / name, pictures, **ONE_EMPTY_NODE) as tour:
                write_house(tour.dev.web(1))
                tour.attempt(visit)
            troubles += tour.troubles
    if visits := [visit for name, visit in CLUSTER_TOURS.items() if name in wanted]:
        with touring(build / "cluster", pictures) as tour:
            tour.attempt(*visits)
        troubles += tour.troubles
    for name, visit in OUTAGE_TOURS.items():
        if name in wanted:
            with touring(build / name, pictures) as tour:
                tour.attempt(visit)
            troubles += tour.troubles
    for trouble in troubles:
        print(f"TROUBLE {trouble}")
    print(f"{len(troubles)} troubles; pictures in {pictures}")
    return 1 if troubles else 0


if __name__ == "__main__":
    raise SystemExit(main(Path(sys.argv[1])))
