"""Checks the page Alarms with a house: each form, with right and wrong input, up to the message at a receiver.

Run by script/check web alarms.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

import httpx
from playwright.sync_api import Locator, Page, expect

from tests.process.support.nodes import free_port
from tests.system.browser.chart import FREEZER, WINDOW, route
from tests.system.browser.tour import LOOKS, Tour, field, press

SCRIPT: Final = "<script>alert(1)</script>"
FORMULA: Final = "=1+1"
SITE: Final = "<b>Süd</b>, the cold store by the lake"
THAW: Final = "Freezer Temperature too high"
BY_COMMAND: Final = {
    "all options": (
        "zigbee2mqtt/[BC]*/battery", "--below", "20.125", "--until", "1500", "--for", "5407s",
        "--repeat", "61s", "--to", "phone", "--to", "gotify", "--no-silence-notice",
    ),
    "two lines": ("climate.heating/state", "--is", " a\nb "),
    "no text": ("climate.heating/state", "--is", ""),
    "silence": ("zigbee2mqtt/Attic/*", "--silent", "2505601s"),
    "count": (
        "zigbee2mqtt/*/energy", "--counts-above", "2.5", "--within", "5407s", "--until", "1",
        "--quiet", "21:15-6:45", "--timezone", "Asia/Tokyo",
    ),
    "state": ("zigbee2mqtt/Front door/contact", "--below", "1", "--until", "2"),
}  # fmt: skip


class Receiver(ThreadingHTTPServer):
    """Keeps the path, Gotify's token and the body of each message. It refuses paths with `refused` in them."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", free_port()), _Handler)
        self.messages: list[str] = []
        self.url = f"http://127.0.0.1:{self.server_port}"


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        assert isinstance(self.server, Receiver)
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        self.server.messages.append(f"{self.path} {self.headers.get('x-gotify-key')} {body}")
        self.send_response(403 if "refused" in self.path else 200)
        self.send_header("content-length", "0")
        self.end_headers()

    def log_message(self, *args: Any, **kwargs: Any) -> None:
        pass


@contextmanager
def receiving() -> Iterator[Receiver]:
    with Receiver() as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        try:
            yield receiver
        finally:
            receiver.shutdown()


def visit_all(tour: Tour) -> None:
    with receiving() as receiver:
        tour.attempt(first_alarm, targets, given=receiver)
        tour.attempt(
            wrong_input,
            states_and_text,
            counts_and_quiet_hours,
            editing_loses_nothing,
            looks,
            muting_and_deleting,
            night_watch,
        )


def stored(tour: Tour, kind: str = "alarms") -> dict[str, Any]:
    """Return the alarms or the targets that the node has, by name."""
    listed = httpx.get(f"{tour.dev.web(1)}/api/v1/alarms").json()[kind]
    return {each["name"]: each for each in (state.get("alarm", state) for state in listed)}


def submit(page: Page, name: str = "Save") -> None:
    press(page, name)
    expect(page.get_by_role("dialog")).to_have_text([])


def card(page: Page, name: str) -> Locator:
    return page.locator(".item", has=page.get_by_role("heading", name=name, exact=True))


def first_alarm(tour: Tour, receiver: Receiver) -> None:
    """Go from a chart to a message, in a cluster that has no target yet."""
    with tour.owner_page(route(FREEZER), "phone") as page:
        page.get_by_role("button", name="Alarm on this").click()
        expect(page.locator(".preview")).to_contain_text("Watches 1 seriesFreezer Temperature")
        field(page, "Limit").fill("-10,5")
        expect(page.locator(".preview")).to_contain_text("would fire")
        expect(page.get_by_text("Nobody would be notified")).to_be_visible()
        tour.inspect(page, "alarm-form")
        press(page, "Add a target")
        topic = field(page, "Topic").input_value()
        field(page, "Server").fill(receiver.url)
        tour.check_accessibility(page, "the form of a target")
        press(page, "Save and send a test")
        expect(page.locator(".copyable code")).to_have_text(topic)
        tour.shoot(page, "target-topic")
        press(page, "Done")
        expect(page.get_by_text("Nobody would be notified")).to_be_hidden()
        submit(page)
        page.get_by_role("link", name="Alarms").click()
        freezer = card(page, "Freezer Temperature too high")
        expect(freezer).to_contain_text(
            "FiringFires when Freezer Temperature is above -10.5 °C.Notifies phone."
        )
        expect(page.locator(".episodes li")).to_contain_text("Sent to phone.")
        assert [topic in message for message in receiver.messages] == [True, True]
        assert "above -10.5" in receiver.messages[1]


