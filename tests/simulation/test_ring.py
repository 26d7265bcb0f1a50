"""Scripts find the bugs that are planted in the journal's ring."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from appliance.errors import CorruptData
from appliance.storage.batch import Append, TruncateFrom
from tests.simulation import ring_disk
from tests.simulation.bugs import Bug, Plant, Run, each_of, without_and_with_bug
from tests.simulation.failure import CheckFailed
from tests.simulation.planted_ring import (
    ring_damage_is_torn,
    ring_gap_ends_log,
    ring_garbled_stays,
    ring_torn_is_damage,
    ring_trusts_unflushed,
    ring_unnoticed_loss,
)
from tests.simulation.ring_disk import MemoryRing, RingDisk
from tests.simulation.script import stage

Lose = Callable[[MemoryRing, int], None]


def append_below_the_high_index() -> None:
    """Replace two entries one by one. Seeds seldom do, as a leader has one entry under way at a time."""
    disk = RingDisk()
    journal, _ = disk.open()
    journal.allow_ring()
    journal.commit([Append(((b"\1", 2, 1), (b"\1", 3, 1)))])
    journal.commit([TruncateFrom(2), Append(((b"\1", 2, 2),))])
    journal.commit([Append(((b"\1", 3, 2),))])


def restart_with_an_entry_in_a_page() -> None:
    """In seeds, the page that is then lost may promise nothing, so that only a later start notices the gap."""
    disk = RingDisk()
    journal, _ = disk.open()
    journal.allow_ring()
    while not disk.ring.pages:
        journal.commit([])
    journal.commit([Append(((b"\1", 2, 1),))])
    assert disk.ring.overwritten
    journal, _ = disk.open()
    journal.recover()
    journal.begin_boot()


def tear_the_first_page_of_many_laps() -> None:
    """Seeds seldom tear a page, and hardly ever one page twice."""
    disk = RingDisk()
    journal, _ = disk.open()
    journal.allow_ring()
    while not disk.ring.pages:
        journal.commit([])
    for _ in range(20):
        disk.tear(partial(journal.commit, [Append(((b"\1" * 2_000, 2, 1),))]))
        journal, _ = disk.open()
        journal.recover()
        journal.begin_boot()


@each_of(
    [
        Bug(ring_unnoticed_loss, append_below_the_high_index, "loss_is_noticed"),
        Bug(ring_trusts_unflushed, restart_with_an_entry_in_a_page, "same_in_ring"),
        Bug(ring_garbled_stays, tear_the_first_page_of_many_laps, "sound_sectors"),
    ]
)
@without_and_with_bug
def test_a_script_passes_and_finds_its_planted_bug(bug: Bug, run: Run) -> None:
    run(bug)


def test_a_torn_page_that_passes_for_damage_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    ring_torn_is_damage(monkeypatch)
    with pytest.raises(CorruptData, match="page 0: has a wrong"):
        tear_the_first_page_of_many_laps()


def lose_pages_in_a_power_cut(numbers: slice, lose: Lose) -> None:
    """Let two nodes acknowledge writes, cut all power, and damage one of the two cards.

    The third node lacks the writes, and the damaged one must not elect it.
    """
    with stage() as cluster:
        leader, damaged, behind = cluster.nodes
        disk = damaged.disk
        assert isinstance(disk, RingDisk)
        cluster.elect(leader)

        def write() -> None:
            call = cluster.put(leader)
            cluster.until(lambda: call.outcome == "ok", "acknowledged")

        def write_until_pages(page_count: int) -> None:
            for _ in range(100):
                write()
                if len(disk.ring.overwritten) >= page_count:
                    return
            pytest.fail("the node writes no pages")

        write_until_pages(1)
        cluster.cut(behind)
        write_until_pages(2)
        assert disk.before_last_page is not None
        cluster.crash(*cluster.nodes)
        cluster.world.faults.losses.lose_pages(damaged, sorted(disk.ring.overwritten)[numbers], lose)
        cluster.start(damaged, behind)
        cluster.connect(behind)
        cluster.stand(behind)
        cluster.wait(500)
        cluster.expect(damaged.is_shut_out and cluster.world.leader() is None, "amnesia")
        cluster.finish()


@pytest.mark.parametrize(
    ("numbers", "lose", "plant"),
    [
        pytest.param(slice(-1, None), MemoryRing.flip, ring_damage_is_torn, id="the last page"),
        pytest.param(slice(None), MemoryRing.erase, ring_damage_is_torn, id="all pages"),
        pytest.param(slice(-2, -1), MemoryRing.forget, ring_gap_ends_log, id="a forgotten page"),
    ],
)
def test_a_power_cut_of_the_house_and_one_damaged_ring_lose_no_write(
    monkeypatch: pytest.MonkeyPatch, numbers: slice, lose: Lose, plant: Plant
) -> None:
    lose_pages_in_a_power_cut(numbers, lose)
    plant(monkeypatch)
    with pytest.raises(CheckFailed, match="same_in_ring"):
        lose_pages_in_a_power_cut(numbers, lose)
    monkeypatch.setattr(ring_disk, "require", lambda *_: None)
    with pytest.raises(CheckFailed, match="leader_completeness"):
        lose_pages_in_a_power_cut(numbers, lose)
