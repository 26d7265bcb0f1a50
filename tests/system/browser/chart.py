"""Checks the page Chart with a house: lines, bars, timelines, the picker, the mouse and fingers.

Run by script/check web chart.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import urlencode

import httpx
from playwright.sync_api import Locator, Page, expect

from tests.system.browser.house import METER
from tests.system.browser.tour import LOOKS, Tour, check_width, field, press

DAY_MS: Final = 86_400_000
FREEZER: Final = "zigbee2mqtt/Freezer\ntemperature"
WINDOW: Final = "zigbee2mqtt/Bedroom window\ncontact"
ENERGY: Final = f"{METER}\nENERGY.Total"
MODE: Final = "climate.heating\nstate"
FINGER_STEPS: Final = 8

Point = tuple[float, float]


def route(*names: str, **more: object) -> str:
    return f"#/chart?{urlencode([*(('s', name) for name in names), *more.items()])}"


def visit_all(tour: Tour) -> None:
    for look in LOOKS:
        tour.attempt(all_kinds, given=look)
    tour.attempt(meter, state, mouse_and_keys, fingers, picker, renaming, following, nothing_there)
    tour.attempt(uncertain_total, declaring)


def figure(page: Page, name: str) -> Locator:
    return page.locator(".series-card dl > div", has=page.get_by_text(name, exact=True)).locator(
        "dd:first-of-type"
    )


def choose_span(page: Page, name: str) -> None:
    page.get_by_role("combobox", name="Span").select_option(label=name)


def open_menu(page: Page, title: str = "") -> None:
    """Unfold the menu of the first series whose title begins so."""
    page.get_by_label(f"More of {title}").first.click()


def shown_span(page: Page) -> tuple[float, float]:
    """Return the length and the end of the span, as the page's address has them. The end is 0 while it is live."""
    found = dict(re.findall(r"(span|end)=(\d+)", page.evaluate("location.hash")))
    return float(found["span"]), float(found.get("end", 0))


def all_kinds(tour: Tour, look: str) -> None:
    """Check that each unit and each timeline has a plot of its own, and that all begin at the same place."""
    with tour.owner_page(route(FREEZER, ENERGY, WINDOW, MODE, span=7 * DAY_MS), look) as page:
        expect(page.locator(".u-over")).to_have_count(4)
        expect(page.locator(".series-card h2").first).to_have_text("Freezer Temperature")
        expect(page.locator(".series-card .own-name").first).to_have_text("zigbee2mqtt/Freezer temperature")
        assert len({(box.bounding_box() or {})["x"] for box in page.locator(".u-over").all()}) == 1
        tour.inspect(page, f"chart-{look}", full=True)
        open_menu(page, "Freezer")
        with page.expect_download() as download:
            page.get_by_role("link", name="Readings as CSV: Freezer Temperature").click()
        assert "zigbee2mqtt/Freezer" in download.value.path().read_text("utf-8")
        open_menu(page, "Freezer")
        page.get_by_role("button", name="Remove from the chart").click()
        expect(page.locator(".u-over")).to_have_count(3)


def meter(tour: Tour) -> None:
    """Check the bars of a meter that counts 9.6 kWh a day."""
    with tour.owner_page(route(ENERGY)) as page:
        shown_as = page.get_by_label("Show as")
        expect(shown_as).to_have_value("day")
        open_menu(page)
        page.get_by_text("Each day as a table").click()
        rows = page.locator(".bar-table tr")
        expect(rows).to_have_count(7)
        expect(figure(page, "Mean per day")).to_have_text(re.compile(r"9\.[56]\d?\skWh"))
        page.locator(".u-over").hover()
        expect(page.locator(".tip")).to_contain_text(re.compile(r"\d\skWh"))
        tour.shoot(page, "chart-meter", full=True)
        choose_span(page, "Day")
        page.get_by_role("button", name="Earlier").click()
        expect(shown_as).to_have_value("hour")
        expect(figure(page, "Mean per hour")).to_have_text(re.compile(r"0\.[34]\d*\skWh"))
        shown_as.select_option("month")
        expect(page.get_by_role("combobox", name="Span")).to_have_value("year")
        expect(figure(page, "Total")).to_have_text(re.compile(r"[\d.]+\skWh"))
        shown_as.select_option("line")
        expect(figure(page, "Highest month")).to_have_count(0)
        page.reload()
        expect(shown_as).to_have_value("line")


def state(tour: Tour) -> None:
    """Check the timeline of a window that is open for 45 minutes in 12 hours."""
    with tour.owner_page(route(WINDOW, span=7 * DAY_MS), "phone") as page:
        expect(figure(page, "Open")).to_contain_text(re.compile(r"6\s% · 1[45] times"))
        expect(page.locator(".changes tbody tr").nth(2)).to_contain_text("Open45 min")
        page.locator(".u-over").tap()
        expect(page.locator(".tip")).to_contain_text(re.compile("(Open|Closed) for"))
        tour.shoot(page, "chart-state", full=True)
        page.get_by_label("Show as").select_option("Line")
        page.wait_for_function("() => document.querySelector('.u-over')?.clientHeight > 200")


