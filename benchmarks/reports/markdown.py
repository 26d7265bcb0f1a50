"""Figures as Markdown: medians and spreads, goals, what the load client took. Pure functions."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from benchmarks.harness.figures import PART_PREFIX, QUANTITIES, Figures, Key
from benchmarks.loads.floor import DISK, ECHO
from benchmarks.reports.goals import OURS, Verdict, number

CLIENT_IS_LIMIT: Final = 80.0
"""The client's CPU use, in percent of a core, above which the client may be what limits a rate."""

NOT_SYSTEMS: Final = (DISK, ECHO)

NAMES: Final = {
    OURS: "Raftberry",
    "influxdb": "InfluxDB",
    "victoriametrics": "VictoriaMetrics",
    "mosquitto": "Mosquitto",
    "nats": "NATS",
    "redis": "Redis",
}

SUMMARIES: Final[dict[str, dict[Key, str]]] = {
    "rivals": {
        ("unary-1", "rate"): "Single readings per second, 1 client",
        ("unary-64", "rate"): "Single readings per second, 64 clients",
        ("bulk", "rate"): "Readings per second, 1,000 of one sensor in a message",
        ("aggregate", "p50"): "Means over 90,000 readings, ms",
        ("kept-10000000", "rest"): "Bytes per reading at 10 million, with the journal",
        ("idle", "rss"): "Memory of an empty node without its program files, MiB",
    },
    "writing": {
        ("unary-1", "rate"): "Single readings per second, 1 client",
        ("unary-64", "rate"): "Single readings per second, 64 clients",
        ("bulk", "rate"): "Readings per second, 1,000 of one sensor in a message",
        ("bulk-many", "rate"): "Readings per second, 1 of each of 1,000 sensors in a message",
        ("unary-1", "device"): "Bytes written to each disk per reading: 1 client",
        ("unary-64", "device"): "- 64 clients",
        ("bulk", "device"): "- 1,000 in a message",
    },
    "reading": {
        ("latest", "calls"): "Requests for a latest reading per second, 64 clients",
        ("range", "p50"): "10,000 readings of a million, ms",
        ("aggregate", "p50"): "Means over 90,000 readings, ms",
        ("watch-100", "p50"): "From a write to the last of 100 watchers, ms",
    },
    "failover": {
        ("gap-kill", "gap"): "Leader killed, s",
        ("gap-freeze", "gap"): "Leader frozen, s",
        ("gap-cut", "gap"): "Leader cut off, s",
    },
    "size": {
        ("kept-10000000", "rest"): "Bytes per reading: 10 million at a steady pace, the whole directory",
        ("home", "rest"): "Bytes per value of a week of Home Assistant, without the journal",
        ("home", "directory"): "- the whole directory, MB",
        ("idle", "rss"): "Memory of an empty node without its program files, MiB",
        ("kept-10000000", "rss"): "- after 10 million readings, MiB",
    },
    "store": {
        ("real-10000000", "rest"): "Bytes per reading without the journal: 10 million real readings",
        ("again-1", "rest"): "- one day of 20 sensors",
        ("start-10000000", "seconds"): "Start of a node with 10 million readings, s",
    },
    "broker": {
        ("broker-latency", "p50"): "From publisher to subscriber at 1,000 messages per second: median, ms",
        ("broker-latency", "p99"): "- 99th percentile, ms",
        ("broker-rate", "rate"): "Messages per second, 64 publishers with QoS 1",
        ("broker-idle", "added-rss"): "Memory for 1,000 idle connections, MiB",
        ("broker-devices-0", "busy"): "Busiest node with 200 devices, each every 10 s, QoS 0, % of a core",
    },
}
"""The main figures by table, with plain titles. The manual shows only `rivals`, an excerpt of the others."""


def other_tables(figures: Figures) -> str:
    """Return the median and range of each figure that no other table shows whole.

    Figures of the same systems share a table, so no cell is empty.
    """
    shown = {
        key
        for rows in (*SUMMARIES.values(), _panel_rows(figures))
        for key in rows
        if set(figures.values.get(key, ())) <= set(_columns(figures, rows))
    }
    tables: dict[frozenset[str], dict[Key, str]] = {}
    for key, values in figures.values.items():
        if (
            key not in shown
            and key[1] != "client"
            and not key[0].startswith("shape-")
            and not any(name in NOT_SYSTEMS for name in values)
        ):
            tables.setdefault(frozenset(values), {})[key] = _title(figures, key)
    return "\n\n".join(summary(figures, rows) for rows in tables.values())


def panel_table(figures: Figures) -> str:
    return summary(figures, _panel_rows(figures))


