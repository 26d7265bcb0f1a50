"""The dashboard says what is true now: after refusals, changes, failures, and with forms that have gone stale.

All tests share one node and one page, because loading a page is most of Chromium's work.
"""

from __future__ import annotations

import re
import time
from urllib.parse import urlencode

import httpx
import pytest
from playwright.sync_api import expect

from tests.process.support.nodes import wait_for
from tests.system.browser.alarms import card, receiving, stored
from tests.system.browser.chart import figure, route
from tests.system.browser.login import ROLE
from tests.system.browser.settings import part
from tests.system.browser.tour import LOOKS, card_of, field, press, sheet
from tests.web.shared_page import call, go, write

pytestmark = pytest.mark.process

HOUR_S = 3_600
DAY_S = 24 * HOUR_S
FIRING = """async () => (await import(new URL("call.js", document.scripts[0].src))).get("/api/v1/ringing")"""
NO_MAJORITY = {"status": 503, "json": {"error": "it reaches no majority", "reason": "NO_LEADER"}}


def write_ago(tour, sensor: str, metric: str, values: dict[int, float]) -> int:
    """Write values by their age in seconds, and return the time from which the ages count."""
    now_s = int(time.time())
    lines = (f"{metric},sensor={sensor} value={value} {now_s - age_s}" for age_s, value in values.items())
    assert write(tour, "\n".join(lines)) == 204
    return now_s


# Figures


def curve_of(page, device: str):
    return card_of(page, device).locator(".curve + .sr").first


def test_a_curve_that_arrives_late_does_not_outlast_a_correction(tour, page):
    now_s = write_ago(tour, "boiler", "pressure", {4 * HOUR_S: 4, 3 * HOUR_S: 900, 2 * HOUR_S: 4, 0: 4})
    held = []
    page.route("**/api/v1/curves?*", lambda request: held.append((request, request.fetch())), times=1)
    go(page, "#/home?q=boiler")
    wait_for("the request for the curve", lambda: page.evaluate("0") or held)
    card_of(page, "boiler").get_by_role("link").first.click()
    expect(figure(page, "Maximum")).to_have_text("900")
    span = {
        "start_time_unix_nano": f"{now_s - 3 * HOUR_S}000000000",
        "end_time_unix_nano": f"{now_s - 9_000}000000000",
    }
    correction = {"sensor": "boiler", "metric": "pressure", "kind": "KIND_STRIKE", **span}
    call(page, "CorrectionService/AddCorrection", correction=correction)
    # The answer from before the correction comes after those of the chart and of the correction.
    request, answer = held[0]
    request.fulfill(response=answer)
    page.go_back()
    expect(curve_of(page, "boiler")).to_contain_text("from 4 to 4")


def test_a_tile_follows_a_delete_and_a_write_into_the_past(tour, page):
    write_ago(tour, "pump", "pressure", {2 * HOUR_S: 70, HOUR_S: 70, 0: 70})
    go(page, "#/home?q=pump")
    expect(curve_of(page, "pump")).to_contain_text("70")
    call(page, "ReadingService/DeleteSeries", sensor="pump", metric="*")
    write_ago(tour, "pump", "pressure", {HOUR_S: 3, 0: 3})
    expect(curve_of(page, "pump")).to_contain_text("from 3 to 3")
    write_ago(tour, "pump", "pressure", {3 * HOUR_S: 8, 2 * HOUR_S: 8})
    expect(curve_of(page, "pump")).to_contain_text("from 3 to 8")


def test_a_value_that_holds_is_drawn_in_steps(tour, page):
    write_ago(tour, "cooler", "setpoint", {26 * DAY_S: 4, DAY_S: 4.5})
    go(page, route("cooler\nsetpoint", span=30 * DAY_S * 1_000))
    expect(figure(page, "Maximum")).to_have_text("4.5")
    # A ramp would cross the middle of the plot halfway between the two readings.
    is_middle_painted = """(canvas) => {
      const { width, height } = canvas;
      const { data } = canvas.getContext("2d").getImageData(0.45 * width, 0.3 * height, 0.2 * width, 0.3 * height);
      return data.some((red, at) => at % 4 === 0 && data[at + 3] > 200 && Math.abs(red - data[at + 2]) > 60);
    }"""
    assert not page.locator(".plot canvas").evaluate(is_middle_painted)