def mouse_and_keys(tour: Tour) -> None:
    with tour.page(f"{tour.dev.web(1)}/{route(FREEZER, span=DAY_MS)}") as page:
        box = page.locator(".u-over").bounding_box()
        assert box is not None
        page.mouse.move(box["x"] + box["width"] * 0.25, box["y"] + 50)
        expect(page.locator(".tip")).to_contain_text("°C")
        page.mouse.down()
        page.mouse.move(box["x"] + box["width"] * 0.75, box["y"] + 60, steps=5)
        page.mouse.up()
        span, _ = shown_span(page)
        assert 0.49 < span / DAY_MS < 0.51
        page.locator(".plot").press("-")
        assert 0.98 < shown_span(page)[0] / DAY_MS < 1.02
        choose_span(page, "All")
        page.wait_for_function(f"() => location.hash.match(/span=(\\d+)/)[1] > {14 * DAY_MS}")
        open_menu(page)
        expect(page.get_by_role("button", name="Edit")).to_have_count(0)
        page.get_by_role("button", name="Pin to Home").click()
        open_menu(page)
        expect(page.get_by_role("button", name="Unpin from Home")).to_be_visible()
        page.get_by_role("button", name="Alarm on this").click()
        expect(page.get_by_role("dialog")).to_contain_text("sudo raftberry login")


def swipe(page: Page, *paths: tuple[Point, Point]) -> None:
    """Move one finger along each path, with the browser's own touch events."""
    session = page.context.new_cdp_session(page)
    for step in range(FINGER_STEPS + 1):
        share = step / FINGER_STEPS
        points = [
            {"id": finger, "x": x + (to_x - x) * share, "y": y + (to_y - y) * share}
            for finger, ((x, y), (to_x, to_y)) in enumerate(paths)
        ]
        session.send(
            "Input.dispatchTouchEvent", {"type": "touchMove" if step else "touchStart", "touchPoints": points}
        )
        page.evaluate("new Promise(requestAnimationFrame)")
    session.send("Input.dispatchTouchEvent", {"type": "touchEnd", "touchPoints": []})
    session.detach()


def fingers(tour: Tour) -> None:
    with tour.owner_page(route(FREEZER, span=4 * DAY_MS), "phone") as page:
        box = page.locator(".u-over").bounding_box()
        assert box is not None

        def at(across: float, down: float = 0.5) -> Point:
            return box["x"] + across * box["width"], box["y"] + down * box["height"]

        def move(*paths: tuple[Point, Point]) -> tuple[float, float]:
            before = page.locator(".plot").get_attribute("aria-label") or ""
            swipe(page, *paths)
            expect(page.locator(".plot")).not_to_have_attribute("aria-label", before)
            return shown_span(page)

        tip = page.locator(".tip")
        page.touchscreen.tap(*at(0.2))
        expect(tip).to_contain_text("°C")
        tapped = tip.text_content() or ""
        swipe(page, (at(0.2), at(0.8)))
        expect(tip).not_to_have_text(tapped)
        assert shown_span(page) == (4 * DAY_MS, 0)
        tour.shoot(page, "chart-touched")
        span, end = move((at(0.4), at(0.1)), (at(0.6), at(0.9)))
        assert 0.95 < span / DAY_MS < 1.05
        panned, earlier = move((at(0.1), at(0.6)), (at(0.4), at(0.9)))
        assert 0.95 < panned / span < 1.05
        assert 0.45 < (end - earlier) / span < 0.55
        _, later = move((at(0.8, 1.06), at(0.3, 1.06)))
        assert 0.45 < (later - earlier) / span < 0.55
        assert page.evaluate("[scrollY, visualViewport.scale]") == [0, 1]
        swipe(page, (at(0.5, 0.9), at(0.5, 0.1)))
        page.wait_for_function("() => scrollY > 50")
        assert shown_span(page)[1] == later


def picker(tour: Tour) -> None:
    """Check that a series is found by the name that is shown, and by its own."""
    with tour.owner_page("#/chart") as page:
        expect(page.locator(".newest li").first).to_be_visible()
        tour.shoot(page, "chart-none")
        search = page.get_by_role("combobox", name="Add a series")
        search.fill("heating mode")
        page.get_by_role("option", name="climate.heating state").click()
        expect(page.get_by_role("heading", level=1)).to_have_text("Heating Mode")
        search.fill("nas used_percent")
        expect(page.get_by_role("listbox").get_by_role("option")).to_have_count(1)
        tour.check_accessibility(page, "the picker")
        search.fill("SENSOR ENERGY.Voltage")
        search.press("Enter")
        expect(page.locator(".series-card h2").last).to_contain_text("Voltage")
        search.fill("no such thing")
        expect(page.get_by_text("No series has such a name.")).to_be_visible()


