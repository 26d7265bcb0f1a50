"""What a chart computes in the browser: common units, charges per day, the earlier period, and its spreadsheet."""

from __future__ import annotations

import colorsys
import re
from pathlib import Path
from typing import Any

import pytest

from tests.web.page_scripts import STATIC, as_script, run_script

pytestmark = pytest.mark.slow

PRELUDE = """
  import { areTariffs, partsAt, stacksOf } from "./chart/bars.js";
  import { caption, localTime } from "./chart/caption.js";
  import { billOf, billText, money } from "./chart/costs.js";
  import { alignedBars, earlierOf } from "./chart/earlier.js";
  import { earlierPart } from "./chart/load.js";
  import { linePanel } from "./chart/lines.js";
  import { typedRange } from "./chart/typed-range.js";
  import { periodAt } from "./chart/spans.js";
  import { spreadsheetOf } from "./chart/spreadsheet.js";
  import { sharesOf, stateColoursOf, statesOf } from "./chart/timeline.js";
  import { totalsOf } from "./chart/totals.js";
  import { inCommonUnits } from "./chart/units.js";
  import { View } from "./chart/view.js";
  const at = (text) => new Date(text.length > 10 ? text : `${text}T00:00`).getTime();
  const clock = (time) => localTime(time).slice(0, 16).replace(" 00:00", "");
  const meter = (edges, counted, more) => ({
    title: "M", unit: "kWh", base_unit: "kWh", unit_size: 1, limits: [], caveats: [], increase: 1,
    covered_ms: [-Infinity, Infinity], covered_share: 1,
    bars: { edges_ms: edges.map(at), counted, after_gap: [] }, ...more,
  });
  const charged = (edges, charge, { connection = "", ...more } = {}) => meter(edges, edges.slice(1).map(() => 0), {
    costs: { currency: "EUR", connection, priced: [], unpriced: [], charges: [[at("2026-01-01"), charge]] }, ...more,
  });
"""


def computed(folder: Path, expression: str, language: str = "en_US") -> Any:
    return run_script(
        folder, f"{PRELUDE} const answer = () => {expression};", TZ="Europe/Berlin", LC_ALL=language
    )


def test_a_day_of_any_length_costs_one_charge_and_two_tariffs_pay_it_once(tmp_path: Path) -> None:
    script = """{
      const cost = (meters, now = Infinity) => billOf(meters, now).costs[0].amount;
      const [short, long] = [["2026-03-29", "2026-03-30"], ["2026-10-25", "2026-10-26"]];
      return [
        cost([charged(short, 23)]),
        cost([charged(long, 25)]),
        cost([charged(long, 25)], at("2026-10-25T12:00")),
        cost([charged(["2025-12-01", "2026-01-03"], 1)]),
        cost([charged(short, 2), charged(short, 2)]),
        cost([charged(short, 2), charged(short, 2, { connection: "flat" })]),
        cost([charged(short, 2), charged(short, 2, { unit: "m³", base_unit: "m³" })]),
      ];
    }"""
    assert computed(tmp_path, script) == [23, 25, 13, 2, 2, 4, 4]


def test_only_the_days_that_readings_cover_are_charged(tmp_path: Path) -> None:
    script = """[[at("2026-09-23T15:00"), at("2026-10-03")], null].map((covered_ms) =>
      billOf([charged(["2026-01-01", "2027-01-01"], 1, { covered_ms })], Infinity).costs[0].charges)"""
    assert computed(tmp_path, script) == [10, 0]


def test_a_view_shows_the_price_of_now_and_not_the_last_one(tmp_path: Path) -> None:
    script = """[4e6, 8e6].map((now) => {
      const answer = { unit: "", base_unit: "", times_ms: [0, 3.6e6, 7.2e6], values: [31, 32, 33] };
      const [{ name, value }] = totalsOf({ drawn: [{ answer, look: "line" }], range: [0, 9e6], now }, true);
      return `${name} ${value}`;
    })"""
    assert computed(tmp_path, script) == ["Now 32", "Last 33"]