def test_a_chart_that_failed_shows_no_other_span_and_recovers(tour, page):
    write_ago(tour, "silo", "level", {20 * DAY_S: 77, 10 * DAY_S + HOUR_S: 11})
    end_ms = (int(time.time()) - 10 * DAY_S) * 1_000
    go(page, route("silo\nlevel", span=DAY_S * 1_000, end=end_ms))
    expect(page.locator(".plot-head h2")).not_to_be_empty()
    page.route("**/api/v1/chart?*", lambda request: request.abort())
    press(page, "Earlier")
    expect(page.locator(".chart .error")).to_contain_text("could not be had: the node did not answer")
    expect(page.locator(".plot-head h2")).to_be_empty()
    expect(page.locator(".series-cards")).to_be_empty()
    page.unroute("**/api/v1/chart?*")
    expect(page.locator(".plot-head h2")).not_to_be_empty()
    expect(page.locator(".chart .error")).to_be_empty()


def test_settings_recovers_when_the_majority_is_back(page):
    page.route("**/ListTokens", lambda request: request.fulfill(**NO_MAJORITY))
    go(page, "#/settings")
    expect(part(page, "Tokens")).to_contain_text("no majority")
    page.unroute("**/ListTokens")
    expect(part(page, "Tokens")).to_contain_text("Add a token")


def test_only_a_change_that_gets_no_answer_is_in_doubt(page):
    page.route("**/ListLogins", lambda request: request.abort())
    page.route("**/CreateToken", lambda request: request.abort())
    go(page, "#/settings")
    expect(part(page, "Logins").locator(".error")).to_have_text("The node did not answer.")
    press(page, "Add a token")
    field(page, "Name").fill("lost")
    press(page, "Make the token")
    expect(sheet(page)).to_contain_text("A change may or may not have been made")


# Actions


@pytest.fixture(scope="module")
def receiver(shared_page):
    with receiving() as receiver:
        call(shared_page, "LocalService/SetAlarmTarget", name="hook", kind="json", url=f"{receiver.url}/hook")
        yield receiver


def fire(tour, page, receiver, name: str) -> None:
    call(page, "AlarmService/SetAlarm", alarm={"name": name, "sensor": name, "metric": "heat", "above": 5})
    write_ago(tour, name, "heat", {0: 9})
    wait_for("the notification", lambda: any(name in message for message in receiver.messages))
    go(page, "#/alarms")


def test_a_renamed_alarm_stays_muted_and_sends_nothing(tour, page, receiver):
    fire(tour, page, receiver, "oven")
    press(page, "Mute oven")
    expect(sheet(page)).to_contain_text("sends only its end")
    press(page, "Mute")
    press(page, "Edit oven")
    field(page, "Name").fill("stove")
    press(page, "Save")
    expect(card(page, "stove").locator(".pill")).to_have_text("Muted")
    assert "oven" not in stored(tour)
    history = call(page, "AlarmService/ListAlarms", history=True)["history"]
    assert [event["alarm"] for event in history if event["sensor"] == "oven" and event["notices"]] == ["oven"]


def test_the_receiver_of_a_firing_alarm_gets_an_end_when_it_is_edited(tour, page, receiver):
    fire(tour, page, receiver, "kiln")
    press(page, "Edit kiln")
    field(page, "Limit").fill("50")
    press(page, "Save")
    expect(card(page, "kiln").locator(".pill")).to_have_text("Quiet")
    wait_for("the end", lambda: any("kiln" in one and '"ringing": false' in one for one in receiver.messages))


def test_home_announces_no_end_of_an_alarm_that_is_renamed(tour, page):
    for name in ("grill", "sauna"):
        call(
            page, "AlarmService/SetAlarm", alarm={"name": name, "sensor": name, "metric": "heat", "above": 5}
        )
        write_ago(tour, name, "heat", {0: 9})
    wait_for(
        "both alarms",
        lambda: {"grill", "sauna"} <= {one["name"] for one, _ in page.evaluate(FIRING)["ringing"]},
    )
    call(page, "AlarmService/MuteAlarm", name="grill")
    go(page, "#/home")
    box = page.get_by_role("region", name="Alarms")
    expect(box).to_contain_text("grill")
    (alarm,) = (one for one in page.evaluate(FIRING)["ringing"] if one[0]["name"] == "grill")
    call(page, "AlarmService/SetAlarm", alarm=alarm[0] | {"name": "barbecue"}, replaces=alarm[0])
    # Muting lets the page ask again.
    box.get_by_role("button", name="Mute sauna").click()
    expect(box.get_by_role("button", name="Unmute sauna")).to_be_visible()
    expect(box.get_by_role("button", name="Unmute grill")).to_be_visible()
    expect(page.locator(".home .sr[role=status]")).to_be_empty()


