"""The costs, estimates and spans of the page Chart, in Chromium on a real node."""

from __future__ import annotations

import csv
import re

import pytest
from playwright.sync_api import expect

from tests.system.browser.alarms import submit
from tests.system.browser.chart import choose_span, route
from tests.system.browser.tour import field, press
from tests.web.shared_page import go, write

pytestmark = pytest.mark.process

HOUR_S, HOUR_MS = 3_600, 3_600_000
BEGIN_S = 480_000 * HOUR_S
METERS = ("house\nenergy_kwh_total", "plug\nenergy_kwh_total")


@pytest.fixture(scope="module", autouse=True)
def readings(tour):
    """Store a house that uses 6 kWh an hour, a plug that uses 3 of them, and a tank of which only roll-ups are left."""
    lines = [
        f"energy_kwh_total,sensor={sensor} value={at * rise} {BEGIN_S + at * 600}"
        for sensor, rise in (("house", 1), ("plug", 0.5))
        for at in range(600)
    ]
    lines += [f"shake,sensor=pump value={at % 3} {BEGIN_S + at * 600}" for at in range(600)]
    for hour in range(8):
        statistics = {"min": 1, "mean": 2, "max": 99 if hour == 1 else 3, "count": "60i"}
        time = BEGIN_S + hour * HOUR_S
        lines += [f"level@1h.{name},sensor=tank value={value} {time}" for name, value in statistics.items()]
        statistics = {
            "min": 5,
            "mean": 1002.5 if hour == 1 else 5,
            "max": 2000 if hour == 1 else 5,
            "count": "60i",
        }
        lines += [f"power@1h.{name},sensor=oven value={value} {time}" for name, value in statistics.items()]
    lines += [f"power,sensor=oven value=5 {BEGIN_S + 8 * HOUR_S + at * 60}" for at in range(60)]
    lines += [f"energy,sensor=lamp value={at * 100} {BEGIN_S + at * 600}" for at in range(600)]
    assert write(tour, "\n".join(lines)) == 204
    tour.command("series", "set", "oven", "power", "--unit=W")
    tour.command("series", "set", "lamp", "energy", "--unit=Wh", "--kind=meter")
    for name in (*METERS, "lamp\nenergy"):
        tour.command("price", "set", *name.split(), "--from=2020-01-01", "--price=0.5", "--currency=EUR")


def span(first_hour: float, last_hour: float) -> dict[str, int]:
    return {
        "span": round((last_hour - first_hour) * HOUR_MS),
        "end": round(BEGIN_S * 1_000 + last_hour * HOUR_MS),
    }


def downloaded(page) -> dict[str, list[str]]:
    """Return the cells of each column of the chart's file that are not empty."""
    with page.expect_download() as download:
        press(page, "Download CSV")
    header, *rows = csv.reader(download.value.path().read_text("utf-8-sig").splitlines())
    return {name: [row[at] for row in rows if row[at]] for at, name in enumerate(header)}


def costs_in_file(page) -> list[float]:
    return [sum(map(float, cells)) for name, cells in downloaded(page).items() if "(EUR)" in name]


def test_meters_side_by_side_have_a_cost_each_and_a_sum_only_when_added_up(page):
    go(page, route(*METERS, **span(2, 12), days=1))
    totals = page.locator(".totals")
    expect(totals).to_contain_text(re.compile(r"cost€30\.00.*cost€15\.00$"))
    assert costs_in_file(page) == [30, 15]
    press(page, "Add up")
    expect(totals).to_contain_text(re.compile(r"kWhCost€45\.00$"))
    assert costs_in_file(page) == [30, 15, 45]


def test_a_meter_in_wh_beside_one_in_kwh_has_all_statistics_in_kwh(page):
    go(page, route(METERS[0], "lamp\nenergy", **span(2, 12), days=1))
    expect(page.locator(".series-card dd").filter(has_text=re.compile("Wh|€"))).to_contain_text(
        [re.compile(f"^{text}") for text in (r"6\skWh", r"€3\.00", r"0\.6\skWh", r"0\.6\skWh", r"7\.2\skWh")]
    )
    assert costs_in_file(page) == pytest.approx([30, 3])
    assert [cells for name, cells in downloaded(page).items() if "(kWh)" in name] == [
        ["6"] * 10,
        ["0.6"] * 10,
    ]


def test_a_span_too_short_for_bars_has_its_costs(page):
    go(page, route(*METERS, **span(2, 3)))
    expect(page.locator(".totals")).to_contain_text(re.compile(r"cost€3\.00.*cost€1\.50$"))
    assert costs_in_file(page) == [3, 1.5]


def test_a_span_that_cuts_a_roll_up_has_one_maximum_and_marks_it_as_an_estimate(page):
    go(page, route("tank\nlevel", **span(1.75, 5.75)))
    maximum = page.locator(".series-card dl > div", has_text="Maximum")
    expect(maximum).to_contain_text(re.compile(r"Maximum\s*3.*Estimated"))
    expect(page.locator(".chart-note")).to_contain_text("the span cuts a roll-up")
    *_, maxima, notes = downloaded(page).values()
    assert (set(maxima), notes) == ({"3"}, ["estimated"])


@pytest.mark.parametrize("look", ["line", "hour"])
def test_a_mean_with_the_share_of_a_cut_roll_up_is_marked_and_below_the_maximum(page, look):
    go(page, route("oven\npower", **span(1 + 40 / 60, 5), days=1) + f"&as={look}")
    statistics = page.locator(".series-card dl")
    expect(statistics).to_contain_text(re.compile(r"Mean\s*104\.8\sW⚠\sEstimated"))
    if look == "line":
        expect(statistics).to_contain_text(re.compile(r"Maximum\s*2,000\sW⚠\sEstimated"))


def test_a_typed_span_shows_its_times_and_survives_other_bars_and_a_save(page):
    go(page, route(METERS[0], **span(2, 12)))
    choose_span(page, "From … to …")
    typed = {"First day": "2024-10-04", "From": "6:15", "Last day": "2024-10-11", "Until": "7:45"}
    for name, text in typed.items():
        field(page, name).fill(text)
    submit(page, "Show")
    title, times = page.locator(".plot-head h2"), re.compile(r"4.*6:15.*11.*7:45")
    expect(title).to_have_text(times)
    look = page.get_by_role("combobox", name="Show as")
    for per in ("month", "hour"):
        with page.expect_response(lambda response, per=per: f"per={per}" in response.url):
            look.select_option(per)
        expect(page.locator(".plot-loading")).to_be_empty()
        expect(look).to_have_value(per)
        expect(title).to_have_text(times)
    press(page, "Save view")
    field(page, "Name").fill("Week")
    submit(page)
    expect(page).to_have_url(re.compile("view=Week&.*days=1"))
    expect(page.locator(".plot-loading")).to_be_empty()
    expect(title).to_have_text(times)


def test_rms_survives_a_change_of_the_span(page):
    go(page, route("pump\nshake", **span(2, 12)) + "&as=rms")
    expect(page.get_by_role("combobox", name="Show as")).to_have_value("rms")
    choose_span(page, "Week")
    expect(page).to_have_url(re.compile("period=week.*as=rms"))
