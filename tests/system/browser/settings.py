"""The tour of Settings: each form, also with wrong input, and a backup that is restored."""

from __future__ import annotations

import re
import tempfile

from playwright.sync_api import Locator, Page, expect

from tests.process.support.mqtt import Device
from tests.system.browser.connect import ODD_NAME, shown
from tests.system.browser.tour import LOOKS, Tour


def visit_all(tour: Tour) -> None:
    tour.attempt(backup, keeping, credentials, leftovers, ignored, refusals, looks, logins)


def part(page: Page, name: str) -> Locator:
    return page.get_by_role("region", name=name, exact=True)


def press(page: Page, name: str) -> None:
    """Press a button of the open dialog."""
    page.get_by_role("dialog").get_by_role("button", name=name, exact=True).click()


def backup(tour: Tour) -> None:
    with tour.owner_page("#/settings") as page, tempfile.TemporaryDirectory() as folder:
        with page.expect_download() as download:
            page.get_by_role("button", name="Download a backup").click()
        assert download.value.suggested_filename.endswith(".backup")
        download.value.path()
        tour.shoot(page, "settings-backup-saved")
        press(page, "It is saved")
        expect(part(page, "Backup")).to_contain_text("Last backup:")
        restore = ("restore", str(download.value.path()), "--data", f"{folder}/data", "--name", "new")
        restored = tour.dev.rows(*restore)
        assert restored["readings"] == max(row["reading_count"] for row in tour.dev.rows("status"))
        expect(part(page, "Keeping readings")).to_contain_text("What fills it")


def keeping(tour: Tour) -> None:
    tour.command("write", "attic", "temperature", "3", "--time", "2020-01-02T12:00:00Z")
    tour.command("write", "tele/well_meter/SENSOR", "COUNTER.C1", "3")
    with tour.owner_page("#/settings", "phone") as page:
        page.get_by_role("button", name="Change All readings").tap()
        page.get_by_label("Keep readings").select_option(label="for 1 year")
        tour.shoot(page, "settings-keep-phone")
        press(page, "Continue")
        expect(page.get_by_role("dialog")).to_contain_text(
            "1 reading of 1 series will be deleted, back to January 2, 2020"
        )
        expect(page.get_by_role("dialog")).to_contain_text("The longest history goes from attic/temperature")
        expect(page.get_by_role("dialog")).to_contain_text("every ten minutes")
        expect(page.get_by_role("dialog")).to_contain_text("up to 6 days longer")
        tour.shoot(page, "settings-delete-phone")
        press(page, "Cancel")
        assert tour.dev.rows("policy", "list") == []
        for choice, action in (("for 100 years", "Set the rule"), ("for ever", "")):
            page.get_by_role("button", name="Change All readings").tap()
            page.get_by_label("Keep readings").select_option(label=choice)
            press(page, "Continue")
            if action:
                press(page, action)
            expect(part(page, "Keeping readings")).to_contain_text(f"Kept {choice}")
        page.get_by_role("button", name="Add a rule").tap()
        page.get_by_label("Sensors").fill("well meter")
        press(page, "Continue")
        expect(page.get_by_label("Sensors")).to_have_accessible_description(
            re.compile("tele/well_meter/SENSOR")
        )
        tour.shoot(page, "settings-rule-phone")
        page.get_by_label("Sensors").fill("<script>*")
        page.get_by_label("Keep readings").select_option(label="for 30 days")
        expect(page.get_by_label("Keep RMS")).to_be_checked()
        press(page, "Add averages")
        press(page, "Continue")
        expect(page.get_by_role("dialog")).to_contain_text("Rules take stored names")
        press(page, "Set it anyway")
        expect(part(page, "Keeping readings")).to_contain_text(
            "Kept for 30 days; averages of 1 hour for ever"
        )
        page.get_by_role("button", name="Change <script>*/*").tap()
        page.get_by_label("Keep readings").select_option(label="for 90 days")
        press(page, "Continue")
        press(page, "Set it anyway")
        expect(part(page, "Keeping readings")).to_contain_text(
            "Kept for 90 days; averages of 1 hour for ever; with RMS"
        )
        page.get_by_role("button", name="Remove <script>*/*").tap()
        press(page, "Remove the rule")
        expect(part(page, "Keeping readings")).not_to_contain_text("script")