def test_a_stale_form_neither_replaces_an_alarm_nor_brings_one_back(tour, page):
    write_ago(tour, "attic", "heat", {0: 1})
    go(page, "#/alarms?" + urlencode({"new": "attic\nheat"}))
    field(page, "Limit").fill("30")
    field(page, "Name").fill("attic")
    call(
        page,
        "AlarmService/SetAlarm",
        alarm={"name": "attic", "sensor": "attic", "metric": "heat", "above": 40},
    )
    press(page, "Save")
    expect(sheet(page)).to_contain_text("was made meanwhile")
    assert stored(tour)["attic"]["above"] == 40
    press(page, "Cancel")
    press(page, "Edit attic")
    field(page, "Limit").fill("35")
    call(page, "AlarmService/DeleteAlarm", name="attic")
    press(page, "Save")
    expect(sheet(page)).to_contain_text("changed or deleted meanwhile")
    assert "attic" not in stored(tour)


def test_the_form_of_a_target_keeps_a_heartbeat_that_was_set_meanwhile(tour, page):
    call(page, "LocalService/SetAlarmTarget", name="watchdog", url="mqtt:home/alive")
    go(page, "#/alarms")
    press(page, "Edit watchdog")
    call(page, "LocalService/SetAlarmTarget", name="watchdog", heartbeat_nano=str(900 * 10**9))
    sheet(page).get_by_role("button", name="Save", exact=True).click()
    expect(sheet(page)).to_contain_text("changed or deleted meanwhile")
    (kept,) = (one for one in call(page, "AlarmService/ListAlarms")["targets"] if one["name"] == "watchdog")
    assert kept["heartbeat_nano"] == str(900 * 10**9)
    press(page, "Cancel")
    call(page, "LocalService/DeleteAlarmTarget", name="watchdog")


def test_a_stale_form_does_not_replace_the_name_of_the_cluster(tour, page):
    go(page, "#/settings")
    press(page, "Set a name")
    field(page, "Name").fill("Hill")
    tour.command("name", "Lake")
    sheet(page).get_by_role("button", name="Save", exact=True).click()
    expect(sheet(page)).to_contain_text("changed or deleted meanwhile")
    press(page, "Cancel")
    assert call(page, "ClusterService/GetClusterName")["name"] == "Lake"
    call(page, "ClusterService/SetClusterName", name="")


def test_a_shared_address_that_no_node_can_hold_is_replaced(tour, page):
    sent = []

    def take(request_route):
        sent.append(request_route.request.post_data_json)
        request_route.fulfill(json={})

    unheld = call(page, "AddressService/GetAddress") | {"address": "192.168.1.50"}
    with (
        page.route("**/AddressService/GetAddress", lambda route: route.fulfill(json=unheld)),
        page.route("**/AddressService/SetAddress", take),
    ):
        go(page, "#/settings")
        page.reload()
        press(page, "Set a new address")
        expect(field(page, "Address")).to_have_value("")
        field(page, "Address").fill("192.168.2.50")
        press(page, "Set the address")
        expect(page.get_by_role("dialog")).to_have_count(0)
    assert sent == [{"address": "192.168.2.50"}]


def test_a_view_and_a_price_are_saved_again_unless_they_were_changed_meanwhile(tour, page):
    def save(*, is_stale):
        sheet(page).get_by_role("button", name="Save", exact=True).click()
        if is_stale:
            expect(sheet(page)).to_contain_text("changed or deleted meanwhile")
            press(page, "Cancel")
        expect(page.get_by_role("dialog")).to_have_count(0)

    write_ago(tour, "smelter", "energy", {2 * HOUR_S: 1, HOUR_S: 2})
    tour.command("series", "set", "smelter", "energy", "--unit", "kWh", "--kind", "meter")
    tour.command("price", "set", "smelter", "energy", "--from", "2001-01-01", "--price", "1")
    go(page, route("smelter\nenergy", **{"span": 7 * DAY_S * 1000, "as": "day"}))
    for is_stale in (False, False, True):
        page.get_by_label("More of").click()
        page.get_by_role("button", name="Prices of").click()
        field(page, "Price per kWh").fill("2")
        if is_stale:
            tour.command("price", "set", "smelter", "energy", "--from", "2001-01-01", "--price", "3")
        save(is_stale=is_stale)
        press(page, "Save view")
        field(page, "Name").fill("Smelter")
        if is_stale:
            tour.command("view", "set", "Smelter", "--reset", "home")
        save(is_stale=is_stale)
    tour.command("view", "delete", "Smelter")
    tour.command("price", "delete", "smelter", "energy")


