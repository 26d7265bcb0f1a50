"""Readings expire by age only while the clocks agree."""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from appliance.model import Member, MemberId
from appliance.node.retention.clocks import (
    HOLD_AFTER_JUMP_ALONE_NS,
    HOLD_AFTER_JUMP_NS,
    SAMPLE_AGE_MAX_NS,
    Clocks,
)
from appliance.node.status.status import Problem
from appliance.times.clock import Clock
from appliance.times.nanoseconds import SECOND_NS
from raftberry.internal.v1 import peer_pb2
from tests.node.harness import cluster

YEAR_NS = 365 * 86_400 * SECOND_NS
MEMBERS = {MemberId(number): Member(MemberId(number), f"n{number}", number, "h:1") for number in (1, 2, 3)}
OWN = MemberId(1)


@dataclass
class TwoClocks:
    monotonic: int = 0
    wall: int = 1_800_000_000 * SECOND_NS

    def monotonic_ns(self) -> int:
        return self.monotonic

    def wall_ns(self) -> int:
        return self.wall

    def advance(self, clocks: Clocks, duration_ns: int) -> None:
        self.monotonic += duration_ns
        self.wall += duration_ns
        clocks.watch()


def hear(clocks: Clocks, time: TwoClocks, number: int, offset_s: int, *, unsteady: bool = False) -> None:
    sample = peer_pb2.ClockSample(wall_unix_nano=time.wall + offset_s * SECOND_NS, unsteady=unsteady)
    clocks.heard(MemberId(number), sample)


@pytest.mark.parametrize(
    ("offsets", "doubt"),
    [
        ({2: 60, 3: -60}, ""),
        ({2: 61, 3: 0}, ""),
        ({2: 61, 3: -61}, "n2: +61 s; n3: -61 s"),
        ({2: 0}, ""),
        ({}, "n2: not heard; n3: not heard"),
    ],
)
def test_a_majority_has_to_agree_within_a_minute(offsets: dict[int, int], doubt: str) -> None:
    time = TwoClocks()
    clocks = Clocks(time)
    for number, offset_s in offsets.items():
        hear(clocks, time, number, offset_s)
    assert doubt in clocks.doubt(OWN, MEMBERS)
    assert bool(doubt) == bool(clocks.doubt(OWN, MEMBERS))


def test_old_samples_and_clocks_that_jumped_do_not_count() -> None:
    time = TwoClocks()
    clocks = Clocks(time)
    hear(clocks, time, 2, 0, unsteady=True)
    assert "n2: jumped lately" in clocks.doubt(OWN, MEMBERS)
    hear(clocks, time, 2, 0)
    assert clocks.doubt(OWN, MEMBERS) == ""
    time.advance(clocks, SAMPLE_AGE_MAX_NS + 1)
    assert "n2: not heard" in clocks.doubt(OWN, MEMBERS)


def test_a_jump_of_a_year_pauses_retention_until_the_clock_was_steady_for_an_hour() -> None:
    time = TwoClocks()
    clocks = Clocks(time)
    time.advance(clocks, SECOND_NS)
    time.wall += YEAR_NS
    time.advance(clocks, SECOND_NS)
    hear(clocks, time, 2, 0)
    hear(clocks, time, 3, 0)
    assert "this node's clock jumped by 31,536,000 s" in clocks.doubt(OWN, MEMBERS)
    assert clocks.sample().unsteady
    time.advance(clocks, HOLD_AFTER_JUMP_NS)
    hear(clocks, time, 2, 0)
    assert clocks.doubt(OWN, MEMBERS) == ""
    assert not clocks.sample().unsteady


def test_a_cluster_of_one_waits_a_day_after_a_jump() -> None:
    time = TwoClocks()
    clocks = Clocks(time)
    time.wall += YEAR_NS
    time.advance(clocks, HOLD_AFTER_JUMP_ALONE_NS)
    alone = {OWN: MEMBERS[OWN]}
    time.wall -= YEAR_NS
    time.advance(clocks, SECOND_NS)
    assert "jumped by -31,536,000 s less than 24 h ago" in clocks.doubt(OWN, alone)
    time.advance(clocks, HOLD_AFTER_JUMP_ALONE_NS)
    assert clocks.doubt(OWN, alone) == ""


def test_a_clock_that_was_never_set_deletes_nothing() -> None:
    time = TwoClocks(wall=0)
    assert Clocks(time).doubt(OWN, {OWN: MEMBERS[OWN]}) == "this node's clock is not set"


DAY_S = 86_400


@pytest.mark.parametrize(
    ("offsets", "wrong"),
    [
        ({2: 60, 3: -60}, []),
        ({2: 0, 3: -DAY_S}, ["the clock of n3 is 86,400 s behind"]),
        ({2: DAY_S, 3: DAY_S + 5}, ["the clock of n1 is 86,400 s behind"]),
        ({2: -DAY_S}, ["the clock of n2 is 86,400 s behind"]),
    ],
)
def test_the_leader_names_each_clock_that_differs_from_the_majority(
    offsets: dict[int, int], wrong: list[str]
) -> None:
    time = TwoClocks()
    clocks = Clocks(time)
    for number, offset_s in offsets.items():
        hear(clocks, time, number, offset_s)
    clocks.compare(OWN, MEMBERS)
    problems = clocks.problems(OWN, MEMBERS, is_leader=True)
    assert [problem.text.partition(":")[0] for problem in problems] == wrong


def test_a_follower_with_a_wrong_clock_stamps_with_the_majoritys_time_until_it_is_set() -> None:
    with cluster() as made:
        made.elect()
        made.run_for(100)
        late = next(machine for machine in made.machines.values() if not machine.core.engine.is_leader)
        clocks = late.core.housekeeping.clocks
        right = made.clock
        late.core.clock = clocks._clock = wrong = Late(right)
        clocks.watch()
        made.run_for(25_000)
        assert abs(clocks.wall_ns() - right.wall_ns()) < SECOND_NS
        name = late.member.name
        for machine in made.machines.values():
            core = machine.core
            problems = core.housekeeping.clocks.problems(
                core.me.member_id, core.members, is_leader=core.engine.is_leader
            )
            knows = core.engine.is_leader or machine is late
            text = f"the clock of {name} is 86,400 s behind: set it (timedatectl)"
            assert problems == [Problem("clock_off", text, node=name)] * knows
        wrong.behind_s = 0
        assert clocks.wall_ns() == right.wall_ns()


@dataclass
class Late:
    right: Clock
    behind_s: int = DAY_S

    def monotonic_ns(self) -> int:
        return self.right.monotonic_ns()

    def wall_ns(self) -> int:
        return self.right.wall_ns() - self.behind_s * SECOND_NS


def test_no_clock_is_corrected_to_match_clocks_that_were_never_set() -> None:
    time = TwoClocks()
    clocks = Clocks(time)
    hear(clocks, time, 2, -time.wall // SECOND_NS)
    hear(clocks, time, 3, -time.wall // SECOND_NS)
    clocks.compare(OWN, MEMBERS)
    assert clocks.wall_ns() == time.wall
