"""A confirmation is refused if what it has promised is no longer true, and only then."""

from __future__ import annotations

import os
import signal
import time

import pytest
from playwright.sync_api import expect

from tests.process.support.nodes import wait_for
from tests.system.browser.alarms import stored
from tests.system.browser.cluster import dev_cluster
from tests.system.browser.tour import Tour, press, sheet
from tests.web.shared_page import call, go, write

pytestmark = pytest.mark.process

DAY_S = 86_400


def refused(page, action: str) -> None:
    press(page, action)
    expect(sheet(page).locator(".error")).to_contain_text("meanwhile, so nothing was done")
    press(page, "Cancel")


def done(page, action: str) -> None:
    press(page, action)
    expect(page.locator("dialog [type=submit]")).to_have_count(0)


def ask(page, button: str, promise: str) -> None:
    press(page, button)
    expect(sheet(page)).to_contain_text(promise)


def keep(page, sensor: str, days: int) -> None:
    policy = {"sensor": sensor, "metric": "*", "keep_nano": str(days * DAY_S * 10**9)}
    call(page, "PolicyService/SetPolicy", policy=policy)


def ruled(page) -> set[str]:
    return {policy["sensor"] for policy in call(page, "PolicyService/ListPolicies")["policies"]}


def test_a_member_that_has_come_back_is_not_removed(tour, tmp_path):
    with dev_cluster(tmp_path / "three", (), own_sensors=False) as dev:
        three = Tour(tour.browser, dev, tmp_path)
        name = "node-2" if dev.leader() == 3 else "node-3"
        with three.owner_page("#/cluster", troubles_allowed=True) as page:

            def states() -> dict[str, str]:
                status = call(page, "ClusterService/GetStatus", asks_peers=True)
                return {member["name"]: member["state"] for member in status["member_states"]}

            with dev.no_restarts():
                os.kill(dev.pid(name), signal.SIGKILL)
                ask(page, f"Remove {name}", "only as a new member")
            wait_for("its return", lambda: states()[name] != "unreachable")
            refused(page, "Remove")
            assert name in states()
            expect(page.get_by_role("button", name=f"Remove {name}")).to_have_count(0)

            with dev.no_restarts():
                os.kill(dev.pid(name), signal.SIGKILL)
                ask(page, f"Remove {name}", "only as a new member")
                done(page, "Remove")
                wait_for("its removal", lambda: name not in states())


def test_a_rule_is_not_removed_if_another_would_take_over_than_was_said(tour, page):
    assert write(tour, f"level,sensor=cistern value=1 {int(time.time()) - 40 * DAY_S}") == 204
    keep(page, "cistern", 3650)
    go(page, "#/settings")
    ask(page, "Remove cistern/*", "kept for ever")
    keep(page, "cist*", 30)
    refused(page, "Remove the rule")
    assert "cistern" in ruled(page)

    keep(page, "cist*", 90)
    ask(page, "Remove cistern/*", "kept for 90 days")
    keep(page, "elsewhere", 7)
    assert write(tour, "level,sensor=cistern value=2\nflow,sensor=cistern value=2") == 204
    done(page, "Remove the rule")
    assert "cistern" not in ruled(page)


def test_a_new_token_of_the_same_name_is_not_revoked(tour, page):
    def create() -> str:
        return call(page, "AccessService/CreateToken", name="shed", rights={"write": ["*"]})["token"]

    create()
    go(page, "#/settings")
    ask(page, "Revoke shed", "refused at once")
    call(page, "AccessService/RevokeToken", name="shed")
    token = create()
    refused(page, "Revoke")
    assert write(tour, "open,sensor=shed value=1", token) == 204
    expect(page.get_by_role("listitem").filter(has_text="shed")).to_contain_text("Last used")

    ask(page, "Revoke shed", "refused at once")
    assert write(tour, "open,sensor=shed value=0", token) == 204
    done(page, "Revoke")
    assert not call(page, "AccessService/ListTokens")["tokens"]


def test_an_alarm_or_a_target_that_was_changed_is_not_deleted(tour, page):
    alarm = {"name": "frost", "sensor": "bed", "metric": "temperature", "below": 2}
    call(page, "AlarmService/SetAlarm", alarm=alarm)
    call(page, "LocalService/SetAlarmTarget", name="hall", url="mqtt:home/alarms")
    go(page, "#/alarms")
    ask(page, "Delete frost", "The readings stay")
    call(page, "AlarmService/SetAlarm", alarm=alarm | {"below": 4})
    refused(page, "Delete")
    ask(page, "Delete hall", "no more notifications")
    call(page, "LocalService/SetAlarmTarget", name="hall", no_node_problems=True)
    refused(page, "Delete")
    assert ("frost" in stored(tour), "hall" in stored(tour, "targets")) == (True, True)

    page.reload()
    for name in ("frost", "hall"):
        ask(page, f"Delete {name}", f"Delete {name}?")
        done(page, "Delete")
    assert stored(tour) == stored(tour, "targets") == {}


def test_a_user_or_an_ignore_rule_that_was_changed_stays(page):
    def set_both(topic: str) -> None:
        user = {"user": {"name": "plugs", "publish": [topic]}, "password": "c2VjcmV0LXNlY3JldA=="}
        call(page, "MqttService/SetMqttUsers", users=[user])
        call(page, "MqttIgnoreService/AddIgnoreRule", rule={"filter": "ble/#", "exceptions": [topic]})

    set_both("ble/0")
    go(page, "#/settings")
    for number, (verb, name) in enumerate((("Revoke", "plugs"), ("Remove", "ble/#")), start=1):
        row = page.get_by_role("listitem").filter(has_text=name)
        ask(page, f"{verb} {name}", name)
        set_both(f"ble/{number}")
        refused(page, verb)
        # The list has followed, so the next question is about the present.
        expect(row).to_contain_text(f"ble/{number}")
        ask(page, f"{verb} {name}", name)
        done(page, verb)
        expect(row).to_have_count(0)


def test_another_shared_address_is_not_deleted(page):
    shared = call(page, "AddressService/GetAddress") | {"address": "192.168.1.50"}
    page.route("**/AddressService/GetAddress", lambda route: route.fulfill(json=shared))
    go(page, "#/settings")
    ask(page, "Delete the shared address", "192.168.1.50")
    shared["address"] = "192.168.1.51"
    refused(page, "Delete")


def test_a_device_is_not_deleted_with_a_series_that_the_question_did_not_name(tour, page):
    assert write(tour, "temperature,sensor=loft value=1") == 204
    go(page, "#/home?device=loft")
    ask(page, "Delete device", "This deletes Temperature:")
    assert write(tour, "humidity,sensor=loft value=1") == 204
    refused(page, "Delete")

    ask(page, "Delete device", "Humidity")
    assert write(tour, f"humidity,sensor=loft value=2 {int(time.time()) - DAY_S}") == 204
    done(page, "Delete")
    assert not [
        one for part in call(page, "ReadingService/ListSeries", sensor="loft") for one in part["series"]
    ]


def test_a_view_that_was_changed_is_not_deleted(tour, page):
    assert write(tour, "level,sensor=tank value=1") == 204
    view = {"name": "Tank", "series": [{"sensor": "tank", "metric": "level"}], "period": "day"}
    call(page, "ViewService/SetView", view=view)
    go(page, "#/chart?view=Tank")
    press(page, "Save view")
    ask(page, "Delete", "their readings stay")
    call(page, "ViewService/SetView", view=view | {"period": "week"}, replace=True)
    refused(page, "Delete")
    assert len(call(page, "ViewService/ListViews", name="Tank")["views"]) == 1