def test_a_value_that_comes_after_a_replacement_is_offered_its_history(tour, page):
    write_ago(tour, "oldprobe", "temperature", {2 * DAY_S: 20})
    write_ago(tour, "oldprobe", "humidity", {2 * DAY_S: 66})
    write_ago(tour, "newprobe", "temperature", {HOUR_S: 21})
    call(
        page,
        "DeviceChangeService/ReplaceDevice",
        replacement={"old_device": "oldprobe", "new_device": "newprobe"},
    )
    assert write(tour, "humidity,sensor=newprobe value=50 " + str(int(time.time()) + 1)) == 204
    go(page, "#/home?q=probe")
    expect(card_of(page, "newprobe")).to_contain_text("New since the replacement: Humidity")
    press(page, "Join the history")
    expect(page.get_by_role("list", name="Pairs")).to_contain_text("Humidity")
    press(page, "Join")
    expect(page.locator(".change-hint")).to_have_count(0)
    go(page, route("newprobe\nhumidity", span=3 * DAY_S * 1_000))
    expect(figure(page, "Maximum")).to_contain_text("66")


def test_a_deleted_device_takes_its_views_and_prices_along(tour, page):
    gas, water = ({"sensor": sensor, "metric": "energy_wh_total"} for sensor in ("gas", "water"))
    for meter in (gas, water):
        write_ago(tour, *meter.values(), {HOUR_S: 1, 0: 2})
        prices = [{"from_date": "2020-01-01", "per_unit": 1}]
        call(page, "PriceService/SetPrices", meter={**meter, "prices": prices, "currency": "EUR"})
    for name, series in (("Gas", [gas]), ("Both", [gas, water])):
        call(page, "ViewService/SetView", view={"name": name, "series": series, "period": "day"})
    go(page, "#/home?device=gas")
    press(page, "Delete device")
    expect(sheet(page)).to_contain_text(
        re.compile("deletes the view “Gas”.*out of the view “Both”.*the prices of")
    )
    press(page, "Delete")
    expect(sheet(page)).to_contain_text("no series any more")
    views = {view["name"]: view["series"] for view in call(page, "ViewService/ListViews")["views"]}
    assert (views.get("Gas"), views["Both"]) == (None, [water])
    priced = {meter["sensor"] for meter in call(page, "PriceService/ListPrices")["meters"]}
    assert priced & {"gas", "water"} == {"water"}


def test_undoing_a_replacement_restores_a_view_that_has_lost_a_deleted_device(tour, page):
    heater, old, new = (
        {"sensor": one, "metric": "energy_wh_total"} for one in ("heater", "oldplug", "newplug")
    )
    for meter in (heater, old):
        write_ago(tour, *meter.values(), {2 * DAY_S: 1, DAY_S: 2})
        prices = [{"from_date": "2020-01-01", "per_unit": 1}]
        call(page, "PriceService/SetPrices", meter={**meter, "prices": prices, "currency": "EUR"})
    write_ago(tour, *new.values(), {HOUR_S: 1, 0: 2})
    call(page, "ViewService/SetView", view={"name": "Plugs", "series": [heater, old], "period": "day"})
    replacement = {"old_device": "oldplug", "new_device": "newplug"}
    call(page, "DeviceChangeService/ReplaceDevice", replacement=replacement)
    go(page, "#/home?device=heater")
    press(page, "Delete device")
    press(page, "Delete")
    expect(sheet(page)).to_contain_text("no series any more")
    assert call(page, "ViewService/ListViews", name="Plugs")["views"][0]["series"] == [new]
    go(page, "#/home?device=newplug")
    press(page, "Undo")
    expect(sheet(page)).to_contain_text("Undo this change?")
    press(page, "Undo")
    expect(page.get_by_text("Undo this change?")).to_have_count(0)
    assert call(page, "ViewService/ListViews", name="Plugs")["views"][0]["series"] == [old]
    priced = {meter["sensor"] for meter in call(page, "PriceService/ListPrices")["meters"]}
    assert priced & {"heater", "oldplug", "newplug"} == {"oldplug"}