def test_a_share_compares_only_times_that_both_periods_cover(tmp_path: Path) -> None:
    script = """[[1, 1], [0.5, 1], [1, 0.5]].map(([own, other]) => {
      const edges = ["2026-11-01", "2026-12-01"];
      const answer = meter(edges, [1], { covered_share: own, covered_ms: [edges[0], "2026-11-16"].map(at) });
      const earlier = { same: meter(edges, [2], { increase: 2, covered_share: other }), isCut: true };
      const [{ notes }] = totalsOf({ drawn: [{ answer, earlier }], range: edges.map(at), now: Infinity });
      return notes.join("; ").replace(/\\s*\\u2013\\s*/, "-").replace(/\\s/g, " ");
    })"""
    assert computed(tmp_path, script) == [
        "Covers Nov 1-15, 2026; -50% against 2 kWh by then",
        "Covers Nov 1-15, 2026; Earlier: 2 kWh by then",
        "Covers Nov 1-15, 2026; Earlier: 2 kWh, with readings missing",
    ]


def test_only_the_tariffs_of_one_meter_are_known_to_add_up(tmp_path: Path) -> None:
    cases = {
        ("a:Low tariff usage", "a:High tariff usage"): True,
        ("a:meter tariff1", "a:meter tariff2"): True,
        ("a:Low tariff usage", "a:Low tariff returned"): False,
        ("a:Tariff 1", "b:Tariff 2"): False,
        ("a:Energy", "a:Energy"): False,
    }
    script = f"""{as_script(list(cases))}.map((names) =>
      areTariffs(names.map((name) => ({{ answer: {{ sensor: name[0], title: name.slice(2) }} }}))))"""
    assert computed(tmp_path, script) == list(cases.values())


def test_a_billing_year_keeps_its_days_in_the_address_and_moves_by_years(tmp_path: Path) -> None:
    script = """{
      const [chosen, address] = [new View(new URLSearchParams(), Date.now), new URLSearchParams()];
      chosen.showTyped(at("2024-03-15"), at("2025-03-15"));
      chosen.writeTo(address);
      const view = Object.assign(new View(address, Date.now), { hasMeter: true });
      return [view.range(), (view.pan(-0.5), view.range())].map((range) => range.map(clock));
    }"""
    assert computed(tmp_path, script) == [["2024-03-15", "2025-03-15"], ["2023-03-15", "2024-03-15"]]


def test_the_bars_of_a_meter_keep_the_typed_times(tmp_path: Path) -> None:
    script = """{
      const [chosen, address] = [new View(new URLSearchParams(), Date.now), new URLSearchParams()];
      const typed = [at("2024-03-15") + 7 * 60e3, at("2024-03-15") + 500 * 60e3];
      chosen.showTyped(...typed);
      chosen.writeTo(address);
      const view = Object.assign(new View(address, Date.now), { hasMeter: true });
      return [view.range(), (view.pan(0.5), view.range())].flat().map((time) => (time - typed[0]) / 60e3);
    }"""
    assert computed(tmp_path, script) == [0, 493, 493, 986]


def test_a_column_of_a_timeline_has_the_share_of_each_state(tmp_path: Path) -> None:
    script = """sharesOf([[-1, 0.25, 1, 1], [0.25, 1, 0, 1], [1, 9, 1, 0.125]]
      .map(([begin, end, code, share]) => ({ begin, end, code, share, rest: 0 })), 2, 2).map((each) => [...each])"""
    assert computed(tmp_path, script) == [[0.75, 0.875], [0.25, 0.125]]


def test_money_is_rounded_once_and_zero_has_no_sign(tmp_path: Path) -> None:
    script = """[[106.0849, "EUR"], [106.0851, "EUR"], [-0.004, "EUR"], [1.4996, "JPY"], [0.1249, ""]]
      .map(([amount, currency]) => money(amount, currency))"""
    assert computed(tmp_path, script) == ["€106.08", "€106.09", "€0.00", "¥1", "0.12"]


def test_a_price_without_a_currency_is_in_that_of_the_others(tmp_path: Path) -> None:
    script = """{
      const day = ["2026-02-01", "2026-02-02"];
      const bare = charged(day, -5);
      bare.costs.currency = "";
      return billText(billOf([bare, charged(day, 2)], Infinity));
    }"""
    assert computed(tmp_path, script) == "-€3.00"


