"""Follows docs/start/getting-started.md: types its commands word for word, and taps on the phone what it says.

python -m tests.system.walk [--script] PACKAGE... With --script, the third machine uses script/install. Prints each
command and the time of each step. Raises AssertionError at the first thing that is not as the page says.
"""

from __future__ import annotations

import argparse
import re
import time
from collections.abc import Callable
from typing import Final

from playwright.sync_api import expect

from tests.host.fake_sys import PROBE, w1_slave
from tests.system.browser.tour import card_of, field
from tests.system.house.house import PIS, House
from tests.system.house.machines import NETWORK, token_in, wait_until
from tests.system.house.page import (
    GETTING_STARTED,
    LEFT_OUT,
    Command,
    Step,
    first_program,
    follow,
    plain,
    steps_of,
)
from tests.system.house.phone import Phone
from tests.system.walk import pins

SHARED_ADDRESS: Final = f"{NETWORK}.50"

RECOVERY_MS_MAX: Final = 110_000
"""More than the minute for which Chromium keeps an address, and less than the two after which a lost request ends."""


class Walk:
    """The owner in the house. Each public method is one numbered step of the page."""

    def __init__(self, house: House, phone: Phone, *, uses_script: bool) -> None:
        self._house = house
        self._phone = phone
        self._page = phone.page
        self._uses_script = uses_script
        self._pins = pins.with_good_sensors(house.machines["pi-2"])
        pins.with_bad_sensors(house.machines["pi-3"])
        self._fingerprint = ""
        self._publish = ""

    def install(self, step: Step) -> None:
        self._type(*step.commands)

    def log_in(self, step: Step) -> None:
        lines = self._type(*step.commands)
        pairs = re.findall(r"^ +((?:[0-9A-F]{2} ?){16})$", "\n".join(lines), re.MULTILINE)
        self._fingerprint = "".join(pairs).replace(" ", "").lower()
        self._phone.scan(lines[-1])
        expect(self._page.get_by_role("heading", name="Connect your first sensor")).to_be_visible()
        assert self._phone.fingerprint() == self._fingerprint
        self._phone.shoot("first-page")

    def add_two_more(self, step: Step) -> None:
        phone = self._phone
        phone.go("Settings")
        phone.tap("Show the line to join")
        line = phone.value("On a new Pi").inner_text()
        phone.shoot("settings")
        for install, join in zip(step.commands[::2], step.commands[1::2], strict=True):
            assert plain(line) == plain(join.text), line
            if self._uses_script and join.host == PIS[-1]:
                by_script = phone.value("Or from the sources").inner_text()
                self._type(Command(join.host, by_script, (*join.expected, LEFT_OUT)))
            else:
                self._type(install)
                self._type(join, line)
        # The probe was read when its node started, before the join.
        journal = ("journalctl", "--unit", "raftberry", "--output", "cat")
        carried = re.compile(r"stored the wired readings from before the join count=[1-9]")
        wait_until(
            "pi-2 carries its readings", lambda: carried.search(self._house.machines["pi-2"].sh(*journal))
        )

    def write_a_program(self, _step: Step) -> None:
        make_token, program, run = first_program()
        token = token_in("\n".join(self._type(make_token)))
        self._house.machines["pi-2"].write(f"/home/pi/{run.text.split()[-1]}", program)
        self._type(Command("pi-2", run.text, run.expected), run.text.replace("rbt1_…", token))
        self._phone.go("Home")
        expect(card_of(self._page, "pump")).to_contain_text("3.1")

    def connect(self, _step: Step) -> None:
        phone, page = self._phone, self._page
        phone.go("Connect")
        page.get_by_role("link", name="A wired probe").tap()
        rows = page.locator(".arrival")
        expect(rows.filter(has_text=PROBE)).to_contain_text("-18.5")
        for name, (_, words) in pins.BAD_PROBES.items():
            expect(rows.filter(has_text=name)).to_contain_text(words)
        expect(rows.filter(has_text=pins.HANGING_PROBE)).to_contain_text("read does not end")
        expect(rows.filter(has_text="pi-1")).to_contain_text("has found no sensor")
        phone.shoot("wired")
        stored = {
            (row["sensor"], row["metric"]): row["value"]
            for row in self._house.machines["pi-2"].rows("latest")
        }
        assert stored == {
            ("pump", "bar"): 3.1,
            ("pump", "starts"): 7,
            (f"wired/{PROBE}", "temperature"): -18.5,
            ("wired/pi-2/bh1750-1-23", "illuminance"): 250,
            ("wired/pi-2/bme280-1-76", "humidity"): 48.25,
            ("wired/pi-2/bme280-1-76", "pressure"): 1008.452,
            ("wired/pi-2/bme280-1-76", "temperature"): 21.37,
            ("wired/pi-2/sht4x-1-44", "humidity"): 61.02,
            ("wired/pi-2/sht4x-1-44", "temperature"): 19.5,
        }, stored

        phone.go("Connect")
        page.get_by_role("link", name="My own MQTT device").tap()
        phone.tap("Make the user")
        phone.tap("Set a shared address")
        field(page, "Address").fill(SHARED_ADDRESS)
        phone.tap("Set the address")
        expect(phone.value("Command")).to_contain_text(SHARED_ADDRESS)
        expect(page.get_by_text("No node holds")).to_be_hidden()
        self._publish = phone.value("Command").inner_text()
        self._device_sends("12.5")
        expect(rows.filter(has_text="Arrived")).to_contain_text("12.5")
        phone.shoot("mqtt")

    def name_a_sensor(self, _step: Step) -> None:
        phone, page = self._phone, self._page
        phone.go("Home")
        page.get_by_role("button", name="All of DS18B20").tap()
        phone.tap("Edit device")
        field(page, "Name").fill("Freezer")
        field(page, "Room").fill("Cellar")
        phone.tap("Save")
        expect(page.get_by_role("dialog")).to_have_count(1)
        phone.tap("Close")
        expect(card_of(page, "Freezer")).to_contain_text(re.compile(r"18\.5\s?°C"))
        expect(page.get_by_role("heading", name="Cellar")).to_be_visible()
        phone.shoot("home")

    def set_an_alarm(self, _step: Step) -> None:
        phone, page = self._phone, self._page
        phone.go("Alarms")
        phone.tap("Add target")
        field(page, "Topic").fill("house")
        field(page, "Server").fill(f"http://{self._house.network.addresses['phone']}")
        phone.tap("Save and send a test")
        phone.wait_for_message("/house ")
        expect(page.get_by_role("dialog")).to_have_count(0)
        phone.go("Home")
        card_of(page, "Freezer").get_by_role("link").first.tap()
        page.get_by_role("button", name="Alarm on this").tap()
        field(page, "Limit").fill("-10")
        phone.shoot("alarm-form")
        phone.tap("Save")
        expect(page.get_by_role("dialog")).to_have_count(0)
        self._pins.probe(w1_slave(-4))
        phone.wait_for_message("Freezer Temperature is -4 °C")
        phone.go("Alarms")
        expect(page.locator(".item").first).to_contain_text("Firing")
        phone.shoot("firing")
        for machine in self._house.pis:
            shipped = (machine.root / "srv/raftberry/packaging/systemd/raftberry.toml").read_text()
            assert (machine.root / "etc/raftberry/raftberry.toml").read_text() == shipped
            assert machine.unit("NRestarts", "DropInPaths") == {"NRestarts": "0", "DropInPaths": ""}

    def pull_a_plug(self, _step: Step) -> None:
        phone, page, house = self._phone, self._page, self._house
        assert "pi-1" in house.holders(SHARED_ADDRESS), "the phone and the device should lose their node"
        phone.go("Home")
        expect(card_of(page, "shed")).to_contain_text("12.5")
        house.cut_power("pi-1")
        began = time.monotonic()
        self._device_sends("13.5")
        print(f"[{time.monotonic() - began:5.1f} s] the device writes again", flush=True)
        expect(card_of(page, "shed")).to_contain_text("13.5", timeout=RECOVERY_MS_MAX)
        print(f"[{time.monotonic() - began:5.1f} s] the open page shows its reading", flush=True)
        assert phone.fingerprint() == self._fingerprint, "the browser would warn again"
        page.reload()
        phone.tap("All of shed")
        phone.tap("Edit device")
        field(page, "Name").fill("Garden shed")
        phone.tap("Save")
        expect(page.get_by_role("dialog")).to_have_count(1)
        phone.tap("Close")
        expect(card_of(page, "Garden shed")).to_be_visible()
        self._replug_the_probe()
        phone.wait_for_message("Node pi-1 has not answered")
        phone.shoot("without-pi-1")
        house.switch_on("pi-1")
        phone.wait_for_message("Node pi-1 is back")

    def _type(self, command: Command, text: str = "") -> list[str]:
        return follow(self._house, command, text)

    def _replug_the_probe(self) -> None:
        """Let the probe's folder vanish and return, as a loose wire does."""

        def problems() -> list[str]:
            time.sleep(3)
            return [
                row["problem"] for row in self._house.machines["pi-2"].rows("wired") if PROBE in row["sensor"]
            ]

        self._pins.unplug()
        wait_until("the probe is gone", lambda: problems() == ["it is gone: check its wires"])
        self._pins.probe(w1_slave(-20))
        self._phone.wait_for_message("Freezer Temperature is back at -20 °C")

    def _device_sends(self, value: str) -> None:
        """Run the command that Connect gave, with this value. A device tries again until it is connected."""
        command = f"timeout 5 {self._publish.replace('12.5', value)}"
        wait_until("the device writes", lambda: self._phone.machine.status_of(command) == 0)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--script", action="store_true")
    parser.add_argument("packages", nargs="+")
    options = parser.parse_args()
    seconds: dict[str, float] = {}
    with House("walk", [*PIS, "phone"]) as house:
        house.boot(*PIS, "phone")
        packages = [house.offer(package) for package in options.packages]
        for pi in house.pis:
            pi.sh("cp", *packages, "/home/pi/")
        phone = Phone(house)
        walk = Walk(house, phone, uses_script=options.script)
        actions: list[Callable[[Step], None]] = [
            walk.install,
            walk.log_in,
            walk.add_two_more,
            walk.write_a_program,
            walk.connect,
            walk.name_a_sensor,
            walk.set_an_alarm,
            walk.pull_a_plug,
        ]
        for step, action in zip(steps_of(GETTING_STARTED.read_text("utf-8")), actions, strict=True):
            print(step.title, flush=True)
            began = time.monotonic()
            action(step)
            seconds[step.title] = time.monotonic() - began
        assert not phone.errors, phone.errors
    print("\n| step | took |\n|---|--:|")
    for title, taken in (*seconds.items(), ("together", sum(seconds.values()))):
        print(f"| {title} | {taken:.0f} s |")


if __name__ == "__main__":
    main()
