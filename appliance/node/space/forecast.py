"""Warns before the store is full, by the share that it takes and by the days that are left.

Invariant: a store that its policies keep within its space causes no warning. The store's measured growth cannot tell:
a policy of a year drops every six days, and nothing in its first year. So the series that policies limit count with the
size that they will reach, and the thresholds apply to the rest. Nothing is written. Loop thread only.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from appliance.limits import KIB, MIB
from appliance.node.parts import NodeParts
from appliance.node.retention.lag import retention_now_ns
from appliance.node.retention.reclaim import EagerReclaim
from appliance.node.scheduler import Event
from appliance.node.space.growth import StoreGrowth
from appliance.node.space.quota import Space
from appliance.node.space.share import NEARLY_FULL_SHARE, store_bytes_max
from appliance.node.status.status import Problem
from appliance.state.retention.policies import Policy
from appliance.state.retention.policy_advice import policy_command, suggest_policy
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

NAMED_COUNT: Final = 3
POLL_EVERY_NS: Final = 60 * SECOND_NS
"""No event announces the disk's free space, or a new hour of growth."""


class SpaceForecast:
    """Surveys the series every hour, and with each percent by which a store that runs out of space changes."""

    def __init__(self, node: NodeParts, space: Space, growth: StoreGrowth, reclaim: EagerReclaim) -> None:
        self._node = node
        self._space = space
        self._growth = growth
        self._reclaim = reclaim
        self._final_growth = StoreGrowth(node.clock, node.me.member_id, None)
        """The growth of the size that the store will have when all policies drop. It shows a sensor that has become
        faster, whose mean rate follows only slowly."""

        self._policies: dict[Names, Policy] = {}
        self._surveyed_percent: int | None = None
        self._next_survey_ns = 0
        self._survey: Steps[None] | None = None
        self.problem: Problem | None = None
        self._job = node.isolated_jobs.add(
            "the space left",
            self._step,
            on=(Event.SPACE, Event.STORAGE, Event.ADMINISTERED),
            reset=self._reset,
        )

    def _reset(self) -> None:
        self._survey = None

    def _step(self) -> None:
        self._job.poll_in(POLL_EVERY_NS)
        if self._space.drops_oldest:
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
        space = self._space
        bytes_max = store_bytes_max(space)
        # If other files leave no space at all, `no_space` says so.
        if bytes_max <= 0 or self._reclaim.is_freeing:
            return
        policies = self._node.state.retention.policies.policies
        if policies != self._policies:
            self._policies = dict(policies)
            self._final_growth.restart()
            self._next_survey_ns = 0
        threshold = CONTINUES if self.problem else BEGINS
        percent = None
        if threshold.is_reached(space.store_bytes, bytes_max, self._growth.usual_day_bytes()):
            percent = 100 * space.store_bytes // bytes_max
        else:
            self.problem = self._surveyed_percent = None
            if not policies:
                return
        if percent != self._surveyed_percent or self._node.clock.monotonic_ns() >= self._next_survey_ns:
            self._surveyed_percent = percent
            self._survey = self._evaluate(threshold, space.store_bytes, bytes_max)

    def _evaluate(self, threshold: Threshold, store_bytes: int, bytes_max: int) -> Steps[None]:
        """Survey the series, and set the problem unless policies keep the store below the threshold."""
        node = self._node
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

        def is_reached(one: Threshold) -> bool:
            return one.is_reached(store_bytes, bytes_max, day_bytes) and one.is_reached(
                unlimited_bytes, bytes_max - limited_bytes(one.days * DAY_NS), unlimited_day_bytes
            )

        if not is_reached(threshold):
            self.problem = None
            return
        is_disk = bytes_max == self._space.disk.store_bytes_max
        wanted_bytes = (WANTED_SHARE * bytes_max - store_bytes) / factor + series_bytes
        policy = None
        if wanted_bytes > 0:
            usage = usage.with_growth(day_bytes / factor / DAY_NS)
            policy = yield from suggest_policy(usage, node.state.retention, wanted_bytes)
        self.problem = Problem(
            "disk_filling" if is_disk else "quota_filling",
            f"{_describe_space(store_bytes, bytes_max, day_bytes, is_disk=is_disk)}. "
            f"{self._advice(usage, policy, is_disk=is_disk)}",
            subject="urgent" if is_reached(URGENT) else "",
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

    def _advice(self, usage: Usage, policy: Policy | None, *, is_disk: bool) -> str:
        sizes = [(one.size_bytes, f"{one.sensor}/{one.metric}") for one in usage.largest(NAMED_COUNT)]
        sizes.append((self._node.state.key_bytes, "the keys"))
        sizes.sort(key=lambda one: -one[0])
        named = ", ".join(f"{name} ({_size_text(size)})" for size, name in sizes[:NAMED_COUNT] if size)
        largest = f"Largest: {named}. " if named else ""
        enlarge = (
            "Remove other files, use a larger disk" if is_disk else "Raise storage.size_max on all nodes"
        )
        if policy is None:
            return f"{largest}{enlarge}, or delete what you do not need"
        command = policy_command(self._node.options.own_command, policy)
        return f"{largest}{enlarge}, or delete old readings with a policy: `{command}`"


def _describe_space(store_bytes: int, bytes_max: int, day_bytes: int, *, is_disk: bool) -> str:
    when = "at 100%"
    if day_bytes > 0 and store_bytes < bytes_max:
        days = (bytes_max - store_bytes) // day_bytes
        when = f"in about {days} days" if days > 1 else "within two days" if days else "within a day"
    return (
        f"the store runs out of space: it takes {min(100 * store_bytes // bytes_max, 100)}% of the "
        f"{_size_text(bytes_max)} that {'this disk' if is_disk else 'the quota'} leaves it, and writes stop {when}"
    )


def _size_text(size_bytes: int) -> str:
    return f"{size_bytes // MIB:,} MiB" if size_bytes >= MIB else f"{math.ceil(size_bytes / KIB)} KiB"
