"""Each choice of each list in a form is saved as what its words say, and so is what is typed beside the lists.

The walks that take Chromium longest are `long`.
"""

from __future__ import annotations

import re
import time
from urllib.parse import parse_qs, urlsplit

import pytest
from paho.mqtt.client import CallbackAPIVersion, Client
from playwright.sync_api import expect

from tests.process.support.nodes import wait_for
from tests.system.browser.chart import route
from tests.system.browser.cluster import is_open
from tests.system.browser.tour import field, press, sheet
from tests.web.shared_page import call, go, write

pytestmark = pytest.mark.process

SECONDS = {"s": 1, "min": 60, "h": 3_600, "d": 86_400, "day": 86_400, "year": 365 * 86_400}
OTHER = "Other…"
UNITS = {"seconds": 1, "minutes": 60, "hours": 3_600, "days": 86_400}


def choices(page, label: str) -> list[str]:
    expect(field(page, label).first).to_be_visible()
    return field(page, label).first.locator("option").all_text_contents()


def choose(page, label: str, choice: str) -> None:
    field(page, label).first.select_option(label=choice)


def nano_of(choice: str) -> str:
    """Return the time in words such as "Every 1 h". Those without a number, such as "Never", mean 0."""
    parts = re.findall(r"(\d+)\s(s|min|h|day|d|year)", choice)
    return str(sum(int(count) * SECONDS[unit] for count, unit in parts) * 10**9)


def each_time(page, label: str):
    """Choose each time of a list, and then another one in each unit. Yield their nanoseconds."""
    *usual, other = choices(page, label)
    assert (other, len(usual) > 3) == (OTHER, True)
    for choice in usual:
        choose(page, label, choice)
        yield nano_of(choice)
    choose(page, label, OTHER)
    assert choices(page, "Unit") == list(UNITS)
    for unit, seconds in UNITS.items():
        count = 70 if unit == "seconds" else 7
        field(page, "Time").fill(str(count))
        choose(page, "Unit", unit)
        yield str(count * seconds * 10**9)


def request_of(page, method: str, button: str = "Save") -> dict:
    """Return the request of a form. It is refused on its way, so that the form stays open for the next choice."""
    refusal = f"held back {time.monotonic_ns()}"
    page.route(f"**/{method}", lambda one: one.fulfill(status=409, json={"error": refusal}), times=1)
    with page.expect_request(f"**/{method}") as asked:
        press(page, button)
    expect(sheet(page)).to_contain_text(refusal)
    return asked.value.post_data_json


def close_by(page, button: str) -> None:
    press(page, button)
    expect(page.get_by_role("dialog")).to_have_count(0)


@pytest.fixture(scope="module")
def house(tour, shared_page):
    lines = (
        "temperature,sensor=freezer value=-18",
        "open,sensor=door value=0",
        "energy,sensor=meter value=1",
    )
    assert write(tour, "\n".join(lines)) == 204
    tour.command("series", "set", "meter", "energy", "--unit", "kWh", "--kind", "meter")
    words = {"kind": "KIND_STATE", "words": ["shut", "ajar"]}
    call(shared_page, "DeviceService/SetDescription", sensor="door", metric="open", **words)
    for name in ("anna", "ben"):
        call(shared_page, "LocalService/SetAlarmTarget", name=name, url=f"mqtt:{name}")


def new_alarm(page, series: str = "freezer%0Atemperature") -> None:
    go(page, f"#/alarms?new={series}")
    page.get_by_text("More options", exact=True).click()


def saved_alarm(page) -> dict:
    return request_of(page, "SetAlarm")["alarm"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("condition", "label", "key"),
    [
        ("it is above", "Only if it lasts", "for_nano"),
        ("it is above", "Remind me while it fires", "repeat_nano"),
        ("it counts above", "Within", "within_nano"),
        ("it sends nothing", "Silent for", "silent_nano"),
    ],
)
def test_each_time_of_an_alarm(house, page, condition, label, key):
    new_alarm(page)
    field(page, "Limit").fill("5")
    choose(page, "Fires when", condition)
    for nano in each_time(page, label):
        assert saved_alarm(page)[key] == nano


