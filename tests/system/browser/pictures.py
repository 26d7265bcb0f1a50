"""The manual's pictures of the dashboard: the first steps, a house and an election, on real clusters.

Run by script/check web pictures. Look at each before it is committed.
"""

from __future__ import annotations

import io
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from PIL import Image
from playwright.sync_api import Page, expect, sync_playwright

from tests.process.support.nodes import ROOT, Program
from tests.system.browser.connect import row, run, shown
from tests.system.browser.house import write_house
from tests.system.browser.tour import Tour, card_of, field, launch, press, sheet, touring

PICTURES: Final = ROOT / "docs" / "pictures"
COLOURS: Final = 256
GAP_PX: Final = 16
DRAWING_MS: Final = 2_000
HISTORY_MS: Final = 65_000
"""The time for which the nodes run before Cluster is shown, so that their start is over."""

ROOMS: Final = {
    "Bedroom": ("zigbee2mqtt/Bedroom*",),
    "Cellar": ("zigbee2mqtt/Cellar", "zigbee2mqtt/Washing machine", "sensor.gas_meter"),
    "Hall": ("zigbee2mqtt/Front door", "tele/meter/*"),
    "Kitchen": ("zigbee2mqtt/Kitchen", "zigbee2mqtt/Freezer", "zigbee2mqtt/Leak*"),
    "Living room": ("zigbee2mqtt/Living room", "climate.heating"),
    "Loft": ("zigbee2mqtt/Attic", "sensor.solar_power"),
    "Office": ("sensor.office_co2", "nas*"),
}
"""The sensors of each room, as globs."""

CURVES_DRAWN: Final = """() => [...document.querySelectorAll(".curve")]
  .filter((curve) => curve.getBoundingClientRect().top < innerHeight)
  .every((curve) => curve.nextElementSibling.textContent || curve.parentElement.querySelector(".text"))"""


def main(build: Path, is_drill_only: bool) -> int:
    take_drill(build)
    if is_drill_only:
        return 0
    troubles = take_first_steps(build) + take_house(build) + take_cluster(build)
    for trouble in troubles:
        print(f"TROUBLE {trouble}")
    return 1 if troubles else 0


def take_drill(build: Path) -> None:
    """Run a drill, which needs an idle machine, and keep its report down to the table."""
    report = build / "drill.html"
    subprocess.run([*Program().command, "drill", "--report", report], check=True)
    with sync_playwright() as playwright:
        page = launch(playwright).new_page(viewport={"width": 1216, "height": 1600})
        page.goto(report.resolve().as_uri())
        page.wait_for_timeout(DRAWING_MS)
        bottom = page.locator(".card:has(table)").evaluate("(card) => card.getBoundingClientRect().bottom")
        screen = shot(page)
        keep("drill", screen.crop((0, 0, screen.width, int(bottom) + GAP_PX)))


def take_first_steps(build: Path) -> list[str]:
    """Take the pictures of Getting started. Return the browser's errors."""
    with (
        touring(build / "first-steps", build, series=(), own_sensors=False) as tour,
        tour.owner_page("#/connect", "phone") as page,
    ):
        page.set_viewport_size({"width": 390, "height": 770})
        choice = page.get_by_role("link", name="My own MQTT device")
        expect(choice).to_be_visible()
        screens = [shot(page)]
        choice.tap()
        press(page, "Make the user")
        publish = shown(page, "Command")
        assert run(publish) == 0
        expect(row(page, "Arrived")).to_contain_text("12.5")
        page.evaluate("scrollTo(0, document.body.scrollHeight)")
        screens.append(shot(page))
        assert run(publish.replace("12.5", "-18.5")) == 0
        tour.command("series", "set", "shed", "temperature", "--unit", "°C")
        page.get_by_role("link", name="Home", exact=True).first.tap()
        expect(card_of(page, "shed")).to_contain_text("18.5")
        press(page, "All of shed")
        press(page, "Edit device")
        field(page, "Name").fill("Freezer")
        field(page, "Room").fill("Cellar")
        keep("first-sensor", *screens, shot(page))
        press(page, "Save")
        expect(page.get_by_role("dialog")).to_have_count(1)
        press(page, "Close")

        page.get_by_role("link", name="Alarms", exact=True).first.tap()
        press(page, "Add target")
        expect(field(page, "Topic")).to_be_visible()
        screens = [shot(page)]
        # Saving would send a test to ntfy.sh. The cluster's own broker stands in as the target.
        press(page, "Cancel")
        socket = next((build / "first-steps").rglob("raftberry.sock")).resolve()
        tour.command("alarm", "target", "set", "phone", "mqtt:alarms", "-e", f"unix:{socket}")
        page.get_by_role("link", name="Home", exact=True).first.tap()
        card_of(page, "Freezer").get_by_role("link").first.tap()
        page.get_by_role("button", name="Alarm on this").tap()
        field(page, "Limit").fill("-10")
        page.wait_for_timeout(DRAWING_MS)
        screens.append(shot(page))
        press(page, "Save")
        expect(page.get_by_role("dialog")).to_have_count(0)
        assert run(publish.replace("12.5", "-7.2")) == 0
        page.get_by_role("link", name="Home", exact=True).first.tap()
        expect(page.get_by_role("region", name="Alarms")).to_contain_text("Freezer")
        expect(card_of(page, "Freezer")).to_contain_text("7.2")
        page.wait_for_timeout(DRAWING_MS)
        keep("first-alarm", *screens, shot(page))
    return tour.troubles


