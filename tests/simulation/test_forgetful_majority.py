"""A node keeps acknowledged writes that a later leader lacks, in whichever way that leader would replace them."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from appliance.consensus import guard
from tests.simulation.failure import CheckFailed
from tests.simulation.keeping.forgetful_majority import ForgetfulMajority
from tests.simulation.keeping.scripts import house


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