def test_each_time_of_an_escalation(house, page):
    new_alarm(page)
    field(page, "Limit").fill("5")
    field(page, "Name").fill("thaw")
    for nano in each_time(page, "Notify others if nobody mutes it"):
        if nano != "0":
            field(page, "Then ben").check()
        alarm = saved_alarm(page)
        assert (alarm["after_nano"], alarm["then"]) == (nano, [] if nano == "0" else ["ben"])
    close_by(page, "Save")
    (state,) = call(page, "AlarmService/ListAlarms")["alarms"]
    assert (state["alarm"]["after_nano"], state["alarm"]["then"]) == (nano_of("7 d"), ["ben"])


def test_each_condition_of_an_alarm(house, page):
    meant = {
        "it is shut": {"below": 1},
        "it is ajar": {"above": 0},
        "it is above": {"above": 5},
        "it is below": {"below": 5},
        "it counts above": {"counts_above": 5},
        "its text is": {"is_text": "5"},
        "its text is not": {"is_not_text": "5"},
        "it sends nothing": {"silent_nano": nano_of("1 h")},
    }
    keys = {key for fields in meant.values() for key in fields}
    new_alarm(page, "door%0Aopen")
    assert choices(page, "Fires when") == list(meant)
    for choice, fields in meant.items():
        choose(page, "Fires when", choice)
        if "silent_nano" in fields:
            field(page, "Silent for").select_option(fields["silent_nano"])
        elif {5, "5"} & set(fields.values()):
            field(page, "Text" if "text" in choice else "Limit").fill("5")
        assert {key: value for key, value in saved_alarm(page).items() if key in keys} == fields


@pytest.mark.long
def test_each_time_of_a_mute(house, page):
    alarm = {"name": "cold", "sensor": "freezer", "metric": "temperature", "below": 0}
    call(page, "AlarmService/SetAlarm", alarm=alarm)
    go(page, "#/alarms")
    expect(page.locator(".pill", has_text="Firing").first).to_be_visible()
    press(page, "Mute cold")
    assert "Until it is over" in choices(page, "Mute for")
    for nano in each_time(page, "Mute for"):
        assert request_of(page, "MuteAlarm", "Mute")["for_nano"] == nano
    call(page, "AlarmService/DeleteAlarm", name="cold")


def test_each_heartbeat_of_a_target(page):
    go(page, "#/alarms")
    press(page, "Add target")
    expect(sheet(page)).to_contain_text(
        "Of the alarms that fire already, it gets only the reminders and the end"
    )
    page.get_by_text("More options", exact=True).click()
    for nano in each_time(page, "Heartbeat"):
        assert request_of(page, "SetAlarmTarget")["heartbeat_nano"] == nano


@pytest.mark.long
def test_each_kind_of_target_with_its_priorities_and_encryptions(page):
    hook = {"Webhook address": "http://127.0.0.1:9/hook"}
    kinds = {
        "ntfy": ("ntfy", {}),
        "E-mail": ("email", {"Send to": "me@example.org", "Mail server": "127.0.0.1"}),
        "Telegram": ("telegram", {"Bot token": "123:abc", "Chat": "-42"}),
        "Gotify": ("gotify", {"Server": "http://127.0.0.1:9", "Application token": "a"}),
        "Pushover": ("pushover", {"User key": "u", "Application token": "a"}),
        "Slack": ("slack", hook),
        "Discord": ("discord", hook),
        "Webhook": ("json", hook),
        "MQTT": ("mqtt", {}),
    }
    lists = {
        "ntfy": ("Priority of an alarm", {"High": "https", "Loudest": "https5"}),
        "pushover": ("Priority of an alarm", {"High": "https", "Loudest": "https2"}),
        "email": ("Encryption", {"TLS (port 465)": "smtps", "STARTTLS (port 587)": "smtp"}),
    }
    go(page, "#/alarms")
    press(page, "Add target")
    assert choices(page, "Send by") == list(kinds)
    for title, (kind, typed) in kinds.items():
        choose(page, "Send by", title)
        for label, text in typed.items():
            field(page, label).fill(text)
        assert request_of(page, "SetAlarmTarget")["kind"] == kind
        label, meant = lists.get(kind, ("", {}))
        assert not label or choices(page, label) == list(meant)
        for choice, scheme_and_priority in meant.items():
            choose(page, label, choice)
            url = urlsplit(request_of(page, "SetAlarmTarget")["url"])
            assert url.scheme + parse_qs(url.query).get("priority", [""])[0] == scheme_and_priority


