"""The span of time that a SELECT of aggregates reads, and its windows."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

import numpy as np

from appliance.query.influxql.costs import ROWS_MAX, check_size
from appliance.query.influxql.statements import Select
from appliance.query.merge import Times
from appliance.times.calendar_windows import CalendarWindows, Step, find_zone
from appliance.times.nanoseconds import TIME_MAX, TIME_MIN
from appliance.tsdb.query.spec import Aggregation, QuerySpec


class WindowRange:
    """The range that is read, and its windows. Without GROUP BY time it is one window."""

    def __init__(self, statement: Select, now_ns: int, *, is_for_changes: bool) -> None:
        self.width_ns = statement.window_ns or 0
        self.start_ns = None if statement.start_ns == TIME_MIN else statement.start_ns
        self.end_ns = statement.end_ns
        if self.width_ns and statement.end_ns == TIME_MAX:
            self.end_ns = now_ns + 1
        self.is_empty = statement.start_ns >= self.end_ns
        if is_for_changes:
            # Read one extra window, from which the answer's first change is computed.
            if statement.newest_first:
                self.end_ns = min(self.end_ns + self.width_ns, TIME_MAX)
            elif self.start_ns is not None:
                self.start_ns = max(self.start_ns - self.width_ns, TIME_MIN)
        zone = find_zone(statement.timezone)
        has_calendar = self.width_ns and zone.key != "UTC"
        self.calendar = CalendarWindows(Step(nano=self.width_ns), zone) if has_calendar else None

    def spec(self, aggregations: tuple[Aggregation, ...] = ()) -> QuerySpec:
        """Return the query for figures of each window, or for the readings."""
        return QuerySpec(
            "",
            "",
            self.start_ns,
            None if self.end_ns == TIME_MAX else self.end_ns,
            aggregations=aggregations,
            step_ns=0 if self.calendar or not aggregations else self.width_ns,
            calendar=self.calendar if aggregations else None,
        )

    def among(self, labels: Times) -> Times:
        """Return those windows that are in this range."""
        if not self.width_ns:
            return labels
        start_ns = TIME_MIN if self.start_ns is None else self.start_ns
        return labels[(labels >= max(start_ns - self.width_ns + 1, TIME_MIN)) & (labels < self.end_ns)]

    def labels(self, first_known_ns: int) -> Times:
        """Return the start of each window. A range without a start begins at the first window with readings."""
        start_ns = first_known_ns if self.start_ns is None else self.start_ns
        check_size((self.end_ns - start_ns) // self.width_ns, 1)
        begins: Iterable[int] = range(start_ns // self.width_ns * self.width_ns, self.end_ns, self.width_ns)
        if self.calendar is not None:
            begins = islice(self.calendar.begins(start_ns, self.end_ns - 1), 2 * ROWS_MAX)
        return np.fromiter((max(begin, TIME_MIN) for begin in begins), np.int64)
