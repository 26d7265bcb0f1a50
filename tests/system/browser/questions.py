"""Ten questions that an owner of sensors has, each answered from the first page in three clicks at most.

Run by script/check web questions.
"""

from __future__ import annotations

import csv
import math
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from playwright.sync_api import Error, Locator, Page, expect

from tests.system.browser.chart import choose_span
from tests.system.browser.tour import Tour, card_of

CLICKS_MAX: Final = 3
STEP_S: Final = 1_800
DAYS: Final = 400
"""Enough days to include a whole March."""

SILENT_DAYS: Final = 2
KWH_PER_STEP: Final = 0.25
MARCH_KWH: Final = re.compile(r"37[12]")
"""The energy of March's 31 days. The increase before the month's first reading is not included."""


class Owner:
    """An owner of sensors who starts at the first page. Every click, key and choice is counted."""

    def __init__(self, page: Page) -> None:
        self.page = page
        self.clicks = 0

    def click(self, target: Locator) -> None:
        self.clicks += 1
        target.click()

    def enter(self, target: Locator, text: str) -> None:
        self.clicks += 1
        target.fill(text)

    def choose_span(self, name: str) -> None:
        self.clicks += 1
        choose_span(self.page, name)

    def row(self, sensor: str, metric: str) -> Locator:
        """Return the link to a series."""
        return card_of(self.page, sensor).get_by_role("link", name=metric).first

    def button(self, name: str) -> Locator:
        return self.page.get_by_role("button", name=name, exact=True)

    @property
    def figures(self) -> Locator:
        return self.page.locator(".series-card")


def how_cold_is_the_freezer(owner: Owner) -> None:
    expect(card_of(owner.page, "freezer")).to_contain_text(re.compile(r"-1\d(\.\d+)?\s°C"))


def which_sensor_is_dead(owner: Owner) -> None:
    expect(owner.page.locator("section.group", has_text="silent")).to_contain_text("greenhouse")


def is_my_data_safe(owner: Owner) -> None:
    expect(owner.page.locator(".cluster-line")).to_have_text("All 3 nodes work.")


def was_the_door_open_last_night(owner: Owner) -> None:
    owner.click(owner.row("door", "open"))
    owner.choose_span("1 d")
    expect(owner.page.locator(".chart-title")).to_contain_text("door open")
    expect(owner.page.locator(".u-over")).to_be_visible()


def how_much_power_did_we_use_in_march(owner: Owner) -> None:
    owner.click(owner.row("meter", "energy"))
    owner.choose_span("Month")
    year = time.gmtime().tm_year - (time.gmtime().tm_mon <= 3)
    owner.enter(owner.page.get_by_label("Date shown"), f"{year}-03-01")
    expect(owner.figures).to_contain_text(MARCH_KWH)


def how_cold_did_the_greenhouse_get_this_year(owner: Owner) -> None:
    owner.click(owner.row("greenhouse", "temperature"))
    owner.choose_span("1 y")
    expect(owner.figures).to_contain_text(re.compile(r"(?<![\d.])2\s°C"))


def can_it_be_quiet(owner: Owner) -> None:
    owner.click(owner.button("Mute freezer Temperature"))
    expect(owner.button("Unmute freezer Temperature")).to_be_visible()


def how_full_are_the_disks(owner: Owner) -> None:
    owner.click(owner.page.locator(".cluster-line a, a.cluster-line").first)
    expect(owner.page.locator("li.node").first).to_contain_text("isk")


def does_the_freezer_follow_the_greenhouse(owner: Owner) -> None:
    owner.click(owner.row("freezer", "temperature"))
    owner.enter(owner.page.get_by_label("Add a series"), "greenhouse temperature")
    owner.click(owner.page.get_by_role("option", name="greenhouse"))
    expect(owner.figures).to_have_count(2)


def may_i_have_it_in_a_spreadsheet(owner: Owner) -> None:
    owner.click(owner.row("door", "open"))
    with owner.page.expect_download() as download:
        owner.click(owner.page.get_by_role("button", name="Download CSV"))
    assert "door" in download.value.path().read_text("utf-8")


QUESTIONS: Final[tuple[Callable[[Owner], None], ...]] = (
    how_cold_is_the_freezer,
    which_sensor_is_dead,
    is_my_data_safe,
    was_the_door_open_last_night,
    how_much_power_did_we_use_in_march,
    how_cold_did_the_greenhouse_get_this_year,
    can_it_be_quiet,
    how_full_are_the_disks,
    does_the_freezer_follow_the_greenhouse,
    may_i_have_it_in_a_spreadsheet,
)


def visit_all(tour: Tour) -> None:
    live_in(tour)
    for question in QUESTIONS:
        name = question.__name__.replace("_", " ")
        with tour.page(f"{tour.dev.web(1)}/") as page:
            owner = Owner(page)
            try:
                question(owner)
            except (AssertionError, Error) as error:
                tour.troubles.append(f"{name}: {error}")
            tour.shoot(page, f"question-{question.__name__}")
        print(f"{owner.clicks} clicks: {name}?", flush=True)
        if owner.clicks > CLICKS_MAX:
            tour.troubles.append(f"{name}: {owner.clicks} clicks")


def live_in(tour: Tour) -> None:
    """Store a year of a house, up to now, and watch its freezer."""
    for sensor, rows in house(int(time.time())).items():
        file = Path(tour.dev.log).with_name(f"{sensor}.csv")
        with file.open("w", newline="") as lines:
            csv.writer(lines).writerows(rows)
        tour.command("import", str(file), "--sensor", sensor, "--time-unit", "s", "--yes")
    tour.command("alarm", "set", "freezer", "freezer/temperature_celsius", "--above=-30")


def house(now_s: int) -> dict[str, Iterator[tuple[object, ...]]]:
    """Return each sensor's table."""
    end_s = now_s - now_s % STEP_S
    times = range(end_s - DAYS * 86_400, end_s + 1, STEP_S)
    heard = times[: -SILENT_DAYS * 86_400 // STEP_S]

    def day(at_s: int) -> float:
        return math.sin(2 * math.pi * (at_s / 86_400 - 0.3))

    def table(metric: str, values: Iterator[tuple[int, float]]) -> Iterator[tuple[object, ...]]:
        yield ("time", metric)
        yield from values

    return {
        "freezer": table(
            "temperature_celsius", ((at, round(-18 + 0.8 * math.sin(at / 9_000), 1)) for at in times)
        ),
        "greenhouse": table("temperature_celsius", ((at, round(14 + 12 * day(at), 1)) for at in heard)),
        "door": table("open", ((at, int(at % 86_400 in (25_200, 61_200, 79_200))) for at in times)),
        "meter": table("energy_total", ((at, KWH_PER_STEP * place) for place, at in enumerate(times))),
    }