@pytest.mark.long
@pytest.mark.parametrize("label", ["Keep readings", "Keep them"])
def test_each_time_of_a_rule(page, label):
    go(page, "#/settings")
    press(page, "Add a rule")
    field(page, "Sensors").fill("freezer")
    press(page, "Add averages")
    assert len(choices(page, label)) > 3
    for choice in choices(page, label):
        choose(page, label, choice)
        policy = request_of(page, "GetPolicyForecast", "Continue")["policy"]
        assert (policy["roll_ups"][0] if label == "Keep them" else policy)["keep_nano"] == nano_of(choice)


def test_each_right_of_a_token(page):
    of_readings = {
        "write readings": ["write"],
        "read readings": ["read"],
        "write and read readings": ["write", "read"],
        "use no readings": [],
    }
    of_keys = {
        "read keys": ["key_read"],
        "read and change keys": ["key_read", "key_write"],
        "use no keys": [],
    }
    go(page, "#/settings")
    press(page, "Add a token")
    field(page, "Name").fill("any")
    assert (set(choices(page, "It may")), set(choices(page, "Keys"))) == (set(of_readings), set(of_keys))
    for readings, keys in zip(of_readings, [*reversed(of_keys), "read keys"], strict=True):
        choose(page, "It may", readings)
        choose(page, "Keys", keys)
        rights = request_of(page, "CreateToken", "Make the token")["rights"]
        assert rights == {right: ["*"] for right in of_readings[readings] + of_keys[keys]}


def test_a_token_takes_several_patterns(page):
    go(page, "#/settings")
    press(page, "Add a token")
    field(page, "Name").fill("farm")
    field(page, "Of these series").fill(" , ")
    press(page, "Make the token")
    expect(sheet(page)).to_contain_text("Fill this in")
    field(page, "Of these series").fill("shed/*, barn/*,Hall[,] left/*, shed/*,")
    choose(page, "Keys", "read keys")
    field(page, "Of these keys").fill("pump/*, fan/*")
    press(page, "Make the token")
    close_by(page, "Done")
    (token,) = call(page, "AccessService/ListTokens")["tokens"]
    assert token["rights"]["write"] == ["shed/*", "barn/*", "Hall[,] left/*"]
    assert token["rights"]["key_read"] == ["pump/*", "fan/*"]


def test_a_filter_with_a_star_gets_the_wildcard_of_mqtt(page):
    go(page, "#/settings")
    press(page, "Add an MQTT user")
    field(page, "Name").fill("plugs")
    for typed, hint in (("tele/*", "Write tele/#"), ("a/#\n*/b/*", "Write +/b/#"), ("tele/plug*", "and #.")):
        field(page, "Topics").fill(typed)
        press(page, "Make the user")
        expect(sheet(page).locator(".error", has_text="letter")).to_have_text(
            re.compile(f"{re.escape(hint)}$")
        )
    field(page, "Topics").fill("tele/#")
    press(page, "Make the user")
    close_by(page, "Done")
    assert [user["publish"] for user in call(page, "MqttService/ListMqttUsers")["users"]] == [["tele/#"]]

    go(page, "#/connect?with=mosquitto")
    page.get_by_label("Host").fill("127.0.0.1")
    page.get_by_label("Other topics").fill("garden/*")
    press(page, "Read this broker")
    expect(page.locator("main")).to_contain_text("Write garden/#")


