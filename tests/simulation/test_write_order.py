"""The writes that one node takes are applied in their order, also through a change of leader."""

from __future__ import annotations

from tests.simulation.script import stage


def test_a_write_that_the_old_leader_lost_is_not_overtaken() -> None:
    with stage() as scene:
        old, new, follower = scene.nodes
        scene.elect(old)
        scene.wait(200)
        scene.hold(follower, old)
        first = scene.put(follower, if_mod_revision=0)
        scene.wait(50)
        scene.crash(old)
        scene.wait(600)
        second = scene.put(follower)
        scene.elect(new)
        scene.until(lambda: bool(first.outcome and second.outcome), "both writes")
        assert (first.outcome, second.outcome) == ("ok", "ok")
        scene.finish()