@pytest.mark.parametrize("presses_before", [0, 1])
def test_a_stale_form_does_not_undo_a_change_of_a_rule(page, presses_before):
    globs = {"sensor": "furnace", "metric": "*"}
    rule = {**globs, "keep_nano": f"{30 * DAY_S}000000000"}
    call(page, "PolicyService/SetPolicy", policy={**rule, "roll_ups": [{"width_nano": f"{HOUR_S}000000000"}]})
    go(page, "#/settings")
    press(page, "Change furnace/*")
    field(page, "Keep readings").select_option(label="for 90 days")
    if presses_before:
        press(page, "Continue")
        expect(sheet(page)).to_contain_text("Set this rule?")
    call(page, "PolicyService/SetPolicy", policy=rule)
    press(page, "Set it anyway" if presses_before else "Continue")
    expect(sheet(page)).to_contain_text("changed or deleted meanwhile")
    press(page, "Cancel")
    shown = part(page, "Keeping readings").locator("li", has_text="furnace/*")
    expect(shown.locator(".hint")).to_have_text("Kept for 30 days")
    call(page, "PolicyService/DeletePolicy", **globs)


def test_keeping_readings_sets_and_removes_any_roll_up(tour, page):
    def save(*roll_ups: tuple[str, str, str], zone: str) -> None:
        press(page, "Continue")
        press(page, "Set the rule")
        expect(page.get_by_role("dialog")).to_have_count(0)
        (policy,) = call(page, "PolicyService/ListPolicies")["policies"]
        assert {(one["width_nano"], one["step"], one["keep_nano"]) for one in policy["roll_ups"]} == set(
            roll_ups
        )
        assert policy["time_zone"] == zone

    browser = page.context.new_cdp_session(page)
    browser.send("Emulation.setTimezoneOverride", {"timezoneId": "Europe/Rome"})
    go(page, "#/settings")
    # The page reads its zone once.
    page.reload()
    press(page, "Change All readings")
    field(page, "Keep readings").select_option(label="for 100 years")
    for window in ("5 min", "1 day"):
        press(page, "Add averages")
        field(page, "Averages of").last.fill(window)
    field(page, "Keep them").first.select_option(label="for 1 year")
    minutes = ("300000000000", "", f"{365 * DAY_S}000000000")
    save(minutes, ("0", "1d", "0"), zone="Europe/Rome")
    expect(part(page, "Keeping readings")).to_contain_text("averages of 1 day")
    press(page, "Change All readings")
    press(page, "Remove the averages of 1 day")
    save(minutes, zone="")
    browser.detach()


def test_an_owner_who_opens_the_link_of_a_display_is_asked_first(tour, page):
    link = call(page, "LoginService/CreateDisplayLogin", name="Hall")["link"]
    go(page, "#" + link.partition("#")[2])
    expect(sheet(page)).to_contain_text("revokes the owner's login")
    press(page, "Cancel")
    expect(page).to_have_title("Home · Raftberry")
    assert page.evaluate(ROLE) == "owner"
    redeemed = httpx.post(
        f"{tour.dev.web(1)}/api/v1/session", json={"link": link.partition("=")[2]}, trust_env=False
    )
    assert redeemed.status_code == 200
    go(page, "#/settings")
    expect(part(page, "Logins").locator("li", has=page.get_by_text("Hall", exact=True))).to_contain_text(
        re.compile(r"began .*\d:\d\d.* last used .*\d:\d\d")
    )


def test_logins_follow_the_link_of_a_display_and_say_what_their_end_does(tour, page):
    link = call(page, "LoginService/CreateDisplayLogin", name="Shed")["link"]
    go(page, "#/settings")
    shown = part(page, "Logins").locator("li", has_text="Shed")
    expect(shown).to_contain_text("not opened yet")
    httpx.post(f"{tour.dev.web(1)}/api/v1/session", json={"link": link.partition("=")[2]}, trust_env=False)
    expect(shown).to_contain_text("last used")
    press(page, "Revoke the login of Shed")
    expect(sheet(page)).to_contain_text("it can keep looking")
    press(page, "Revoke the login")
    expect(shown).to_have_count(0)
    assert httpx.get(f"{tour.dev.web(1)}/api/v1/home", trust_env=False).status_code == 200


def test_a_new_token_shows_its_first_use(tour, page):
    go(page, "#/settings")
    press(page, "Add a token")
    field(page, "Name").fill("pump")
    with page.expect_response("**/CreateToken") as made:
        press(page, "Make the token")
    press(page, "Done")
    shown = part(page, "Tokens").locator("li", has_text="pump")
    expect(shown).to_contain_text("No use seen")
    assert write(tour, "flow,sensor=pump value=1", made.value.json()["token"]) == 204
    expect(shown).to_contain_text("Last used")