def credentials(tour: Tour) -> None:
    with tour.owner_page("#/settings", "phone") as page:
        page.get_by_role("button", name="Enable").tap()
        expect(page.get_by_label("Keep working with one node left")).not_to_be_checked()
        tour.shoot(page, "settings-broker-on-phone")
        page.get_by_label("Keep working with one node left").check()
        press(page, "Enable")
        expect(part(page, "MQTT")).to_contain_text("The last node acknowledges messages alone.")
        page.get_by_role("button", name="Change what happens without a majority").tap()
        page.get_by_label("Keep working with one node left").uncheck()
        press(page, "Save")
        expect(part(page, "MQTT")).to_contain_text("No message is acknowledged.")
        page.get_by_role("button", name="Set prefix of discovery").tap()
        page.get_by_label("Another prefix").fill("home/ha")
        tour.shoot(page, "settings-discovery-phone")
        press(page, "Save")
        expect(part(page, "MQTT")).to_contain_text("tasmota/discovery, home/ha")
        for section, add, make, label in (
            ("Tokens", "Add a token", "Make the token", "Token"),
            ("MQTT users", "Add an MQTT user", "Make the user", "Password"),
        ):
            for name in ("zigbee2mqtt", ODD_NAME):
                page.get_by_role("button", name=add).tap()
                page.get_by_role("dialog").get_by_label("Name").fill(name)
                press(page, make)
                secret = shown(page.get_by_role("dialog"), label)
                tour.shoot(page, f"settings-{label.lower()}-phone")
                press(page, "Done")
                expect(part(page, section)).to_contain_text(name)
                assert secret not in page.content()
            part(page, section).get_by_role("button", name=f"Revoke {ODD_NAME}").tap()
            press(page, "Revoke")
            expect(part(page, section).locator("li")).to_have_count(1)


def leftovers(tour: Tour) -> None:
    """Clean up after scripts and passing phones: more topics than one call deletes."""
    address = f"127.0.0.1:{tour.dev.base + 3}"
    for number in range(40):
        with Device(address, f"script_{number:02}", is_persistent=True):
            pass
    with Device(address, ODD_NAME) as device, tour.owner_page("#/settings", "phone") as page:
        for number in range(2_100):
            device.client.publish(f"home/gateway/BTtoMQTT/{number:012X}", "passing", retain=True)
        device.client.publish("cmnd/heater/POWER", ODD_NAME, qos=1, retain=True).wait_for_publish(60)
        dialog = page.get_by_role("dialog").last
        matched = page.locator(".matched p")
        page.get_by_role("button", name="Show clients").tap()
        expect(matched).to_have_text("41 clients")
        expect(dialog).to_contain_text(ODD_NAME)
        tour.inspect(page, "settings-clients-phone", full=True)
        press(page, "Next")
        press(page, "Delete script_39")
        press(page, "Delete")
        expect(matched).to_have_text("40 clients")
        page.get_by_label("Search").fill("SCRIPT_1")
        press(page, "Delete the 10 away")
        press(page, "Delete")
        expect(matched).to_have_text("0 clients")
        page.get_by_label("Search").fill("")
        press(page, "Delete the 29 away")
        press(page, "Delete")
        expect(matched).to_have_text("1 client")
        press(page, "Close")
        page.get_by_role("button", name="Show retained messages").tap()
        expect(matched).to_contain_text("2,101 messages")
        tour.inspect(page, "settings-retained-phone", full=True)
        press(page, "home/# 2,100")
        press(page, "Delete these 2,100")
        tour.shoot(page, "settings-retained-delete-phone")
        press(page, "Delete")
        expect(matched).to_have_text(re.compile("^0 messages"))
        page.get_by_label("Search").fill("heater")
        press(page, "Delete cmnd/heater/POWER")
        press(page, "Delete")
        expect(matched).to_have_text(re.compile("^0 messages"))
        press(page, "Close")
        expect(part(page, "MQTT")).to_contain_text("Persistent sessions: 0.")
        expect(part(page, "MQTT")).to_contain_text("Topics: 0.")