def test_each_view_and_address_of_a_display(house, page):
    view = {"name": "Cold", "series": [{"sensor": "freezer", "metric": "temperature"}], "period": "day"}
    call(page, "ViewService/SetView", view=view)
    elsewhere = call(page, "LoginService/GetDashboard") | {"url": "https://pi.example/"}
    page.route("**/GetDashboard", lambda one: one.fulfill(json=elsewhere))
    go(page, "#/settings")
    press(page, "Add a display")
    assert choices(page, "It shows") == ["Cold", "Home"]
    own, here = choices(page, "Address")
    for shows, address, meant in (("Cold", here, ("Cold", here)), ("Home", own, ("", ""))):
        choose(page, "It shows", shows)
        choose(page, "Address", address)
        request = request_of(page, "CreateDisplayLogin", "Make its link")
        assert (request["view"], request["host"]) == meant


@pytest.mark.long
def test_each_kind_of_a_series(tour, page):
    meant = {
        "Meter": "KIND_METER",
        "A total that never restarts": "METER_KIND_LIFETIME",
        "A counter that returns to 0": "METER_KIND_RESTARTING",
        "A meter that may run backwards": "METER_KIND_NET",
        "The amount of each interval": "METER_KIND_AMOUNT",
        "State": "KIND_STATE",
        "Measurement": "KIND_MEASUREMENT",
    }
    assert write(tour, "energy,sensor=press value=1") == 204
    go(page, "#/sensors?q=press")
    for choice, kind in meant.items():
        page.get_by_role("button", name="Edit press").click()
        assert set(choices(page, "Kind")) == set(meant)
        choose(page, "Kind", choice)
        close_by(page, "Save")
        (part,) = call(page, "DeviceService/ListDescriptions", device="press")
        (description,) = part["descriptions"]
        assert kind in (description["kind"], description["meter_kind"])


def test_each_unit_of_a_price(house, page):
    go(page, route("meter\nenergy", **{"span": 7 * 86_400_000, "as": "day"}))
    page.get_by_label("More of").click()
    page.get_by_role("button", name="Prices of").click()
    assert choices(page, "Priced per") == ["kWh", "MWh", "GJ"]
    for unit in choices(page, "Priced per"):
        choose(page, "Priced per", unit)
        field(page, f"Price per {unit}").fill("2")
        assert request_of(page, "SetPrices")["meter"]["unit"] == unit


@pytest.mark.long
def test_each_scale_and_scope_of_a_correction(tour, page):
    now_s = int(time.time())
    lines = (f"level,sensor=well value={50 if age == 3 else 1} {now_s - age * 600}" for age in range(7))
    assert write(tour, "\n".join(lines)) == 204
    go(page, route("well\nlevel", span=86_400_000))
    page.get_by_role("button", name=re.compile("^Correct")).last.click()
    sheet(page).get_by_label("The chart as it is").press("Enter")
    expect(sheet(page).locator(".marked strong")).to_have_text("50")
    press(page, "The unit or the scale is wrong")

    mark = (now_s - 1_800) * 10**9
    scopes = {
        "All, also later ones": (0, 0),
        "Before the mark": (0, mark),
        "From the mark on": (mark, 0),
        "Only the marked": (mark, mark + 1),
    }
    assert choices(page, "Which readings") == list(scopes)
    for choice, span in scopes.items():
        choose(page, "Which readings", choice)
        correction = request_of(page, "AddCorrection")["correction"]
        assert tuple(int(correction.get(f"{edge}_time_unix_nano", 0)) for edge in ("start", "end")) == span

    from_50 = {
        "1,000 times too large": 0.05,
        "1,000 times too small": 50_000,
        "in °F, not °C": 10,
        "in °C, not °F": 122,
        "off in another way": 150,
    }
    assert choices(page, "They are") == list(from_50)
    for choice, value in from_50.items():
        choose(page, "They are", choice)
        if choice == "off in another way":
            field(page, "Multiply by").fill("3")
        correction = request_of(page, "AddCorrection")["correction"]
        assert 50 * correction["factor"] + correction.get("offset", 0) == pytest.approx(value)


