"""Adds advice to a refused import, after confirming it by dry runs."""

from __future__ import annotations

import io
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, redirect_stderr
from functools import partial

from msgspec import Struct

from appliance.cli.common import note
from appliance.cli.data.importing.channels import Parsed, resolving_channels
from appliance.cli.data.importing.source import OpenFile, OpenSource, read_source, source_name
from appliance.tools.importer.advice import Outcome, advise, advise_keeping_all
from appliance.tools.importer.bad_cells import LISTED_MAX
from appliance.tools.importer.collected import Collected, Databases
from appliance.tools.importer.conflict_check import Conflicting, check_conflicts
from appliance.tools.importer.refusal import FileRefused, Remedy
from appliance.tools.importer.table.options import ImportOptions
from appliance.tools.importer.table.survey import TablePlan


class Adviser(Struct, frozen=True):
    """Repeats the reading of an import's sources as dry runs, with additional options."""

    options: ImportOptions
    prefix: str
    start_unix_nano: int | None
    policy: str
    databases: Callable[[], Databases] = Databases

    @contextmanager
    def advising(self, sources: Sequence[OpenSource], *, is_alone: bool) -> Iterator[None]:
        """Catch a FileRefused in the body, and raise it again with the options that made a dry run of `sources`
        succeed.

        `is_alone` says that the command has no other sources.
        """
        try:
            yield
        except FileRefused as refusal:
            if refusal.remedies and sys.stderr.isatty():
                note("refused; trying other options in dry runs")
            subject = "A dry run" if is_alone else "Without the other files, a dry run"
            lines = advise(
                refusal,
                self.options,
                partial(self._dry_run, sources),
                subject,
                partial(self._explain, sources, refusal),
            )
            raise FileRefused("\n".join((str(refusal), *lines))) from refusal

    def keeping_all(self, sources: Sequence[OpenSource], remedies: Sequence[Remedy]) -> list[str]:
        """Return indented lines that suggest those `remedies` with which a dry run loses no reading."""
        lines = advise_keeping_all(remedies, self.options, partial(self._dry_run, sources))
        return [f"  {line}" for line in lines]

    @contextmanager
    def _collecting(self) -> Iterator[Collected]:
        # Hide the progress bars, which go to stderr.
        with (
            closing(Collected(self.prefix, self.start_unix_nano, self.databases)) as collected,
            redirect_stderr(io.StringIO()),
        ):
            yield collected

    def _explain(self, sources: Sequence[OpenSource], refusal: FileRefused) -> list[str]:
        """Read the sources again, to show the rows that have two values for one time."""
        if not isinstance(refusal, Conflicting):
            return []
        with self._collecting() as collected:
            collected.trace = refusal.trace
            for source in sources:
                refusal.trace.source = source_name(source.named if isinstance(source, OpenFile) else source)
                read_source(source, collected, self.options, self.policy)
        return refusal.explanation()

    def _unread_rows(self, tables: Sequence[TablePlan], tried: ImportOptions) -> list[str]:
        """Return the data rows that are skipped like titles because of the form of times that is tried."""
        if (tried.time_format, tried.time_unit) == (self.options.time_format, self.options.time_unit):
            return []
        return [row for plan in tables if not plan.channel_number for row in plan.layout.unread_rows]

    def _dry_run(self, sources: Sequence[OpenSource], options: ImportOptions) -> Outcome:
        with self._collecting() as first, ExitStack() as buffers:
            summaries = [read_source(source, first, options, self.policy) for source in sources]
            first.finish()
            collected, summaries, _, _ = buffers.enter_context(
                resolving_channels(Parsed(first, summaries, options), sources, self.policy)
            )
            tables = [plan for summary in summaries for plan in summary.tables]
            check_conflicts(collected, tables, keeps_last=options.keeps_last)
            series = collected.present()
            bad = [rows for summary in summaries for rows in summary.bad if rows.count]
            untimed = [plan.untimed for plan in tables if plan.untimed]
            unread = self._unread_rows(tables, options)
            # What the user's own options leave out is not the advice's loss.
            loses_readings = not self.options.skips_bad_cells and (
                any(rows.count > rows.without_reading_count for rows in bad)
                or bool(unread)
                or bool(untimed and options.skips_bad_cells)
            )
            return Outcome(
                collected.reading_count,
                len(series),
                (
                    min((imported.first_unix_nano for imported in series), default=0),
                    max((imported.last_unix_nano for imported in series), default=0),
                ),
                collected.conflicts.total
                + sum(rows.count for rows in bad)
                + len(unread)
                + sum(count for _, count in untimed),
                any(plan.times.assumes_utc for plan in tables),
                tuple(remedy for plan in tables for remedy in plan.remedies),
                loses_readings,
                (
                    *unread[:LISTED_MAX],
                    *(line for rows in bad for line in rows.listed),
                    *(f"line {line}, numbers without a time" for line, _ in untimed),
                ),
            )