def test_a_meter_without_prices_beside_one_with_prices_is_unpriced(tmp_path: Path) -> None:
    script = """{
      const day = ["2026-02-01", "2026-02-02"];
      return [[meter(day, [4])], [meter(day, [4]), charged(day, -2)]].map((some) => billText(billOf(some, Infinity)));
    }"""
    assert computed(tmp_path, script) == ["", "-€2.00 + 4\u00a0kWh unpriced"]


def test_only_meters_of_one_column_share_a_cost_and_each_cost_names_its_meters(tmp_path: Path) -> None:
    script = """{
      const day = ["2026-02-01", "2026-02-02"];
      const [low, high] = ["T1", "T2"].map((title) => charged(day, 2, { title }));
      const gas = charged(day, 2, { title: "Gas", unit: "m³", base_unit: "m³" });
      return [[[low, high], true], [[low, high, gas], true], [[low, meter(day, [4])], false]].map(([some, isStacked]) =>
        totalsOf({ drawn: some.map((answer) => ({ answer })), isStacked, range: [], now: Infinity })
          .flatMap(({ name, value }) => (value.includes("€") ? `${name} ${value}` : [])));
    }"""
    assert computed(tmp_path, script) == [
        ["Cost €2.00"],
        ["T1 + T2: cost €2.00", "Gas: cost €2.00"],
        ["T1: cost €2.00"],
    ]


def test_series_of_one_quantity_get_one_unit(tmp_path: Path) -> None:
    script = """{
      const wh = meter([], [500], { unit: "Wh", unit_size: 1e-3 });
      const wmin = meter([], [120000], { unit: "Wmin", unit_size: 1 / 60e3 });
      const power = (unit, unit_size) =>
        meter([], [3], { unit, unit_size, base_unit: "kW", energy_kwh: 3, values: [250] });
      const shown = (each) => [each.unit, each.values?.[0] ?? null, each.bars.counted[0]];
      return [[wh], [wh, wmin], [power("W", 1e-3), power("kW", 1), wh]].map((some) => inCommonUnits(some).map(shown));
    }"""
    assert computed(tmp_path, script) == [
        [["Wh", None, 500]],
        [["kWh", None, 0.5], ["kWh", None, 2]],
        [["kW", 0.25, 3], ["kW", 250, 3], ["kWh", None, 0.5]],
    ]


def test_a_running_period_is_compared_with_the_same_part_of_the_earlier_one(tmp_path: Path) -> None:
    cases = {
        ("previous", "month", "2026-03-10T12:00"): ["2026-02-01", "2026-02-10 12:00", "2026-03-01"],
        ("previous", "month", "2026-03-30T12:00"): ["2026-02-01", "2026-03-01", "2026-03-01"],
        ("previous", "day", "2026-03-30T12:00"): ["2026-03-29", "2026-03-29 12:00", "2026-03-30"],
        ("previous", "week", "2026-10-27T08:00"): ["2026-10-19", "2026-10-20 08:00", "2026-10-26"],
        ("year", "week", "2026-10-27T08:00"): ["2025-10-27", "2025-10-28 08:00", "2025-11-03"],
        ("year", "year", "2028-02-29T08:00"): ["2027-01-01", "2027-03-01", "2028-01-01"],
        ("year", "day", "2028-02-28T08:00"): ["2027-02-28", "2027-02-28 08:00", "2027-03-01"],
        ("year", "day", "2028-02-29T08:00"): ["2027-03-01", "2027-03-01 08:00", "2027-03-02"],
    }
    script = f"""{as_script(list(cases))}.map(([compare, period, now]) => {{
      const {{ range, sameEnd }} = earlierOf(compare, period, "day", periodAt(period, at(now)));
      return [range[0], sameEnd(at(now)), range[1]].map(clock);
    }})"""
    assert computed(tmp_path, script) == list(cases.values())


