"""How the pages write values, times and names, in the browser's language and zone."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.web.page_scripts import as_script, run_script

pytestmark = pytest.mark.slow

AMERICAN = {"LC_ALL": "en_US.UTF-8", "TZ": "America/New_York"}
GERMAN = {"LC_ALL": "de_DE.UTF-8", "TZ": "Europe/Berlin"}
MINUTE_MS = 60_000
DAY_MS = 86_400_000
NOON_MS = 1_797_678_000_000 - 1_797_678_000_000 % 86_400_000 + 12 * 60 * MINUTE_MS
"""A time on a winter's day, in UTC."""


def said(folder: Path, expression: str, **environment: str) -> object:
    """Return what the expression gives, spaces of all kinds as plain ones."""
    script = f"""
      import * as format from "./format.js";
      import {{ countedToday, isSwitch, midnight, warningOf }} from "./series.js";
      import {{ distinct }} from "./digits.js";
      import {{ statisticsToShow }} from "./chart/chart-statistics.js";
      import {{ activity, pathOf }} from "./home/curve.js";
      const answer = () => {expression};
    """
    found = run_script(folder, script, **(environment or AMERICAN))
    return found.replace("\u00a0", " ").replace("\u202f", " ") if isinstance(found, str) else found


def test_language_and_zone_are_the_browsers(tmp_path: Path) -> None:
    script = f'format.described(-7.2, {{ unit: "°C" }}) + " " + format.since({NOON_MS}, {NOON_MS})'
    assert said(tmp_path, script, **AMERICAN) == "-7.2 °C 7:00 AM"
    assert said(tmp_path, script, **GERMAN) == "-7,2 °C 13:00"


def test_a_row_is_silent_only_if_the_node_says_so(tmp_path: Path) -> None:
    rows = [
        {"time_ms": NOON_MS - 3 * DAY_MS},
        {"silence": "silent", "silence_since_ms": NOON_MS - 6 * MINUTE_MS},
        {"time_ms": NOON_MS + 3 * MINUTE_MS},
    ]
    script = f"{as_script(rows)}.map((row) => warningOf(row, {NOON_MS})).join('|')"
    assert said(tmp_path, script) == "|silent for 6 min|in 3 min: wrong clock?"


def test_a_value_is_shown_by_its_description(tmp_path: Path) -> None:
    cases: list[tuple[dict[str, object], str]] = [
        ({"value": 0, "words": ["open", "closed"]}, "Open"),
        ({"value": 2, "words": ["open", "closed"]}, "2"),
        ({"value": 21.04, "unit": "°C"}, "21.0 °C"),
        ({"value": -0.04, "unit": "°C"}, "0.0 °C"),
        ({"value": 0.015, "unit": "K", "class": "temperature"}, "0.015 K"),
        ({"value": 47.71, "unit": "%", "class": "humidity"}, "48 %"),
        ({"value": 0.004, "unit": "kWh"}, "0.004 kWh"),
        ({"value": 8431.267, "unit": "kWh"}, "8,431.27 kWh"),
        ({"value": 999, "unit": "Wh"}, "999 Wh"),
        ({"value": -6_757_278, "unit": "Wh"}, "-6,757.28 kWh"),
        ({"value": 90_000, "unit": "Wmin"}, "1.5 kWh"),
        ({"value": 3_546_387_670, "unit": "Wh"}, "3,546 MWh"),
        ({"value": 12_340, "unit": "L"}, "12.34 m³"),
        ({"value": 1_411_062_647, "unit": "B"}, "1.41 GB"),
        ({"value": "9007199254740993", "unit": "B"}, "9,007 TB"),
        ({"value": 2_500, "unit": "B/s"}, "2.5 kB/s"),
        ({"value": 273_600, "unit": "s"}, "3 d 4 h"),
        ({"value": 0.25, "unit": "s"}, "0.25 s"),
        ({"value": 1e300, "unit": "s"}, "1E300 s"),
        ({"value": "nan", "unit": "°C"}, "NaN"),
        ({"value": 1.5, "unit": "constructor"}, "1.5 constructor"),
        ({"value": 123456789012345, "unit": "m"}, "123,456,789,012,345 m"),
        ({"value": 0.00123456, "unit": "l/s"}, "0.001235 l/s"),
        ({"value": "9007199254740993"}, "9,007,199,254,740,993"),
        ({"value": 2**53}, "9,007,199,254,740,992"),
        ({"value": 7, "unit": "\u03bcg/m³"}, "7 \u00b5g/m³"),
        ({"value": None, "unit": "°C"}, "–"),
        ({"text": "heat_cool", "kind": "state"}, "Heat cool"),
        ({"text": "my_id", "kind": "state"}, "my_id"),
        ({"future_ms": NOON_MS}, "Only future readings"),
    ]
    rows = as_script([{"metric": "x", **row} for row, _ in cases])
    assert said(tmp_path, f"{rows}.map(format.newest).join('|')") == "|".join(text for _, text in cases)


