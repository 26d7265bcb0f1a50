"""Turns the first run, `--from`, a stored position and a gap in the log into spans of the backlog."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tools.forward.backlog import Backlog, SeriesKey, Span
from appliance.tools.forward.census import bridge_gap, count_doubtful
from appliance.tools.forward.position import Position
from appliance.tools.forward.source import Listing, Source
from appliance.tools.forward.span_counts import COUNTED_MIN
from appliance.util.plural import counted


class Resumption:
    """Collects in `spans` what must be sent of the series of one listing."""

    def __init__(
        self,
        source: Source,
        listing: Listing,
        census: bytes,
        *,
        recount: Callable[[SeriesKey, Span], Span | None],
        say: Callable[[str], None],
        check_duty: Callable[[], None],
    ) -> None:
        """Begin without spans. `recount` returns what the store still has of a span, and reports the rest as lost."""
        self._source = source
        self._listing = listing
        self._census = census
        self._recount = recount
        self._say = say
        self._check_duty = check_duty
        self.spans = Backlog()
        self.uncounted: set[SeriesKey] = set()
        """The series whose spans may have more or fewer readings than they say."""

    def add_from(self, start_ns: int) -> None:
        self._add_starts((key, start_ns) for key in self._listing.series)

    def add_position(self, position: Position) -> None:
        """Add what a position has left unsent."""
        for key, spans in position.backlog.items():
            for span in self._closed(key, spans) if spans[-1].last == TIME_MAX else spans:
                self.spans.add(key, span)
        if backfill := position.backfill:
            keys = [key for key in self._listing.series if key[0] > backfill.sensor]
            if backfill.start_ns is not None:
                self._add_starts((key, backfill.start_ns) for key in keys)
            else:
                starts = bridge_gap(self._source, self._listing, self._census, self._check_duty).starts
                self._add_starts((key, starts[key]) for key in keys)

    def add_gap(self) -> int:
        """Add what may have arrived in a part of the log that no process has read.

        Return the number of series for which that may not be all.
        """
        self._say("the log does not reach back to the last reading sent: going on by time")
        gap = bridge_gap(self._source, self._listing, self._census, self._check_duty)
        if gap.late_count:
            self._say(f"older readings arrived meanwhile: sending {_series(gap.late_count)} again in full")
        self._add_starts(gap.starts.items())
        return count_doubtful(self._source, self._listing, gap, self._check_duty)

    def _closed(self, key: SeriesKey, spans: list[Span]) -> list[Span]:
        """Return the spans of a series, with the open one ended at its last reading."""
        *closed, opened = spans
        stored = self._listing.series.get(key)
        if stored is None or stored.first > spans[0].first:
            # Once they are joined, the uncounted readings of the open span would make up for the dropped ones.
            self._check_duty()
            closed = [present for span in closed if (present := self._recount(key, span))]
        self.uncounted.add(key)
        return [*closed, opened._replace(last=max(opened.first, stored.last if stored else TIME_MIN))]

    def _add_starts(self, starts: Iterable[tuple[SeriesKey, int]]) -> None:
        for key, start_ns in starts:
            span = self._listing.series[key]
            if start_ns > span.last:
                continue
            if start_ns > span.first:
                self._check_duty()
                estimate = span.size * (span.last - start_ns) // (span.last - span.first)
                if estimate >= COUNTED_MIN:
                    span = Span(start_ns, span.last, self._source.count(key, start_ns, span.last))
                else:
                    span = Span(start_ns, span.last, 0)
                    self.uncounted.add(key)
            else:
                # The listing also counts readings that were overwritten or dropped.
                self.uncounted.add(key)
            self._cover(key, span)

    def _cover(self, key: SeriesKey, span: Span) -> None:
        """Add a span without counting twice the readings of the spans within it."""
        spans = self.spans.spans(key)
        if spans:
            self.uncounted.add(key)
            self.spans.replace(
                key, [one for one in spans if not span.first <= one.first <= one.last <= span.last]
            )
        self.spans.add(key, span)


def _series(count: int) -> str:
    return counted(count, "series", "series", spec=",")