def test_earlier_bars_stand_behind_those_of_the_same_hour_or_day(tmp_path: Path) -> None:
    script = """[["day", "2026-10-26", 3600e3], ["month", "2026-06-01", 86400e3]].map(([period, day, step]) => {
      const edgesOf = ([begin, end]) => Array.from({ length: (end - begin) / step + 1 }, (_, n) => begin + n * step);
      const range = periodAt(period, at(day));
      const earlier = earlierOf("previous", period, "", range);
      const edges_ms = edgesOf(earlier.range);
      return alignedBars({ edges_ms, counted: edges_ms.slice(1).map(() => 1) }, edgesOf(range), earlier.later);
    })"""
    assert computed(tmp_path, script) == [[1, 1, 2, *[1] * 21], [1] * 30]


def test_a_view_of_last_month_moves_on_at_midnight_until_it_is_moved(tmp_path: Path) -> None:
    script = """{
      let now = at("2026-12-31T23:59");
      const view = new View(new URLSearchParams("period=month&back=1"), () => now);
      const shown = () => (view.keepUp(), [clock(view.range()[0]), view.periodsBack(), view.isGrowing]);
      return [shown(), ((now += 60e3), shown()), (view.pan(-1), shown())];
    }"""
    assert computed(tmp_path, script) == [
        ["2026-11-01", 1, True],
        ["2026-12-01", 1, True],
        ["2026-11-01", 2, False],
    ]


@pytest.mark.parametrize(
    ("language", "row"),
    [("en_US", '2026-10-25,0.1,0.2,0.3,"so far"'), ("de_DE", '2026-10-25;0,1;0,2;0,3;"so far"')],
)
def test_a_spreadsheet_has_local_times_and_names_that_stay_text(
    tmp_path: Path, language: str, row: str
) -> None:
    script = """{
      const edges = ["2026-10-25", "2026-10-26", "2026-10-27"];
      const answers = [meter(edges, [0.1, null], { title: '=1+"2"' }), meter(edges, [0.2, null])];
      const drawn = answers.map((answer) => ({ answer, look: "bars" }));
      return spreadsheetOf({ drawn, isStacked: true, now: at("2026-10-25T12:00") });
    }"""
    header = ['"Time (Europe/Berlin)"', '"\'=1+""2"" (kWh)"', '"M (kWh)"', '"Sum (kWh)"', '"Note"']
    assert computed(tmp_path, script, language).splitlines() == [row[10].join(header), row]


def test_a_total_and_the_rows_of_a_spreadsheet_tell_their_caveats(tmp_path: Path) -> None:
    script = """{
      const edges = ["2026-10-20", "2026-10-21", "2026-10-22", "2026-10-23"];
      const caveats = [
        { reason: "restart", start: at("2026-10-20T08:00"), end: at("2026-10-21") },
        { reason: "silence", start: at("2026-10-22"), end: at("2026-10-22T13:00"), hours: 13 },
      ];
      const drawn = [{ answer: meter(edges, [1, 2, 3], { caveats }), look: "bars" }];
      const chart = { drawn, range: [], now: Infinity };
      return [totalsOf(chart)[0].warning, ...spreadsheetOf(chart).trim().split("\\r\\n").slice(1)];
    }"""
    assert computed(tmp_path, script) == [
        "⚠\u00a0Uncertain, incomplete: 13\u00a0h skipped",
        '2026-10-20,1,"M: uncertain"',
        "2026-10-21,2,",
        '2026-10-22,3,"M: incomplete"',
    ]


def test_the_spreadsheet_of_february_has_all_of_january(tmp_path: Path) -> None:
    script = """{
      const month = (name, count, next) => {
        const days = Array.from({ length: count }, (_, day) => `2026-${name}-${`${day + 1}`.padStart(2, "0")}`);
        return meter([...days, next], days.map((_, day) => day + 1), { gaps_ms: [], times_ms: [] });
      };
      const [january, answer] = [month("01", 31, "2026-02-01"), month("02", 28, "2026-03-01")];
      const now = at("2026-06-01");
      const earlier = earlierOf("previous", "month", "day", periodAt("month", at("2026-02-01")));
      const drawn = [{ answer, look: "bars", earlier: earlierPart(answer, january, january, earlier.later, now) }];
      return spreadsheetOf({ drawn, earlier, now });
    }"""
    rows = computed(tmp_path, script).splitlines()[1:]
    assert rows[2:4] == ["2026-01-31,,31", "2026-02-01,1,1"]
    assert sum(int(row.split(",")[2]) for row in rows) == sum(range(1, 32))


