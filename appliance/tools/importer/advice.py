"""Searches by dry runs for the options with which a refused import succeeds.

The check that refuses a file knows only its own concern, so its *remedies* (option changes) are candidates. A candidate
that leads to another refusal is extended by the remedies of that one.

Invariant: only options with which a dry run has read the whole file, and left out no reading, are advised.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from appliance.times.text import format_time
from appliance.tools.importer.refusal import SKIP_BAD, FileRefused, NoTable, Remedy
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.zones import Zone
from appliance.util.plural import counted
from appliance.util.shell import shell_word

DRY_RUNS_MAX: Final = 40
"""Bounds the search, since remedies combine exponentially and each dry run reads the whole file."""

CPU_S_MAX: Final = 30
"""No further dry run begins after this much time. The first is always made, however large the file is."""

DEAD_ENDS_MAX: Final = 2
"""The most failed remedies that the advice lists, so that it stays short."""


_FLAGS: Final = {
    "time_column": "--time",
    "zone": "--timezone",
    "sensor_columns": "--sensor-column",
    "left_out": "--leave-out",
    "sheets": "--sheet",
    "counts_hours": "--count-hours",
    "has_end_times": "--end-times",
    "skips_bad_cells": "--skip-bad",
    "takes_switches": "--on-off",
}
"""The options that are not named as their fields of ImportOptions."""


class Outcome(Struct, frozen=True):
    """The result of a dry run that succeeded."""

    reading_count: int
    series_count: int
    span_unix_nano: tuple[int, int]
    lost_count: int
    """The number of cells, rows and readings that are left out as unreadable, or for a later value."""

    assumes_utc: bool
    """Whether times have no zone, and nothing names one."""

    remedies: tuple[Remedy, ...] = ()
    """Further options, in case the file has tables side by side."""

    loses_readings: bool = False
    """Whether what is left out may be readings, and not only text."""

    left_out: tuple[str, ...] = ()
    """The first lines that are left out, each with its cause."""

    @property
    def keeps_most(self) -> bool:
        """Whether more is imported than left out."""
        return self.reading_count > self.lost_count


DryRun = Callable[[ImportOptions], Outcome]
"""A function that reads the whole input and writes nothing. It raises FileRefused."""

_Steps = tuple[Remedy, ...]
_Solution = tuple[_Steps, Outcome]


def advise(
    refusal: FileRefused,
    options: ImportOptions,
    dry_run: DryRun,
    subject: str = "A dry run",
    explain: Callable[[], list[str]] = list,
) -> list[str]:
    """Search by dry runs for additional options that make a refused import succeed, and return the advice as lines.

    `explain` gives further lines about the refusal, if no option helps.
    """
    search = _Search(options, dry_run)
    found = search.solutions(refusal.remedies)
    solutions = [solution for solution in found if not solution[1].loses_readings]
    lossy = [solution for solution in found if solution[1].loses_readings]
    lines: list[str] = []
    is_doubtful = all(any(step.is_last_resort for step in steps) for steps, _ in solutions)
    if lossy and is_doubtful:
        lines += _describe_loss(*min(lossy, key=lambda solution: solution[1].lost_count))
    if solutions:
        lines += [
            f"{subject} succeeds with{' each of' if len(solutions) > 1 else ''}:",
            *_describe(solutions),
        ]
    if not found:
        lines = [refusal.hint] if refusal.hint else explain()
        lines += [
            f"{_as_flags(steps)} is not enough: {text}" for steps, text in search.dead_ends[:DEAD_ENDS_MAX]
        ]
    if search.untried:
        untried = "; ".join(map(_as_flags, search.untried))
        lines.append(f"Not tried, because that takes long: {untried}. --dry-run shows what they give")
    return lines


def advise_keeping_all(remedies: Sequence[Remedy], options: ImportOptions, dry_run: DryRun) -> list[str]:
    """Search by dry runs for options with which an import drops no reading, and return the advice as lines."""
    # An outcome's own remedies would leave columns out.
    search = _Search(options, lambda tried: replace(dry_run(tried), remedies=()))
    solutions = [solution for solution in search.solutions(remedies) if not solution[1].lost_count]
    return ["A dry run keeps all with:", *_describe(solutions)] if solutions else []


class _Search:
    """Tries remedies depth first, within the limits. Only one dry run holds memory at a time."""

    def __init__(self, options: ImportOptions, dry_run: DryRun) -> None:
        self.dead_ends: list[tuple[_Steps, str]] = []
        """The single remedies that led to another refusal, each with its text."""

        self.untried: list[_Steps] = []
        self._options = options
        self._dry_run = dry_run
        self._tried = {options}
        self._deadline_s = time.process_time() + CPU_S_MAX

    def solutions(self, remedies: Sequence[Remedy]) -> list[_Solution]:
        """Return the combinations of remedies that make a dry run succeed, without those that contain a smaller one."""
        solutions = self._explore((), remedies)
        solutions = [solution for solution in solutions if solution[1].keeps_most] or solutions
        sufficient = [set(_flags(steps)) for steps, outcome in solutions if not outcome.remedies]
        return [
            solution
            for solution in solutions
            if not any(other < set(_flags(solution[0])) for other in sufficient)
        ]

    def _explore(self, steps: _Steps, remedies: Sequence[Remedy]) -> list[_Solution]:
        rivals = [
            found
            for remedy in remedies
            if not remedy.is_last_resort and (found := self._try((*steps, remedy)))
        ]
        # With --skip-bad, even a wrong order in dates reads some rows. So only the remedies that lose least count.
        losses = [min(outcome.lost_count for _, outcome in found) for found in rivals]
        solutions = [
            solution
            for found, loss in zip(rivals, losses, strict=True)
            if loss == min(losses)
            for solution in found
        ]
        if not any(outcome.keeps_most for _, outcome in solutions):
            solutions += [
                solution
                for remedy in remedies
                if remedy.is_last_resort
                for solution in self._try((*steps, remedy))
            ]
        return solutions

    def _try(self, steps: _Steps) -> list[_Solution]:
        options = replace(self._options, **_changes(steps, self._options))
        if options in self._tried:
            return []
        is_out_of_time = len(self._tried) > 1 and time.process_time() > self._deadline_s
        if len(self._tried) > DRY_RUNS_MAX or is_out_of_time:
            if not any(remedy.is_last_resort for remedy in steps):
                self.untried.append(steps)
            return []
        self._tried.add(options)
        try:
            outcome = self._dry_run(options)
        except FileRefused as refusal:
            # The refusal's traceback holds the rows of that run, so it must be gone before the next one.
            remedies = refusal.remedies
            if len(steps) == 1 and not isinstance(refusal, NoTable):
                self.dead_ends.append((steps, str(refusal)))
        else:
            # A later remedy may have made the cells readable that an earlier --skip-bad was for.
            strict = () if outcome.lost_count else tuple(remedy for remedy in steps if remedy is not SKIP_BAD)
            return self._try(strict) or [*self._explore(steps, outcome.remedies), (steps, outcome)]
        return self._explore(steps, remedies)


def _changes(steps: _Steps, given: ImportOptions) -> dict[str, Any]:
    """Merge remedies into one dict of ImportOptions fields. A repeatable option is appended to its `given` values."""
    changes: dict[str, Any] = {}
    for remedy in steps:
        for name, value in remedy.changes.items():
            is_repeatable = isinstance(value, tuple)
            changes[name] = changes.get(name, getattr(given, name)) + value if is_repeatable else value
    if "time_format" in changes:
        # A format has the order in dates.
        changes.pop("dates", None)
    return changes


def _flags(steps: _Steps) -> Iterator[str]:
    """Yield each option that the remedies set, as a shell-quoted command-line flag."""
    for name, value in _changes(steps, ImportOptions()).items():
        flag = _FLAGS.get(name, f"--{name.replace('_', '-')}")
        for argument in value if isinstance(value, tuple) else (value,):
            yield (
                flag
                if argument is True
                else f"{flag} {shell_word(argument.name if isinstance(argument, Zone) else argument)}"
            )


def _as_flags(steps: _Steps) -> str:
    return " ".join(_flags(steps))


def _describe_loss(steps: _Steps, outcome: Outcome) -> Iterator[str]:
    flags = _as_flags(tuple(remedy for remedy in steps if remedy is not SKIP_BAD))
    lost = counted(outcome.lost_count, "row or cell", "rows or cells")
    yield f"{f'Even with {flags}, ' if flags else ''}{lost} would be lost, beside {counted(outcome.reading_count)}:"
    yield from (f"  {line}" for line in outcome.left_out)
    yield "Correct these lines, or move them to a file of their own. --help has the options that skip data"


def _describe(solutions: Sequence[_Solution]) -> Iterator[str]:
    for steps, outcome in solutions:
        yield f"  {_as_flags(steps)}"
        final = _changes(steps, ImportOptions())
        for remedy in steps:
            # A later step may have replaced what this one set.
            if remedy.effect and all(
                isinstance(v, tuple) or final.get(k) == v for k, v in remedy.changes.items()
            ):
                yield f"      {remedy.effect}"
        if outcome.remedies:
            yield "      reads all columns by these times, which is wrong for tables side by side"
        span = ", " + " to ".join(map(format_time, outcome.span_unix_nano)) if outcome.reading_count else ""
        lost = f"; {outcome.lost_count} skipped" if outcome.lost_count else ""
        yield f"      gives {counted(outcome.reading_count)} in {outcome.series_count} series{span}{lost}"
        yield from (f"        {line}" for line in outcome.left_out)
    if any(outcome.assumes_utc for _, outcome in solutions):
        yield "If the times are local ones, add --timezone with their place."
