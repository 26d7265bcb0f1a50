"""The time at which a leader counts as confirmed by a majority."""

import pytest

from appliance.times.nanoseconds import MILLISECOND_NS
from tests.simulation.script import process_of, stage


@pytest.mark.parametrize(("size", "delay_ms"), [(4, 1_500), (5, 800)])
@pytest.mark.parametrize("is_other_cut_off", [False, True])
def test_a_late_answer_proves_a_majority_only_if_the_other_follower_still_answers(
    size: int, delay_ms: int, is_other_cut_off: bool
) -> None:
    with stage(size) as s:
        leader, late, other, *absent = s.nodes
        s.elect(leader)
        s.cut(leader, *absent)
        s.hold(late, leader)
        s.read(leader)
        s.wait(20)
        if is_other_cut_off:
            s.cut(leader, other)
        s.wait(delay_ms)
        s.release(late, leader)
        s.wait(20)

        core = process_of(leader).core
        age_ms = (core.clock.monotonic_ns() - (core.engine.confirmed_ns() or 0)) / MILLISECOND_NS
        assert core.engine.is_leader
        assert age_ms == pytest.approx(delay_ms if is_other_cut_off else 0, abs=50)
        s.finish()