# Finding one's way


def test_the_headings_of_sensors_stand_over_their_cells_on_a_phone(tour, page):
    write_ago(tour, "cistern", "level", {0: 261.24})
    go(page, "#/sensors")
    expect(page.locator("tbody tr").first).to_be_visible()
    tour.shoot(page, "sensors-desktop")
    page.set_viewport_size(LOOKS["phone"]["viewport"])
    try:
        tour.inspect(page, "sensors-phone")
        heads, cells = (
            [one.bounding_box() for one in page.locator(f"{rows} tr").first.locator(".num:visible").all()]
            for rows in ("thead", "tbody")
        )
        assert heads[0]["y"] < heads[1]["y"]
        for head, cell in zip(heads, cells, strict=True):
            assert head["x"] + head["width"] == pytest.approx(cell["x"] + cell["width"], abs=1)
        search = page.get_by_role("searchbox")
        assert search.evaluate("(one) => ((one.value = one.placeholder), one.scrollWidth <= one.clientWidth)")
    finally:
        page.set_viewport_size(LOOKS["desktop"]["viewport"])


def test_back_returns_to_the_page_of_sensors_and_the_search_knows_of_hidden_devices(tour, page):
    assert write(tour, "\n".join(f"m{number:02},sensor=rack value=1" for number in range(60))) == 204
    go(page, "#/sensors?q=rack")
    press(page, "Next ›")
    expect(page.get_by_text("51 to 60 of 60 series")).to_be_visible()
    page.locator("tbody a").first.click()
    expect(page).to_have_title("Chart · Raftberry")
    # The chart changes between Back and its `hashchange`, as when an answer arrives just then.
    expect(page.get_by_role("region", name="rack M50")).to_be_visible()
    page.get_by_role("button", name="Earlier").evaluate(
        "(button) => addEventListener('popstate', () => button.click(), { once: true })"
    )
    page.go_back()
    expect(page.get_by_text("51 to 60 of 60 series")).to_be_visible()
    call(page, "DeviceService/SetDevice", device="rack", hidden=True)
    go(page, "#/home?q=rack")
    expect(page.locator(".remark")).to_have_text("Only hidden series have that in their name.")
    page.get_by_role("link", name="60 hidden series").click()
    expect(card_of(page, "rack")).to_be_visible()


def test_cluster_counts_a_failing_hanging_or_unknown_receiver_as_a_problem(page):
    receivers = [
        {"name": "centre", "last_error": "it refuses connections", "status": {"is_failing": True}},
        {"name": "cloud", "is_overdue": True, "status": {"waiting_count": "1"}},
        {"name": "office", "is_stale": True},
    ]
    page.route("**/GetAutoForward", lambda request: request.fulfill(json={"receivers": receivers}))
    go(page, "#/cluster")
    for text in ("centre fails.", "cloud gets no answer.", "office is in an unknown state."):
        expect(page.get_by_role("status", name="Problems")).to_contain_text(f"Forwarding to {text}")


def test_the_forwarding_card_warns_of_a_twin_that_is_not_sent(page):
    twin = "auto-forward does not send box@id:2"
    receivers = [
        {"name": "centre", "status": {}},
        {"name": "cloud", "status": {"waiting_count": "1"}, "unsent_twin": twin},
        {"name": "office", "status": {"is_failing": True}, "unsent_twin": twin},
    ]
    page.route("**/GetAutoForward", lambda request: request.fulfill(json={"receivers": receivers}))
    go(page, "#/cluster")
    card = page.get_by_role("region", name="Forwarding")
    expect(card.locator(".pill")).to_have_text(["up to date", "twin not sent", "failing"])
    expect(card.get_by_text("twin not sent")).to_be_visible()
    expect(card.locator(".pill.warn")).to_have_text("twin not sent")


