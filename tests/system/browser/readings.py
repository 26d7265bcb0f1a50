"""Checks that every page shows any input of sensors as plain text, in the browser's locale.

Run by script/check web.
"""

from __future__ import annotations

import re
import time
from functools import partial
from typing import Final

from playwright.sync_api import Page, Route, expect

from tests.process.support.nodes import wait_for
from tests.system.browser.tour import Tour, card_of, check_width

NASTY: Final = "<script>alert(1)</script>".ljust(200, "x")
PEOPLE: Final = {
    "german": ("-7,2 °C", re.compile(r"since [^(]*\d:\d\d \(")),
    "american": ("-7.2 °C", re.compile(r"since [^(]*\d:\d\d\s[AP]M")),
}
SHOWN: Final = {
    "home": "section.group",
    "sensors": "tbody tr",
    "chart": ".u-over",
    "cluster": "li.node",
    "raft": ".stage svg",
}
"""The main element of each page."""


def visit_all(tour: Tour) -> None:
    tour.attempt(languages, strange_readings, texts, zoomed, slow_answers)


def languages(tour: Tour) -> None:
    """Check that numbers and times follow the browser's locale, not the node's."""
    tour.command("alarm", "set", "freezer", "freezer/temperature_celsius", "--above=-10")
    tour.command("write", "freezer", "temperature_celsius", "--", "-7.2")
    for look, (value, since) in PEOPLE.items():
        with tour.page(f"{tour.dev.web(2)}/", look) as page:
            alarms = page.get_by_role("region", name="Alarms")
            expect(alarms).to_contain_text(value)
            expect(alarms).to_contain_text(since)
            visit_pages(tour, page, look)
    for look in ("phone", "dark"):
        with tour.page(f"{tour.dev.web(2)}/", look) as page:
            expect(page.get_by_role("region", name="Alarms")).to_be_visible()
            tour.inspect(page, f"home-alarm-{look}")
    tour.command("alarm", "delete", "freezer")


def strange_readings(tour: Tour) -> None:
    """Check that nothing overflows with a name like a script, a huge or missing value, or a time in the future."""
    tour.command("write", NASTY, "huge", "1e300")
    tour.command("write", "odd", "broken", "nan")
    # Home warns of a reading that is up to five minutes ahead, and ignores one that is further ahead.
    tour.command("write", "odd", "early", "3", "--time", str(int(time.time()) + 280))
    tour.command("write", "odd", "future", "4", "--time", str(int(time.time()) + 3_600))
    for look in ("desktop", "phone"):
        with tour.page(f"{tour.dev.web(2)}/", look) as page:
            page.on("dialog", lambda dialog: tour.troubles.append(f"a name was run: {dialog.message}"))
            odd = card_of(page, "odd")
            expect(odd).to_contain_text("NaN")
            expect(odd.locator("li", has_text="early")).to_contain_text("wrong clock?")
            expect(odd.locator("li", has_text="future").locator(".num")).to_have_text("Only future readings")
            nasty = page.locator("section.group", has_text="1E300")
            expect(nasty).to_contain_text(NASTY)
            check_width(page)
            tour.shoot(page, f"home-strange-{look}", full=True)
            page.goto(f"{tour.dev.web(2)}/#/sensors")
            expect(page.locator("tbody tr", has_text=NASTY)).to_be_visible()
            check_width(page)


def slow_answers(tour: Tour) -> None:
    """Check that an answer is shown even if it comes after the page's next refresh was due."""
    for name, path in (("home", "home"), ("sensors", "series")):
        with tour.page("about:blank") as page:
            held: list[Route] = []
            page.route(f"**/api/v1/{path}?*", partial(hold, held))
            page.goto(f"{tour.dev.web(2)}/#/{name}")
            wait_for("the page's request", partial(is_held, page, held))
            # Real time must pass. After a jump of its clock, the page takes its node for lost and asks again.
            page.wait_for_timeout(6_000)
            next(route for route in held if not route.request.failure).continue_()
            expect(page.locator(SHOWN[name]).first).to_be_visible()
            page.unroute_all(behavior="ignoreErrors")


def hold(held: list[Route], route: Route) -> None:
    held.append(route)


def is_held(page: Page, held: list[Route]) -> bool:
    # Playwright calls its handlers only during a call.
    page.title()
    return bool(held)


def zoomed(tour: Tour) -> None:
    """Check that all is shown without sideways scrolling at 320 px, the width of a desktop at 400 % zoom."""
    with tour.page(f"{tour.dev.web(2)}/") as page:
        page.set_viewport_size({"width": 320, "height": 256})
        visit_pages(tour, page, "zoomed")


def visit_pages(tour: Tour, page: Page, look: str) -> None:
    """Check the width of each page, and take its picture."""
    for name, shown in SHOWN.items():
        page.goto(f"{tour.dev.web(2)}/#/{name}?s=freezer%0Atemperature_celsius")
        expect(page.locator(shown).first).to_be_visible()
        check_width(page)
        tour.shoot(page, f"{name}-{look}")


def texts(tour: Tour) -> None:
    """Check that text is shown as it is: on Home, in the list, and as a timeline."""
    now_s = int(time.time())
    written = [
        "<img src=x onerror=alert(1)>",
        "007",
        "007",
        "",
        "a\nb\u202ec",
        "w" * 1_024,
        "<script>alert(1)</script>",
    ]
    for place, text in enumerate(written):
        tour.command("write", "washer", "program", "--text", "--time", str(now_s - 60 + place), "--", text)
    tour.command("write", "washer", "power", "5", "--time", str(now_s - 30))
    tour.command("write", "washer", "power", "unavailable", "--text")
    tour.command("write", "washer", "friendly_name_str", "w" * 1_024, "--text")
    tour.command("write", "washer", "note", "w" * 1_024, "--text")
    for look in ("desktop", "phone"):
        with tour.page(f"{tour.dev.web(2)}/#/?q=washer", look) as page:
            page.on("dialog", lambda dialog: tour.troubles.append(f"a text was run: {dialog.message}"))
            group = card_of(page, "washer")
            expect(group.locator(".num")).to_have_text(["unavailable", f"{'w' * 39}…", written[-1]])
            expect(group.get_by_role("button", name="All of washer")).to_have_attribute("title", "1 more")
            check_width(page)
            tour.shoot(page, f"home-text-{look}")
            group.get_by_role("link", name="program").click()
            shown = [written[-1], written[-2], "a\\nb\\u202ec", "“”", "“007”", written[0]]
            expect(page.locator(".changes bdi")).to_have_text(shown)
            tour.inspect(page, f"history-{look}", full=True)
            page.goto(f"{tour.dev.web(2)}/#/chart?s=washer%0Aprogram&s=washer%0Apower")
            expect(page.locator(".changes:visible")).to_have_count(2)
            expect(page.locator(".u-over")).to_have_count(3)
            tour.shoot(page, f"chart-text-{look}", full=True)
            page.goto(f"{tour.dev.web(2)}/#/sensors?q=washer")
            expect(page.locator("tbody tr")).to_have_count(4)
            expect(page.locator("tbody tr").last).to_contain_text(written[-1])
            check_width(page)
            tour.shoot(page, f"sensors-text-{look}")