def take_house(build: Path) -> list[str]:
    """Take the pictures of Home and Chart. Return the browser's errors."""
    with touring(build / "house", build, series=(), own_sensors=False) as tour:
        furnish(tour)
        with tour.owner_page("#/home") as page:
            page.set_viewport_size({"width": 1200, "height": 900})
            expect(page.locator(".cluster-line")).to_have_text("All 3 nodes work.")
            keep("home", home(page))
            page.set_viewport_size({"width": 1200, "height": 890})
            card_of(page, "Gas meter").get_by_role("link").click()
            expect(page.locator(".series-card")).to_contain_text("m³")
            page.wait_for_timeout(DRAWING_MS)
            keep("chart", shot(page))
        with tour.owner_page("#/home", "phone") as page:
            page.set_viewport_size({"width": 390, "height": 844})
            screens = [home(page)]
            press(page, "All of Washing machine")
            expect(sheet(page)).to_contain_text("today")
            screens.append(shot(page))
            press(page, "Edit Energy")
            expect(page.get_by_label("Unit")).to_be_visible()
            keep("phone", *screens, shot(page))
    return tour.troubles


def take_cluster(build: Path) -> list[str]:
    """Take the pictures of Cluster and of an election. Return the browser's errors."""
    with touring(build / "cluster", build, series=()) as tour:
        with tour.owner_page("#/cluster") as page:
            expect(page.locator("li.node")).to_have_count(3)
            page.wait_for_timeout(HISTORY_MS)
            keep("cluster-desktop", shot(page))
        leader = tour.dev.leader()
        with tour.page(f"{tour.dev.web(leader % 3 + 1)}/#/raft") as page, tour.dev.no_restarts():
            expect(page.locator(".stage .lead")).to_have_count(1)
            page.wait_for_timeout(DRAWING_MS)
            os.kill(tour.dev.pid(f"node-{leader}"), signal.SIGKILL)
            expect(page.locator(".steps li").nth(3)).to_contain_text("Writes continue")
            page.locator(".story li", has_text="gives its vote").first.get_by_role("button").click()
            expect(page.locator(".explain")).to_contain_text("one vote in a term")
            page.wait_for_timeout(DRAWING_MS)
            keep("raft-election", shot(page))
    return tour.troubles


def furnish(tour: Tour) -> None:
    write_house(tour.dev.web(1))
    tour.command("alarm", "set", "freezer", "zigbee2mqtt/Freezer/temperature", "--above=-10")
    with tour.owner_page("#/sensors") as page:
        page.evaluate(
            """async (rooms) => {
              const { call } = await import(new URL("call.js", document.scripts[0].src));
              for (const [room, sensors] of Object.entries(rooms))
                for (const sensor of sensors) await call("DeviceService/SetDescription", { sensor, metric: "*", room });
            }""",
            {room: list(sensors) for room, sensors in ROOMS.items()},
        )


def home(page: Page) -> Image.Image:
    expect(page.get_by_role("region", name="Alarms")).to_contain_text("Freezer")
    expect(page.locator(".room h2")).to_have_text(list(ROOMS))
    page.wait_for_function(CURVES_DRAWN)
    return shot(page)


def shot(page: Page) -> Image.Image:
    page.mouse.move(0, 0)
    return Image.open(io.BytesIO(page.screenshot(animations="disabled")))


def keep(name: str, *screens: Image.Image) -> None:
    """Write screens side by side as a small picture: flat colours need no more than a palette."""
    width, height = screens[0].size
    picture = Image.new("RGB", (len(screens) * (width + GAP_PX) - GAP_PX, height), "white")
    for place, screen in enumerate(screens):
        picture.paste(screen, (place * (width + GAP_PX), 0))
    file = PICTURES / f"{name}.png"
    # An octree, which newer Pillow takes by default, merges the white cards with their light grey background.
    picture.quantize(COLOURS, Image.Quantize.MEDIANCUT, dither=Image.Dither.NONE).save(file, optimize=True)
    print(f"{file}: {file.stat().st_size / 1024:.0f} KiB")


if __name__ == "__main__":
    raise SystemExit(main(Path(sys.argv[1]), sys.argv[2:] == ["drill"]))