def test_a_value_has_more_digits_only_where_the_usual_ones_mislead(tmp_path: Path) -> None:
    cases = [
        (100.042, "g", {"limits": [100.03]}, "100.04 g"),
        (100.03, "g", {"limits": [100.03]}, "100.03 g"),
        (-0.04, "°C", {"limits": [0]}, "-0.04 °C"),
        (0, "°C", {"limits": [0.01]}, "0.0 °C"),
        (1.00002e-7, "mbar", {"limits": [1e-7]}, "1.00002E-7 mbar"),
        (1_000_200_000, "B", {"limits": [1e9]}, "1.0002 GB"),
        (25.00123, "°C", {"among": [24.99, None, 25.01]}, "25.001 °C"),
        (780.25012, "nm", {"among": [780.249, 780.251]}, "780.2501 nm"),
        (21.0625, "°C", {"among": [20.9, 21.2], "limits": [25]}, "21.1 °C"),
        (21, "°C", {"among": [21, 21.01], "limits": [21]}, "21.0 °C"),
        (1013.26, "hPa", {"among": [1012.4, 1013.6]}, "1,013 hPa"),
        (21.299999237060547, "°C", {"among": [21.299999237060547, 21.29999923706055]}, "21.3 °C"),
        (1.5, "", {"among": [-1e308, 1e308]}, "1.5"),
        ("nan", "g", {"limits": [1]}, "NaN"),
    ]
    script = (
        f"{as_script(cases)}.map(([value, unit, context]) => distinct(value, {{ unit }}, context)).join('|')"
    )
    assert said(tmp_path, script) == "|".join(text for *_, text in cases)


def test_the_statistics_of_a_line_differ_if_it_moves(tmp_path: Path) -> None:
    script = """[[780.241151, 780.241273], [19.0625, 22.3125]].map(([span_min, span_max]) =>
      statisticsToShow({ answer: { values: [span_min, span_max], span_min, span_max, caveats: [] } })
        .map(({ value }) => value))"""
    assert said(tmp_path, script) == [
        ["780.24115", "780.24121", "780.24127", "780.24127"],
        ["19.06", "20.69", "22.31", "22.31"],
    ]


def test_an_axis_has_one_unit_and_a_limit_keeps_its_own(tmp_path: Path) -> None:
    ticks = '[0, 500, 1000].map((tick) => format.scaled(tick, { unit: "Wh" }, 4, 1000))'
    script = f'[...{ticks}, format.described(2500, {{ unit: "Wh" }}, 15)].join("|")'
    assert said(tmp_path, script) == "0 kWh|0.5 kWh|1 kWh|2,500 Wh"


def test_a_meter_adds_only_a_small_rise_to_what_the_node_counted_today(tmp_path: Path) -> None:
    script = f"""[102, 100, 3, 9000, "nan"].map((value) =>
      countedToday({{ kind: "meter", value }},
        {{ begin_ms: midnight({NOON_MS}), increase: 5, last: 100 }}, {NOON_MS}))"""
    assert said(tmp_path, script) == [7, 5, 5, 5, 5]
    assert said(tmp_path, script.replace('kind: "meter"', 'kind: "meter", meter_kind: "amount"')) == [5] * 5
    assert said(tmp_path, f"midnight({NOON_MS})", **GERMAN) == NOON_MS - 13 * 60 * MINUTE_MS
    yesterday = as_script({"begin_ms": NOON_MS - DAY_MS, "increase": 5, "last": 100})
    assert said(tmp_path, f"countedToday({{ kind: 'meter', value: 100 }}, {yesterday}, {NOON_MS})") is None


def test_the_curve_of_a_state_holds(tmp_path: Path) -> None:
    assert said(tmp_path, "activity([null, 1, 0.5, null, 0, null], 0)") == [None, 0, 0.5, 0, 1, 1]


def test_the_curve_of_a_state_is_as_high_as_its_share(tmp_path: Path) -> None:
    assert said(tmp_path, "pathOf(activity([0.25, 0.001], 1), true, [0, 1])") == "M0.0 17.0H48.0V18.0H96.0"


def test_curve_has_gaps_dashes_and_a_flat_line_in_the_middle(tmp_path: Path) -> None:
    assert said(tmp_path, "pathOf([0, 1, null, 1])") == "M12.0 22.0L36.0 2.0M82.0 2.0h3"
    assert said(tmp_path, "pathOf([5, 5])") == "M24.0 12.0L72.0 12.0"
    assert said(tmp_path, "pathOf([null, null])") == ""


