"""Retention policies, and the rule by which those that match a series decide for it. Nodes and commands share it.

A policy gives way to another whose pattern it contains. Those that remain are combined: the series gets the longest
retention, and the roll-ups of all. Below features.V0_9, the longest pattern decides alone. Loop thread only.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from appliance import limits
from appliance.names.glob_containment import contains, plainly
from appliance.names.glob_index import GlobIndex, Globs
from appliance.names.roll_ups import ROLL_UP_STATISTICS, STDDEV_STATISTIC, Width, usual_ns
from appliance.names.suffixes import has_suffix
from appliance.names.twins import original_of
from appliance.util.keep_periods import is_shorter

UNCACHED_STEPS_MAX: Final = 16
"""The most prefixes and globs that a search tries without keeping its result. The results for all series take 22 MB."""

COMPARED_MAX: Final = 64
"""The most policies of one series that are compared in pairs. More would hold up `apply`, and are all combined."""


class RollUp(Struct, frozen=True):
    """One roll-up of a policy. A `keep_ns` of 0 keeps it for ever."""

    width: Width
    keep_ns: int


class Policy(Struct, frozen=True):
    """A retention policy for the series that two non-empty globs match.

    A `keep_ns` of 0 keeps readings for ever. `roll_ups` are in ascending order of width.
    """

    sensor: str
    metric: str
    keep_ns: int = 0
    roll_ups: tuple[RollUp, ...] = ()
    stddev: bool = False

    @property
    def globs(self) -> Globs:
        return self.sensor, self.metric

    @property
    def statistics(self) -> tuple[str, ...]:
        """The statistics that each roll-up must store before readings are dropped."""
        return (*ROLL_UP_STATISTICS, STDDEV_STATISTIC) if self.stddev else ROLL_UP_STATISTICS

    def keep_ns_of(self, width: Width | None) -> int:
        """Return how long readings (None) or a roll-up of this width are kept. 0: for ever."""
        if width is None:
            return self.keep_ns
        return next((roll_up.keep_ns for roll_up in self.roll_ups if roll_up.width == width), 0)

    def keeps_as(self, other: Policy) -> bool:
        """Return whether two policies differ in their globs at most."""
        return (self.keep_ns, set(self.roll_ups), self.stddev) == (
            other.keep_ns,
            set(other.roll_ups),
            other.stddev,
        )

    def contains(self, other: Policy, *, with_devices: bool = True) -> bool:
        """Return whether this policy matches every series that the other matches. A twin is part of its sensor."""
        sensors = {other.sensor, original_of(other.sensor, with_devices=with_devices)}
        return contains(self.metric, other.metric) and any(contains(self.sensor, glob) for glob in sensors)

    def gives_way_to(self, other: Policy, *, with_devices: bool = True) -> bool:
        return self.contains(other, with_devices=with_devices) and not other.contains(
            self, with_devices=with_devices
        )


class Decision(NamedTuple):
    """The stored policies that decide for a series, and their combination."""

    policies: tuple[Policy, ...] = ()
    combined: Policy | None = None


_NO_POLICY: Final = Decision()


class PolicyIndex:
    """Policies by their globs, searched by the names of a series. Other modules only read `policies`."""

    def __init__(self, policies: Iterable[Policy] = (), *, by_containment: bool = True) -> None:
        self._index: GlobIndex[Policy] = GlobIndex()
        self._by_containment = by_containment
        self._covers_devices = True
        self._by_names: dict[tuple[str, str], Decision] = {}
        self._by_matching: dict[frozenset[Globs], Decision] = {}
        for policy in policies:
            self.put(policy)

    @property
    def policies(self) -> dict[Globs, Policy]:
        return self._index.values

    @property
    def by_containment(self) -> bool:
        """Whether the rule of features.V0_9 holds, by which a sensor's policies also match its twins."""
        return self._by_containment

    @by_containment.setter
    def by_containment(self, holds: bool) -> None:
        self._by_containment = holds
        self._forget_decisions()

    def cover_devices(self, is_covered: bool) -> None:
        """Set whether a sensor's policies match the twins of devices too, as from features.V0_10 on."""
        self._covers_devices = is_covered
        self._forget_decisions()

    def put(self, policy: Policy) -> None:
        self._index.put(policy.globs, policy)
        self._forget_decisions()

    def remove(self, globs: Globs) -> None:
        self._index.remove(globs)
        self._forget_decisions()

    def copy(self) -> PolicyIndex:
        index = PolicyIndex(by_containment=self._by_containment)
        index._covers_devices = self._covers_devices
        index._index = self._index.copy()
        return index

    def containing(self, policy: Policy) -> Iterator[Policy]:
        """Yield the policies to which this one is an exception, in no order."""
        for sensor in {policy.sensor, original_of(policy.sensor, with_devices=self._covers_devices)}:
            found = self._index.with_literals_of(plainly(sensor), plainly(policy.metric))
            yield from (other for other in found if self._gives_way(other, policy))

    def decide(self, sensor: str, metric: str) -> Decision:
        """Find the policies that decide for a series which is no roll-up."""
        if (known := self._by_names.get((sensor, metric))) is not None:
            return known
        matching = dict(self._index.matching(sensor, metric))
        if self._by_containment and has_suffix(sensor):
            original = original_of(sensor, with_devices=self._covers_devices)
            matching.update(self._index.matching(original, metric))
        decision = self._decision_among(matching) if matching else _NO_POLICY
        if self._index.search_cost(sensor, metric) > UNCACHED_STEPS_MAX:
            if len(self._by_names) >= limits.SERIES_MAX:
                self._by_names.clear()
            self._by_names[sensor, metric] = decision
        return decision

    def _decision_among(self, matching: dict[Globs, Policy]) -> Decision:
        key = frozenset(matching)
        if (known := self._by_matching.get(key)) is not None:
            return known
        policies = sorted(matching.values(), key=rank_by_length)
        if not self._by_containment:
            policies = policies[:1]
        elif len(policies) <= COMPARED_MAX:
            policies = [
                policy for policy in policies if not any(self._gives_way(policy, other) for other in policies)
            ] or policies
        if len(self._by_matching) >= 2 * limits.POLICIES_MAX:
            self._by_matching.clear()
        decision = self._by_matching[key] = Decision(tuple(policies), combination(policies))
        return decision

    def _gives_way(self, policy: Policy, other: Policy) -> bool:
        return policy.gives_way_to(other, with_devices=self._covers_devices)

    def _forget_decisions(self) -> None:
        self._by_names.clear()
        self._by_matching.clear()


def rank_by_length(policy: Policy) -> tuple[int, str, str]:
    """Return a sort key that puts the longest globs first. Below features.V0_9, the first that matches decides."""
    return -len(policy.sensor + policy.metric), policy.sensor, policy.metric


def combination(policies: Sequence[Policy]) -> Policy:
    """Return a policy that keeps all that these keep. It has the globs of the first that keeps readings longest."""
    longest = min(policies, key=lambda policy: (bool(policy.keep_ns), -policy.keep_ns))
    if len(policies) == 1:
        return longest
    keeps_ns: dict[Width, int] = {}
    for roll_up in (roll_up for policy in policies for roll_up in policy.roll_ups):
        if roll_up.width not in keeps_ns or is_shorter(keeps_ns[roll_up.width], roll_up.keep_ns):
            keeps_ns[roll_up.width] = roll_up.keep_ns
    roll_ups = tuple(RollUp(width, keeps_ns[width]) for width in sorted(keeps_ns, key=usual_ns))
    return replace(longest, roll_ups=roll_ups, stddev=any(policy.stddev for policy in policies))
