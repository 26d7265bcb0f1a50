"""Counts the readings in one span of each of many series, without a query for each.

No reading is forwarded meanwhile, and on a busy Pi, 10,000 queries take minutes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import Final

from appliance.tools.forward.backlog import Backlog, SeriesKey, Span
from appliance.tools.forward.backlog_reader import BacklogReader
from appliance.tools.forward.source import Source, key_of

COUNTED_MIN: Final = 1_000
"""The fewest readings that are worth a query of their own. Reading fewer in a shared query costs less."""

READINGS_PER_STEP: Final = 10_000


def count_spans(
    source: Source, spans: Iterable[tuple[SeriesKey, Span]], check_stop: Callable[[], None]
) -> Counter[SeriesKey]:
    """Count the stored readings in each span. A span's `size` is the expected count, and only chooses the method.

    A count below COUNTED_MIN includes NaN whatever was expected, so that two counts of the same readings agree.
    """
    counts: Counter[SeriesKey] = Counter()
    small = Backlog()
    for key, span in spans:
        if span.size >= COUNTED_MIN:
            check_stop()
            if (count := source.count(key, span.first, span.last)) >= COUNTED_MIN:
                counts[key] = count
                continue
        # The reader looks for no lost readings in a span without a count.
        small.add(key, span._replace(size=0))
    reader = BacklogReader(
        source, small, is_ready=lambda _: True, on_loss=lambda *_: None, monotonic=lambda: 0.0
    )
    with closing(reader):
        while small or reader.taken:
            check_stop()
            for readings in reader.read(READINGS_PER_STEP):
                counts[key_of(readings)] += len(readings.time_unix_nano)
    return counts
