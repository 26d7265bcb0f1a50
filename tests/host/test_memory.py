"""The garbage collector skips survivors, but not for ever."""

from __future__ import annotations

import gc
import sys
import weakref
from collections.abc import Iterator
from pathlib import Path

import pytest

from appliance.host import memory
from appliance.host.memory import BRIEF_S, LASTING_S, Survivors, give_back, settle
from appliance.host.resources import read_resources
from appliance.limits import MIB

OLDEST = {"generation": 2}


class Ring:
    def __init__(self) -> None:
        self.ring = self


@pytest.fixture(autouse=True)
def thawed() -> Iterator[None]:
    gc.unfreeze()
    yield
    gc.unfreeze()
    gc.collect()
    gc.freeze()


@pytest.mark.slow
def test_survivors_of_a_full_pass_are_frozen_and_young_cycles_are_still_found() -> None:
    survivors = Survivors()
    gc.collect()
    survivors.collected("stop", OLDEST)
    assert gc.get_freeze_count() > 1_000
    lost = weakref.ref(Ring())
    gc.collect()
    assert lost() is None


@pytest.mark.slow
def test_a_frozen_cycle_that_became_garbage_is_freed_when_memory_in_use_has_doubled_for_good() -> None:
    now_s = 0.0
    survivors = Survivors(lambda: now_s)
    ring = Ring()
    lost = weakref.ref(ring)
    gc.collect()
    survivors.collected("stop", OLDEST)
    del ring
    gc.collect()
    survivors.collected("stop", OLDEST)
    assert lost() is not None
    kept = [object() for _ in range(sys.getallocatedblocks() * 3 // 2)]
    survivors.collected("stop", OLDEST)
    now_s = LASTING_S
    survivors.collected("stop", OLDEST)
    assert gc.get_freeze_count() == 0, "the next pass looks at everything"
    gc.collect()
    assert lost() is None, len(kept)
    survivors.collected("stop", OLDEST)
    assert gc.get_freeze_count() > 1_000


@pytest.mark.slow
def test_memory_that_a_query_needs_for_a_while_causes_no_pass_over_everything() -> None:
    now_s = 0.0
    survivors = Survivors(lambda: now_s)
    gc.collect()
    survivors.collected("stop", OLDEST)
    for _ in range(3):
        answer = [object() for _ in range(sys.getallocatedblocks() * 3 // 2)]
        survivors.collected("stop", OLDEST)
        assert gc.get_freeze_count() > 1_000
        answer.clear()
        survivors.collected("stop", OLDEST)
        now_s += LASTING_S


@pytest.mark.slow
def test_memory_that_has_doubled_twice_causes_a_full_pass_unless_a_checkpoint_needed_it() -> None:
    now_s = 0.0
    survivors = Survivors(lambda: now_s)
    gc.collect()
    survivors.collected("stop", OLDEST)
    kept = [object() for _ in range(sys.getallocatedblocks() * 7 // 2)]
    survivors.collected("stop", OLDEST)
    now_s = BRIEF_S - 1
    survivors.collected("stop", OLDEST)
    assert gc.get_freeze_count() > 1_000
    now_s = BRIEF_S
    survivors.collected("stop", OLDEST)
    assert gc.get_freeze_count() == 0, len(kept)


@pytest.mark.slow
def test_freed_objects_neither_count_nor_cause_a_walk_through_the_frozen_ones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    survivors = Survivors()
    gc.collect()
    survivors.collected("stop", OLDEST)
    frozen = gc.get_freeze_count()
    monkeypatch.setattr(gc, "get_freeze_count", lambda: pytest.fail("a walk through all that is frozen"))
    monkeypatch.setattr(gc, "unfreeze", lambda: pytest.fail("the next pass would look at everything"))
    kept: list[list[int]] = []
    for _ in range(8):
        kept.clear()
        kept.extend([number] for number in range(frozen // 2))
        gc.collect()
        survivors.collected("stop", OLDEST)
    monkeypatch.undo()
    assert gc.get_freeze_count() > frozen + len(kept) // 2, "what survives is still set aside"


@pytest.mark.slow
def test_the_memory_after_a_start_sets_the_next_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    survivors = Survivors()
    monkeypatch.setattr(memory, "_survivors", survivors)
    gc.callbacks.append(survivors.collected)
    gc.disable()
    try:
        gc.collect()
        small = gc.get_freeze_count()
        loaded = [[number] for number in range(3 * small)]
        settle()
        assert gc.get_freeze_count() > len(loaded), "it was the pass over everything"
        more = [[number] for number in range(2 * small)]
        gc.collect()
        assert gc.get_freeze_count() > len(loaded) + len(more), "half as much again is not twice as much"
    finally:
        gc.enable()
        gc.callbacks.remove(survivors.collected)


@pytest.mark.slow
def test_objects_created_after_a_start_are_visited_in_small_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Python alone would wait until new objects number a quarter of those from the start, then visit all at once."""
    survivors = Survivors()
    monkeypatch.setattr(memory, "_survivors", survivors)
    thresholds = gc.get_threshold()
    gc.disable()
    loaded = [[number] for number in range(400_000)]
    gc.callbacks.append(survivors.collected)
    passes: list[int] = []
    try:
        settle()
        gc.callbacks.append(lambda phase, info: passes.append(info["generation"]))
        gc.set_threshold(*memory.YOUNG)
        gc.enable()
        more = [[number] for number in range(30_000)]
    finally:
        gc.set_threshold(*thresholds)
        gc.callbacks.pop()
        gc.callbacks.remove(survivors.collected)
    assert passes.count(memory.OLDEST) >= 4, len(loaded) + len(more)


def test_passes_over_young_generations_freeze_nothing() -> None:
    Survivors().collected("stop", {"generation": 1})
    Survivors().collected("start", OLDEST)
    assert gc.get_freeze_count() == 0


def test_memory_that_was_held_for_long_is_returned_once_it_is_free(tmp_path: Path) -> None:
    answers = [bytes([1]) * 1_000 for _ in range(64_000)]
    give_back()
    held_bytes = read_resources(tmp_path).memory_bytes
    # The remaining objects are spread over the heap, so the C library would not return memory by itself.
    answers = answers[::100]
    give_back()
    left_bytes = read_resources(tmp_path).memory_bytes
    assert held_bytes is not None
    assert left_bytes is not None
    assert held_bytes - left_bytes > 32 * MIB, len(answers)
