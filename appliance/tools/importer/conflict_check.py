"""Refuses an import that has different values for one series and time, or warns of them. Pure functions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from appliance.times.text import format_time
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.conflicts import EXAMPLES_MAX, Conflicts, Trace
from appliance.tools.importer.refusal import FileRefused, Remedy, quoted
from appliance.tools.importer.table.header_rows import names_time
from appliance.tools.importer.table.layout import TableForm
from appliance.tools.importer.table.options import PLAIN_FORM, ChannelKey
from appliance.tools.importer.table.survey import TablePlan
from appliance.util.plural import counted

CORRECTIONS_SHARE_MAX: Final = 0.01
"""The fraction of readings that later rows may overwrite in a further channel, or in a `timestamp,value` table."""

ROW_CHARACTERS_MAX: Final = 100
"""The length at which a message cuts a row off."""


class Conflicting(FileRefused):
    """Rows have different values for one series and time. A dry run with `trace` finds those of the first conflict."""

    def __init__(
        self, text: str, *remedies: Remedy, conflicts: Conflicts, names: tuple[str, str], has_channels: bool
    ) -> None:
        super().__init__(text, *remedies)
        self.trace = Trace(names, int(conflicts.earlier.times[0]))
        self._has_channels = has_channels
        self._is_one_time = len(set(conflicts.earlier.times.tolist())) == 1

    def explanation(self) -> list[str]:
        """Return lines with the traced rows, and the cause that their places suggest."""
        rows = list(self.trace.rows.values())
        if len(rows) < 2 or rows[0].source != rows[1].source:
            cause = "The files overlap. If they are of different devices, import each with its own --sensor"
        elif self._is_one_time and len(rows) == 2:
            cause = (
                "One of these rows may be a total, a correction or a slip in the date: delete or correct it"
            )
        elif rows[1].line - rows[0].line > 1:
            cause = (
                f"The times come again in line {rows[1].line}. If another table or device begins there, make a file "
                "of each. If such rows are totals, delete them. If a column names devices, give it to --sensor-column"
            )
        else:
            cause = (
                "Neighbouring rows share a time. If a column's numbers name devices, give it to --sensor-column. If "
                "they count parts of a day, or the times are rounded, put exact times in their place"
            )
        shown = (f"  {row.source}, line {row.line}: {row.text[:ROW_CHARACTERS_MAX]!r}" for row in rows[:3])
        if self._has_channels:
            cause += ". If a further column of times is only a note, give it to --leave-out, and the first to --time"
        return [*shown, cause]


def check_conflicts(collected: Collected, tables: Sequence[TablePlan], *, keeps_last: bool) -> list[str]:
    """Check for different values with the same series and time. Return warning lines, or raise FileRefused.

    They are allowed with --keep-last, and in databases, line protocol and the plain form, where a later row corrects an
    earlier one. Those of optional series must not keep the others from being imported.
    """
    conflicts = collected.conflicts
    if not conflicts.total:
        return []
    examples = [describe_conflict(collected, index) for index in range(conflicts.earlier.size)]
    are_few = conflicts.total <= max(EXAMPLES_MAX, CORRECTIONS_SHARE_MAX * collected.reading_count)
    are_optional = all(collected.series[number].is_only_optional for number in conflicts.by_series)
    if (
        not keeps_last
        and not are_optional
        and not all(_takes_corrections(plan, are_few=are_few) for plan in tables)
    ):
        raise Conflicting(
            f"{counted(conflicts.total)} would be lost, because a series keeps one value per time: "
            f"{'; '.join(examples[:3])}. Nothing was written",
            *conflict_remedies(collected, tables),
            conflicts=conflicts,
            names=collected.series[conflicts.earlier.series[0]].key[:2],
            has_channels=any(plan.channel_number for plan in tables),
        )
    lines = [
        f"  warning: {counted(conflicts.total, 'reading is', 'readings are')} skipped, because a later one "
        "has the same time and another value:"
    ]
    return lines + [f"    {example}" for example in examples]


def repeating_times(collected: Collected, tables: Sequence[TablePlan]) -> frozenset[ChannelKey]:
    """Return the further channels that may be notes, and give a series two values more often than slips would."""
    certain = {plan.channel_key for plan in tables if not plan.may_be_note}
    return frozenset(
        channel
        for number, count in collected.conflicts.by_series.items()
        if count > CORRECTIONS_SHARE_MAX * collected.series[number].count
        for channel in collected.series[number].channels
        if channel not in certain
    )


def are_slips_of_channels(collected: Collected) -> bool:
    """Return whether there are conflicts, and all are in further channels."""
    numbers = collected.conflicts.by_series
    return bool(numbers) and all(collected.series[number].channels for number in numbers)


def _takes_corrections(plan: TablePlan, *, are_few: bool) -> bool:
    has_plain_names = tuple(map(str.casefold, plan.layout.names)) == PLAIN_FORM
    return plan.layout.form is TableForm.PLAIN or (has_plain_names and are_few)


def describe_conflict(collected: Collected, index: int) -> str:
    """Describe the example conflict at `index` for a message: its series, both values and the time."""
    earlier = collected.conflicts.earlier
    values = (collected.value_of(side, index) for side in (earlier, collected.conflicts.later))
    both = " and ".join(
        quoted(value) if isinstance(value, str) else str(value).removesuffix(".0") for value in values
    )
    return f"{collected.series[earlier.series[index]].name} has {both} at {format_time(int(earlier.times[index]))}"


def conflict_remedies(collected: Collected, tables: Sequence[TablePlan]) -> list[Remedy]:
    """Return option changes to try for rows with the same series and time, such as a time zone."""
    are_many = collected.conflicts.total > CORRECTIONS_SHARE_MAX * collected.reading_count
    clocks: list[Remedy] = []
    for plan in tables:
        if remedies := plan.autumn_remedies(collected.conflicts.earlier.times):
            return remedies
        if plan.may_have_periods:
            clocks += plan.format_remedies(plan.times.columns)
        # A column of hours or of devices makes many rows collide, and leaves another column for the readings. Any
        # column that differs would pass a dry run as that of the devices, so none is offered.
        for column in plan.columns.values if are_many and len(plan.columns.values) > 1 else ():
            if column.column_index == plan.times.columns[-1] + 1 or names_time(
                plan.layout.names[column.column_index]
            ):
                clocks += plan.clock_remedies(column.column_index)
    # Another time of day for the first channel is no cure for a further one.
    return [] if are_slips_of_channels(collected) else clocks