@pytest.fixture
def axis_labels(page):
    """A function that returns the texts which the plots have drawn at their value axes, by the plots' canvases."""
    page.evaluate("""() => {
      const { prototype } = CanvasRenderingContext2D;
      const { fillText, clearRect } = prototype;
      window.restoreCanvas = () => void Object.assign(prototype, { fillText, clearRect });
      prototype.clearRect = function (...area) {
        this.canvas.labels = [];
        clearRect.apply(this, area);
      };
      prototype.fillText = function (text, ...place) {
        if (text && this.textAlign === "right") this.canvas.labels?.push(text);
        fillText.call(this, text, ...place);
      };
    }""")

    def labels(count: int) -> list[list[str]]:
        found = page.locator(".plot canvas").evaluate_all("(all) => all.map((one) => one.labels ?? [])")
        return found if len(found) == count and all(found) else []

    yield lambda count: wait_for("the axes", lambda: labels(count))
    page.evaluate("restoreCanvas()")


@pytest.fixture
def live(page):
    """The page's record of the nodes, whose methods a test may shadow."""
    handle = page.evaluate_handle(
        """async () => (await import(new URL("live.js", document.scripts[0].src))).live"""
    )
    yield handle
    handle.evaluate("(live) => { for (const name of ['paceAt', 'statusOf', 'isSilent']) delete live[name]; }")


def are_distinct(labels: list[str]) -> bool:
    return len(set(labels)) == len(labels) > 1


def test_the_axes_of_a_quiet_cluster_have_distinct_labels(page, live, axis_labels):
    live.evaluate(
        "(live) => { live.paceAt = () => ({ readings_per_second: 0.2, commit_latency_us_median: 30 }); }"
    )
    go(page, "#/cluster")
    axes = axis_labels(2)
    assert all(map(are_distinct, axes)), axes


@pytest.mark.parametrize("metric", ["temperature_celsius", "energy_kwh_total"])
@pytest.mark.parametrize("rise", [0, 0.0004])
def test_the_axis_of_a_chart_near_zero_has_distinct_labels(tour, page, axis_labels, metric, rise):
    sensor = f"faint-{rise}"
    write_ago(tour, sensor, metric, {2 * HOUR_S: 0.0, HOUR_S: float(rise)})
    go(page, route(f"{sensor}\n{metric}", span=DAY_S * 1_000))
    (axis,) = axis_labels(1)
    assert are_distinct(axis), axis


def test_a_node_that_has_just_returned_is_not_offered_for_removal(page, live):
    # The page's node goes on counting the other as unreachable.
    live.evaluate("""(live) => {
      const { statusOf, isSilent } = Object.getPrototypeOf(live);
      live.statusOf = (name) => {
        const own = statusOf.call(live, live.own);
        if (name === "away") return { ...own, name, role: "follower" };
        const member_states = [...own.member_states, { name: "away", state: "unreachable" }];
        return { ...own, member_states, peers: [...own.peers, { name: "away", voter: true }] };
      };
      live.isSilent = (name) => (name === "away" ? !window.hasReturned : isSilent.call(live, name));
    }""")
    go(page, "#/cluster")
    remove = page.get_by_role("button", name="Remove away")
    expect(remove).to_be_visible()
    page.evaluate("window.hasReturned = true")
    expect(remove).to_have_count(0)
    expect(page.locator(".node.away")).to_contain_text("unreachable")


def test_cluster_shows_no_quorum_without_a_majority_and_only_one_leader(tour, page, live):
    # The page's node still claims its quorum. One other node is a leader of an earlier term.
    live.evaluate("""(live) => {
      const { statusOf } = Object.getPrototypeOf(live);
      window.otherState = "up";
      live.statusOf = (name) => {
        const own = statusOf.call(live, live.own);
        if (name === "old") return { ...own, name, term: own.term - 1 };
        const member_states = [...own.member_states, { name: "old", state: otherState }];
        return { ...own, member_states, peers: [...own.peers, { name: "old", voter: true }] };
      };
      live.isSilent = () => false;
    }""")
    go(page, "#/cluster")
    expect(page.locator("li.node .pill")).to_have_text(["leader", "former leader"])
    quorum = page.locator(".tile", has_text="Quorum")
    expect(quorum).to_contain_text("yes")
    tour.shoot(page, "cluster-former-leader")
    page.evaluate("otherState = 'unreachable'")
    expect(quorum).to_contain_text(re.compile(r"no\s*1 of 2 nodes"))
    expect(page.get_by_role("status", name="Problems")).not_to_contain_text("writes continue")
    tour.shoot(page, "cluster-no-quorum")


def test_cluster_promises_a_visitor_nothing_about_forwarding(tour):
    with tour.page(f"{tour.dev.web(1)}/#/cluster", "phone") as page:
        problems = page.get_by_role("status", name="Problems")
        expect(problems).to_contain_text(re.compile("The nodes are working.*Only the owner sees"))
        tour.shoot(page, "cluster-visitor")