def targets(tour: Tour, receiver: Receiver) -> None:
    """Set each kind of target. Only those that point at the receiver are stored."""
    with tour.owner_page("#/alarms") as page:
        press(page, "Add target")
        field(page, "Send by").select_option("Webhook")
        field(page, "Webhook address").fill("homeassistant.local/api")
        press(page, "Save and send a test")
        expect(page.get_by_role("dialog")).to_contain_text("Write the whole address.")
        field(page, "Webhook address").fill(f"{receiver.url}/refused")
        field(page, "Name").fill(SCRIPT)
        press(page, "Save and send a test")
        expect(page.get_by_role("dialog")).to_contain_text(re.compile("the test failed: .*403"))
        field(page, "Send by").select_option("Gotify")
        field(page, "Server").fill(receiver.url)
        field(page, "Application token").fill("A.b-c")
        field(page, "Name").fill("gotify")
        submit(page)
        assert list(stored(tour, "targets")) == ["gotify", "phone"]
        press(page, "Edit gotify")
        field(page, "Also notify it when a node is down, full or corrupt").uncheck()
        submit(page)
        expect(card(page, "gotify")).to_contain_text("not notified of node problems")
        press(page, "Send a test to gotify")
        expect(card(page, "gotify")).to_contain_text("Sent.")
        assert receiver.messages[-1].startswith("/message A.b-c ")
        for kind, values in {
            "email": {
                "Send to": "me@example.org",
                "Mail server": "127.0.0.1",
                "Port": str(receiver.server_port),
            },
            "telegram": {"Bot token": "123:abc", "Chat": "-42"},
            "pushover": {"User key": "u" * 30, "Application token": "a" * 30},
            "slack": {"Webhook address": f"{receiver.url}/slack"},
            "discord": {"Webhook address": f"{receiver.url}/discord"},
            "mqtt": {"Topic": "home/alarms"},
        }.items():
            check_request(tour, page, kind, values)


def check_request(tour: Tour, page: Page, kind: str, values: dict[str, str]) -> None:
    """Fill in a target's form, and check its request. The node does not get that, so it connects nowhere."""
    page.route("**/SetAlarmTarget", lambda request: request.fulfill(json={}), times=1)
    press(page, "Add target")
    field(page, "Send by").select_option(kind)
    for label, value in values.items():
        field(page, label).fill(value)
    tour.shoot(page, f"target-{kind}")
    with page.expect_request("**/SetAlarmTarget") as asked:
        submit(page)
    request = asked.value.post_data_json or {}
    assert request["kind"] == kind
    assert all(value.replace("@", "%40") in request["url"] for value in values.values())


def wrong_input(tour: Tour) -> None:
    with tour.owner_page("#/alarms", "phone") as page:
        page.on("dialog", lambda dialog: tour.troubles.append(f"a name was run: {dialog.message}"))
        form = page.get_by_role("dialog")

        def refuse(label: str, typed: str, message: str) -> None:
            field(page, label).fill(typed)
            press(page, "Save")
            expect(form).to_contain_text(message)

        press(page, "Add alarm")
        field(page, "Name").fill(SCRIPT)
        refuse("Limit", "20", "Choose the series")
        field(page, "Series").fill("cellar battery")
        page.get_by_role("option", name="Cellar Battery").first.click()
        expect(field(page, "Fires when")).to_have_value("below")
        field(page, "Watch this value on all devices").check()
        expect(page.locator(".preview")).to_contain_text("Watches 9 series")
        expect(page.locator(".preview li", has_text="would fire")).to_contain_text("Cellar")
        refuse("Limit", "1,000", "Write 1000 or 1.")
        refuse("Limit", FORMULA, "Write a number")
        field(page, "Limit").fill("20")
        page.get_by_text("More options").click()
        refuse("Good again at", "19,5", "the limit or more")
        field(page, "Good again at").fill("25")
        field(page, "Remind me while it fires").select_option("Other…")
        refuse("Time", "0,5", "Choose a time from 1 min to 30 days.")
        field(page, "Time").fill("1,5")
        refuse("Name", "Freezer Temperature too high", "This name is taken.")
        refuse("Name", "a*", "A name cannot hold")
        tour.shoot(page, "alarm-form-wrong")
        field(page, "Name").fill(SCRIPT)
        submit(page)
        expect(card(page, SCRIPT)).to_contain_text("Good again at 25 %. Reminds every 1 min 30 s.")
        alarm = stored(tour)[SCRIPT]
        assert (alarm["sensor"], alarm["below"], alarm["repeat_nano"]) == ("*", 20, "90000000000")


