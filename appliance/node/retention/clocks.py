"""Comparison of the nodes' clocks. Readings expire by age only while a majority of the clocks agrees.

Followers send the leader their time (ClockSample). The leader compares it with its own and answers with the
correction to the majority's time, which the follower uses for readings without a time. Each node also compares its
wall clock with its monotonic clock.

Invariant: while clocks are in doubt, nothing is deleted because of its age. Sans-IO; loop thread.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from statistics import median_low
from typing import Final

from appliance.limits import CLOCK_EARLIEST_UNIX_NANO
from appliance.model import Member, MemberId
from appliance.node.status.status import Problem
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1 import peer_pb2

AGREEMENT_NS: Final = 60 * SECOND_NS
SAMPLE_EVERY_NS: Final = 10 * SECOND_NS
SAMPLE_AGE_MAX_NS: Final = 3 * SAMPLE_EVERY_NS
HOLD_AFTER_JUMP_NS: Final = 3_600 * SECOND_NS
HOLD_AFTER_JUMP_ALONE_NS: Final = 24 * HOLD_AFTER_JUMP_NS
"""Wait after a clock jump in a cluster of one node. No other clock can contradict it, so the operator gets a day to
see the problem."""


@dataclass(frozen=True, slots=True)
class _Sample:
    heard_ns: int
    offset_ns: int
    is_unsteady: bool


class Clocks:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._monotonic_ns = clock.monotonic_ns()
        self._wall_ns = clock.wall_ns()
        self._jumped_ns: int | None = None
        self._jump_ns = 0
        self._samples: dict[MemberId, _Sample] = {}
        self._sent_ns = self._monotonic_ns - SAMPLE_EVERY_NS
        self._correction_ns = 0

    def watch(self) -> None:
        """Compare the progress of the wall clock with that of the monotonic clock. Called in every cycle."""
        monotonic_ns = self._clock.monotonic_ns()
        wall_ns = self._clock.wall_ns()
        jump_ns = (wall_ns - self._wall_ns) - (monotonic_ns - self._monotonic_ns)
        if abs(jump_ns) > AGREEMENT_NS:
            self._jumped_ns = monotonic_ns
            self._jump_ns = jump_ns
            self._follow_jump(jump_ns)
        if monotonic_ns - self._monotonic_ns >= SECOND_NS or abs(jump_ns) > AGREEMENT_NS:
            self._monotonic_ns = monotonic_ns
            self._wall_ns = wall_ns

    def _follow_jump(self, jump_ns: int) -> None:
        """Adapt the offsets of the other nodes to a jump of this node's clock."""
        if self._correction_ns:
            self._correct(self._correction_ns - jump_ns)
        self._samples = {
            member: replace(sample, offset_ns=sample.offset_ns - jump_ns)
            for member, sample in self._samples.items()
        }

    def wall_ns(self) -> int:
        """Return the time for readings without one.

        It is the majority's time if this node's clock is known to be wrong.
        """
        if self._correction_ns:
            # The clock may have been set since the last cycle.
            self.watch()
        return self._clock.wall_ns() + self._correction_ns

    def corrected(self, sample: peer_pb2.ClockSample) -> None:
        """Apply the correction from the leader's answer."""
        self._correct(sample.correction_nano)

    def compare(self, own: MemberId, members: Mapping[MemberId, Member]) -> None:
        """Correct the leader's own clock to the majority's time."""
        self._correct(self._majority_ns(own, members) or 0)

    def correction_of(self, member: MemberId, own: MemberId, members: Mapping[MemberId, Member]) -> int:
        """Return the correction for a follower's clock. 0 if it is small, or if no majority agrees."""
        majority_ns = self._majority_ns(own, members)
        sample = self._samples.get(member)
        if majority_ns is None or sample is None:
            return 0
        missing_ns = majority_ns - sample.offset_ns
        return missing_ns if abs(missing_ns) > AGREEMENT_NS else 0

    def _correct(self, correction_ns: int) -> None:
        self._correction_ns = correction_ns if abs(correction_ns) > AGREEMENT_NS else 0

    def _majority_ns(self, own: MemberId, members: Mapping[MemberId, Member]) -> int | None:
        """Return the majority's time minus this node's, or None if no majority of the voters agrees on a time."""
        voters = [member.member_id for member in members.values() if member.is_voter]
        fresh = self._fresh()
        offsets = [0 if voter == own else fresh[voter] for voter in voters if voter == own or voter in fresh]
        now = self._clock.wall_ns()
        offsets = [offset_ns for offset_ns in offsets if now + offset_ns >= CLOCK_EARLIEST_UNIX_NANO]
        if not offsets:
            return None
        middle_ns = median_low(offsets)
        agreeing = [offset_ns for offset_ns in offsets if abs(offset_ns - middle_ns) <= AGREEMENT_NS]
        return middle_ns if 2 * len(agreeing) > len(voters) else None

    def _fresh(self) -> dict[MemberId, int]:
        now = self._clock.monotonic_ns()
        return {
            member: sample.offset_ns
            for member, sample in self._samples.items()
            if now - sample.heard_ns <= SAMPLE_AGE_MAX_NS
        }

    def problems(
        self, own: MemberId, members: Mapping[MemberId, Member], *, is_leader: bool
    ) -> list[Problem]:
        """Return a problem for each clock that is more than a minute off. A follower reports only its own."""
        offsets = {own: -self._correction_ns}
        if is_leader:
            majority_ns = self._majority_ns(own, members) or 0
            offsets |= {member: offset_ns - majority_ns for member, offset_ns in self._fresh().items()}
        return [
            Problem(
                "clock_off",
                f"the clock of {members[member].name} is {abs(offset_ns) // SECOND_NS:,} s "
                f"{'ahead' if offset_ns > 0 else 'behind'}: set it (timedatectl)",
                node=members[member].name,
            )
            for member, offset_ns in sorted(offsets.items())
            if abs(offset_ns) > AGREEMENT_NS and member in members
        ]

    def is_sample_due(self) -> bool:
        """Return whether this follower must send the leader its time now. True once per SAMPLE_EVERY_NS."""
        now = self._clock.monotonic_ns()
        if now - self._sent_ns < SAMPLE_EVERY_NS:
            return False
        self._sent_ns = now
        return True

    def sample(self) -> peer_pb2.ClockSample:
        return peer_pb2.ClockSample(
            wall_unix_nano=self._clock.wall_ns(), unsteady=self._is_jumping(HOLD_AFTER_JUMP_NS)
        )

    def heard(self, member: MemberId, sample: peer_pb2.ClockSample) -> None:
        offset_ns = sample.wall_unix_nano - self._clock.wall_ns()
        self._samples[member] = _Sample(self._clock.monotonic_ns(), offset_ns, sample.unsteady)

    def doubt(self, own: MemberId, members: Mapping[MemberId, Member]) -> str:
        """Return why nothing may be deleted because of its age now. Empty if it may."""
        voters = [member for member in members.values() if member.is_voter]
        if self._clock.wall_ns() < CLOCK_EARLIEST_UNIX_NANO:
            return "this node's clock is not set"
        hold_ns = HOLD_AFTER_JUMP_ALONE_NS if len(voters) <= 1 else HOLD_AFTER_JUMP_NS
        if self._is_jumping(hold_ns):
            hours = hold_ns // HOLD_AFTER_JUMP_NS
            return f"this node's clock jumped by {self._jump_ns // SECOND_NS:,} s less than {hours} h ago"
        others = [member for member in voters if member.member_id != own]
        faults = dict(self._faults(others))
        if 2 * (len(others) - len(faults) + 1) > len(voters):
            return ""
        told = "; ".join(f"{name}: {fault}" for name, fault in sorted(faults.items()))
        return f"no majority of the voters' clocks agrees within {AGREEMENT_NS // SECOND_NS} s ({told})"

    def _faults(self, others: Iterable[Member]) -> Iterable[tuple[str, str]]:
        now = self._clock.monotonic_ns()
        for member in others:
            sample = self._samples.get(member.member_id)
            if sample is None or now - sample.heard_ns > SAMPLE_AGE_MAX_NS:
                yield member.name, "not heard"
            elif abs(sample.offset_ns) > AGREEMENT_NS:
                yield member.name, f"{sample.offset_ns // SECOND_NS:+,} s"
            elif sample.is_unsteady:
                yield member.name, "jumped lately"

    def _is_jumping(self, hold_ns: int) -> bool:
        return self._jumped_ns is not None and self._clock.monotonic_ns() - self._jumped_ns < hold_ns
