"""The manual's pictures of the dashboard: a house as its owner sees it, on a real cluster.

Run by script/check web pictures. Look at each before it is committed.
"""

from __future__ import annotations

import csv
import math
import random
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from PIL import Image
from playwright.sync_api import Page, expect, sync_playwright

from tests.system.browser.cluster import ROOT, dev_cluster
from tests.system.browser.pages import WAIT_MS, Tour, launch

PICTURES: Final = ROOT / "docs" / "pictures"
SIZE: Final = {"width": 1200, "height": 760}
COLOURS: Final = 256
STEP_S: Final = 1_800
DAYS: Final = 380
GREENHOUSE: Final = "#/chart?s=greenhouse%0Atemperature_celsius"


def main(build: Path) -> int:
    with dev_cluster(build / "house", series=(), own_sensors=False) as dev, sync_playwright() as playwright:
        browser = launch(playwright)
        tour = Tour(browser, dev, build, axe=None)
        for sensor, rows in house(int(time.time())).items():
            file = build / f"{sensor}.csv"
            with file.open("w", newline="") as lines:
                csv.writer(lines).writerows(rows)
            tour.command("import", str(file), "--sensor", sensor, "--time-unit", "s", "--yes")
        tour.command("alarm", "set", "freezer", "freezer/temperature_celsius", "--above=-10")
        with tour.page(f"{dev.web(1)}/") as page:
            page.set_viewport_size(SIZE)
            expect(page.get_by_role("region", name="Alarms")).to_contain_text("freezer")
            expect(page.locator(".curve path[d^=M]")).to_have_count(page.locator("tbody tr").count())
            keep(page, "home")
        with tour.page(f"{dev.web(1)}/{GREENHOUSE}") as page:
            page.set_viewport_size(SIZE)
            page.get_by_role("button", name="1 y", exact=True).click()
            expect(page.locator("tbody tr")).to_contain_text("windows", timeout=WAIT_MS)
            keep(page, "chart")
        browser.close()
    for trouble in tour.troubles:
        print(f"TROUBLE {trouble}")
    return 1 if tour.troubles else 0


def keep(page: Page, name: str) -> None:
    """Write a small picture: flat colours need no more than a palette."""
    file = PICTURES / f"{name}.png"
    page.mouse.move(0, 0)
    page.screenshot(path=file, animations="disabled")
    with Image.open(file) as picture:
        small = picture.convert("RGB").quantize(COLOURS, dither=Image.Dither.NONE)
    small.save(file, optimize=True)
    print(f"{file}: {file.stat().st_size / 1024:.0f} KiB")


def house(now_s: int) -> dict[str, Iterator[tuple[object, ...]]]:
    """Return a year of each sensor, as tables. The freezer's door was left open an hour ago."""
    end_s = now_s - now_s % STEP_S
    times = range(end_s - DAYS * 86_400, end_s + 1, STEP_S)
    weather = random.Random(1)
    clouds = 0.0
    outside: dict[int, float] = {}
    for at_s in times:
        clouds = 0.99 * clouds + weather.gauss(0, 0.4)
        summer = -math.cos(2 * math.pi * (at_s / 86_400 / 365.25 - 0.05))
        noon = math.sin(2 * math.pi * (at_s / 86_400 - 0.35))
        outside[at_s] = 11 + 9 * summer + 3 * noon + clouds

    def table(*columns: str) -> Iterator[tuple[object, ...]]:
        yield ("time", *columns)
        energy_kwh = 0.0
        for at_s in times:
            cold = max(0.0, 20 - outside[at_s])
            energy_kwh += 0.1 + cold / 60
            hour = at_s % 86_400 / 3_600
            values = {
                "temperature_celsius": 20.5 + (hour > 6) * (hour < 22) - cold / 40,
                "humidity_percent": 48 + 6 * math.sin(at_s / 20_000) + clouds,
                "freezer_celsius": -18 + 0.6 * math.sin(at_s / 7_000) + 9 * (at_s > end_s - 2 * STEP_S),
                "outside_celsius": outside[at_s],
                "glass_celsius": max(
                    4.0, outside[at_s] + 4 * math.sin(2 * math.pi * (at_s / 86_400 - 0.3)) + 4
                ),
                "open": int(at_s % 86_400 in (25_200, 61_200, 79_200)),
                "energy_kwh_total": energy_kwh,
                "power_watts": 200 + 33 * cold,
            }
            yield (at_s, *(round(values[column], 1) for column in columns))

    return {
        "kitchen": table("temperature_celsius", "humidity_percent"),
        "bedroom": table("temperature_celsius", "humidity_percent"),
        "freezer": renamed(table("freezer_celsius")),
        "greenhouse": renamed(table("glass_celsius")),
        "garden": renamed(table("outside_celsius")),
        "door": table("open"),
        "meter": table("energy_kwh_total", "power_watts"),
    }


def renamed(rows: Iterator[tuple[object, ...]]) -> Iterator[tuple[object, ...]]:
    """Rename the table's only value column to a temperature."""
    next(rows)
    yield ("time", "temperature_celsius")
    yield from rows


if __name__ == "__main__":
    raise SystemExit(main(Path(sys.argv[1])))