def states_and_text(tour: Tour) -> None:
    with tour.owner_page(route(WINDOW).replace("chart?s=", "alarms?new=")) as page:
        expect(field(page, "Fires when").locator("option:checked")).to_have_text("it is open")
        field(page, "Only if it lasts").select_option("600000000000")
        submit(page)
        expect(card(page, "Bedroom window Contact open")).to_contain_text("Pending")
        expect(card(page, "Bedroom window Contact open")).to_contain_text("is open for 10 min.")
        press(page, "Add alarm")
        field(page, "Series").fill("heating mode")
        field(page, "Series").press("Enter")
        expect(field(page, "Fires when")).to_have_value("is_text")
        field(page, "Fires when").select_option("is_not_text")
        field(page, "Text").fill(SCRIPT)
        field(page, "Name").fill(FORMULA)
        submit(page)
        expect(card(page, FORMULA)).to_contain_text(f'FiringFires when Heating Mode is not "{SCRIPT}".')


def counts_and_quiet_hours(tour: Tour) -> None:
    with tour.owner_page("#/alarms", "phone") as page:
        press(page, "Add alarm")
        field(page, "Series").fill("SENSOR ENERGY.Total")
        field(page, "Series").press("Enter")
        expect(field(page, "Fires when")).to_have_value("counts_above")
        field(page, "Limit").fill("2000")
        field(page, "Within").select_option("6\u00a0h")
        field(page, "Name").fill("hungry")
        tour.shoot(page, "alarm-form-count")
        page.get_by_text("More options").click()
        field(page, "Send nothing in quiet hours").check()
        field(page, "Quiet until").fill("22:00")
        press(page, "Save")
        expect(page.get_by_role("dialog")).to_contain_text("Choose another time.")
        field(page, "Quiet until").fill("06:30")
        field(page, "Time zone").fill("Europe/Rome")
        tour.inspect(page, "alarm-form-quiet")
        submit(page)
        expect(card(page, "hungry")).to_contain_text(re.compile(r"counts above 2000.* within 6.h\."))
        expect(card(page, "hungry")).to_contain_text("Quiet from 22:00 to 06:30 (Europe/Rome).")


def editing_loses_nothing(tour: Tour) -> None:
    for name, options in BY_COMMAND.items():
        tour.command("alarm", "set", name, *options)
    before = stored(tour)
    with tour.owner_page("#/alarms", "german") as page:
        for name in BY_COMMAND:
            press(page, f"Edit {name}")
            field(page, "Name").fill(f"{name}!")
            submit(page)
            after = stored(tour)
            assert name not in after
            assert after[f"{name}!"] == {**before[name], "name": f"{name}!"}


def looks(tour: Tour) -> None:
    for look in LOOKS:
        with tour.owner_page("#/alarms", look) as page:
            expect(page.locator(".item").first).to_contain_text("Firing")
            tour.inspect(page, f"alarms-{look}", full=True)
    with tour.page(f"{tour.dev.web(1)}/#/alarms", "phone") as page:
        expect(card(page, FORMULA)).to_be_visible()
        expect(page.locator(".notice")).to_contain_text("sudo raftberry login")
        expect(page.get_by_role("button", name=re.compile("^(Add|Edit|Delete|Test)"))).to_have_count(0)
        press(page, "Mute Cellar Battery")
        expect(card(page, SCRIPT).locator(".pill")).to_have_text("Muted")


