"""The page's parts and charts that are made from raw figures."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from benchmarks.harness.figures import Figures
from benchmarks.loads import versions
from benchmarks.loads.headline import BARE_LOADS, ONCE_LOADS, SENSOR_LOADS
from benchmarks.reports import charts, headline, markdown, publish


def slice_of(figures: Figures) -> dict[str, object]:
    return {
        "command": "script/benchmark --only unary",
        "machine": "2 x Card",
        "load_average": 0.25,
        "moment": "2026-11-27T01:00:00+00:00",
        "versions": {"etcd": "3.4.23"},
        "figures": figures.as_json(),
    }


def small_figures() -> Figures:
    figures = Figures()
    for load, system, value in (
        ("unary-1", "raftberry", 400.0),
        ("unary-1", "etcd", 700.0),
        ("unary-64", "raftberry", 4000.0),
    ):
        figures.note(load, load, "rate", system, value)
        figures.note(load, load, "p50", system, 1000 / value)
    return figures


def sensor_figures() -> Figures:
    figures = Figures()
    for load, quantity in reversed(headline.FULL):
        for system, value in (("raftberry", 300), ("b0a9ced1", 200), ("etcd", 400)):
            for factor in (1, 3, 2):
                figures.note(load, load, quantity, system, value * factor)
    return figures


def test_only_marked_parts_of_the_page_change() -> None:
    page = "before\n<!-- begin goals -->\nold\n<!-- end goals -->\nafter\n"
    new = publish.fill(page, {"goals": "new"})
    assert new == "before\n<!-- begin goals -->\nnew\n<!-- end goals -->\nafter\n"
    assert publish.fill(new, {"goals": "new"}) == new


def test_the_marks_of_another_command_stay_as_they_are() -> None:
    page = "<!-- begin headline -->\nold\n<!-- end headline -->"
    assert publish.fill(page, {"goals": "new"}) == page


def test_every_mark_of_the_pages_is_filled() -> None:
    pages = "".join(page.read_text("utf-8") for page in headline.PAGES)
    texts = publish.parts([slice_of(small_figures())], small_figures())
    texts |= headline.parts(slice_of(sensor_figures()), sensor_figures())
    assert set(re.findall(r"<!-- begin (\w+) -->", pages)) == set(texts)


def test_the_headline_leads_with_sensors_on_slow_disks_and_names_ranges_and_the_processor() -> None:
    texts = headline.parts(slice_of(sensor_figures()), sensor_figures())
    head, _, first, *_, method = texts["headline"].splitlines()
    assert head == "|  | Raftberry | etcd |"
    assert first.startswith("| One sensor, a Pi's slow flushes")
    assert first.endswith("| 600 (300 to 900) | 800 (400 to 1,200) |")
    assert "3 rounds" in method
    assert "2 x Card" in method
    assert "| 600 (300 to 900) | 400 (200 to 600) | 1.50 | 800 (400 to 1,200) | 0.75 |" in texts["ratios"]


def test_each_row_of_the_headline_is_a_load_that_it_measures() -> None:
    tables = (SENSOR_LOADS, BARE_LOADS, ONCE_LOADS)
    keys = {load.key for table in tables for disk in table for load in versions.on_disk(disk, table[disk])}
    assert {load for load, _ in headline.SHORT | headline.FULL} <= keys | {"house"}


def test_a_headline_with_a_failure_is_not_published() -> None:
    figures = sensor_figures()
    figures.fail("house", "the usual house", "raftberry", "no leader")
    with pytest.raises(SystemExit, match="no leader"):
        headline.publish(slice_of(figures))


def test_the_setting_names_the_machine_and_the_command() -> None:
    text = publish.setting([slice_of(small_figures())])
    assert text.endswith("\n\n    script/benchmark --only unary")
    assert "on 2 x Card. Peers: etcd 3.4.23. Load average at the start: 0.2." in text
    assert "quick look" not in text


def test_the_summary_has_the_medians_that_were_measured() -> None:
    head, _, *rows = markdown.summary(small_figures(), markdown.SUMMARIES["writing"]).splitlines()
    assert head == "|  | Raftberry | etcd |"
    assert rows == [
        "| Single readings per second, 1 client | 400 | 700 |",
        "| Single readings per second, 64 clients | 4,000 |  |",
    ]


def test_a_figure_of_a_summary_is_not_repeated_in_the_table_of_the_others() -> None:
    assert "readings, 1/s" not in markdown.other_tables(small_figures())
    assert "p50" in markdown.other_tables(small_figures())


def test_a_quick_run_is_marked_as_not_a_result() -> None:
    one = slice_of(small_figures())
    one["command"] = "script/benchmark --quick"
    assert "**A quick look, one short round each: no result.**" in publish.setting([one])


@pytest.mark.long
def test_charts_are_drawn_of_what_was_measured_and_are_the_same_each_time(tmp_path: Path) -> None:
    first = charts.draw(small_figures(), tmp_path / "one")
    second = charts.draw(small_figures(), tmp_path / "two")
    assert [path.name for path in first] == ["performance-unary.svg", "performance-latency.svg"]
    assert [path.read_bytes() for path in first] == [path.read_bytes() for path in second]
    assert b"<svg" in first[0].read_bytes()


def test_every_picture_of_the_page_is_a_chart_and_every_chart_is_shown() -> None:
    shown = re.findall(r"pictures/performance-(\w+)\.svg", publish.FULL.read_text("utf-8") + headline.PICTURE)
    assert sorted(set(shown)) == sorted(chart.name for chart in charts.CHARTS)


def test_a_run_of_the_failover_alone_renews_only_what_it_has_measured(tmp_path: Path, monkeypatch) -> None:
    before = {name: getattr(publish, name).read_text("utf-8") for name in ("README", "PAGE", "FULL")}
    for name, text in before.items():
        (tmp_path / name).write_text(text, "utf-8")
        monkeypatch.setattr(publish, name, tmp_path / name)
    monkeypatch.setattr(publish, "ROOT", tmp_path)
    monkeypatch.setattr(publish, "PICTURES", tmp_path)
    figures = Figures()
    for load, gap_s in (("gap-kill", 7.1), ("gap-freeze", 7.2), ("gap-cut", 7.3)):
        figures.note(load, load, "gap", "raftberry", gap_s)
    (tmp_path / "raw").write_text(json.dumps(slice_of(figures)))
    publish.publish([tmp_path / "raw"])
    after = {name: (tmp_path / name).read_text("utf-8") for name in before}
    assert re.findall(r"7\.[123](?= s\b)", after["README"] + after["PAGE"]) == ["7.1", "7.2", "7.1", "7.3"]
    rivals = re.search(r"Leader frozen, s \| [^|]*(.*)", before["FULL"])[1]
    assert f"| Leader frozen, s | 7.2 {rivals}" in after["FULL"]
    assert re.search(r"frozen \| worst at most 1.5 s \| 7.2 s.*not reached", after["FULL"])
    lost = set(before["FULL"].splitlines()) - set(after["FULL"].splitlines())
    assert all(re.search(r"Leader |failover gap|later run|script/benchmark", line) for line in lost)
    assert [path.name for path in tmp_path.glob("*.svg")] == ["performance-failover.svg"]