def _panel_rows(figures: Figures) -> dict[Key, str]:
    return {key: f"{figures.titles[key[0]]}, ms" for key in figures.values if key[0].startswith("panel-")}


def _columns(figures: Figures, rows: Mapping[Key, str]) -> list[str]:
    """Return the systems that have a figure in at least half of the measured rows."""
    measured = [figures.values[key] for key in rows if key in figures.values]
    counts = Counter(name for values in measured for name in values)
    return [name for name in figures.systems() if name in counts and 2 * counts[name] >= len(measured)]


def summary(figures: Figures, rows: Mapping[Key, str], *, has_ranges: bool = True) -> str:
    """Return median and range of the measured rows, with a column for each system unless that is mostly empty."""
    measured = {title: figures.values[key] for key, title in rows.items() if key in figures.values}
    systems = _columns(figures, rows)
    lines = [_row(["", *map(_display_name, systems)]), "|---" + "|--:" * len(systems) + "|"]
    for title, values in measured.items():
        shown = values if has_ranges else {name: [statistics.median(found)] for name, found in values.items()}
        lines.append(_row([title, *(cell(shown.get(name, ())) for name in systems)]))
    return "\n".join(lines)


def ratio_table(figures: Figures, rows: Mapping[Key, str] | None = None) -> str:
    """Return the figures of each system, and beside each other system the ratio of our median to its median.

    Without `rows`, it has all but the latencies of loads with a rate, whose clients wait for their answers.
    """
    others = [name for name in figures.systems() if name != OURS]
    header = ["", "this tree", *(title for name in others for title in (name, "ratio"))]
    lines = [_row(header), "|---" + "|--:" * (len(header) - 1) + "|"]
    for key, title in (rows or _all_rows(figures)).items():
        if (values := figures.values.get(key)) is None:
            continue
        ours = figures.median(*key, OURS)
        cells = [title, cell(values.get(OURS, ()))]
        for name in others:
            theirs = figures.median(*key, name)
            cells += [
                cell(values.get(name, ())),
                f"{ours / theirs:.2f}" if ours is not None and theirs else "",
            ]
        lines.append(_row(cells))
    return "\n".join(lines)


def _all_rows(figures: Figures) -> dict[Key, str]:
    return {
        (load, quantity): _title(figures, (load, quantity))
        for load, quantity in figures.values
        if quantity != "client" and not (quantity in ("p50", "p99") and (load, "rate") in figures.values)
    }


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
        f"The load client took at most {most:.0f} % of a core ({_display_name(system)}, {figures.titles[load]}), "
        f"{statistics.median(shares.values()):.0f} % in the median."
    )
    limited = [
        f"{_display_name(system)}, {figures.titles[load]} ({share:.0f} %)"
        for (load, system), share in shares.items()
        if share > CLIENT_IS_LIMIT
    ]
    return note + (
        f" **It was itself the limit of: {'; '.join(limited)}.**" if limited else " It was never the limit."
    )


def published_failures(figures: Figures) -> str:
    """Return the reasons why a system has no figure for a load, and every failure of Raftberry."""
    measured = {(load, system) for (load, _), values in figures.values.items() for system in values}
    return "\n".join(
        _failure(figures, load, system)
        for load, systems in figures.failures.items()
        for system in systems
        if system == OURS or not (load.startswith(PART_PREFIX) or (load, system) in measured)
    )


def all_failures(figures: Figures) -> str:
    """Return every failure, also those of other systems' rounds and starts, which the pages leave out."""
    return "\n".join(
        _failure(figures, load, system) for load, systems in figures.failures.items() for system in systems
    )


def _failure(figures: Figures, load: str, system: str) -> str:
    return f"- {_display_name(system)}, {figures.titles[load]}: {_client_message(figures.failures[load][system])}"


def cell(values: Sequence[float]) -> str:
    """Return the median, with the range if there are several values."""
    if not values:
        return ""
    median = number(statistics.median(values))
    return f"{median} ({number(min(values))} to {number(max(values))})" if len(values) > 1 else median


def _client_message(reason: str) -> str:
    """Return the client's error message without its command line."""
    return reason.splitlines()[0].rpartition("benchmark-client: ")[2]


def _display_name(system: str) -> str:
    return NAMES.get(system, system)


def _title(figures: Figures, key: Key) -> str:
    load, quantity = key
    return f"{figures.titles[load]}: {QUANTITIES[quantity].title}, {QUANTITIES[quantity].unit}"


def _row(cells: Sequence[str]) -> str:
    return "| " + " | ".join(cells) + " |"
