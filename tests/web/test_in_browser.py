"""Every page of the dashboard in Chromium, on a real node. An error in the browser's console fails the test.

CI has one test of each page. Each costs Chromium about three seconds of CPU, so further ones are `long`.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import tarfile
import time

import httpx
import pytest
from playwright.sync_api import expect

from appliance.web.views.static_files import load_static
from raftberry_grpc import Client
from tests.process.support.forks import FORKS
from tests.process.support.nodes import ROOT, Node, Program
from tests.system.browser.alarms import card, receiving, submit
from tests.system.browser.chart import ENERGY, FREEZER, WINDOW, figure, open_menu, route, swipe
from tests.system.browser.connect import row, run, shown
from tests.system.browser.home import save
from tests.system.browser.house import write_house
from tests.system.browser.login import ROLE
from tests.system.browser.mending import YEAR_DAYS, Thumb, show_struck
from tests.system.browser.settings import part
from tests.system.browser.sub_path import sub_path_proxy
from tests.system.browser.tour import (
    ONE_EMPTY_NODE,
    card_of,
    field,
    press,
    touring,
)

pytestmark = pytest.mark.process

HUNDRED_HOURS = {"span": 360_000_000, "end": 480_100 * 3_600_000}
"""The span that `write_hourly` fills."""


@pytest.fixture(scope="module")
def house(tmp_path_factory):
    folder = tmp_path_factory.mktemp("pages")
    with FORKS.opened(), touring(folder, folder, **ONE_EMPTY_NODE) as tour:
        write_house(tour.dev.web(1))
        # A fault that stops all pages fails here, once.
        with tour.owner_page("#/home"):
            assert tour.troubles == []
        yield tour


@pytest.fixture
def tour(house):
    house.troubles.clear()
    yield house
    assert house.troubles == []


def keep_toasts(page) -> None:
    """Let toasts stay. They go after four seconds, which a busy machine can spend between a press and a look."""
    page.evaluate("HTMLParagraphElement.prototype.remove = () => {}; null")


@pytest.mark.long
def test_only_a_member_that_its_node_calls_unreachable_can_be_removed(tour):
    pretend = """(member) => {
        window.parse ??= JSON.parse;
        const added = { peers: { name: "far", voter: true }, member_states: { name: "far", ...member } };
        const revive = (key, value) => (Object.hasOwn(added, key) ? [...value, added[key]] : value);
        JSON.parse = (text) => window.parse(text, revive);
    }"""
    with tour.owner_page("#/cluster") as page:
        far = page.locator("li.node", has_text="far")
        page.evaluate(pretend, {"state": "unreachable"})
        expect(far.get_by_role("button", name="Remove far")).to_be_visible()
        progress = {"progressing": True, "percent": 47, "snapshot_bytes": None, "seconds_left": 240}
        page.evaluate(pretend, {"state": "catching_up", "catch_up": progress})
        expect(far).to_contain_text(re.compile("catching up.*47%"))
        expect(far.get_by_role("button")).to_have_count(0)


@pytest.mark.long
def test_entries_that_a_node_has_not_applied_count_as_its_lag(tour):
    pretend = """() => {
        const parse = JSON.parse;
        const late = { role: "follower", last_index: 500, applied_index: 200 };
        const revive = (_, value) => (value?.applied_index ? { ...value, ...late } : value);
        JSON.parse = (text) => parse(text, revive);
    }"""
    with tour.owner_page("#/cluster") as page:
        page.evaluate(pretend)
        expect(page.locator("li.node")).to_contain_text(re.compile(r"Lag\s*300 entries"))


@pytest.mark.long
def test_a_single_pi_has_no_red_problem_and_no_election_to_watch(tour):
    with tour.owner_page("#/cluster") as page:
        expect(page.locator(".alarms:not(.has-problems)")).to_contain_text(
            re.compile("No problems.*cluster of one")
        )
        page.evaluate("location.hash = '#/raft'")
        expect(page.locator(".caption")).to_contain_text("the only node that votes")


@pytest.mark.long
def test_a_proxys_error_page_is_named_and_not_shown(tour):
    with tour.owner_page("#/home") as page:
        page.route("**/v1/session", lambda one: one.fulfill(content_type="text/html", body="<h1>Hi</h1>"))
        page.evaluate("location.hash = '#login=secret'")
        expect(page.locator(".login")).to_contain_text("A proxy answered in place of the node")


def test_a_second_visit_asks_for_no_script_or_style_again(tour):
    with sub_path_proxy(tour.dev.web(1)) as proxy, tour.page(proxy.url) as page:
        expect(card_of(page, "Bedroom window")).to_be_visible()
        # Only these have surely arrived. The other pages follow when a timer ends.
        linked = page.evaluate(
            "[...document.querySelectorAll('link, script')].map((one) => one.href ?? one.src)"
        )
        kept = {url.removeprefix(proxy.url[:-1]) for url in linked if url.endswith((".js", ".css"))}
        assert len(kept) > 30
        assert kept <= set(proxy.paths)
        page.goto("about:blank")
        proxy.paths.clear()
        page.goto(proxy.url)
        expect(card_of(page, "Bedroom window")).to_be_visible()
        assert "/" in proxy.paths
        assert kept.isdisjoint(proxy.paths)


@pytest.mark.long
def test_a_page_that_misses_a_module_loads_the_version_of_the_node_that_answers(tour, tmp_path):
    with (
        Node("other", tmp_path / "other", program=Program.variant("other_pages")) as other,
        sub_path_proxy(tour.dev.web(1)) as proxy,
        tour.page("about:blank", troubles_allowed=True) as page,
    ):
        other.serve()
        # The page must not fetch its other modules ahead.
        page.add_init_script(
            "{ const set = setTimeout; setTimeout = (run, ms) => ms === 5000 || set(run, ms); }"
        )
        page.goto(proxy.url)
        expect(card_of(page, "Bedroom window")).to_be_visible()
        entry = page.locator("script").get_attribute("src")
        proxy.node_url = f"http://{other.web_address}"
        page.evaluate("location.hash = '#/cluster'")
        expect(page.get_by_role("heading", name="Cluster", exact=True)).to_be_visible()
        assert page.locator("script").get_attribute("src") != entry

        # A module that the page's own version fails to send is no reason to load it again and again.
        page.route("**/raft/raft.js", lambda one: one.abort())
        page.evaluate("location.hash = '#/raft'")
        expect(page.get_by_role("alert")).to_contain_text("The node did not send this page")


def test_home_shows_the_house_and_renames_a_device(tour):
    with tour.owner_page("#/home", "phone") as page:
        expect(page.locator(".cluster-line")).to_contain_text("on this Pi only")
        expect(card_of(page, "Bedroom window")).to_contain_text("Open")
        press(page, "All of Kitchen")
        press(page, "Edit device")
        field(page, "Name").fill("Galley")
        save(page)
        expect(card_of(page, "Galley")).to_contain_text("°C")


def test_home_shows_the_age_of_a_value_whose_silence_is_in_doubt(tour):
    hour = int(time.time()) // 3600 - 480_000
    write_hourly(tour, "gauge", "pressure", {hour - 5: 5.0, hour - 3: 5.1})
    with tour.owner_page("#/home", "phone") as page:
        expect(card_of(page, "gauge").locator(".age")).to_contain_text("h ago")
    tour.command("series", "delete", "gauge", "pressure", "--yes")


LONG_NUMBERS_BROKEN = """(cells) => cells.flatMap((cell) => {
  const walker = document.createTreeWalker(cell, NodeFilter.SHOW_TEXT);
  const broken = [];
  while (walker.nextNode()) {
    for (const word of walker.currentNode.data.matchAll(/[-\\d,.]{9,}/g)) {
      const range = new Range();
      range.setStart(walker.currentNode, word.index);
      range.setEnd(walker.currentNode, word.index + word[0].length);
      const [line, ...more] = range.getClientRects();
      if (more.length || line.right > cell.closest(".card").getBoundingClientRect().right) broken.push(word[0]);
    }
  }
  return broken;
})"""


@pytest.mark.long
def test_a_long_number_stays_on_one_line(tour):
    values = {"a": "999999999999", "b": "1000000000002", "c": "-9007199254740991", "d": "123456789"}
    for name, value in values.items():
        for metric in ("x", "y"):
            line = f"{metric},sensor=wide-{name} value={value}"
            httpx.post(
                f"{tour.dev.web(1)}/write", content=line, trust_env=False, verify=False
            ).raise_for_status()
    for address in ("#/home?q=wide", "#/sensors?q=wide"):
        with tour.owner_page(address) as page:
            expect(page.locator(".num", has_text=re.compile(r"\d,\d{3},\d"))).to_have_count(8)
            for width in (1200, 1060, 700, 390, 320):
                page.set_viewport_size({"width": width, "height": 900})
                assert page.locator(".num").evaluate_all(LONG_NUMBERS_BROKEN) == [], (address, width)
    for name in values:
        for metric in ("x", "y"):
            tour.command("series", "delete", f"wide-{name}", metric, "--yes")


@pytest.mark.long
def test_home_gives_several_devices_a_room(tour):
    with tour.owner_page("#/home", "phone") as page:
        press(page, "Give devices a room")
        field(page, "Room").fill("Upstairs")
        field(page, "Find devices").fill("bedroom")
        expect(page.get_by_role("checkbox")).to_have_count(2)
        press(page, "Tick all")
        keep_toasts(page)
        press(page, "Move 2 devices")
        expect(page.locator(".toast")).to_have_text("2 devices moved to Upstairs.")
        press(page, "Close")
        expect(page.locator(".room", has_text="Upstairs").locator(".group")).to_have_count(2)


@pytest.mark.long
def test_a_device_is_replaced_and_deleted_on_a_phone(tour):
    lines = "pump,site=oldpump power_W=90 1700000000\npump,site=newpump watts_kW=0.08 1700000100"
    httpx.post(
        f"{tour.dev.web(1)}/write?precision=s", content=lines, trust_env=False, verify=False
    ).raise_for_status()
    tour.command("policy", "set", "*newpump*", "--keep", "100y")
    with tour.owner_page("#/home?q=pump", "phone") as page:
        page.get_by_role("button", name=re.compile("All of .*oldpump")).click()
        press(page, "Replace device")
        choice = field(page, "New device")
        choice.select_option(choice.locator("option", has_text="newpump").get_attribute("value"))
        expect(page.get_by_role("list", name="Pairs")).to_contain_text("Old readings are converted")
        expect(page.get_by_role("dialog").last).to_contain_text("newpump/* gets the longer retention")
        press(page, "Replace")
        expect(page.get_by_role("dialog")).to_contain_text([re.compile("was replaced by")])
        press(page, "Delete device")
        expect(page.get_by_role("dialog").last).to_contain_text(re.compile("1 reading .* earlier history of"))
        press(page, "Delete")
        expect(page.get_by_role("dialog")).to_contain_text(["no series any more"])


@pytest.mark.long
def test_the_home_of_an_empty_cluster_shows_a_problem(tour):
    pretend = """() => {
        const parse = JSON.parse;
        const clash = { code: "name_clash", text: "name: another cluster", stops_writes: false };
        JSON.parse = (text) => parse(text, (key, value) => (key === "problems" ? [clash] : value));
    }"""
    with tour.owner_page("#/settings", "phone") as page:
        empty = {"series_count": 0, "hidden_count": 0, "is_behind": False}
        page.route("**/api/v1/home*", lambda route: route.fulfill(json=route.fetch().json() | empty))
        page.evaluate("location.hash = '#/home'")
        expect(page.get_by_role("heading", name="Connect your first sensor")).to_be_visible()
        expect(page.locator(".cluster-line")).to_be_hidden()
        page.evaluate(pretend)
        expect(page.locator(".cluster-line:visible")).to_contain_text("another cluster")
        page.unroute_all(behavior="ignoreErrors")


@pytest.mark.long
def test_a_name_cannot_turn_the_direction_of_its_value(tour):
    line = "shed\u202e,room=a\u2067 level=20"
    httpx.post(
        f"{tour.dev.web(1)}/write", content=line.encode(), trust_env=False, verify=False
    ).raise_for_status()
    for address in ("#/home", "#/sensors?q=shed"):
        with tour.owner_page(address) as page:
            expect(page.locator("main")).to_contain_text(re.compile(r"hed\\u202e"))
            assert not re.search("[\u202e\u2067]", page.locator("main").text_content())


def test_sensors_finds_a_series_and_renames_it(tour):
    with tour.owner_page("#/sensors?q=cellar+humidity") as page:
        expect(page.locator("tbody td.num.wide")).to_have_text(re.compile(r"^[1-9]"))
        press(page, "Edit Cellar Humidity")
        field(page, "Name").fill("Damp")
        save(page)
        expect(page.locator("tbody a")).to_have_text(["Cellar Damp"])


def test_chart_draws_each_kind_of_series_and_sets_an_alarm(tour):
    with tour.owner_page(route(FREEZER, ENERGY, WINDOW)) as page:
        expect(page.locator(".u-over")).to_have_count(3)
        page.locator(".u-over").first.hover()
        expect(page.locator(".tip")).to_contain_text("°C")
        press(page, "Alarm on this: Freezer Temperature")
        field(page, "Limit").fill("-10")
        page.get_by_label("Also fire when it sends nothing").check()
        submit(page)
        expect(page.locator(".chart-note")).to_contain_text("fires above -10")
        listed = page.evaluate("fetch('/api/v1/alarms').then((answer) => answer.json())")["alarms"]
        assert [one["alarm"]["name"] for one in listed if "silent_nano" in one["alarm"]] == [
            "Freezer Temperature silent"
        ]
        open_menu(page, "Freezer")
        press(page, "Remove from the chart: Freezer Temperature")
        expect(page.locator(".u-over")).to_have_count(2)
        expect(page.locator(".plot")).to_be_focused()


def test_wall_shows_a_saved_view_with_its_cost_to_a_display(tour):
    # The meter counts 9.6 kWh a day.
    with tour.owner_page(f"{route(ENERGY)}&period=day&back=1&vs=previous", "phone") as page:
        page.get_by_role("button", name="Prices of").tap()
        field(page, "From").fill("2020-01-01")
        field(page, "Price per kWh").fill("0")
        field(page, "Charge per day").fill("1,25")
        field(page, "Currency").fill("eur")
        submit(page)
        press(page, "Save view")
        field(page, "Name").fill("Day & night")
        submit(page)
        with page.expect_download() as download:
            press(page, "Download CSV")
        assert download.value.suggested_filename.startswith("Day & night 2")
        page.get_by_role("link", name="Home", exact=True).tap()
        expect(page.locator(".view-card .totals")).to_contain_text("Cost€1.25")
        page.get_by_role("link", name="Settings").tap()
        press(page, "Add a display")
        press(page, "Make its link")
        link = page.locator("dialog code").inner_text()
    with tour.page(link) as display:
        expect(display.locator(".wall .totals")).to_contain_text("Cost€1.25")
        assert display.evaluate(ROLE) == "read-only"


@pytest.mark.long
def test_chart_strikes_a_spike_and_undoes_it(tour):
    lines = (
        f"level,sensor=tank value={9999 if at == 70 else 50 + at % 5} {(480_000 + at) * 3600}"
        for at in range(100)
    )
    httpx.post(
        f"{tour.dev.web(1)}/write?precision=s", content="\n".join(lines), trust_env=False, verify=False
    ).raise_for_status()
    with tour.owner_page(route("tank\nlevel", **HUNDRED_HOURS), "phone") as page:
        thumb = Thumb(page)
        thumb.tap("Correct")
        thumb.mark(0.3 * YEAR_DAYS)
        thumb.tap("This reading is wrong")
        thumb.see("50 to 54")
        thumb.save()
        expect(figure(page, "Maximum")).to_have_text("54")
        page.get_by_text("1 correction applies").tap()
        show_struck(page)
        area = page.locator(".plot .u-over")
        area.tap(position={"x": 0.7 * area.bounding_box()["width"], "y": 20})
        expect(page.locator(".tip")).to_contain_text("9,999, struck")
        thumb.tap("Undo")
        submit(page, "Undo")
        expect(figure(page, "Maximum")).to_have_text("9,999")


def write_hourly(tour, sensor: str, metric: str, values: dict[int, float]) -> None:
    lines = (
        f"{metric},sensor={sensor} value={value} {(480_000 + at) * 3600}" for at, value in values.items()
    )
    address = f"{tour.dev.web(1)}/write?precision=s"
    httpx.post(address, content="\n".join(lines), trust_env=False, verify=False).raise_for_status()


@pytest.mark.long
def test_chart_hides_the_error_values_of_a_probe_without_typing(tour):
    write_hourly(tour, "coop", "temperature_celsius", dict.fromkeys(range(100), 5) | {20: -127, 70: 85})
    with tour.owner_page(route("coop\ntemperature_celsius", **HUNDRED_HOURS), "phone") as page:
        thumb = Thumb(page)
        thumb.tap("Hide these")
        thumb.save()
        expect(figure(page, "Minimum")).to_have_text(re.compile(r"^5\s°C"))
        expect(page.locator(".findings")).to_be_empty()
        thumb.tap("Correct")
        thumb.mark(0.3 * YEAR_DAYS)
        expect(thumb.sheet.locator(".marked strong")).to_contain_text("85")
        thumb.tap("Values outside a range")
        thumb.save()
        expect(figure(page, "Maximum")).to_have_text(re.compile(r"^5\s°C"))


@pytest.mark.long
def test_the_plot_of_a_bill_begins_in_the_upper_half_of_a_phone(tour):
    prices = {"in1": "0.2", "in2": "0.3", "out1": "-0.1", "out2": "-0.1"}
    for name, price in prices.items():
        rise = 500 if name.startswith("in") else 200
        write_hourly(
            tour, "grid", f"{name}_wh_total", {at: rise * min(max(at - 9, 0), 50) for at in range(100)}
        )
        tour.command(
            *("price", "set", "grid", f"{name}_wh_total", "--from=2020-01-01"),
            *(f"--price={price}", "--per-day=1", "--currency=EUR"),
        )
    names = (f"grid\n{name}_wh_total" for name in prices)
    with tour.owner_page(route(*names, **HUNDRED_HOURS, vs="previous"), "phone") as page:
        press(page, "Add up")
        expect(page.locator(".totals")).to_contain_text(re.compile(r"Bought50\skWh.*Sold20\skWh.*Cost"))
        assert page.locator(".u-over").bounding_box()["y"] < page.viewport_size["height"] / 2


@pytest.mark.long
def test_a_finger_marks_a_span_across_a_continue_and_a_second_save_adds_only_the_rest(tour):
    write_hourly(tour, "oldwell", "level", dict.fromkeys(range(50), 5))
    write_hourly(tour, "well", "level", dict.fromkeys(range(50, 100), 6))
    tour.command("correction", "continue", "well", "level", "--from", "oldwell", "level")
    address = route("well\nlevel", **HUNDRED_HOURS)
    with tour.owner_page(address, "phone", troubles_allowed=True) as page:
        thumb = Thumb(page)
        thumb.tap("Correct")
        swipe(page, (thumb.at(0.605 * YEAR_DAYS), thumb.at(0.305 * YEAR_DAYS)))
        thumb.tap("These readings are wrong")
        thumb.see("(in oldwell level)")
        sent = []

        def lose_second_answer(request) -> None:
            sent.append(request.fetch())
            request.abort() if len(sent) == 2 else request.fulfill(response=sent[-1])

        page.route("**/AddCorrection", lose_second_answer)
        thumb.tap("Save")
        expect(thumb.sheet).to_contain_text("confirmed only 1 of 2 parts")
        thumb.save()
        assert len(sent) == 4
        expect(page.get_by_text("3 corrections apply")).to_be_visible()
    asked = {"sensor": "well", "metric": "level", "start": 480_000 * 3_600_000, "end": 480_100 * 3_600_000}
    chart = httpx.get(f"{tour.dev.web(1)}/api/v1/chart", params=asked, trust_env=False, verify=False).json()
    assert [time / 3_600_000 - 480_000 for time in chart["times_ms"]] == [*range(40), *range(70, 100)]


def test_a_delete_takes_the_roll_ups_and_leaves_a_name_that_only_looks_like_one(tour):
    for metric in ("depth", "depth@1h.mean", "depth@2x.mean"):
        write_hourly(tour, "pond", metric, {0: 1})
    write_hourly(tour, "lake", "depth", {1: 1})
    tour.command("correction", "continue", "lake", "depth", "--from", "pond", "depth")
    with tour.owner_page(route("pond\ndepth")) as page:
        open_menu(page)
        page.get_by_role("button", name=re.compile("^Edit")).click()
        press(page, "Delete series")
        expect(page.get_by_role("dialog").last).to_contain_text(
            re.compile("and all roll-ups.*earlier history of lake/depth")
        )
        keep_toasts(page)
        press(page, "Delete")
        expect(page.locator(".toast")).to_contain_text("is deleted")
    # The page's own list of names may be some seconds old.
    left = tour.dev.rows("series", "list", "pond")
    assert [each["metric"] for each in left] == ["depth@2x.mean"]


@pytest.mark.long
def test_a_line_stays_cut_where_another_has_points(tour):
    column = """async () => {
        const { columnAt } = await import(new URL("chart/lines.js", document.scripts[0].src));
        return columnAt([1, 2, 3, 4, 5], new Map([[1, 7], [3, null], [5, 8]])).map(String);
    }"""
    with tour.owner_page("#/chart") as page:
        assert page.evaluate(column) == ["7", "undefined", "null", "null", "8"]


@pytest.mark.long
def test_back_skips_the_step_of_a_dialog_also_after_a_reload(tour):
    with tour.owner_page("#/settings") as page:
        page.get_by_role("link", name="Home", exact=True).click()
        press(page, "All of Bedroom")
        page.get_by_role("dialog").get_by_role("link", name="Temperature").click()
        expect(page.locator(".u-over")).to_be_visible()
        page.reload()
        for title in ("Home", "Settings"):
            page.go_back()
            expect(page).to_have_title(f"{title} · Raftberry")


def test_alarms_adds_a_target(tour):
    with receiving() as receiver, tour.owner_page("#/alarms") as page:
        press(page, "Add target")
        field(page, "Send by").select_option("Webhook")
        field(page, "Webhook address").fill(f"{receiver.url}/hook")
        field(page, "Name").fill("hook")
        submit(page)
        expect(card(page, "hook")).to_be_visible()


def test_connect_makes_a_token_and_shows_what_arrives_with_it(tour):
    with tour.owner_page("#/connect?with=program") as page:
        press(page, "Make the token")
        assert run(shown(page, "Command")) == 0
        expect(row(page, "Arrived").filter(has_text="12.5")).to_be_visible()


@pytest.mark.long
def test_the_sdks_program_runs_as_it_is_shown(tour, tmp_path):
    with tour.owner_page("#/connect?with=python") as page:
        press(page, "Make the token")
        words = [sys.executable, "-c", shown(page, "pump.py")]
        with subprocess.Popen(
            words, cwd=tmp_path, env={"PYTHONPATH": str(ROOT / "clients/python")}
        ) as program:
            try:
                expect(row(page, "Arrived")).to_contain_text("by gRPC")
            finally:
                program.terminate()
        tour.inspect(page, "connect-python", full=True)


@pytest.mark.long
def test_chart_leads_from_its_maximum_to_the_readings_in_a_file(tour):
    write_hourly(tour, "boiler", "bar", dict.fromkeys(range(12_000), 3.1) | {700: 8.45})

    def rows() -> list[str]:
        with page.expect_download() as download:
            press(page, "Download CSV")
        return [line.partition(",")[2] for line in download.value.path().read_text().splitlines()]

    address = route("boiler\nbar", span=12_000 * 3_600_000, end=492_000 * 3_600_000)
    with tour.owner_page(address, "phone") as page:
        keep_toasts(page)
        assert "3.545833333,3.1,8.45" in rows()
        expect(page.locator(".toast")).to_contain_text("means and extremes")
        span = page.locator(".plot-head h2")
        whole = span.inner_text()
        page.route("**/api/v1/chart?*", lambda _: None)
        page.get_by_title("Zoom in on the maximum").press("Enter")
        expect(page.get_by_text("Loading …")).to_be_visible()
        page.unroute("**/api/v1/chart?*")
        expect(page.get_by_text("Loading …")).to_be_hidden()
        expect(span).not_to_have_text(whole)
        assert rows()[1:] == ["3.1"] * 350 + ["8.45"] + ["3.1"] * 349


def test_keys_changes_only_the_revision_that_it_has_shown(tour):
    with Client(tour.dev.endpoints, timeout_s=120) as client:
        client.put("pump/limit", "<b>4</b>", ttl_s=86_400)
        client.put("pump/table", b"\xff\0")
        for number in range(5):
            client.put(f"well/{number}", bytes(256 << 10))
        with tour.owner_page("#/keys", "phone", troubles_allowed=True) as page:
            expect(page.locator(".items li")).to_have_count(7)
            page.get_by_label("Keys that begin with").fill("pump/")
            expect(page.locator(".items li")).to_contain_text(["<b>4</b>", "Binary, 2 bytes"])
            expect(page.locator(".items li").first).to_contain_text(re.compile(r"Changed .*\d:\d\d.* by \w+"))
            press(page, "Change pump/table")
            press(page, "Done")
            press(page, "Change pump/limit")
            field(page, "Value").fill("3")
            client.put("pump/limit", "5", ttl_s=86_400)
            press(page, "Save")
            expect(page.get_by_role("dialog")).to_contain_text("changed or deleted meanwhile")
            press(page, "Cancel")
            expect(page.locator(".key-value")).to_have_text("5")
            press(page, "Change pump/limit")
            field(page, "Value").fill("3,5 °")
            press(page, "Save")
            expect(page.locator(".key-value")).to_have_text("3,5 °")
        found = [(one.value, one.ttl_s) for one in client.entries("pump/")]
        assert found == [("3,5 °".encode(), 86_400), (b"\xff\0", 0)]


def test_keys_shows_a_lock_as_a_lock_and_a_browser_by_its_name(tour):
    with (
        Client(tour.dev.endpoints, timeout_s=120) as client,
        client.lock("mixer/controller", ttl_s=3_600),
        tour.owner_page("#/keys", "phone") as page,
    ):
        page.get_by_label("Keys that begin with").fill("mixer/")
        press(page, "Add a key")
        field(page, "Key").fill("mixer/speed")
        field(page, "Value").fill("40")
        press(page, "Save")
        rows = page.locator(".items li")
        expect(rows).to_contain_text(
            [re.compile(rf"lock Held by .* pid {os.getpid()} since .*\d:\d\d"), "by Chrom"]
        )
        expect(rows.first.get_by_role("button")).to_have_text(["Delete"])
        tour.inspect(page, "keys-lock")
        press(page, "Delete the lock mixer/controller")
        expect(page.get_by_role("dialog")).to_contain_text("Both may act at the same time")
        tour.inspect(page, "keys-lock-delete")
        # A renewal while the dialog is open.
        client.put("mixer/controller", client.get("mixer/controller").value, ttl_s=3_600)
        press(page, "Delete the lock")
        expect(rows).to_have_count(1)
        client.delete("mixer/speed")


@pytest.mark.long
def test_keys_are_added_and_deleted_and_a_token_is_granted_them(tour):
    with tour.owner_page("#/keys", "phone") as page:
        press(page, "Add a key")
        field(page, "Key").fill("valve/target")
        field(page, "Value").fill("40")
        press(page, "Save")
        expect(page.locator(".items")).to_contain_text("valve/target")
        tour.inspect(page, "keys")
        press(page, "Delete valve/target")
        press(page, "Delete")
        expect(page.locator(".keys")).not_to_contain_text("valve/target")
        page.evaluate("location.hash = '#/settings'")
        press(page, "Add a token")
        field(page, "Name").fill("valve")
        field(page, "Keys").select_option("read keys")
        field(page, "Of these keys").fill("valve/*")
        press(page, "Make the token")
        press(page, "Done")
        expect(part(page, "Tokens")).to_contain_text(
            re.compile(r"reads keys valve/\*.*No use seen since it was made")
        )


def test_a_token_is_not_called_unused_while_a_node_is_silent(tour):
    with tour.owner_page("#/settings") as page:
        silent = {"silent_peers": ["pi-3"]}
        page.route("**/ListTokens", lambda route: route.fulfill(json=route.fetch().json() | silent))
        press(page, "Add a token")
        field(page, "Name").fill("attic")
        press(page, "Make the token")
        press(page, "Done")
        expect(part(page, "Tokens")).to_contain_text("since it was made, but it may have been used at pi-3.")
        expect(part(page, "Tokens")).not_to_contain_text("all uses")
        page.unroute_all(behavior="wait")


def test_settings_adds_an_mqtt_user(tour):
    with tour.owner_page("#/settings") as page:
        press(page, "Add an MQTT user")
        field(page, "Name").fill("plug")
        press(page, "Make the user")
        press(page, "Done")
        expect(part(page, "MQTT users")).to_contain_text("plug")


@pytest.mark.long
def test_settings_shows_what_fills_the_store(tour):
    write_hourly(tour, "mill", "force", {-hour: hour**0.5 for hour in range(20_000)})
    with tour.owner_page("#/settings", "phone") as page:
        expect(part(page, "Keeping readings").locator(".sizes")).to_contain_text("mill/force")


@pytest.mark.long
def test_settings_says_what_the_removal_of_a_rule_deletes(tour):
    write_hourly(tour, "cistern", "level", {0: 1, 1: 2})
    tour.command("policy", "set", "cistern/level", "--keep", "100y", "--rollup", "1h")
    tour.command("policy", "set", "cistern", "--keep", "30d")
    with tour.owner_page("#/settings", "phone") as page:
        page.get_by_role("button", name="Remove cistern/level").tap()
        expect(page.get_by_role("dialog")).to_contain_text(
            re.compile("kept for 30 days.*roll-up of 1 hour ends.*2 readings of 1 series will be deleted")
        )
        expect(page.get_by_role("dialog")).to_contain_text("longest history goes from cistern/level (1 hour)")
        press(page, "Remove it and delete old readings")
        expect(part(page, "Keeping readings").locator(".items")).not_to_contain_text("cistern/level")


@pytest.mark.long
def test_settings_says_that_a_longer_pattern_keeps_its_series(tour):
    write_hourly(tour, "icebox", "coldness", {0: 1})
    tour.command("policy", "set", "*/coldness", "--keep", "100y")
    with tour.owner_page("#/settings", "phone") as page:
        press(page, "Add a rule")
        page.get_by_label("Sensors").fill("icebox")
        press(page, "Continue")
        expect(page.get_by_role("dialog")).to_contain_text(
            "1 series also follows the policy */coldness, which keeps readings for 100 years"
        )
        expect(page.get_by_role("dialog")).not_to_contain_text("display names")
    tour.command("policy", "delete", "*/coldness")


def test_cluster_shows_the_node_and_its_graphs(tour):
    with tour.owner_page("#/cluster") as page:
        expect(page.locator("li.node .pill.lead")).to_have_count(1)
        expect(page.locator("canvas").first).to_be_visible()


def test_only_an_owner_gets_the_support_bundle_from_the_cluster_page(tour):
    with tour.owner_page("#/cluster", "phone") as page:
        with page.expect_download(timeout=120_000) as download:
            press(page, "Download a support bundle")
        assert download.value.suggested_filename.endswith(".tar.gz")
        with tarfile.open(download.value.path()) as archive:
            assert "raftberry-support/sensors.json" in archive.getnames()
    with tour.page(f"{tour.dev.web(1)}/#/cluster") as page:
        expect(page.locator("li.node")).to_have_count(1)
        expect(part(page, "Support")).to_have_count(0)


@pytest.mark.long
def test_cluster_shows_no_figures_of_a_node_that_takes_no_part(tour):
    pretend = """() => {
        const parse = JSON.parse;
        JSON.parse = (text) => parse(text, (key, value) => (key === "role" ? "joining" : value));
    }"""
    with tour.owner_page("#/cluster", "phone") as page:
        figures = page.get_by_text(re.compile("^(Readings written|Stored)$"))
        expect(figures).to_have_count(2)
        page.evaluate(pretend)
        expect(page.locator("li.node .pill")).to_have_text("joining")
        expect(figures).to_have_count(0)


def test_raft_shows_the_log_and_pauses(tour):
    with tour.owner_page("#/raft") as page:
        expect(page.locator(".stage .lead")).to_have_count(1)
        expect(page.locator(".cell.committed").first).to_be_visible()
        press(page, "Pause")
        expect(page.get_by_role("button", name="Play", exact=True)).to_be_visible()


def test_login_tells_a_visitor_the_command(tour):
    with tour.page(f"{tour.dev.web(1)}/#/login") as page:
        expect(page.locator(".login code")).to_have_text("sudo raftberry login")


def test_the_theme_and_the_links_are_there_before_the_node_answers(tour):
    with tour.page(f"{tour.dev.web(1)}/healthz") as page:
        page.emulate_media(color_scheme="dark")
        page.route("**/api/v1/session", lambda _: None)
        page.goto(tour.dev.web(1))
        assert page.locator("html").get_attribute("data-theme") == "dark"
        expect(page.get_by_role("link", name="Settings")).to_be_visible()


def test_every_script_loads_and_every_page_has_a_test_here(tour):
    with tour.page(f"{tour.dev.web(1)}/#/nothing") as page:
        expect(page.get_by_role("heading", name="No such page")).to_be_visible()
        scripts = [f"/{path}" for path in load_static() if re.fullmatch(r"assets/.*\.js", path)]
        page.evaluate("(scripts) => Promise.all(scripts.map((path) => import(path))).then(() => {})", scripts)
        quoting = (
            "(name) => import('/shell.js').then((shell) => shell.shellCommand('x', [name], ['-t', name]))"
        )
        name = "-anna's $(id)"
        assert shlex.split(page.evaluate(quoting, name)) == ["x", "-t", name, "--", name]
        links = page.locator(".top nav a").evaluate_all("(links) => links.map((link) => link.hash.slice(2))")
    assert set(links) <= set(re.findall(r"test_([a-z]+)_", " ".join(globals())))


@pytest.mark.long
def test_save_does_not_repeat_the_refusal_of_a_preview(tour):
    write_hourly(tour, "cistern", "level", dict.fromkeys(range(100), 6))
    address = route("cistern\nlevel", **HUNDRED_HOURS)
    with tour.owner_page(address, "phone", troubles_allowed=True) as page:
        thumb = Thumb(page)
        thumb.tap("Correct")
        swipe(page, (thumb.at(0.6 * YEAR_DAYS), thumb.at(0.3 * YEAR_DAYS)))
        tour.command("series", "delete", "cistern", "level", "--yes")
        thumb.tap("These readings are wrong")
        refusals = thumb.sheet.locator("form").get_by_text("no series")
        expect(refusals).to_have_count(1)
        with page.expect_request_finished(lambda request: "/preview" in request.url):
            thumb.tap("Save")
        expect(thumb.sheet.get_by_role("button", name="Save")).to_be_enabled()
        expect(refusals).to_have_count(1)
