"""Finds, once a minute, the series whose roll-ups an alarm watches, so that they need not wait for retention's search.

Invariant: without an alarm on roll-ups there is no timer, and a series without a finished window of a watched width
joins no round. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from appliance.names.globs import matcher
from appliance.names.policies import Policy
from appliance.names.roll_ups import asks_for_roll_ups
from appliance.names.suffixes import without_suffixes
from appliance.names.twins import original_of
from appliance.replication.parts import NodeParts
from appliance.state import StateMachine
from appliance.state.alarms.rules import Rule
from appliance.state.retention.watched_windows import watched_widths
from appliance.times.nanoseconds import SECOND_NS, TIME_MAX
from appliance.tsdb.encoding.series_keys import Names, names_of
from appliance.tsdb.series.row import Series

INTERVAL_NS: Final = 60 * SECOND_NS


def rules_on_roll_ups(state: StateMachine) -> list[Rule]:
    return [alarm.rule for alarm in state.alarms.rules.values() if asks_for_roll_ups(alarm.rule.metric)]


class WatchedRollUps:
    def __init__(self, node: NodeParts) -> None:
        self._node = node
        self._next_ns = 0
        self._version = -1
        self.search: Iterator[Names | None] | None = None
        """The running search. It yields each series that is due, and None for each other."""

        self.due: list[Names] = []
        """The series that it has found for the next round."""

    @property
    def next_ns(self) -> int:
        """When the next search begins, or TIME_MAX."""
        return self._next_ns if rules_on_roll_ups(self._node.state) else TIME_MAX

    def has_begun(self) -> bool:
        """Return whether an alarm on roll-ups may have been set since the last call."""
        state = self._node.state
        version, self._version = self._version, state.alarms.links_version
        return version != self._version and bool(rules_on_roll_ups(state))

    def is_due(self) -> bool:
        now_ns = self._node.clock.monotonic_ns()
        return self.search is not None or (now_ns >= self._next_ns and now_ns >= self.next_ns)

    def begin(self, limit_ns: int) -> None:
        """Begin a search for windows that end by `limit_ns`.

        The next begins when that limit passes a full minute, at which most windows end.
        """
        self._next_ns = self._node.clock.monotonic_ns() + INTERVAL_NS - limit_ns % INTERVAL_NS
        self.search = self._search(limit_ns)

    def take(self, examined_max: int, due_max: int) -> Iterator[Names]:
        """Continue the search, until it has examined so many series or `due` has so many."""
        assert self.search is not None
        for _ in range(examined_max):
            if len(self.due) >= due_max:
                return
            try:
                name = next(self.search)
            except StopIteration:
                self.search = None
                return
            if name:
                yield name

    def rest(self) -> None:
        """Begin no search for a few seconds after a round.

        Rounds that outlast the interval would otherwise follow each other for ever, and no policy would drop a reading.
        """
        self._next_ns = max(self._next_ns, self._node.clock.monotonic_ns() + INTERVAL_NS // 12)

    def forget(self) -> None:
        self.search = None
        self.due = []

    def _search(self, limit_ns: int) -> Iterator[Names | None]:
        rules = rules_on_roll_ups(self._node.state)
        # Most series fail this test, which is much cheaper than a look-up.
        tests = [(matcher(rule.sensor), matcher(without_suffixes(rule.metric) + "*")) for rule in rules]
        for sensor, metric in map(names_of, self._node.state.series_keys()):
            state = self._node.state
            original = original_of(sensor)
            may_be_watched = any(
                is_metric(metric) and (is_sensor(sensor) or is_sensor(original))
                for is_sensor, is_metric in tests
            )
            series = state.find_series(sensor, metric) if may_be_watched else None
            policy = (
                series and state.retention.is_source(series) and state.retention.policies.find(sensor, metric)
            )
            yield (
                (sensor, metric)
                if series and policy and self._has_window(series, policy, rules, limit_ns)
                else None
            )

    def _has_window(self, series: Series, policy: Policy, rules: list[Rule], limit_ns: int) -> bool:
        retention = self._node.state.retention
        return series.value_type is not None and any(
            start < retention.policies.zones.windows_of(width).begin_of(limit_ns)
            and any(width in watched_widths(rule, series.names, policy) for rule in rules)
            for width, start in retention.unrolled(series, policy)
        )
