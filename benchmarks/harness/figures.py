"""The measured figures: for each figure and system one value per round.

Invariant: a figure is named by its load and its quantity ("unary-64", "rate"); titles and units belong to the names,
so that a run in slices, its tables, charts and goals agree.
"""

from __future__ import annotations

import json
import statistics
import sys
import traceback
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, field

Key = tuple[str, str]
"""The name of a figure: (load, quantity)."""

PART_PREFIX: Final = "part-"
"""Stands before the name of a part, in place of a load, when a round of that part has failed."""

FAST_DISK: Final = "fast flushes"
SLOW_DISK: Final = "flushes of 3 to 10 ms"
"""Stand after a comma in the name of a load that is measured on both kinds of disk."""


class Quantity(Struct, frozen=True):
    """One measured property of a load."""

    title: str
    unit: str
    is_better_high: bool = False


QUANTITIES: Final = {
    "rate": Quantity("readings", "1/s", is_better_high=True),
    "calls": Quantity("calls", "1/s", is_better_high=True),
    "writes": Quantity("writes", "1/s", is_better_high=True),
    "cpu-write": Quantity("CPU of all nodes per write", "µs"),
    "flushes": Quantity("flushes of each node", "1/s"),
    "flush-count": Quantity("each node", "flushes"),
    "p50": Quantity("p50", "ms"),
    "p99": Quantity("p99", "ms"),
    "cpu": Quantity("CPU of all nodes per 100,000 readings", "s"),
    "cpu-calls": Quantity("CPU of all nodes per 100,000 calls", "s"),
    "device": Quantity("written to the device per reading and node", "bytes"),
    "client": Quantity("the load client's share of a core", "%"),
    "rest": Quantity("at rest per reading and node", "bytes"),
    "rss": Quantity("RssAnon, worst node", "MiB"),
    "busy": Quantity("CPU, worst node", "% of a core"),
    "busy-all": Quantity("CPU of all nodes", "% of a core"),
    "cpu-s": Quantity("CPU", "s"),
    "cpu-job": Quantity("CPU", "ms"),
    "idle-device": Quantity("written to the device, whole machine", "bytes/s"),
    "seconds": Quantity("time", "s"),
    "ms": Quantity("time", "ms"),
    "added-rss": Quantity("more memory", "MiB"),
    "day": Quantity("written to each disk per day", "GB"),
    "directory": Quantity("data directory of a node", "MB"),
    "gap": Quantity("longest gap", "s"),
}


class Figures(Struct):
    """The values that a run has measured so far. Each new value is also reported to an observer."""

    values: dict[Key, dict[str, list[float]]] = field(default_factory=dict)
    titles: dict[str, str] = field(default_factory=dict)
    """The description of each load."""

    failures: dict[str, dict[str, str]] = field(default_factory=dict)
    """Load -> system -> why there is no figure."""

    def note(self, load: str, title: str, quantity: str, system: str, value: float) -> None:
        assert quantity in QUANTITIES, quantity
        self.titles[load] = title
        self.values.setdefault((load, quantity), {}).setdefault(system, []).append(value)
        unit = QUANTITIES[quantity].unit
        print(
            f"  {system:12} {title}: {QUANTITIES[quantity].title} {value:,.3f} {unit}",
            file=sys.stderr,
            flush=True,
        )

    def without(self, system: str) -> Figures:
        values = {
            key: {name: one for name, one in found.items() if name != system}
            for key, found in self.values.items()
        }
        return Figures(values, self.titles, self.failures)

    def fail(self, load: str, title: str, system: str, reason: str) -> None:
        """Record that a system failed under a load, or does not support it."""
        self.titles[load] = title
        self.failures.setdefault(load, {})[system] = reason
        print(f"  {system:12} {title}: {reason}", file=sys.stderr, flush=True)

    @contextmanager
    def trying(self, part: str, system: str) -> Iterator[None]:
        """Record an error of the body as a failure of the part, so that the run goes on."""
        try:
            yield
        except Exception as error:  # noqa: BLE001
            traceback.print_exc()
            self.fail(PART_PREFIX + part, f"part {part}", system, f"{type(error).__name__}: {error}")

    def median(self, load: str, quantity: str, system: str) -> float | None:
        values = self.values.get((load, quantity), {}).get(system)
        return statistics.median(values) if values else None

    def systems(self) -> list[str]:
        """Return the systems in the order of their first appearance."""
        return list(dict.fromkeys(name for values in self.values.values() for name in values))

    def as_json(self) -> dict[str, Any]:
        return {
            "titles": self.titles,
            "failures": self.failures,
            "values": [
                {"load": load, "quantity": quantity, "system": system, "values": values}
                for (load, quantity), systems in self.values.items()
                for system, values in systems.items()
            ],
        }

    @classmethod
    def from_json(cls, text: Mapping[str, Any]) -> Figures:
        figures = cls(titles=dict(text["titles"]), failures=dict(text["failures"]))
        for one in text["values"]:
            key = (str(one["load"]), str(one["quantity"]))
            figures.values.setdefault(key, {})[one["system"]] = [float(value) for value in one["values"]]
        return figures


def merge(slices: Iterable[Figures]) -> Figures:
    """Merge the slices of a run, given oldest first. A load's later figures replace its earlier ones."""
    merged = Figures()
    for one in slices:
        for load in one.titles:
            merged.failures.pop(load, None)
            merged.values = {key: values for key, values in merged.values.items() if key[0] != load}
        merged.titles.update(one.titles)
        merged.failures.update(one.failures)
        merged.values.update(one.values)
    return merged


def read(path: Path) -> Figures:
    return Figures.from_json(json.loads(path.read_text("utf-8"))["figures"])