def replace_on_home(page, device: str) -> None:
    go(page, f"#/home?q={device}")
    press(page, f"All of {device}")
    press(page, "Replace device")


def values_of(tour, sensor: str, metric: str) -> list[float]:
    return [row["value"] for row in tour.dev.rows("query", sensor, metric)]


@pytest.mark.long
def test_each_new_device_of_a_replacement(tour, page):
    lines = (
        "flow,sensor=tap-old value=1 1700000000",
        "flow,sensor=tap-a value=2",
        "flow,sensor=tap-b value=3",
    )
    assert write(tour, "\n".join(lines)) == 204
    for device in ("tap-a", "tap-b"):
        call(page, "DeviceService/SetDevice", device=device, name="Tap", room="Yard")
    meant = {"Tap · Yard · tap-a": "tap-a", "Tap · Yard · tap-b": "tap-b"}
    replace_on_home(page, "tap-old")
    expect(field(page, "New device")).to_contain_text("tap-b")
    assert {choice for choice in choices(page, "New device") if "tap-" in choice} == set(meant)
    press(page, "Replace")
    expect(field(page, "New device")).to_have_attribute("aria-invalid", "true")
    for choice, device in meant.items():
        choose(page, "New device", choice)
        expect(page.get_by_role("list", name="Pairs")).to_contain_text("→")
        assert request_of(page, "ReplaceDevice", "Replace")["replacement"]["new_device"] == device
        choose(page, "New device", "Choose…")
        expect(page.get_by_role("list", name="Pairs")).to_have_count(0)
    choose(page, "New device", choice)
    expect(page.get_by_role("list", name="Pairs")).to_contain_text("→")
    press(page, "Replace")
    expect(sheet(page)).to_contain_text("was replaced by")
    assert (values_of(tour, "tap-a", "flow"), values_of(tour, "tap-b", "flow")) == ([2], [1, 3])


@pytest.mark.long
def test_each_new_series_of_a_replacement(tour, page):
    lines = ("up,sensor=kiln-old value=1 1700000000", "east,sensor=kiln value=2", "west,sensor=kiln value=3")
    assert write(tour, "\n".join(lines)) == 204
    replace_on_home(page, "kiln-old")
    choose(page, "New device", "kiln")
    label = "New series for Up"
    assert choices(page, label) == ["Skip", "East", "West"]
    for choice in ("East", "Skip", "West"):
        choose(page, label, choice)
        paired = sheet(page).get_by_role("listitem").filter(has_text="→")
        expect(paired).to_have_text([] if choice == "Skip" else [re.compile(f"Up → {choice}")])
    press(page, "Replace")
    expect(sheet(page)).to_contain_text("was replaced by")
    assert (values_of(tour, "kiln", "east"), values_of(tour, "kiln", "west")) == ([2], [1, 3])


