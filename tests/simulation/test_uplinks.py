"""The rate of the simulated links."""

from __future__ import annotations

from functools import partial

import pytest

from tests.simulation.schedule import MILLISECOND_NS, SECOND_NS, Schedule
from tests.simulation.script import calm_world, finish, process_of, stage
from tests.simulation.uplinks import Uplinks


def times_of_leaving_ms(*frames: tuple[int, str, int], broken: str = "") -> dict[int, int]:
    """Send each (station, stream, size) at once, at one byte per microsecond. Return number -> when it has left."""
    schedule = Schedule()
    uplinks = Uplinks(schedule)
    uplinks.bits_per_second = 8_000_000
    begun_ns = schedule.now_ns
    times_ms: dict[int, int] = {}

    def note(number: int) -> None:
        times_ms[number] = (schedule.now_ns - begun_ns) // MILLISECOND_NS

    for number, (station, stream, size) in enumerate(frames):
        uplinks.send(station, stream, size, partial(note, number))
    uplinks.drop(1, broken)
    schedule.run_until(begun_ns + 10 * SECOND_NS)
    return times_ms


def test_a_large_frame_delays_its_own_stream_and_hardly_another() -> None:
    times_ms = times_of_leaving_ms((1, "live", 1_000_000), (1, "live", 1_000), (1, "bulk", 1_000))
    assert times_ms == {0: 1_001, 1: 1_002, 2: 6}


def test_the_streams_of_one_machine_share_its_rate() -> None:
    times_ms = times_of_leaving_ms((1, "a", 100_000), (1, "b", 100_000), (2, "a", 100_000))
    assert times_ms == {0: 195, 1: 200, 2: 100}


def test_a_broken_stream_takes_no_further_turn() -> None:
    assert times_of_leaving_ms((1, "a", 100_000), (1, "b", 100_000), broken="a") == {1: 105}


def test_a_machine_has_its_own_rate_in_each_direction() -> None:
    schedule = Schedule()
    uplinks = Uplinks(schedule)
    uplinks.sending_rates[1] = 8_000_000
    uplinks.receiving_rates[1] = 4_000_000
    begun_ns = schedule.now_ns
    times_ms: dict[tuple[int, int], int] = {}

    def note(source: int, target: int) -> None:
        times_ms[source, target] = (schedule.now_ns - begun_ns) // MILLISECOND_NS

    for source, target in ((1, 2), (2, 3), (2, 1), (3, 1)):
        uplinks.send(source, target, 100_000, partial(note, source, target), target=target)
    schedule.run_until(begun_ns + SECOND_NS)
    assert times_ms == {(1, 2): 100, (2, 3): 0, (2, 1): 395, (3, 1): 400}


def test_an_entry_on_a_stage_takes_its_time_to_each_follower() -> None:
    with stage() as s:
        leader = s.nodes[0]
        s.elect(leader)
        s.links.uplinks.bits_per_second = 8_000_000
        core = process_of(leader).core
        s.append(leader, b"\1" + bytes(100_000))
        taken_ns = s.world.run_until(lambda: core.engine.commit_index == core.log.last_index)
        assert taken_ns / MILLISECOND_NS == pytest.approx(200, abs=15)


def test_a_cluster_works_on_slow_links() -> None:
    with calm_world() as world:
        world.network.uplinks.bits_per_second = 200_000
        acknowledged = world.history.counts["acknowledged"]
        world.run_until(lambda: world.history.counts["acknowledged"] > acknowledged + 20)
        finish(world)