def test_what_is_sold_has_its_own_total_and_hangs_below_a_negative_bar(tmp_path: Path) -> None:
    script = """{
      const one = (increase, is_sold) => meter(["2026-10-20", "2026-10-21"], [increase], {
        increase, costs: { currency: "EUR", priced: [], unpriced: [], charges: [], is_sold },
      });
      const drawn = [one(4, true), one(12, false), one(5, true), one(-1, false)].map((answer) => ({ answer }));
      return [
        totalsOf({ drawn, isStacked: true, range: [], now: Infinity })
          .map(({ name, value }) => [name, parseFloat(value)]),
        partsAt(stacksOf(drawn, true), 0).own.map(({ from, to }) => [from, to]),
      ];
    }"""
    totals, parts = computed(tmp_path, script)
    assert totals == [["Bought", 11], ["Sold", 9]]
    assert parts == [[0, 12], [0, -1], [-1, -5], [-5, -10]]


def test_charges_do_not_depend_on_the_order_of_meters(tmp_path: Path) -> None:
    script = """{
      const [dead, alive] = ["2026-11-16", "2026-12-01"].map((end) => charged(["2026-11-01", end], 1));
      return [[dead, alive], [alive, dead]].map((meters) => billOf(meters, Infinity).costs[0].amount);
    }"""
    assert computed(tmp_path, script) == [30, 30]


def test_an_earlier_cost_that_is_partial_or_a_guess_says_so_and_gives_no_share(tmp_path: Path) -> None:
    script = """{
      const edges = ["2026-11-01", "2026-12-01"];
      const range = edges.map(at);
      const caveats = [{ reason: "spread", start: at("2026-11-20"), end: range[1] }];
      return [{ covered_share: 0.5 }, { caveats, covered_ms: range }].map((more) => {
        const drawn = [{ answer: charged(edges, 1), earlier: { same: charged(edges, 1, more) } }];
        return totalsOf({ drawn, range, now: Infinity }).at(-1).notes[1];
      });
    }"""
    assert computed(tmp_path, script) == ["Earlier: €30.00, with readings missing", "Earlier: €30.00 ⚠"]


def test_a_spreadsheet_notes_the_month_in_which_readings_begin(tmp_path: Path) -> None:
    script = """{
      const edges = ["2026-08-01", "2026-09-01", "2026-10-01", "2026-11-01"];
      const answer = meter(edges, [null, 4, 31], { covered_ms: ["2026-09-27", edges[3]].map(at) });
      return spreadsheetOf({ drawn: [{ answer, look: "bars" }], now: Infinity });
    }"""
    rows = computed(tmp_path, script).splitlines()[1:]
    assert ["M: covers Sep 27" in row for row in rows] == [False, True, False]


def test_empty_lines_have_no_range_and_name_their_common_alarm_once(tmp_path: Path) -> None:
    script = """{
      const limits = [{ name: "warm", above: 30 }];
      const answer = { title: "T", unit: "", base_unit: "", times_ms: [], values: [], rolled_ms: [], limits };
      const chart = { drawn: [answer, answer].map((answer) => ({ answer, look: "line" })), range: [0, 1], now: 1 };
      return [totalsOf(chart, true)[0].notes.filter(Boolean), caption(chart, false).match(/warm/g)];
    }"""
    assert computed(tmp_path, script) == [[], ["warm"]]


def test_a_range_is_typed_to_the_second_or_as_whole_days(tmp_path: Path) -> None:
    times = [
        ["", ""],
        ["2:32:07 PM", "14.33"],
        ["12:05 am", "9:00"],
        ["25:00", ""],
        ["x", ""],
        ["9:00", "9:00"],
    ]
    script = f"""{as_script(times)}.map(([since, until]) => {{
      try {{
        const range = typedRange({{ first: "2026-03-29", since, last: "2026-03-29", until }});
        return range.map((time) => localTime(time).slice(8, 19)).join(" to ");
      }} catch (error) {{ return error.message.slice(0, 11); }}
    }})"""
    assert computed(tmp_path, script) == [
        "29 00:00:00 to 30 00:00:00",
        "29 14:32:07 to 29 14:33:00",
        "29 00:05:00 to 29 09:00:00",
        "Type a time",
        "Type a time",
        "The end mus",
    ]


