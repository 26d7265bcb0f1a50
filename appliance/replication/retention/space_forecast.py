"""Warns before the store is full, by the share that it takes and by the days that are left.

Invariant: a store that its policies keep within its space causes no warning. The store's measured growth cannot tell:
a policy of a year drops every six days, and nothing in its first year. So the series that policies limit count with the
size that they will reach, and the thresholds apply to the rest. Nothing is written. Loop thread only.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final, NamedTuple

from appliance.names.policies import Policy
from appliance.replication.parts import NodeParts
from appliance.replication.retention.lag import retention_now_ns
from appliance.replication.retention.reclaim import EagerReclaim
from appliance.replication.retention.space_warning import (
    LimitKind,
    StoreLimit,
    describe_remedy,
    describe_space,
    filling_problem,
    store_limit,
)
from appliance.replication.scheduler import Event
from appliance.replication.space.growth import DAY_SECONDS, StoreGrowth
from appliance.replication.space.share import NEARLY_FULL_SHARE
from appliance.replication.space.texts import POLICY_AT_WORK
from appliance.replication.status import Problem
from appliance.replication.upkeep.housekeeping import Housekeeping
from appliance.state.retention.policy_advice import suggest_policy
from appliance.state.retention.usage import Usage, survey_usage
from appliance.times.nanoseconds import DAY_NS, HOUR_NS, SECOND_NS, TIME_MAX
from appliance.times.time_slice import Steps
from appliance.tsdb.encoding.series_keys import Names


class Threshold(NamedTuple):
    share: float
    days: int

    def is_reached(self, size_bytes: float, bytes_max: float, per_day_bytes: float) -> bool:
        return size_bytes >= self.share * bytes_max or size_bytes + self.days * per_day_bytes >= bytes_max


BEGINS: Final = Threshold(0.75, 30)
"""A month outlasts a holiday, and the delivery of a disk."""

CONTINUES: Final = Threshold(NEARLY_FULL_SHARE, 40)
"""A warning ends only below this, so that it does not flap."""

URGENT: Final = Threshold(0.95, 3)
"""The alarm targets are notified once more."""

WANTED_SHARE: Final = 0.65
"""The share to which a suggested policy brings the store. It ends the warning."""

OVERHEAD_FACTOR_MAX: Final = 2
"""The store's bytes for each byte of a series, in pages that are half full. What is beyond that is no reading."""

HORIZON_DAYS: Final = 11 * 365
"""The end of the projection. Status and Settings show it as "over 10 years"."""

POLL_EVERY_NS: Final = 60 * SECOND_NS
"""No event announces the disk's free space, or a new hour of growth."""