def muting_and_deleting(tour: Tour) -> None:
    with tour.owner_page("#/alarms", "phone", troubles_allowed=True) as page:
        pill = card(page, FORMULA).locator(".pill")
        press(page, f"Mute {FORMULA}")
        submit(page, "Mute")
        expect(pill).to_have_text("Muted")
        # Saving without a change must not start the alarm anew.
        press(page, f"Edit {FORMULA}")
        submit(page)
        press(page, f"Unmute {FORMULA}")
        expect(pill).to_have_text("Firing")
        press(page, "Mute silence!")
        submit(page, "Mute")
        expect(card(page, "silence!")).to_contain_text(re.compile("Muted for another (1 h|59 min)"))
        press(page, f"Test {FORMULA}")
        expect(card(page, FORMULA).get_by_role("status")).to_contain_text(re.compile("gotify.*phone"))
        press(page, f"Delete {FORMULA}")
        submit(page, "Cancel")
        assert FORMULA in stored(tour)
        press(page, "Delete gotify")
        expect(page.get_by_role("dialog")).to_contain_text("These alarms name this target: all options!.")
        submit(page, "Close")
        for name in (FORMULA, "all options!", "gotify"):
            press(page, f"Delete {name}")
            submit(page, "Delete")
            expect(card(page, name)).to_have_count(0)


def night_watch(tour: Tour) -> None:
    """Name the cluster, let an alarm escalate to a loud target, and mute it with a login that may do no more."""
    with tour.owner_page("#/settings", "phone") as page:
        press(page, "Set a name")
        field(page, "Name").fill(SITE)
        submit(page)
        expect(page).to_have_title(f"Settings · {SITE}")
        page.get_by_role("button", name="Change the name").scroll_into_view_if_needed()
        tour.inspect(page, "cluster-name")
        press(page, "Add a display")
        field(page, "Name").fill("anna")
        field(page, "It shows").select_option(label="Home")
        page.get_by_label("It may mute").check()
        tour.inspect(page, "watch-login")
        press(page, "Make its link")
        secret = page.get_by_role("dialog").locator(".copyable code").inner_text().partition("#")[2]
        press(page, "Done")
        page.get_by_role("link", name=re.compile("^Alarms")).click()
        for name in ("ben", "carl"):
            press(page, "Add target")
            field(page, "Server").fill(f"http://127.0.0.1:{free_port()}")
            field(page, "Topic").fill(name)
            field(page, "Name").fill(name)
            field(page, "Priority of an alarm").select_option(label="Loudest")
            tour.inspect(page, "target-priority")
            submit(page)
        press(page, f"Edit {THAW}")
        page.get_by_text("More options", exact=True).click()
        field(page, "Notify others if nobody mutes it").select_option(label="After 15 min")
        press(page, "Save")
        expect(page.get_by_text("Choose who is notified then.")).to_be_visible()
        page.get_by_label("Then ben").check()
        expect(page.get_by_text("Choose who is notified then.")).to_be_hidden()
        page.get_by_label("Then carl").scroll_into_view_if_needed()
        tour.inspect(page, "alarm-escalation")
        field(page, "Name").fill("thaw")
        submit(page)
        expect(card(page, "thaw")).to_contain_text(
            re.compile(r"After 15\smin without a mute, it notifies ben too")
        )
        tour.command("alarm", "mute", SCRIPT, "--sensor", "zigbee2mqtt/Attic", "--for", "2h")
        expect(card(page, SCRIPT)).to_contain_text("muted for another")
        card(page, SCRIPT).scroll_into_view_if_needed()
        tour.inspect(page, "alarm-muted-series")
        press(page, "Unmute Attic Battery")
        expect(card(page, SCRIPT)).not_to_contain_text("muted for another")
    with tour.page(f"{tour.dev.web(1)}/#{secret}", "phone") as page:
        page.get_by_role("link", name=re.compile("^Alarms")).click()
        expect(page.get_by_role("button", name=re.compile("^(Add|Edit|Delete|Test)"))).to_have_count(0)
        card(page, "thaw").get_by_role("button", name=re.compile("^Mute")).click()
        episode = page.locator(".episodes li", has_text=re.compile(f"^\\s*(thaw|{THAW})"))
        expect(episode).to_have_text([re.compile("Muted by anna, ")])
        tour.inspect(page, "alarms-watch", full=True)
    with tour.owner_page("#/settings", "phone") as page:
        expect(page.get_by_text("reads and mutes alarms")).to_be_visible()
        press(page, "Change the name")
        field(page, "Name").fill("")
        submit(page)
        expect(page).to_have_title("Settings · Raftberry")
