"""Mends each fault of the old house from its chart on a phone, and compares the figures with the true readings.

Run by script/check web mending. It prints the taps of each mend, counted from the series' chart of a year.
"""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import httpx
from playwright.sync_api import Locator, Page, expect

from tests.system.browser import old_house as old
from tests.system.browser.chart import DAY_MS, route, swipe
from tests.system.browser.login import expect_role, login
from tests.system.browser.old_house import DAY_S, Name, OldHouse
from tests.system.browser.tour import Tour, check_width

YEAR_DAYS: Final = 365


class Thumb:
    """Taps on a chart of the last year, and notes each tap."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.sheet = page.get_by_role("dialog")
        self.taps: list[str] = []

    def tap(self, name: str, within: Locator | None = None) -> None:
        (within or self.page).get_by_role("button", name=re.compile(f"^{name}")).last.tap()
        self.taps.append(name)

    def at(self, days_ago: float) -> tuple[float, float]:
        """Return the place of a time in the sheet's chart."""
        area = self.sheet.locator(".u-over").first
        # The plot's axis gets its width a moment after the plot is made.
        area.tap(trial=True)
        box = area.bounding_box()
        assert box is not None
        return box["x"] + (1 - days_ago / YEAR_DAYS) * box["width"], box["y"] + box["height"] / 2

    def mark(self, days_ago: float, off_px: float = 6) -> None:
        x, y = self.at(days_ago)
        self.page.touchscreen.tap(x + off_px, y)
        self.taps.append("the reading")

    def see(self, text: str) -> None:
        expect(self.sheet.locator(".after[aria-busy=false]")).to_contain_text(text)

    def save(self) -> None:
        self.tap("Save", self.sheet)
        expect(self.sheet).to_have_count(0)


def show_struck(page: Page) -> None:
    page.get_by_label("Show struck readings in grey").tap()
    expect(page.locator(".chart-note")).to_contain_text("Grey marks are struck readings")


@contextmanager
def chart_of(tour: Tour, house: OldHouse, name: Name, *, as_line: bool = False) -> Iterator[Thumb]:
    look = {"as": "line"} if as_line else {}
    address = route("\n".join(name), span=YEAR_DAYS * DAY_MS, end=house.now_s * 1_000, **look)
    with tour.owner_page(address, "phone") as page:
        thumb = Thumb(page)
        yield thumb
        check_width(page)
        print(f"  {name[0]}: {len(thumb.taps)} taps: {', '.join(thumb.taps)}", flush=True)


def ask(tour: Tour, house: OldHouse, view: str, name: Name) -> Any:
    span = {"start": (house.now_s - old.DAYS * DAY_S) * 1_000, "end": house.now_s * 1_000}
    asked = {"sensor": name[0], "metric": name[1], **span}
    return httpx.get(f"{tour.dev.web(1)}/api/v1/{view}", params=asked, trust_env=False, timeout=60).json()


def check_mended(tour: Tour, house: OldHouse, name: Name) -> None:
    """Check the three years of a series against the truth. The step to a new meter is lost."""
    chart, true = ask(tour, house, "chart", name), house.true[name].values()
    if chart["kind"] == "meter":
        assert abs(chart["increase"] - (max(true) - min(true))) < 3
    else:
        assert abs(min(chart["min"]) - min(true)) < 0.5
        assert abs(max(chart["max"]) - max(true)) < 0.5


def visit_all(tour: Tour) -> None:
    house = OldHouse(int(time.time()))
    house.write(tour.dev.web(1))
    tour.attempt(
        blinded_alarm,
        probe,
        spikes,
        new_meters,
        units,
        new_sensor,
        spans_and_undoing,
        read_only,
        given=house,
    )


def mend(
    tour: Tour,
    house: OldHouse,
    name: Name,
    days_ago: int,
    choice: str,
    result: str,
    *options: tuple[str, str],
) -> None:
    """Mark the step of that day, say what is wrong, choose from the labelled lists, and save."""
    picture = f"mending-{name[0].split('/')[-1].lower().replace(' ', '-')}"
    with chart_of(tour, house, name, as_line=True) as thumb:
        thumb.tap("Correct")
        thumb.mark(days_ago)
        expect(thumb.sheet.locator(".marked strong")).to_be_visible()
        thumb.tap(choice)
        for label, option in options:
            thumb.sheet.get_by_label(label).select_option(label=option)
            thumb.taps.append(option)
        thumb.see(result)
        tour.inspect(thumb.page, f"{picture}-preview")
        thumb.save()
        expect(thumb.page.get_by_text("1 correction applies")).to_be_visible()
    check_mended(tour, house, name)


def blinded_alarm(tour: Tour, house: OldHouse) -> None:
    """The warning stands above the bar with Save, without scrolling."""
    tour.command("alarm", "set", "fire", "/".join(old.FREEZER), "--above", "90")
    with chart_of(tour, house, old.FREEZER) as thumb:
        thumb.tap("Hide these")
        thumb.sheet.get_by_label("Wrong above").fill("84")
        warning = thumb.sheet.get_by_role("alert").filter(has_text="Alarm fire cannot fire")
        box, save = warning.bounding_box(), thumb.sheet.get_by_role("button", name="Save").bounding_box()
        tour.shoot(thumb.page, "mending-blinded-alarm")
        assert box is not None
        assert save is not None
        assert box["y"] + box["height"] < save["y"]
    tour.command("alarm", "delete", "fire")


