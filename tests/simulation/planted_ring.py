"""Planted bugs in the journal's ring."""

from __future__ import annotations

from typing import Final

from appliance.storage import ring_journal, ring_pages
from appliance.storage.ring_journal import RingJournal
from tests.simulation.bugs import Bug, Search
from tests.simulation.mutation import Patch, mutate
from tests.simulation.planted import nodes_return_from_their_disks
from tests.simulation.world import Plan, World


def _mutate_choice(patch: Patch, old: str, new: str) -> None:
    """Change the choice of the pages that count, also under the name by which the journal has imported it."""
    mutate(patch, ring_pages, "pages_of_lap", old, new)
    patch.setattr(ring_journal, "pages_of_lap", ring_pages.pages_of_lap)


def ring_earlier_lap(patch: Patch) -> None:
    """Count the pages of the lap before, too."""
    mutate(patch, ring_pages, "_decode_page", "sector.lap != lap", "sector.lap < max(lap - 1, 1)")


def ring_gap_ends_log(patch: Patch) -> None:
    """End the log at an older page, although a page of this lap follows."""
    _mutate_choice(patch, "if lap in laps:", "if False:")


def ring_damage_is_torn(patch: Patch) -> None:
    """End the log at a bad page that has no older sector."""
    _mutate_choice(patch, "elif laps <= {lap}:", "elif False:")


def ring_torn_is_damage(patch: Patch) -> None:
    """Take a torn last page for damage."""
    _mutate_choice(patch, "elif laps <= {lap}:", "elif lap in laps:")


def ring_garbled_stays(patch: Patch) -> None:
    """Leave a garbled sector in its page for a later lap."""
    mutate(patch, RingJournal, "_drain", "while self._pages_to_blank:", "while False:")


def ring_lap_before_entries(patch: Patch) -> None:
    """Begin the next lap in a transaction of its own, before the entries drain."""
    mutate(
        patch,
        RingJournal,
        "_drain",
        "self._backing.commit([*_operations_of(lap), *operations, BeginLap(lap.number + 1)])",
        "self._backing.commit([BeginLap(lap.number + 1)]); self._backing.commit([*_operations_of(lap), *operations])",
    )


def ring_drain_without_peers(patch: Patch) -> None:
    """Drain the entries of a lap, but not the memory of the peers."""
    mutate(patch, ring_journal, "_operations_of", "if lap.peers is not None:", "if False:")


def ring_vote_in_page(patch: Patch) -> None:
    """Write a new term or vote as a page, which has no field for them."""
    mutate(patch, ring_journal, "_promises_no_more", "new.term == old.term and new.vote == old.vote and ", "")


def ring_trim_in_page(patch: Patch) -> None:
    """Write a trim or a truncation as a page, which has no field for them."""
    mutate(patch, ring_journal, "_as_page", "else:", "elif isinstance(operation, Append | SetHardState):")


def ring_unnoticed_loss(patch: Patch) -> None:
    """Write entries as a page although they do not raise the high index."""
    mutate(
        patch,
        ring_journal,
        "_as_page",
        "operation.entries[-1][1] > high_index:\n            entries += operation.entries\n"
        "            high_index = entries[-1][1]",
        "True:\n            entries += operation.entries",
    )


def ring_trusts_unflushed(patch: Patch) -> None:
    """Leave the pages of the last process in the ring at a start."""
    mutate(patch, RingJournal, "begin_boot", "self.commit(())", "pass")


def _seeds_with(fault: str) -> Search:
    """Return a search through the seeds that draw this kind of fault, without their other faults."""

    def plan_of(seed: int) -> Plan | None:
        plan = Plan(seed, size=3, operations_per_second=20, kinds=frozenset({fault}))
        faults = World(plan).faults
        assert fault in faults.all_kinds
        return plan if faults.kinds else None

    return Search(plan_of)


BUGS: Final = (
    Bug(ring_earlier_lap, _seeds_with("restart_storm"), "same_in_ring|amnesia"),
    Bug(ring_lap_before_entries, nodes_return_from_their_disks, "one_write"),
    Bug(ring_drain_without_peers, _seeds_with("restart_storm"), "same_in_ring"),
    Bug(ring_vote_in_page, nodes_return_from_their_disks, "same_in_ring"),
    Bug(ring_trim_in_page, nodes_return_from_their_disks, "same_in_ring"),
)
"""The bugs that a cluster shows. The others have scripts in test_ring.py."""
