"""A week of a noisy street on a real node, and the owner's clean-up on a phone. Run by script/check street."""

from __future__ import annotations

import argparse
import random
import re
import statistics
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, Final

import httpx
from playwright.sync_api import Page, expect

from appliance.limits import PERSISTENT_SESSIONS_MAX, QUEUED_BYTES_MAX, SERIES_MAX
from appliance.state.broker.bounds import DELIVERY_BYTES
from tests.process.support.mqtt import Device, answer_to_connect
from tests.process.support.nodes import raftberry, wait_for
from tests.system.browser.cluster import Dev
from tests.system.browser.settings import part, press
from tests.system.browser.street_traffic import (
    BLUETOOTH,
    REPORT_S,
    ROOMS,
    THERMOMETERS,
    Gateway,
    forget_sessions,
    house,
    passer,
)
from tests.system.browser.tour import ONE_EMPTY_NODE, Tour, card_of, touring

HOURS: Final = 7 * 24
MEMORY_MB_MAX: Final = 300
SAMPLE_S: Final = 0.02
HOME_S_MAX: Final = 10
"""A third of the time after which the page gives up."""

SLOW_MS: Final = 600_000
"""The longest wait for a step that goes through all series."""

FOLDED: Final = re.compile("seen once or long ago")
LEAK: Final = "zigbee2mqtt/Cellar"


def get(dev: Dev, path: str) -> Any:
    return httpx.get(f"{dev.web(1)}/api/v1/{path}", timeout=SLOW_MS / 1_000).raise_for_status().json()


def memory_mb(pid: int, field: str) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(re.findall(rf"{field}:\s+(\d+)", status)[0]) * 1_024 // 10**6


@contextmanager
def bounded_memory(dev: Dev) -> Iterator[None]:
    """Check the most memory that the node allocates, without the pages of files, which the kernel can drop."""
    pid = dev.pid("node-1")
    is_over = threading.Event()

    def most_mb() -> int:
        size_mb = 0
        while not is_over.wait(SAMPLE_S):
            size_mb = max(size_mb, memory_mb(pid, "RssAnon"))
        return size_mb

    with ThreadPoolExecutor(1) as pool:
        most = pool.submit(most_mb)
        try:
            yield
        finally:
            is_over.set()
            print(f"most memory: {most.result()} MB; with the pages of files {memory_mb(pid, 'VmHWM')} MB")
    assert most.result() < MEMORY_MB_MAX


def say(dev: Dev, phase: str) -> None:
    """Print the phase, with the node's memory."""
    print(f"{time.strftime('%T')} {phase} [{memory_mb(dev.pid('node-1'), 'RssAnon')} MB]", flush=True)


def queued_count(dev: Dev) -> int:
    metrics = httpx.get(f"{dev.web(1)}/metrics", timeout=SLOW_MS / 1_000).text
    return int(float(re.findall(r"^\w+_queued_messages\S* (\S+)$", metrics, re.MULTILINE)[0]))


