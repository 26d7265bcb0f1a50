"""Puts a run of `script/benchmark headline` into the pages: a short table, one with ratios, and a chart."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from appliance.util.plural import counted
from benchmarks.harness.figures import FAST_DISK, SLOW_DISK, Figures, Key
from benchmarks.reports import charts, markdown
from benchmarks.reports import publish as pages
from benchmarks.reports.goals import OURS

PAGES: Final = (pages.PAGE, pages.FULL)

PICTURE: Final = "![Messages of sensors per second](../docs/pictures/performance-sensors.svg)"

PACED: Final = f"paced-300, {SLOW_DISK}"

SHORT: Final[dict[Key, str]] = {
    (f"messages-1, {SLOW_DISK}", "writes"): "One sensor, a Pi's slow flushes: messages per second",
    (f"messages-16, {SLOW_DISK}", "writes"): "16 sensors, slow flushes: messages per second",
    (f"messages-300, {SLOW_DISK}", "writes"): "300 sensors, slow flushes: messages per second",
    (f"messages-1000, {SLOW_DISK}", "writes"): "1,000 sensors, slow flushes: messages per second",
    (PACED, "flushes"): "300 sensors that write once a second, slow flushes: flushes of each disk per second",
    (PACED, "p50"): "- median time to the answer, ms",
    (PACED, "p99"): "- 99th percentile, ms",
    (PACED, "cpu-write"): "- CPU of all nodes per message, µs",
    (f"paced-5400, {SLOW_DISK}", "writes"): "Sensors served each second, of 5,400, with slow flushes",
    (f"messages-300, {FAST_DISK}", "writes"): "300 sensors, a PC's disk: messages per second",
    (f"streamed-300, {FAST_DISK}", "writes"): "- by streams",
    (f"unary-1, {FAST_DISK}", "rate"): "One client, a PC's disk: single readings per second",
    (f"bulk, {FAST_DISK}", "rate"): "Bulk, a PC's disk: readings per second",
}

FULL: Final[dict[Key, str]] = {
    **{
        (f"messages-{count}, {disk}", quantity): title
        for disk, counts in ((SLOW_DISK, (1, 16, 300, 1000)), (FAST_DISK, (300, 1000)))
        for count in counts
        for quantity, title in (
            ("writes", f"{counted(count, 'sensor', 'sensors', spec=',')}, {disk}: messages per second"),
            ("cpu-write", "- CPU of all nodes per message, µs"),
        )
    },
    **{
        (f"streamed-300, {disk}", quantity): title
        for disk in (SLOW_DISK, FAST_DISK)
        for quantity, title in (
            ("writes", f"300 sensors by streams, {disk}: messages per second"),
            ("cpu-write", "- CPU of all nodes per message, µs"),
        )
    },
    **{
        (f"paced-{count}, {SLOW_DISK}", quantity): title
        for count in (300, 5400)
        for quantity, title in (
            (
                "writes",
                f"{count:,} sensors that write once a second, {SLOW_DISK}: sensors served each second",
            ),
            ("cpu-write", "- CPU of all nodes per message, µs"),
            ("flushes", "- flushes of each disk per second"),
            ("p50", "- median time to the answer, ms"),
            ("p99", "- 99th percentile of the time to the answer, ms"),
        )
    },
    **{
        (f"{load}, {FAST_DISK}", quantity): title
        for load, name in (("unary-1", "One bare reading, 1 client"), ("bulk", "Bulk"))
        for quantity, title in (
            ("rate", f"{name}, {FAST_DISK}: readings per second"),
            ("cpu", "- CPU of all nodes per 100,000 readings, s"),
        )
    },
    ("house", "busy-all"): "The usual house: CPU of all nodes, % of a core",
}


def publish(run: Mapping[str, Any]) -> None:
    """Update the pages and the chart from the raw figures of one run."""
    figures = Figures.from_json(run["figures"])
    if figures.failures:
        raise SystemExit(f"benchmark: nothing was published, because of:\n{markdown.all_failures(figures)}")
    for path in charts.draw(figures, pages.PICTURES):
        print(path.relative_to(pages.ROOT))
    texts = parts(run, figures)
    for page in PAGES:
        page.write_text(pages.fill(page.read_text("utf-8"), texts), "utf-8")
    print(texts["headline"])


def parts(run: Mapping[str, Any], figures: Figures) -> dict[str, str]:
    """Return the text for each marked part of the pages that this run fills."""
    beside_etcd = Figures(
        {
            key: {name: values[name] for name in (OURS, "etcd") if name in values}
            for key, values in figures.values.items()
            if key in SHORT
        }
    )
    rounds = max(len(values.get(OURS, ())) for values in beside_etcd.values.values())
    machine = run["machine"].partition(",")[0]
    method = (
        f"These are medians of {rounds} rounds of `script/benchmark headline`, with their ranges, beside etcd "
        f"{run['versions']['etcd']}. Three nodes with TLS share one machine: {machine}."
    )
    return {
        "headline": f"{markdown.summary(beside_etcd, SHORT)}\n\n{method}",
        "ratios": f"{pages.setting([run])}\n\n{ratio_table(figures)}\n\n{PICTURE}",
    }


def ratio_table(figures: Figures) -> str:
    return markdown.ratio_table(figures, FULL)