def test_the_card_of_backups_keeps_no_refusal(tour, page):
    go(page, "#/settings")
    expect(part(page, "Keeping readings")).to_contain_text("All readings")
    page.route("**/ListPolicies", lambda request: request.fulfill(**NO_MAJORITY))
    page.evaluate("""() => {
      const note = () => (window.toasted ||= document.querySelector(".toast.bad")?.textContent);
      new MutationObserver(note).observe(document.body, { subtree: true, childList: true });
    }""")
    press(page, "Download a backup")
    wait_for("the refusal", lambda: "no majority" in (page.evaluate("window.toasted") or ""))
    expect(part(page, "Backup")).not_to_contain_text("no majority")


def test_a_rule_says_that_its_roll_up_ends_and_takes_none_twice(tour, page):
    write_ago(tour, "dryer", "heat", {0: 1})
    rule = {"sensor": "*", "metric": "*", "roll_ups": [{"width_nano": f"{HOUR_S}000000000"}]}
    call(page, "PolicyService/SetPolicy", policy=rule)
    go(page, "#/settings")
    press(page, "Change All readings")
    press(page, "Add averages")
    second = field(page, "Averages of").last
    second.fill("60 min")
    press(page, "Continue")
    expect(second).to_have_accessible_description("The rule has averages of 1 hour already.")
    tour.shoot(page, "rule-twice")
    press(page, "Remove the averages of 60 min")
    press(page, "Remove the averages of 1 hour")
    press(page, "Continue")
    expect(sheet(page)).to_contain_text("roll-up of 1 hour ends")
    tour.shoot(page, "rule-ends")
    press(page, "Remove the rule")
    expect(part(page, "Keeping readings")).not_to_contain_text("averages of 1 hour")


def test_a_wrong_zone_is_refused_at_its_field(tour, page):
    write_ago(tour, "loft", "heat", {0: 1})
    go(page, "#/alarms?" + urlencode({"new": "loft\nheat"}))
    field(page, "Limit").fill("30")
    sheet(page).locator("details").evaluate_all("(all) => all.forEach((one) => (one.open = true))")
    page.get_by_label("Send nothing in quiet hours").check()
    field(page, "Time zone").fill("Europe/Berln")
    press(page, "Save")
    expect(field(page, "Time zone")).to_have_accessible_description(
        re.compile("is no time zone.*Europe/Berlin")
    )
    tour.shoot(page, "wrong-zone")


def test_a_view_on_home_loses_a_deleted_device_at_once(tour, page):
    series = [{"sensor": sensor, "metric": "level"} for sensor in ("barrel", "bucket")]
    for one in series:
        write_ago(tour, *one.values(), {60: 1, 0: 2})
    view = {"name": "Levels", "series": series, "span_ms": HOUR_S * 1_000, "on_home": True}
    call(page, "ViewService/SetView", view=view)
    # Without its long timers, a view never asks again by itself.
    page.evaluate("""() => {
      window.usualTimeout = setTimeout;
      window.setTimeout = (run, ms) => (ms >= 15_000 ? 0 : usualTimeout.call(window, run, ms));
    }""")
    go(page, "#/home?device=barrel")
    shown = page.locator(".view-card", has_text="Levels")
    expect(shown).to_contain_text(re.compile("barrel", re.IGNORECASE))
    press(page, "Delete device")
    press(page, "Delete")
    expect(shown).to_contain_text(re.compile("^(?!.*barrel).*Last"))
    page.evaluate("void (window.setTimeout = usualTimeout)")
    call(page, "ViewService/DeleteView", name="Levels")


def test_the_history_speaks_of_trying_only_after_a_failure(tour, page, receiver):
    notices = [
        {"target": "anna", "outcome": "OUTCOME_WAITING", "failure": ""},
        {"target": "ben", "outcome": "OUTCOME_WAITING", "failure": "no answer"},
    ]

    def waiting(request):
        answer = request.fetch().json()
        request.fulfill(
            json=answer | {"episodes": [one | {"notices": notices} for one in answer["episodes"]]}
        )

    page.route("**/api/v1/alarms", waiting)
    fire(tour, page, receiver, "forge")
    episode = page.locator(".episodes li", has_text="forge")
    expect(episode).to_contain_text("Waiting to be sent to anna. Still trying to send to ben: no answer.")
    tour.shoot(page, "history-waiting", full=True)