def send_week(dev: Dev, port: int, device_count: int, session_count: int) -> None:
    """Send hour after hour, and ask for Home once a day."""
    rng = random.Random(1)
    begin_s = time.time() - HOURS * 3_600
    waits_s, queued_counts = [], []
    with closing(Gateway(port)) as gateway:
        for hour in range(HOURS):
            count = device_count * (hour + 1) // HOURS - device_count * hour // HOURS
            times_s = [round(begin_s + 3_600 * (hour + number / count)) for number in range(count)]
            passing = [message for time_s in times_s for message in passer(rng, time_s)]
            hour_s = round(begin_s + 3_600 * hour)
            reports_s = range(hour_s + REPORT_S, hour_s + 3_601, REPORT_S)
            gateway.send([*passing, *(message for time_s in reports_s for message in house(time_s))])
            forget_sessions(port, range(session_count * hour // HOURS, session_count * (hour + 1) // HOURS))
            if hour % 24 == 23:
                asked_s = time.monotonic()
                get(dev, "home")
                waits_s.append(time.monotonic() - asked_s)
                queued_counts.append(queued_count(dev))
                series_count = get(dev, "cluster")["status"]["series_count"]
                say(
                    dev,
                    f"sent day {len(waits_s)}: {series_count} series, {queued_counts[-1]} queued messages",
                )
    print(f"Home answered in {statistics.median(waits_s):.2f} s, at most in {max(waits_s):.2f} s", flush=True)
    assert max(waits_s) < HOME_S_MAX
    if session_count >= PERSISTENT_SESSIONS_MAX:
        assert max(queued_counts) * DELIVERY_BYTES > 0.9 * QUEUED_BYTES_MAX, "the queues did not fill"


def check_new_sensor(dev: Dev, port: int) -> None:
    with Device(f"127.0.0.1:{port}", "zigbee2mqtt", is_persistent=True) as zigbee:
        zigbee.publish(LEAK, '{"water_leak": true}')
    assert get(dev, f"readings?sensor={LEAK}&metric=water_leak&format=json"), "the new sensor is not stored"
    status = raftberry("status", "-e", dev.endpoints, status=None)
    print(status.stderr, end="")
    assert "alarm rooms does not watch" not in status.stderr, "the new sensor is not watched"
    if get(dev, "cluster")["status"]["series_count"] >= SERIES_MAX * 0.8:
        assert f"{BLUETOOTH}/#" in status.stderr, "the status does not name the largest family"


def shoot(tour: Tour, page: Page, name: str, *, full: bool = False) -> None:
    """Take a picture of a page, which must fit the phone's width."""
    tour.shoot(page, name, full=full)
    assert page.evaluate("document.documentElement.scrollWidth <= document.documentElement.clientWidth"), name


def is_home_current(dev: Dev, deleted_prefixes: tuple[str, ...]) -> bool:
    """Return whether the folded cards begin with a device that stays, or are none."""
    home = get(dev, "home?folded=1&limit=1")
    sensors = [row["sensor"] for card in home["groups"] for row in card["series"]]
    is_current = not home["folded_count"] or any(not each.startswith(deleted_prefixes) for each in sensors)
    return is_current and not home["is_behind"]


def ignore_families(tour: Tour, page: Page) -> None:
    """Ignore the devices like the first folded one, until none is left."""
    prefixes: list[str] = []
    while True:
        wait_for("Home to be current", lambda: is_home_current(tour.dev, tuple(prefixes)))
        if not get(tour.dev, "home")["folded_count"]:
            return
        page.get_by_role("link", name=FOLDED).tap()
        expect(page.get_by_role("heading", name="Seen once or long ago")).to_be_visible()
        page.get_by_role("button", name="All of").first.tap()
        page.get_by_role("button", name="Ignore devices like this").tap()
        page.get_by_label(re.compile("Delete th(is|ese)")).check(timeout=SLOW_MS)
        topic_filter = page.get_by_label("Topics").input_value()
        shoot(tour, page, f"ignore-{topic_filter.split('/')[0]}")
        page.get_by_role("button", name="Ignore and delete").tap()
        expect(page.get_by_role("dialog", name="Ignore devices like this")).to_be_hidden(timeout=SLOW_MS)
        expect(page.get_by_text("This device has no series any more.")).to_be_visible()
        press(page, "Close")
        prefixes.append(topic_filter.removesuffix("/#"))
        say(tour.dev, f"ignored {topic_filter}")
        page.get_by_role("link", name="Back to Home").tap()


def delete_matching(page: Page, button: str, afterwards: str) -> None:
    """Delete what an open list of the broker shows, and close it."""
    pressed = page.get_by_role("button", name=re.compile(button))
    print(pressed.inner_text(), flush=True)
    pressed.tap()
    press(page, "Delete")
    expect(page.locator(".matched p")).to_have_text(re.compile(afterwards), timeout=SLOW_MS)
    press(page, "Close")


def clean_up(tour: Tour) -> None:
    with tour.owner_page("#/home", "phone") as page:
        for name in ("Cellar", *ROOMS):
            expect(card_of(page, name)).to_be_visible(timeout=SLOW_MS)
        expect(page.get_by_role("link", name=FOLDED)).to_be_visible(timeout=SLOW_MS)
        say(tour.dev, f"Home shows the house, and {page.get_by_role('link', name=FOLDED).inner_text()}")
        shoot(tour, page, "home")
        ignore_families(tour, page)
        page.get_by_role("link", name="Settings").tap()
        expect(part(page, "Ignored topics")).to_contain_text(THERMOMETERS[0])
        page.get_by_role("button", name="Show clients").tap()
        expect(page.get_by_role("dialog")).to_contain_text("script_")
        with page.expect_response(lambda answer: "script_" in (answer.request.post_data or "")):
            page.get_by_label("Search").fill("script_")
        delete_matching(page, "^Delete the .* away", "^0 clients")
        say(tour.dev, "deleted the sessions")
        page.get_by_role("button", name="Show retained messages").tap()
        page.get_by_label("Search").fill("homeassistant/#")
        delete_matching(page, "^Delete these", "^0 messages")
        expect(part(page, "MQTT")).to_contain_text("Persistent sessions: 1.")
        shoot(tour, page, "settings", full=True)
    assert tour.troubles == []


def check_quiet(dev: Dev, port: int) -> None:
    """Only the house is left. The street is still delivered, and makes no series."""
    rng = random.Random(2)
    with Device(f"127.0.0.1:{port}") as listener, closing(Gateway(port)) as gateway:
        listener.subscribe("#", 0)
        passing = [message for _ in range(100) for message in passer(rng, round(time.time()))]
        gateway.send(passing)
        expected = {message.topic for message in passing}
        while expected:
            expected.discard(listener.receive()[0])
    series = dev.rows("series", "list")
    assert {each["sensor"] for each in series} == {LEAK, *(message.topic for message in house(0))}
    problems = get(dev, "cluster")["status"]["problems"]
    # The status names the sessions that gave way for an hour.
    assert {each["code"] for each in problems} - {"broker_limit"} == {"no_copy"}, problems


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--devices", type=int, default=200_000)
    parser.add_argument("--sessions", type=int, default=5_000)
    options = parser.parse_args()
    folder = options.folder
    with touring(folder, folder, **ONE_EMPTY_NODE) as tour, bounded_memory(dev := tour.dev):
        # The link to log in expires after ten minutes, which the week may outlast.
        with tour.owner_page("#/home"):
            pass
        dev.rows("mqtt", "broker", "on")
        port = int(re.findall(r"mqtt 127\.0\.0\.1:(\d+)", dev.log.read_text())[0])
        wait_for("the broker", lambda: bool(answer_to_connect(f"127.0.0.1:{port}")))
        # The second alarm is meant for the thermometers, and also watches each phone.
        for name, sensors in (("rooms", "zigbee2mqtt/*/*"), ("outdoors", f"{BLUETOOTH}/*/*")):
            dev.rows("alarm", "set", name, sensors, "--silent", "2h")
        say(dev, "sending the week")
        send_week(dev, port, options.devices, options.sessions)
        check_new_sensor(dev, port)
        say(dev, "the new sensor is stored; cleaning up on the phone")
        clean_up(tour)
        check_quiet(dev, port)
        say(dev, "only the house is left")
    print("ok")


if __name__ == "__main__":
    main()