def ignored(tour: Tour) -> None:
    """Ignore a tyre sensor from its card, and take that back."""
    with Device(f"127.0.0.1:{tour.dev.base + 3}") as device:
        device.publish("rtl_433/pi/events", '{"model": "Toyota", "id": "f1a2b3c4", "pressure_kPa": 230}')
    with tour.owner_page("#/home?q=Toyota", "phone") as page:
        page.get_by_role("button", name="All of Toyota").tap()
        press(page, "Ignore devices like this")
        expect(page.get_by_label("Topics", exact=True)).to_have_value("rtl_433/pi/events/Toyota/#")
        page.get_by_label("Delete this series").check()
        tour.inspect(page, "home-ignore-phone", full=True)
        press(page, "Ignore and delete")
        expect(page.get_by_text("This device has no series any more.")).to_be_visible()
    with tour.owner_page("#/settings", "phone", troubles_allowed=True) as page:
        page.get_by_role("button", name="Ignore topics").tap()
        page.get_by_label("Topics", exact=True).fill("a/#/b")
        press(page, "Ignore")
        expect(page.get_by_label("Topics", exact=True)).to_have_accessible_description(
            re.compile("is no topic")
        )
        press(page, "Cancel")
        page.get_by_role("button", name="Remove rtl_433/pi/events/Toyota/#").tap()
        press(page, "Remove")
        expect(part(page, "Ignored topics")).to_contain_text("None.")


def refusals(tour: Tour) -> None:
    """Check what the node refuses. It listens on loopback only, so it can neither invite nor hold an address."""
    with tour.owner_page("#/settings", "phone", troubles_allowed=True) as page:
        page.get_by_role("button", name="Set a shared address").tap()
        page.get_by_label("Address", exact=True).fill("=1+1")
        press(page, "Set the address")
        expect(page.get_by_role("dialog")).to_contain_text("Give four numbers with dots")
        page.get_by_label("Address", exact=True).fill("300.1.1.1")
        press(page, "Set the address")
        expect(page.get_by_role("dialog").locator(".field .error")).to_contain_text("no IPv4 address")
        tour.shoot(page, "settings-address-phone")
        press(page, "Cancel")
        page.get_by_role("button", name="Add an MQTT user").tap()
        page.get_by_role("dialog").get_by_label("Name").fill("wall")
        page.get_by_label("Topics", exact=True).fill("a/#/b")
        press(page, "Make the user")
        expect(page.get_by_label("Topics", exact=True)).to_have_accessible_description(
            re.compile("is no topic")
        )
        press(page, "Cancel")
        page.get_by_role("button", name="Show the line to join").tap()
        expect(part(page, "Add a Pi")).to_contain_text("not open to other machines")
        expect(part(page, "Add a Pi")).not_to_contain_text("--initial-members")


def looks(tour: Tour) -> None:
    for look in LOOKS:
        with tour.owner_page("#/settings", look) as page:
            expect(part(page, "Logins")).to_contain_text("This browser")
            expect(page.get_by_text("Loading …")).to_have_count(0)
            tour.inspect(page, f"settings-{look}", full=True)


def logins(tour: Tour) -> None:
    with tour.owner_page("healthz") as page:
        # A request that is under way when the login ends is rightly refused. So all polling is held,
        # and the sections have their answers first.
        page.route("**/GetBackups", lambda _: None)
        page.goto(f"{tour.dev.web(1)}/#/settings")
        expect(part(page, "Logins")).to_contain_text("This browser")
        expect(page.get_by_text("Loading …")).to_have_count(0)
        page.route("**/List{Tokens,Logins}", lambda _: None)
        part(page, "Logins").locator("li", has_text="This browser").get_by_role("button").click()
        press(page, "Revoke the login")
        expect(page.locator(".notice")).to_contain_text("sudo raftberry login")
        expect(page.get_by_role("link", name="Watch the nodes elect")).to_be_visible()
