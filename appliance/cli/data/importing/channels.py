"""Decides whether a further column of times that gives a series two values is a channel's, or a note such as `Sunrise`.

Only sorting finds such values, also across files. So the sources are read again, with those columns as notes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import NamedTuple

from msgspec.structs import replace

from appliance.cli.data.importing.source import OpenSource, read_source
from appliance.tools.importer.collected import Collected
from appliance.tools.importer.conflict_check import are_slips_of_channels, repeating_times
from appliance.tools.importer.refusal import FileRefused
from appliance.tools.importer.summary import SourceSummary
from appliance.tools.importer.table.options import ImportOptions


class Parsed(NamedTuple):
    """The finished readings of all sources, and the options that gave them."""

    collected: Collected
    summaries: list[SourceSummary]
    options: ImportOptions
    has_slips: bool = False
    """Whether only further channels have two values for a time. That gets a question, and no refusal."""


@contextmanager
def resolving_channels(first: Parsed, sources: Sequence[OpenSource], policy: str) -> Iterator[Parsed]:
    """Yield `first`, or the sources with repeating times as notes if that keeps more readings."""
    before = first.collected
    noted = repeating_times(before, [plan for summary in first.summaries for plan in summary.tables])
    if not noted:
        yield first._replace(has_slips=are_slips_of_channels(before))
        return
    options = replace(first.options, noted_times=first.options.noted_times | noted)
    with closing(Collected(before.prefix, before.start_unix_nano, before.databases)) as collected:
        try:
            second = Parsed(
                collected, [read_source(source, collected, options, policy) for source in sources], options
            )
        except FileRefused:
            best = first
        else:
            collected.finish()
            best = second if collected.reading_count > before.reading_count else first
            best = best._replace(has_slips=are_slips_of_channels(best.collected))
        yield best
