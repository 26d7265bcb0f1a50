"""Predicts what a change of the policies would delete, and which roll-ups it would end or could not write.

Series that are created while it is computed are not counted. Loop thread only.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from appliance.names.policies import Decision, Policy
from appliance.names.roll_ups import CalendarWidth, Width, asks_for_roll_ups, format_width
from appliance.names.suffixes import with_suffix
from appliance.state.alarms.rules import Rule
from appliance.state.forward.receivers import StoredReceiver
from appliance.state.retention.policies import PolicyTable, Retention
from appliance.state.retention.watched_windows import watched_widths
from appliance.times.calendar_windows import ZoneOffsets
from appliance.times.time_slice import ITEMS_PER_STEP, Steps
from appliance.tsdb.encoding.series_keys import Names
from appliance.tsdb.series.row import Series
from appliance.util.batched import batched
from appliance.util.keep_periods import drops_deviations, drops_sooner, is_shorter

NAMED_LOSSES_MAX: Final = 5


def keeps_less(new: Policy, old: Policy) -> bool:
    """Return whether the new policy drops readings or stored roll-ups sooner than the old one, or their deviations."""
    if old.stddev and drops_deviations(new.keep_ns, has_stddev=new.stddev):
        return True
    return drops_sooner(_keeps_ns(new), _keeps_ns(old))


def _keeps_ns(policy: Policy) -> dict[Width | None, int]:
    return {None: policy.keep_ns} | {roll_up.width: roll_up.keep_ns for roll_up in policy.roll_ups}


def _drops_more(after: Policy, before: Policy | None, width: Width | None) -> bool:
    """Return whether a policy drops readings (None) or a roll-up that the one before would keep, or roll up first."""
    if before is None or is_shorter(after.keep_ns_of(width), before.keep_ns_of(width)):
        return True
    kept = {roll_up.width for roll_up in after.roll_ups}
    return width is None and any(roll_up.width not in kept for roll_up in before.roll_ups)


class PolicyForecast:
    """The fields are those of raftberry.v1.GetPolicyForecastResponse."""

    def __init__(
        self,
        retention: Retention,
        wanted: list[Policy],
        now_ns: int = 0,
        deleted: Sequence[Names] = (),
        rules: Sequence[Rule] = (),
        receivers: Sequence[StoredReceiver] = (),
        *,
        confirms_time: bool = False,
    ) -> None:
        """Begin a forecast. Raises NotApplied.

        wanted: the policy to set, in each spelling of its globs. deleted: the globs of the policies to delete.
        rules: those of the alarms. receivers: those of `auto-forward`.
        confirms_time: also count what the present policies will drop, which a change of policies does not cause.
        """
        self._confirms_time = confirms_time
        self._retention = retention
        self._wanted = set(wanted)
        self._only_wanted = PolicyTable()
        self.policies = retention.policies.copy()
        """The table after the change, by which the leader would drop."""

        # Setting a policy makes its zone known, and series with that zone in their names become roll-ups.
        for width in (roll_up.width for policy in wanted for roll_up in policy.roll_ups):
            if isinstance(width, CalendarWidth) and not self.policies.zones.knows(width):
                self.policies.set_zone(ZoneOffsets(width.zone))
        self.ended_widths: dict[Width, None] = {}
        for policy in wanted:
            self.policies.set(policy)
            self._only_wanted.set(policy)
            self._note_ended(retention.policies.policies.get((policy.sensor, policy.metric)), policy)
        for globs in deleted:
            self.policies.delete(*globs)
        self._series: Iterator[Series | None] = retention.each_series()
        self.series_count = 0
        self.new_series_count = 0
        self.free_series_count = retention.roll_ups_left
        self._deviations_left = retention.deviations_left
        self.refused_count = 0
        self.first_refusal = ""
        self.losing_series_count = 0
        self.oldest_lost_unix_nano = 0
        self.losing: defaultdict[int, set[Names]] = defaultdict(set)
        """The series that would lose readings, by the time before which they would."""

        self.longest_losses_ns: dict[str, int] = {}
        """The series that would lose the longest spans of time, the longest first. A roll-up counts as one."""

        self.successors: dict[Policy, None] = {}
        self.overruling: Counter[Policy] = Counter()
        self.combined: Counter[Policy] = Counter()
        self.displaced: Counter[Policy] = Counter()
        self.lifted: Counter[Policy] = Counter()
        """The policies that drop readings, with the number of their series that the wanted one would keep for ever."""

        self.blinded: dict[str, list[str]] = {}
        """By alarm, the series of which it would lose all the roll-ups that it watches."""

        self.forwarded_count = 0
        """The number of losing series whose readings stay until `auto-forward` has delivered them."""

        self._receivers = receivers
        self._rules = [rule for rule in rules if asks_for_roll_ups(rule.metric)]
        self._now_ns = now_ns

    def compute(self) -> Steps[None]:
        """Examine every series, and fill in the fields."""
        for batch in batched(self._series, ITEMS_PER_STEP):
            for series in batch:
                if series is not None:
                    self._examine(series)
            longest = sorted(self.longest_losses_ns.items(), key=lambda loss: (-loss[1], loss[0]))
            self.longest_losses_ns = dict(longest[:NAMED_LOSSES_MAX])
            yield

    def _count_loss(self, series: Series, keep_ns: int) -> None:
        if keep_ns and series.reading_count and series.first_time < self._now_ns - keep_ns:
            if not self.losing_series_count or series.first_time < self.oldest_lost_unix_nano:
                self.oldest_lost_unix_nano = series.first_time
            self.losing_series_count += 1
            if any(receiver.gets(*series.names) for receiver in self._receivers):
                self.forwarded_count += 1
            self.losing[self._now_ns - keep_ns].add(series.names)
            source, width = self.policies.rolled_from(series.metric)
            name = f"{series.sensor}/{with_suffix(source, format_width(width))}" if width else series.name
            span_ns = min(series.last_time, self._now_ns - keep_ns) - series.first_time
            self.longest_losses_ns[name] = max(span_ns, self.longest_losses_ns.get(name, 0))

    def _note_ended(self, before: Policy | None, after: Policy | None) -> None:
        kept = {roll_up.width for roll_up in after.roll_ups} if after else set()
        for roll_up in before.roll_ups if before else ():
            if roll_up.width not in kept:
                self.ended_widths[roll_up.width] = None

    def _note_blinded(self, series: Series, before: Policy | None, after: Policy | None) -> None:
        for rule in self._rules:
            if watched_widths(rule, series.names, before) and not watched_widths(rule, series.names, after):
                self.blinded.setdefault(rule.name, []).append(series.name)

    def _count_other_policies(self, names: Names, before: Decision, after: Decision) -> None:
        """Count a series for each other policy that overrules the wanted one, adds to it, or loses the series to it."""
        assert after.combined is not None
        wanted = next((policy for policy in after.policies if policy in self._wanted), None)
        if wanted is None:
            if self._only_wanted.find(*names):
                self.overruling.update(after.policies)
            return
        others = [policy for policy in after.policies if policy not in self._wanted]
        if not after.combined.keeps_as(wanted):
            self.combined.update(others)
        is_lifted = before.combined is not None and before.combined.keep_ns and not after.combined.keep_ns
        for policy in before.policies:
            if policy.globs != wanted.globs:
                if policy not in others and keeps_less(after.combined, policy):
                    self.displaced[policy] += 1
                if is_lifted:
                    self.lifted[policy] += 1

    def _examine(self, series: Series) -> None:
        sensor, metric = series.names
        decision = self.policies.decide(sensor, metric)
        earlier_decision = self._retention.policies.decide(sensor, metric)
        policy, before = decision.combined, earlier_decision.combined
        if policy != before and self._retention.is_source(series):
            self._note_blinded(series, before, policy)
            self._note_ended(before, policy)
        if policy is None or series.value_type is None:
            return
        is_concerned = not self._wanted.isdisjoint(decision.policies) or policy != before
        width = self.policies.rolled_from(metric)[1]
        if is_concerned:
            if self._confirms_time or _drops_more(policy, before, width):
                self._count_loss(series, policy.keep_ns_of(width))
            if not self._wanted:
                self.successors.update(dict.fromkeys(decision.policies))
        if width is not None:
            return
        self._count_other_policies(series.names, earlier_decision, decision)
        self.series_count += is_concerned
        if series.is_text:
            return
        for roll_up in policy.roll_ups:
            missing, reason = self._retention.roll_up_needs(series, roll_up.width, policy.statistics)
            lacks_deviations = missing and self._retention.lacks_deviations(
                series, roll_up.width, policy.statistics
            )
            if lacks_deviations and self._deviations_left:
                self._deviations_left -= 1
                self.free_series_count += 1
            if not is_concerned:
                self.free_series_count = max(self.free_series_count - missing, 0)
            elif reason:
                self.refused_count += 1
                self.first_refusal = (
                    self.first_refusal or f"{series.name} to {format_width(roll_up.width)}: {reason}"
                )
            else:
                self.new_series_count += missing