@pytest.mark.long
def test_each_of_the_devices_with_one_name(tour, page):
    meant = {"lamp-a (Attic)": ("lamp-a", "bulb"), "lamp-b": ("lamp-b", "socket")}
    assert (
        write(tour, "\n".join(f"glow,sensor={one} value=1" for pair in meant.values() for one in pair)) == 204
    )
    call(page, "DeviceService/SetDevice", device="lamp-a", name="Lamp", room="Attic")
    call(page, "DeviceService/SetDevice", device="lamp-b", name="Lamp")
    for choice, (device, sensor) in meant.items():
        go(page, f"#/sensors?q={sensor}")
        page.get_by_role("button", name=f"Edit {sensor}").click()
        field(page, "Device").fill("Lamp")
        press(page, "Save")
        assert set(choices(page, "Which one?")) == {"Choose…", *meant}
        choose(page, "Which one?", choice)
        close_by(page, "Save")
        (part,) = call(page, "DeviceService/ListDescriptions", sensor=sensor)
        assert [one["device"] for one in part["descriptions"]] == [device]


def test_each_wired_chip(page):
    on_i2c = {
        "BME280": ("bme280", "0x77"),
        "BME680": ("bme680", "0x77"),
        "BH1750": ("bh1750", "0x5c"),
        "SHT3x": ("sht3x", "0x45"),
        "SHT4x": ("sht4x", ""),
        "AHT10": ("aht10", ""),
        "SCD41": ("scd4x", ""),
    }
    go(page, "#/connect?with=wired")
    chip = page.get_by_label("Sensor", exact=True)
    guide = page.locator(".form", has=chip)
    expect(chip.locator("option")).to_have_text(["DS18B20", *on_i2c])
    for choice, (overlay, other_address) in on_i2c.items():
        chip.select_option(label=choice)
        lines = f"dtparam=i2c_arm=on\ndtoverlay=i2c-sensor,{overlay}"
        expect(guide.locator("code")).to_have_text(re.compile(f"^{lines}$".replace("\n", r"\n")))
        expect(guide).to_contain_text("SDA to pin 3, SCL to pin 5")
        assert "".join(re.findall(r",addr=(\w+)", guide.inner_text())) == other_address
    chip.select_option(label="DS18B20")
    expect(guide.locator("code")).to_have_text("dtoverlay=w1-gpio")
    expect(guide).to_contain_text("the data wire to GPIO 4 (pin 7)")


@pytest.fixture
def mqtt_clients(tour, page):
    """The node's broker with the clients `present` and `absent`."""
    port = tour.dev.base + 3
    call(page, "MqttService/SetBroker", settings={"on": True, "anonymous": True})
    wait_for("the broker", lambda: is_open(port))
    present, absent = (
        Client(CallbackAPIVersion.VERSION2, name, clean_session=False) for name in ("present", "absent")
    )
    try:
        for client in (present, absent):
            client.connect_async("127.0.0.1", port)
            client.loop_start()
            wait_for("a connection", client.is_connected)
        absent.disconnect()
        wait_for("its absence", lambda: call(page, "MqttService/ListMqttClients")["away_count"] == 1)
        yield
    finally:
        for client in (present, absent):
            client.disconnect()
            client.loop_stop()
        call(page, "MqttService/SetBroker", settings={"on": False})


@pytest.mark.long
def test_each_filter_of_mqtt_clients(mqtt_clients, page):
    # Neighbours differ in what they show, so that no choice passes with the rows of the one before.
    meant = (
        ("Away for an hour or more", "3600", []),
        ("Away", "0", ["absent"]),
        ("Away for a day or more", "86400", []),
        ("All clients", None, ["absent", "present"]),
        ("Away for a week or more", "604800", []),
    )
    go(page, "#/settings")
    press(page, "Show clients")
    expect(sheet(page).get_by_role("status")).to_have_text("2 clients")
    assert set(choices(page, "Show")) == {choice for choice, _, _ in meant}
    for choice, seconds, names in meant:
        with page.expect_request("**/ListMqttClients") as asked:
            choose(page, "Show", choice)
        assert asked.value.post_data_json["selection"].get("away_seconds") == seconds
        expect(sheet(page).get_by_role("status")).to_contain_text(f"{len(names)} client")
        expect(sheet(page).get_by_role("listitem")).to_contain_text(names)
        expect(sheet(page).get_by_role("listitem")).to_have_count(len(names))
