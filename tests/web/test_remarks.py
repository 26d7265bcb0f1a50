"""The remarks below a chart that shows less than expected."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.web.page_scripts import as_script, run_script

pytestmark = pytest.mark.slow

POINTS = {
    "sensor": "kitchen",
    "metric": "t",
    "title": "kitchen t",
    "exists": True,
    "left_out_count": 0,
    "step_ms": 0,
    "times_ms": [1],
}


def remarks_on(folder: Path, *answers: dict[str, object]) -> object:
    """Return the remarks that remarks.js makes on these answers of /api/v1/chart."""
    script = f"""import {{ remarksOn }} from "./chart/remarks.js";
        const answer = () => remarksOn({as_script(answers)});"""
    return run_script(folder, script)


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({}, []),
        (
            {"line_caveats": [{"reason": "estimated"}]},
            [
                "The line of kitchen t is partly an estimate: a roll-up that spans two points is drawn where its "
                "middle lies."
            ],
        ),
        ({"span_rms": 1}, ["kitchen t is drawn as single readings: zoom out for a line of its RMS."]),
        ({"span_rms": 1, "rms": [None, 1], "rolled_ms": []}, []),
        (
            {"span_rms": 1, "rms": [None, 1], "rolled_ms": [3_600_000]},
            [
                "kitchen t has only its hourly roll-ups left.",
                "The RMS of kitchen t is missing where its roll-ups keep no standard deviation.",
            ],
        ),
        ({"rolled_ms": [3_600_000]}, ["kitchen t has only its hourly averages left."]),
        (
            {"rolled_ms": [3_600_000], "fills_gaps": True},
            ["Where kitchen t has no readings, the chart uses its hourly averages."],
        ),
        ({"exists": False, "times_ms": []}, ["There is no series kitchen t."]),
        ({"times_ms": []}, ["kitchen t has no readings in this span."]),
        ({"times_ms": [], "step_ms": 10}, ["kitchen t has only NaN in this span."]),
        ({"times_ms": [], "timeline": {"states": [{}]}}, []),
        (
            {"timeline": {"is_cut": True}},
            ["kitchen t has too many readings for one timeline: zoom in to see the earlier ones."],
        ),
        (
            {"bars": {"after_gap": [2]}},
            ["kitchen t: a pale bar includes what was counted in the gap before it."],
        ),
        ({"left_out_count": 1}, ["kitchen t: 1 reading is NaN or infinite and skipped."]),
        ({"left_out_count": 2}, ["kitchen t: 2 readings are NaN or infinite and skipped."]),
        (
            {"left_out_count": 2, "step_ms": 10},
            ["kitchen t: 2 windows hold infinite readings and are skipped."],
        ),
    ],
)
def test_a_remark_says_what_a_chart_does_not_show(
    tmp_path: Path, changes: dict[str, object], said: list[str]
) -> None:
    assert remarks_on(tmp_path, {**POINTS, **changes}) == said


def test_each_series_has_its_own_remark(tmp_path: Path) -> None:
    said = remarks_on(tmp_path, POINTS, {**POINTS, "title": "attic t", "times_ms": []})
    assert said == ["attic t has no readings in this span."]