def test_one_text_has_one_colour_in_all_timelines(tmp_path: Path) -> None:
    script = """{
      const drawn = [["running"], ["running", "fault"]].map((texts, place) => (
        { colour: `c${place}`, answer: { timeline: { states: texts.map((text) => ({ text })) } } }));
      const stateColours = stateColoursOf(drawn);
      return drawn.flatMap((each) => statesOf({ ...each, stateColours }).map(({ colour }) => colour));
    }"""
    first, second, fault = computed(tmp_path, script)
    assert first == second != fault


def test_no_text_is_red_amber_or_green(tmp_path: Path) -> None:
    script = """[...stateColoursOf([
      { colour: "var(--n2)", answer: { timeline: { states: [..."abcdefgh"].map((text) => ({ text })) } } },
    ]).values()]"""
    names = {reference[4:-1] for reference in computed(tmp_path, script)}
    styles = (STATIC / "style.css").read_text("utf-8") + (STATIC / "chart/chart.css").read_text("utf-8")
    colours = re.findall(rf"(?:{'|'.join(names)}): #(\w+)", styles)
    assert len(colours) == 2 * 8, "each text has its own colour in both themes"
    for colour in colours:
        hue, saturation, _ = colorsys.rgb_to_hsv(*bytes.fromhex(colour))
        assert 185 < 360 * hue < 290 or saturation < 0.3, colour


def test_extremes_have_lines_and_close_points_have_milliseconds(tmp_path: Path) -> None:
    script = """[100, 1000].map((step_ms) => {
      const windows = { step_ms, times_ms: [0, step_ms], min: [3, 3], mean: [3, 4], max: [3, 8] };
      const panel = linePanel([{ answer: { ...windows, limits: [], gaps_ms: [], metric: "bar" } }]);
      return [panel.series.filter(({ width }) => width).length, panel.readAt(step_ms, 1)[0].when.slice(13, -3)];
    })"""
    assert computed(tmp_path, script) == [[3, "1:00:00.100"], [3, "1:00:01"]]


def test_a_compared_rms_is_marked_where_it_lacks_dropped_readings(tmp_path: Path) -> None:
    script = """{
      const rest = { title: "A", unit: "", values: [1], span_rms: 5, covered_share: 1, caveats: [] };
      const answer = { ...rest, rms_caveats: [{ reason: "dropped", start: 0, end: 1 }] };
      const drawn = [{ look: "line", answer, earlier: { same: answer } }];
      const [{ warning, notes }] = totalsOf({ drawn, range: [0, 2], now: 2 });
      return [warning, ...notes];
    }"""
    assert computed(tmp_path, script) == ["⚠\u00a0Incomplete", "Earlier: 5 ⚠"]


def test_rms_is_the_line_the_statistic_of_a_view_and_a_column_of_the_file(tmp_path: Path) -> None:
    script = """{
      const windows = { step_ms: 1000, times_ms: [0, 1000], min: [-1, -9], mean: [0, 0], max: [1, 9], rms: [1, 7] };
      const rest = { title: "A", unit: "", span_rms: 5, limits: [{ above: 8 }], gaps_ms: [], caveats: [] };
      const drawn = [{ look: "line", answer: { ...windows, ...rest } }];
      const { data, options, readAt } = linePanel(drawn);
      const [{ name, value }] = totalsOf({ drawn }, true);
      const column = spreadsheetOf({ drawn }).trim().split("\\r\\n").map((row) => row.split(",").at(-1));
      return [data.slice(1), options.limits, readAt(1000, 1)[0].text, `${name} ${value}`, column];
    }"""
    assert computed(tmp_path, script) == [[[1, 7]], [], "RMS 7 (-9 to 9)", "RMS 7", [' RMS"', "1", "7"]]
