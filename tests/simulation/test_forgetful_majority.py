"""A node keeps acknowledged writes that a later leader lacks, in whichever way that leader would replace them."""

from __future__ import annotations

import random
from collections import Counter
from functools import partial

import pytest

from appliance.consensus import guard
from tests.simulation.failure import CheckFailed
from tests.simulation.keeping.forgetful_majority import ForgetfulMajority
from tests.simulation.keeping.scripts import house
from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS


def play(
    *, later_count: int, is_sound_trimmed: bool = False, are_others_trimmed: bool = False
) -> Counter[str]:
    with house(3) as world:
        ForgetfulMajority(world, random.Random(1)).play(
            forgotten_count=30 if is_sound_trimmed else 3,
            later_count=later_count,
            is_sound_trimmed=is_sound_trimmed,
            are_others_trimmed=are_others_trimmed,
        )
        return world.counts


@pytest.mark.parametrize("later_count", [1, pytest.param(40, marks=pytest.mark.long)])
@pytest.mark.parametrize("is_sound_trimmed", [False, True])
def test_entries_do_not_replace_committed_ones(later_count: int, is_sound_trimmed: bool) -> None:
    assert play(later_count=later_count, is_sound_trimmed=is_sound_trimmed)["outvoted_diverged"] == 1


def test_a_snapshot_does_not_replace_committed_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    assert play(later_count=60, are_others_trimmed=True)["outvoted_diverged"] == 1
    monkeypatch.setattr(guard, "lacks", lambda *_: False)
    with pytest.raises(CheckFailed, match="has given up"):
        play(later_count=60, are_others_trimmed=True)


def test_the_check_of_a_trimmed_log_is_needed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guard, "contradicts", lambda *_: False)
    with pytest.raises(CheckFailed, match="outvoted"):
        play(later_count=1, is_sound_trimmed=True)


def test_restarts_that_earlier_faults_have_planned_do_not_spoil_the_play() -> None:
    with house(3) as world:
        for machine in world.machines:
            for delay_ns in range(0, 10 * SECOND_NS, 200 * MILLISECOND_NS):
                world.schedule.after(delay_ns, partial(world.restart, machine))
        ForgetfulMajority(world, random.Random(1)).play(
            forgotten_count=3, later_count=1, is_sound_trimmed=True, are_others_trimmed=False
        )
        assert world.counts["outvoted_diverged"] == 1