class SpaceForecast:
    """Surveys the series every hour, and with each percent by which a store that runs out of space changes."""

    def __init__(self, node: NodeParts, housekeeping: Housekeeping, reclaim: EagerReclaim) -> None:
        self._node = node
        self._housekeeping = housekeeping
        self._growth = housekeeping.growth
        self._reclaim = reclaim
        self._final_growth = StoreGrowth(node.clock, node.me.member_id, None)
        """The growth of the size that the store will have when all policies drop. It shows a sensor that has become
        faster, whose mean rate follows only slowly."""

        self._policies: dict[Names, Policy] = {}
        self._surveyed_fill: tuple[int, LimitKind, bool] | None = None
        """Percentage, limit and whether a policy was at work at the last survey, while past the threshold."""

        self._projected_days = 0
        """The whole days for which the space lasts under the policies. 0 if they limit nothing."""

        self._next_survey_ns = 0
        self._survey: Steps[None] | None = None
        self.problem: Problem | None = None
        self._job = node.isolated_jobs.add(
            "the space left",
            self._step,
            on=(Event.SPACE, Event.STORAGE, Event.ADMINISTERED),
            reset=self._reset,
        )

    def seconds_left(self) -> int | None:
        """Return how long the space lasts at the measured growth, or longer if policies will end that growth."""
        seconds = self._growth.seconds_until(self._housekeeping.space.capacity_bytes)
        if not seconds or self.problem or self._housekeeping.space.measured.drops_oldest:
            return seconds
        return max(seconds, self._projected_days * DAY_SECONDS)

    def _reset(self) -> None:
        self._survey = None

    def _step(self) -> None:
        self._job.poll_in(POLL_EVERY_NS)
        if self._housekeeping.space.measured.drops_oldest:
            # The owner has chosen a store that is always full. `quota_reached` says when it is.
            self.problem = self._survey = None
            self._next_survey_ns = 0
        elif self._survey is None:
            self._begin_survey_if_due()
        elif self._reclaim.is_freeing or self._policies != self._node.state.retention.policies.policies:
            self._survey = None
            self._next_survey_ns = 0
        else:
            try:
                next(self._survey)
            except StopIteration:
                self._survey = None
        if self._survey is not None:
            self._job.wake()

    def _begin_survey_if_due(self) -> None:
        space = self._housekeeping.space
        limit = store_limit(self._node, self._housekeeping)
        bytes_max = limit.size_bytes
        # If other files leave no space at all, `no_space` says so.
        if bytes_max <= 0 or self._reclaim.is_freeing:
            return
        policies = self._node.state.retention.policies.policies
        if policies != self._policies:
            self._policies = dict(policies)
            self._final_growth.restart()
            self._projected_days = 0
            self._next_survey_ns = 0
        threshold = CONTINUES if self.problem else BEGINS
        fill = None
        if threshold.is_reached(space.measured.store_bytes, bytes_max, self._growth.usual_day_bytes()):
            fill = 100 * space.measured.store_bytes // bytes_max, limit.kind, space.measured.is_policy_at_work
        else:
            self.problem = self._surveyed_fill = None
            if not policies:
                return
        if fill != self._surveyed_fill or self._node.clock.monotonic_ns() >= self._next_survey_ns:
            self._surveyed_fill = fill
            self._survey = self._evaluate(threshold, space.measured.store_bytes, limit)

    def _evaluate(self, threshold: Threshold, store_bytes: int, limit: StoreLimit) -> Steps[None]:
        """Survey the series, and set the problem unless policies keep the store below the threshold."""
        node = self._node
        bytes_max = limit.size_bytes
        now_ns = node.cluster_clock.wall_ns()
        drop_delay_ns = node.options.retention_interval_ns + now_ns - retention_now_ns(node)
        usage = yield from survey_usage(node.state.retention, now_ns, drop_delay_ns)
        series_bytes = max(usage.sizes_bytes.sum(), 1)
        factor = min(max(store_bytes - node.state.key_bytes, 1) / series_bytes, OVERHEAD_FACTOR_MAX)
        unlimited_bytes = store_bytes - factor * usage.sizes_bytes[usage.is_limited].sum()

        def limited_bytes(within_ns: int) -> float:
            return float(factor * usage.peaks_bytes(within_ns)[usage.is_limited].sum())

        self._final_growth.observe(int(unlimited_bytes + limited_bytes(TIME_MAX)))
        self._next_survey_ns = node.clock.monotonic_ns() + HOUR_NS
        yield
        day_bytes = self._growth.usual_day_bytes()
        unlimited_day_bytes = self._unlimited_day_bytes(usage, day_bytes)

        def is_reached(threshold: Threshold) -> bool:
            return threshold.is_reached(store_bytes, bytes_max, day_bytes) and threshold.is_reached(
                unlimited_bytes, bytes_max - limited_bytes(threshold.days * DAY_NS), unlimited_day_bytes
            )

        def is_full_after(days: int) -> bool:
            return bool(
                unlimited_bytes + days * unlimited_day_bytes + limited_bytes(days * DAY_NS) >= bytes_max
            )

        self._projected_days = 0
        if usage.is_limited.any():
            self._projected_days = bisect_left(range(1, HORIZON_DAYS + 1), True, key=is_full_after)
        yield
        # A warning stays until the policy has freed the space, which late readings may put off.
        if (
            self._surveyed_fill
            and self._housekeeping.space.measured.is_policy_at_work
            and (self.problem or is_reached(threshold))
        ):
            self.problem = filling_problem(
                limit.kind,
                f"{describe_space(limit, store_bytes, day_bytes)}; {POLICY_AT_WORK}",
                is_urgent=URGENT.is_reached(store_bytes, bytes_max, day_bytes),
            )
            return
        if not is_reached(threshold):
            self.problem = None
            return
        wanted_bytes = (WANTED_SHARE * bytes_max - store_bytes) / factor + series_bytes
        policy = None
        if wanted_bytes > 0 and limit.justifies_delete:
            usage = usage.with_growth(day_bytes / factor / DAY_NS)
            policy = yield from suggest_policy(usage, node.state.retention, wanted_bytes)
        self.problem = filling_problem(
            limit.kind,
            f"{describe_space(limit, store_bytes, day_bytes)}. {describe_remedy(node, limit, usage, policy)}",
            is_urgent=is_reached(URGENT),
        )

    def _unlimited_day_bytes(self, usage: Usage, day_bytes: int) -> float:
        """Return the part of the store's measured daily growth that no policy is known to end."""
        final = self._final_growth
        # While a store grows as foreseen, its final size only wavers. If that keeps pace with it, the rates are wrong.
        if 2 * min(final.usual_day_bytes(), final.peak_rise_per_day_bytes()) > day_bytes:
            return day_bytes
        total_rate = usage.bytes_per_ns.sum()
        share = float(usage.bytes_per_ns[~usage.is_limited].sum() / total_rate) if total_rate else 1.0
        return share * day_bytes