def test_curve_of_a_door_has_steps(tmp_path: Path) -> None:
    assert said(tmp_path, "pathOf([0, 1, null, 1], true)") == "M0.0 22.0H24.0V2.0H48.0M72.0 2.0H96.0"


@pytest.mark.parametrize(
    ("chart", "is_switch"),
    [
        ({"step_ms": 0, "values": [0, 1, None, 0]}, True),
        ({"step_ms": 0, "values": [0, 0.5, 1]}, False),
        ({"step_ms": 60_000, "min": [0, 0], "mean": [0.2, 0], "max": [1, 0]}, True),
        ({"step_ms": 60_000, "min": [0, 0], "mean": [0.2, 0], "max": [1, 7]}, False),
    ],
)
def test_chart_of_a_door_has_steps(tmp_path: Path, chart: dict[str, object], is_switch: bool) -> None:
    assert said(tmp_path, f"isSwitch({as_script(chart)})") is is_switch


def test_a_node_whose_store_is_still_empty_does_not_show_0_bytes(tmp_path: Path) -> None:
    assert said(tmp_path, "format.stored(1880, 0)") == "1.8 KiB in the journal"
    assert said(tmp_path, "format.stored(1024, 3 * 1024)") == "4.0 KiB, 1.0 KiB of it in the journal"


def test_the_table_of_a_chart_is_exact_for_large_integers(tmp_path: Path) -> None:
    values = [2**53 + 3, 9, 2**60 + 1, 2**53 + 1]
    answer = {"step_ms": 0, "values": values, "exact": {"values": list(map(str, values))}}
    answer["exact"] |= {"span_min": "9", "span_max": str(2**60 + 1), "span_last": str(2**53 + 1)}
    script = f"""
      import {{ statisticsOf }} from "./chart/chart-statistics.js";
      const answer = () => statisticsOf({as_script(answer)});
    """
    assert run_script(tmp_path, script) == [
        "9",
        str((sum(values) + 2) // 4),
        str(2**60 + 1),
        str(2**53 + 1),
        None,
    ]


def test_an_rms_that_lacks_dropped_readings_is_marked(tmp_path: Path) -> None:
    script = """statisticsToShow({ look: "line", answer: {
      kind: "measurement", step_ms: 1, times_ms: [0, 1], min: [-1, -9], mean: [0, 0], max: [1, 9], last: [1, 1],
      rms: [null, 7], span_rms: 7, caveats: [], rms_caveats: [{ reason: "dropped", start: 0, end: 1 }],
    } }).filter(({ note }) => note).map(({ name, note }) => `${name} ${note}`).join()"""
    assert said(tmp_path, script) == "RMS ⚠ Incomplete,Highest RMS ⚠ Incomplete"


@pytest.mark.parametrize(
    ("store_bytes", "expected"),
    [
        (
            0,
            "All data, with 6,561 readings, is still in the log of recent changes. "
            "That is 300 KiB of the 1.0 GiB allowed.",
        ),
        (
            1 << 20,
            "The store holds 6,561 readings in 1.0 MiB. "
            "With the log of recent changes, that is 1.3 MiB of the 1.0 GiB allowed.",
        ),
    ],
)
def test_settings_puts_no_readings_into_an_empty_store(
    tmp_path: Path, store_bytes: int, expected: str
) -> None:
    sizes = {"store_size_bytes": store_bytes, "journal_size_bytes": 300 << 10, "store_limit_bytes": 1 << 30}
    script = f"""
      import {{ describeLimit, describeSize }} from "./settings/space.js";
      const status = {as_script({name: str(size) for name, size in sizes.items()})};
      const answer = () => `${{describeSize(status, {{ reading_count: "6561" }})}} ${{describeLimit(status)}}`;
    """
    assert run_script(tmp_path, script, **AMERICAN).replace("\u00a0", " ") == expected


@pytest.mark.parametrize("store_bytes", [0, 100_000, 1_500_000, 9_000_000])
def test_the_sizes_in_settings_add_up_to_the_total(tmp_path: Path, store_bytes: int) -> None:
    status = {"store_size_bytes": str(store_bytes), "journal_size_bytes": "622000"}
    largest = [{"sensor": "fan", "metric": "vibration", "size_bytes": "1400000"}]
    usage = {"largest": largest, "series_count": "9", "series_bytes": "2000000", "key_bytes": "91"}
    script = f"""
      import {{ sizeRows }} from "./settings/space.js";
      const answer = () => sizeRows({as_script(status)}, {as_script(usage)}).map(({{ size }}) => size);
    """
    sizes = run_script(tmp_path, script, **AMERICAN)
    assert sum(sizes) == pytest.approx(store_bytes + 622_000, abs=2)
    assert sizes[0] / sizes[1] == pytest.approx(14 / 6, rel=0.001)
