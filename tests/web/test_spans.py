"""Spans of the calendar and the words below a time axis, as the browser's zone and language have them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.web.page_scripts import as_script, run_script

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000


@pytest.mark.parametrize(
    ("period", "hours"), [("day", 23), ("week", 7 * 24 - 1), ("month", 31 * 24 - 1), ("year", 365 * 24)]
)
def test_a_period_follows_the_browsers_time_zone(tmp_path: Path, period: str, hours: int) -> None:
    # Noon of 29 March 2026 in Berlin: a Sunday that has 23 hours.
    script = f"""import {{ periodAt }} from "./chart/spans.js";
        const answer = () => periodAt("{period}", Date.UTC(2026, 2, 29, 10));"""
    begin, end = run_script(tmp_path, script, TZ="Europe/Berlin")
    assert end - begin == hours * HOUR_MS


@pytest.mark.parametrize(
    ("usual_ms", "silent_ms", "span_ms"),
    [
        (1_000, 0, HOUR_MS / 4),
        (60_000, 0, HOUR_MS),
        (1_000, 20 * HOUR_MS, 168 * HOUR_MS),
        (1_000, 9_000 * HOUR_MS, 0),
    ],
)
def test_a_chart_opens_on_the_shortest_span_that_is_filled(
    tmp_path: Path, usual_ms: int, silent_ms: int, span_ms: float
) -> None:
    row = {"first_time_ms": 0, "time_ms": 1_000 * usual_ms, "reading_count": 1_001}
    script = f"""import {{ filledSpan }} from "./chart/first-span.js";
        const answer = () => filledSpan([{as_script(row)}], {row["time_ms"] + silent_ms});"""
    assert run_script(tmp_path, script) == span_ms


@pytest.mark.parametrize(("language", "labels"), [("de_DE", ["21:10", "21:20"]), ("en_US", ["9:10", "9:20"])])
def test_a_time_axis_speaks_the_readers_language(tmp_path: Path, language: str, labels: list[str]) -> None:
    script = """import { timeLabels } from "./time-axis.js";
        const answer = () => timeLabels([1766347800, 1766348400], 600);"""
    first, second = run_script(tmp_path, script, TZ="Europe/Berlin", LC_ALL=language)
    assert first.startswith(labels[0])
    assert "\n" in first
    assert second.startswith(labels[1])
    assert "\n" not in second


def test_bars_cover_whole_hours_days_and_months_of_the_browsers_calendar(tmp_path: Path) -> None:
    script = """import { barRange } from "./chart/spans.js";
        const HOUR = 3600e3;
        const live = (per, now, hours) => barRange(per, [Date.parse(now) - hours * HOUR, Date.parse(now)], true);
        const answer = () => [
          live("day", "2026-03-30T00:10+02:00", 168),
          live("month", "2026-03-31T23:50+02:00", 8766),
          live("hour", "2026-10-25T02:30+01:00", 6),
          barRange("day", [Date.parse("2026-10-24T13:00Z"), Date.parse("2026-10-25T23:00Z")], false),
        ].map((range) => range.map((time) => new Date(time).toISOString().slice(0, 13)));"""
    assert run_script(tmp_path, script, TZ="Europe/Berlin") == [
        ["2026-03-23T23", "2026-03-30T22"],
        ["2025-03-31T22", "2026-03-31T22"],
        ["2026-10-24T20", "2026-10-25T02"],
        ["2026-10-23T22", "2026-10-25T23"],
    ]


def test_the_width_of_bars_fits_the_span(tmp_path: Path) -> None:
    script = """import { fittingBars } from "./chart/spans.js";
        const asked = [[1], [24], [168], [8766], [168, "hour"], [8766, "hour"], [24, "month"], [1e6]];
        const answer = () => asked.map(([hours, wanted]) => fittingBars(hours * 3600e3, wanted));"""
    assert run_script(tmp_path, script) == ["", "hour", "day", "month", "hour", "month", "hour", ""]


def test_a_chart_opens_on_all_that_the_curve_of_a_fast_sensor_shows(tmp_path: Path) -> None:
    script = """import { filledSpan } from "./chart/first-span.js";
        const row = (time_ms) => ({ kind: "measurement", first_time_ms: 0, time_ms, reading_count: time_ms / 10 });
        const hours = ([last, now]) => filledSpan([row(last * 3600e3)], now * 3600e3) / 3600e3;
        const answer = () => [[0.1, 0.1], [0.9, 1.2], [20, 20], [900, 900]].map(hours);"""
    assert run_script(tmp_path, script) == [0.25, 6, 24, 24]
