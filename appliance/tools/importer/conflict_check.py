"""Refuses an import that has different values for one series and time, or warns of them. Pure functions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from appliance.times.text import format_time
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.conflicts import EXAMPLES_MAX
from appliance.tools.importer.refusal import FileRefused, quoted
from appliance.tools.importer.table.layout import TableForm
from appliance.tools.importer.table.options import PLAIN_FORM
from appliance.tools.importer.table.survey import TablePlan

CORRECTIONS_SHARE_MAX: Final = 0.01
"""The share of readings that later rows may replace in a table that has only `timestamp` and `value`."""


def check_conflicts(collected: Collected, tables: Sequence[TablePlan], *, keeps_last: bool) -> list[str]:
    """Return a warning that lists different values for one series and time. Raise FileRefused if they need an option.

    They need none in databases, line protocol and the plain form, where a later row corrects an earlier one.
    """
    conflicts = collected.conflicts
    if not conflicts.total:
        return []
    examples = [describe_conflict(collected, index) for index in range(conflicts.earlier.size)]
    remedies = "; ".join(_remedies(tables))
    are_few = conflicts.total <= max(EXAMPLES_MAX, CORRECTIONS_SHARE_MAX * collected.reading_count)
    if not keeps_last and not all(_takes_corrections(plan, are_few=are_few) for plan in tables):
        raise FileRefused(
            f"{conflicts.total} readings would be lost, because a series keeps one value per time: "
            f"{'; '.join(examples[:3])}. Nothing was written. Use {remedies}; or --keep-last if the later row counts"
        )
    lines = [
        f"  warning: {conflicts.total} readings are left out, because a later one has their time and another value:"
    ]
    lines += [f"    {example}" for example in examples]
    return [*lines, f"    to keep both, use {remedies}"] if remedies else lines


def _takes_corrections(plan: TablePlan, *, are_few: bool) -> bool:
    has_plain_names = tuple(map(str.casefold, plan.layout.names)) == PLAIN_FORM
    return plan.layout.form is TableForm.PLAIN or (has_plain_names and are_few)


def describe_conflict(collected: Collected, index: int) -> str:
    """Return the series, both values and the time of one of the examples."""
    earlier = collected.conflicts.earlier
    values = (collected.value_of(one, index) for one in (earlier, collected.conflicts.later))
    both = " and ".join(
        quoted(one) if isinstance(one, str) else str(one).removesuffix(".0") for one in values
    )
    return f"{collected.series[earlier.series[index]].name} has {both} at {format_time(int(earlier.times[index]))}"


def _remedies(tables: Sequence[TablePlan]) -> Iterator[str]:
    """Yield the options that may tell the rows of these tables apart."""
    if dated := next((plan for plan in tables if plan.times.has_only_dates), None):
        yield f"--time {quoted(dated.layout.names[dated.times.columns[0]] + '+HOUR')} if a column HOUR holds the hour"
    elif any(
        plan.times.zone_source == "--timezone" and plan.times.zone.fixed_ns is not None for plan in tables
    ):
        yield "--timezone with a place, such as Europe/Rome, if the clock was put back in autumn"
    if tables:
        yield "--sensor-column NAME if a column tells devices apart"
    if len(tables) > 1:
        yield "a command with its own --sensor for each file if the files are of different devices"