def renaming(tour: Tour) -> None:
    name = "<script>alert(1)</script> =1+1"
    with tour.owner_page(route("zigbee2mqtt/Cellar\nhumidity"), "phone") as page:
        page.on("dialog", lambda dialog: tour.troubles.append(f"a name was run: {dialog.message}"))
        open_menu(page)
        page.get_by_role("button", name="Edit").click()
        page.get_by_role("dialog").get_by_label("Name", exact=True).fill(name)
        page.get_by_role("button", name="Save", exact=True).click()
        expect(page.get_by_role("heading", level=1)).to_have_text(f"Cellar {name}")
        expect(page.locator(".chart-title .own-name")).to_have_text("zigbee2mqtt/Cellar humidity")
        check_width(page)


def following(tour: Tour) -> None:
    tour.command("write", "pump", "flow", "11.25")
    with tour.owner_page(route("pump\nflow")) as page:
        choose_span(page, "15 min")
        expect(figure(page, "Last")).to_have_text("11.25")
        tour.command("write", "pump", "flow", "22.75")
        expect(figure(page, "Last")).to_have_text("22.75")


def nothing_there(tour: Tour) -> None:
    with tour.owner_page(route("nosuch\nx"), "phone") as page:
        expect(page.locator(".chart-note")).to_have_text("There is no series nosuch x.")
        expect(page.locator("canvas")).to_have_count(0)
        tour.check_accessibility(page, "chart of nothing")
    with tour.owner_page(route(FREEZER), "phone") as page:
        expect(page.locator(".u-over")).to_be_visible()
        choose_span(page, "Month")
        page.get_by_label("Date shown").fill("2014-03-05")
        expect(page.locator(".chart-note")).to_contain_text("no readings in this span")
        tour.shoot(page, "chart-empty")


def hourly_chart(tour: Tour, sensor: str, metric: str, values: list[int]) -> str:
    """Write a reading in the middle of each hour of some days, and return the route of their chart."""
    begin_s = 20_000 * 86_400
    lines = (
        f"{metric},sensor={sensor} value={value} {begin_s + 3_600 * hour + 1_800}"
        for hour, value in enumerate(values)
    )
    address = f"{tour.dev.web(1)}/write?precision=s"
    httpx.post(address, content="\n".join(lines), trust_env=False).raise_for_status()
    span = len(values) * 3_600_000
    return route(f"{sensor}\n{metric}", span=span, end=begin_s * 1_000 + span)


def uncertain_total(tour: Tour) -> None:
    """Go from the marks of a dropout and of a fall to their corrections, which leave no doubt."""
    values = [900, 901, *[0] * 24, *range(926, 960), *range(7, 67)]
    with tour.owner_page(hourly_chart(tour, "inverter", "life_kwh_total", values), "phone") as page:
        totals, findings, area = (page.locator(each) for each in (".totals", ".findings", ".plot .u-over"))
        expect(totals).to_contain_text(re.compile(r"125\skWh⚠\sUncertain"))
        expect(page.locator(".kind-question")).to_be_visible()
        tour.inspect(page, "chart-uncertain", full=True)
        area.tap(position={"x": 20, "y": 50})
        expect(findings).to_contain_text("skipped")
        # The middle day.
        area.tap()
        expect(findings).to_contain_text("restart")
        for choice in ("A new meter began here", "These readings are wrong"):
            press(page, "Correct this…")
            press(page, choice)
            expect(page.locator(".after[aria-busy=false]")).to_contain_text(re.compile(r"total 118\skWh"))
            press(page, "Save")
            expect(page.get_by_role("dialog")).to_have_count(0)
            expect(findings).not_to_contain_text("restart")
        expect(totals).to_have_text(re.compile(r"^Total118\skWh$"))
        expect(page.locator(".kind-question")).to_have_count(0)


def declaring(tour: Tour) -> None:
    """Answer the question for the kind with one tap, and change the answer in the form."""
    with tour.owner_page(hourly_chart(tour, "roof", "made_kwh", [5, 2] * 24), "phone") as page:
        expect(figure(page, "Maximum")).to_be_visible()
        expect(page.locator(".series-card dt")).to_have_text(["Minimum", "Mean", "Maximum", "Last"])
        tour.inspect(page, "chart-question", full=True)
        page.get_by_role("button", name="The amount of each interval").tap()
        expect(figure(page, "Total")).to_have_text(re.compile(r"^168\skWh"))
        open_menu(page)
        page.get_by_role("button", name="Edit").tap()
        field(page, "Kind").select_option(label="A meter that may run backwards")
        press(page, "Save")
        expect(figure(page, "Total")).to_have_text(re.compile(r"^-3\skWh"))
