"""Figures as Markdown: medians, spreads and ratios, goals, what the load client took. Pure functions."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from typing import Final

from benchmarks.harness.figures import QUANTITIES, Figures, Key
from benchmarks.loads.floor import DISK, ECHO, PARTS
from benchmarks.reports.goals import OURS, Verdict, number

OTHER: Final = "etcd"
CLIENT_IS_LIMIT: Final = 80.0
"""The client's CPU use, in percent of a core, above which the client may be what limits a rate."""

NOT_SYSTEMS: Final = (DISK, ECHO, PARTS)

SUMMARY: Final[dict[Key, str]] = {
    ("unary-1", "rate"): "Single readings a second, 1 client",
    ("unary-1", "p50"): "- until one is acknowledged, ms",
    ("unary-64", "rate"): "Single readings a second, 64 clients",
    ("unary-64", "cpu"): "- CPU for 100,000, s",
    ("unary-64", "device"): "- written to each disk for one, bytes",
    ("bulk", "rate"): "Readings a second, 1,000 of a sensor in a message",
    ("bulk", "cpu"): "- CPU for 100,000, s",
    ("bulk", "device"): "- written to each disk for one, bytes",
    ("bulk-many", "rate"): "Readings a second, 1 of each of 1,000 sensors in a message",
    ("latest", "calls"): "Latest readings asked for, a second",
    ("range", "p50"): "10,000 readings of a million, ms",
    ("aggregate", "p50"): "Means over 90,000 readings, ms",
    ("watch-100", "p50"): "From a write to the last of 100 watchers, ms",
    ("gap-kill", "gap"): "No write acknowledged: leader killed, s",
    ("gap-freeze", "gap"): "- leader frozen, s",
    ("gap-cut", "gap"): "- leader cut off, s",
    ("kept-1000000", "rest"): "Disk for one of a million made-up readings, bytes",
    ("real-10000000", "rest"): "Disk for one of 10 million real readings, bytes",
    ("kept-10000000", "rss"): "Memory of a node with 10 million readings, MiB",
    ("start-10000000", "seconds"): "- until it has started, s",
}
"""The figures that matter most to users, with plain titles."""

SUMMARY_SYSTEMS: Final = (OURS, OTHER, "nats", "influxdb", "redis")


def table(figures: Figures) -> str:
    """Return a table with a row per figure: median, range, and our ratio to etcd."""
    systems = [name for name in figures.systems() if name not in NOT_SYSTEMS]
    lines = [_row(["figure", *systems, f"ratio to {OTHER}"]), "|---" + "|--:" * (len(systems) + 1) + "|"]
    for key, values in figures.values.items():
        if not any(name in NOT_SYSTEMS for name in values) and key[1] != "client":
            cells = [cell(values.get(name, ())) for name in systems]
            lines.append(_row([_title(figures, key), *cells, _ratio(figures, key)]))
    return "\n".join(lines)


def summary(figures: Figures) -> str:
    """Return the medians of the figures in SUMMARY that were measured."""
    lines = [_row(["", *SUMMARY_SYSTEMS]), "|---" + "|--:" * len(SUMMARY_SYSTEMS) + "|"]
    for key, title in SUMMARY.items():
        medians = [figures.median(*key, name) for name in SUMMARY_SYSTEMS]
        if any(median is not None for median in medians):
            lines.append(_row([title, *("" if one is None else number(one) for one in medians)]))
    return "\n".join(lines)


def floor_table(figures: Figures) -> str:
    """Return the table of the machine's limits without any database."""
    lines = ["| floor | |", "|---|--:|"]
    for key, values in figures.values.items():
        for name in NOT_SYSTEMS:
            if name in values and key[1] != "client":
                lines.append(_row([_title(figures, key), cell(values[name])]))
    return "\n".join(lines)


def goal_table(verdicts: Sequence[Verdict]) -> str:
    words = {True: "reached", False: "**not reached**", None: "not measured"}
    lines = ["| work | goal | measured | |", "|---|---|---|---|"]
    lines += [_row([one.work, one.goal, one.measured, words[one.is_reached]]) for one in verdicts]
    return "\n".join(lines)


def client_note(figures: Figures) -> str:
    """Return a note on the rates that the load client limited, judged by its own report."""
    shares = {
        (load, system): statistics.median(values)
        for (load, quantity), systems in figures.values.items()
        if quantity == "client"
        for system, values in systems.items()
        if system not in NOT_SYSTEMS
    }
    if not shares:
        return "The load client's own share was not measured."
    (load, system), most = max(shares.items(), key=lambda one: one[1])
    note = (
        f"The load client took at most {most:.0f} % of a core ({system}, {figures.titles[load]}), "
        f"{statistics.median(shares.values()):.0f} % in the median."
    )
    limited = [
        f"{system}, {figures.titles[load]} ({share:.0f} %)"
        for (load, system), share in shares.items()
        if share > CLIENT_IS_LIMIT
    ]
    return note + (
        f" **It was itself the limit of: {'; '.join(limited)}.**" if limited else " It was never the limit."
    )


def failures(figures: Figures) -> str:
    """Return the reasons for the empty cells."""
    lines = [
        f"- {system}, {figures.titles[load]}: {_heart(reason)}"
        for load, systems in figures.failures.items()
        for system, reason in systems.items()
    ]
    return "\n".join(lines)


def cell(values: Sequence[float]) -> str:
    """Return the median, with the range if there are several values."""
    if not values:
        return ""
    median = number(statistics.median(values))
    return f"{median} ({number(min(values))} to {number(max(values))})" if len(values) > 1 else median


def _heart(reason: str) -> str:
    """Return the client's error message without its command line."""
    return reason.splitlines()[0].rpartition("benchmark-client: ")[2]


def _title(figures: Figures, key: Key) -> str:
    load, quantity = key
    return f"{figures.titles[load]}: {QUANTITIES[quantity].title}, {QUANTITIES[quantity].unit}"


def _ratio(figures: Figures, key: Key) -> str:
    ours = figures.median(*key, OURS)
    theirs = figures.median(*key, OTHER)
    return f"{ours / theirs:.2f}" if ours is not None and theirs else ""


def _row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cells) + " |"