def probe(tour: Tour, house: OldHouse) -> None:
    """Hide -127 by its offer, and 85 by marking one."""
    with chart_of(tour, house, old.FREEZER) as thumb:
        expect(thumb.page.locator(".findings")).to_contain_text("-127")
        tour.inspect(thumb.page, "mending-freezer-offer")
        thumb.tap("Hide these")
        thumb.see("below -126")
        thumb.save()
        expect(thumb.page.locator(".findings")).to_be_empty()
    reset_s = max(at_s for at_s, value in house.faulty[old.FREEZER].items() if value == 85)
    with chart_of(tour, house, old.FREEZER) as thumb:
        thumb.tap("Correct")
        thumb.mark((house.now_s - reset_s) / DAY_S, off_px=0)
        expect(thumb.sheet.locator(".marked strong")).to_contain_text("85")
        thumb.tap("Values outside a range")
        thumb.see("above 84")
        thumb.save()
    check_mended(tour, house, old.FREEZER)


def spikes(tour: Tour, house: OldHouse) -> None:
    """Strike two spikes, each by a thumb that misses it by a week."""
    with chart_of(tour, house, old.GARDEN) as thumb:
        thumb.tap("Correct")
        thumb.mark(250)
        thumb.tap("This reading is wrong")
        thumb.see("struck")
        thumb.save()
    with chart_of(tour, house, old.GARDEN) as thumb:
        thumb.tap("Correct")
        thumb.mark(90)
        expect(thumb.sheet.locator(".marked")).to_contain_text("655.35")
        tour.inspect(thumb.page, "mending-garden-marked")
        thumb.tap("This reading is wrong")
        thumb.see("The reading at")
        tour.shoot(thumb.page, "mending-garden-preview")
        thumb.save()
        thumb.page.get_by_text("2 corrections apply").tap()
        show_struck(thumb.page)
        tour.inspect(thumb.page, "mending-garden-struck", full=True)
    check_mended(tour, house, old.GARDEN)


def new_meters(tour: Tour, house: OldHouse) -> None:
    for name in (old.DAY_TARIFF, old.NIGHT_TARIFF):
        mend(tour, house, name, old.NEW_METER_DAYS_AGO, "A new meter began here", "counts 0")


def units(tour: Tour, house: OldHouse) -> None:
    days_ago, choice = old.NEW_UNIT_DAYS_AGO, "The unit or the scale"
    mend(tour, house, old.HEAT_PUMP, days_ago, choice, "1,000 times too large")
    mend(
        tour,
        house,
        old.LOFT,
        days_ago,
        choice,
        "on were in °F, not °C",
        ("Which readings", "From the mark on"),
    )


def new_sensor(tour: Tour, house: OldHouse) -> None:
    with chart_of(tour, house, old.STUDY) as thumb:
        thumb.tap("Correct")
        thumb.tap("It replaces another sensor")
        thumb.sheet.get_by_label("The old series").fill("old stu")
        option = thumb.sheet.get_by_role("option", name="Old study")
        expect(thumb.sheet.get_by_role("option")).to_have_count(1)
        tour.shoot(thumb.page, "mending-study-picking")
        option.tap()
        thumb.taps += ["the search", "the old series"]
        thumb.see("it has the readings of")
        tour.shoot(thumb.page, "mending-study-preview")
        thumb.save()
        thumb.page.locator(".plot").press("a")
        thumb.page.wait_for_function(f"() => location.hash.match(/span=(\\d+)/)[1] > {1_000 * DAY_MS}")
    check_mended(tour, house, old.STUDY)


def spans_and_undoing(tour: Tour, house: OldHouse) -> None:
    """Strike a span across the change of the sensor, which takes a correction of each series, and undo both."""
    before = ask(tour, house, "chart", old.STUDY)
    with chart_of(tour, house, old.STUDY) as thumb:
        thumb.tap("Correct")
        swipe(thumb.page, (thumb.at(old.NEW_SENSOR_DAYS_AGO + 30), thumb.at(old.NEW_SENSOR_DAYS_AGO - 60)))
        thumb.taps.append("a drag")
        thumb.tap("These readings are wrong")
        thumb.see(f"(in {' '.join(old.OLD_STUDY)})")
        tour.inspect(thumb.page, "mending-span-preview")
        thumb.save()
    assert len(before["times_ms"]) - len(ask(tour, house, "chart", old.STUDY)["times_ms"]) > 40
    with chart_of(tour, house, old.STUDY) as thumb:
        thumb.page.get_by_text("3 corrections apply").tap()
        thumb.taps.append("the list")
        show_struck(thumb.page)
        tour.shoot(thumb.page, "mending-span-struck", full=True)
        for left in (2, 1):
            thumb.tap("Undo: The readings")
            thumb.tap("Undo", thumb.sheet)
            expect(thumb.page.locator(".corrections li")).to_have_count(left)
    assert ask(tour, house, "chart", old.STUDY) == before


def read_only(tour: Tour, house: OldHouse) -> None:
    with tour.page(login(tour, "--read-only"), "phone") as page:
        expect_role(page, "read-only")
        page.evaluate("(hash) => location.hash = hash", route("\n".join(old.FREEZER), span=30 * DAY_MS))
        page.get_by_text("2 corrections apply").tap()
        show_struck(page)
        expect(page.get_by_role("button", name=re.compile("^(Undo|Correct)"))).to_have_count(0)
        tour.shoot(page, "mending-read-only", full=True)
